"""`rafka bench`: the throughput and latency of a running cluster, Rafka's or another's."""

import signal
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import click

from rafka.cli.command import Command
from rafka.cli.options import Seconds, read_pairs, with_bootstrap, with_json, with_new_topic
from rafka.cli.terminal.output import show_json


@click.command(
    cls=Command,
    context_settings={"show_default": True},
    examples=[
        "rafka bench",
        "rafka bench --config flush=os --record-size 100",
        "rafka bench -b broker-1:9092 -r 3 --duration 120 --max-disk 20000 --json",
    ],
)
@click.option(
    "-d",
    "--duration",
    "seconds",
    type=Seconds(click.IntRange(1, 1800)),
    default=30,
    metavar="SECONDS",
    help="Time for all phases together.",
)
@click.option(
    "--max-disk",
    type=click.IntRange(min=10),
    default=2000,
    metavar="MB",
    help="Write at most this much to a broker, and never more than a quarter of its free space.",
)
@click.option(
    "-s",
    "--record-size",
    "record_bytes",
    type=click.IntRange(1, 1_000_000),
    default=1000,
    metavar="BYTES",
    help="Size of a value in the produce and consume phases.",
)
@click.option(
    "--connections", type=click.IntRange(1, 200), default=32, help="Connections for small requests."
)
@click.option("--acks", type=click.Choice(["all", "1"]), default="all", help="The producer's acks.")
@click.option("-p", "--partitions", type=click.IntRange(1, 200), default=6, help="Number of partitions.")
@with_new_topic
@with_bootstrap
@with_json
def bench(
    *,
    max_disk: int,
    replication_factor: int | None,
    pairs: tuple[str, ...],
    bootstrap: str,
    as_json: bool,
    **load: Any,
) -> None:
    """Measure produce and consume throughput, the rate of small requests, and latency percentiles.

    The benchmark works with any Kafka-compatible broker. It creates a temporary topic and deletes it at the end, also
    after Ctrl-C. It loads the cluster fully, so other clients slow down meanwhile.
    """
    from rafka.cli.bench import report
    from rafka.cli.bench.phases import Plan, benchmark

    settings = dict(read_pairs(pairs, "--config"))
    plan = Plan(disk_bytes=max_disk * 1_000_000, replicas=replication_factor, settings=settings, **load)
    with _signals_as_interrupts():
        if as_json:
            show_json(report.as_data(benchmark(bootstrap, plan, lambda _name, _meter: None)))
            return
        try:
            results = benchmark(bootstrap, plan, report.show_progress)
        finally:
            report.clear_progress()
    report.show_results(results)


@contextmanager
def _signals_as_interrupts() -> Iterator[None]:
    """Treat SIGTERM and SIGHUP like Ctrl-C, so that the topic is deleted. An ignored signal stays ignored."""
    with ExitStack() as stack:
        for number in signal.Signals:
            if number.name in ("SIGTERM", "SIGHUP") and signal.getsignal(number) != signal.SIG_IGN:
                stack.callback(signal.signal, number, signal.signal(number, signal.default_int_handler))
        yield
