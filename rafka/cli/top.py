"""`rafka top`: a live view of who uses the brokers' threads and memory."""

import itertools
import shutil
import time
from collections.abc import Sequence
from contextlib import suppress

import attrs
import click

from rafka.cli.command import Command
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import perform
from rafka.cli.options import Seconds, with_bootstrap, with_json
from rafka.cli.terminal.output import Size, show_json, show_rows
from rafka.cli.terminal.text import terminal_width
from rafka.client.reports.load import SOURCE_KINDS, BrokerActivity, ClusterActivity, LoadSource, describe_load

DEFAULT_KINDS = ("client", "user", "topic", "task")
DEFAULT_LIMIT = 10


@click.command(
    cls=Command,
    examples=["rafka top", "rafka top --broker 2 --by api --by class", "rafka top --json"],
)
@click.option(
    "--broker", "brokers", type=int, multiple=True, metavar="ID", help="Only this broker. Can be repeated."
)
@click.option(
    "--by",
    "kinds",
    type=click.Choice(SOURCE_KINDS),
    multiple=True,
    metavar="KIND",
    help="Divide the load by client, user, topic, api, class or task. Can be repeated.",
)
@click.option("--limit", type=click.IntRange(1, 100), metavar="N", help="The most rows of each table.")
@click.option(
    "-n",
    "--count",
    type=click.IntRange(min=0),
    metavar="N",
    help="Stop after this many measurements, or never with 0. The default is 1 in a pipe and with --json.",
)
@click.option(
    "--interval",
    "interval_s",
    type=Seconds(click.FloatRange(1, 3600)),
    default=2,
    show_default=True,
    metavar="SECONDS",
    help="The time from one measurement to the next.",
)
@with_bootstrap
@with_json
def top(
    *,
    brokers: tuple[int, ...],
    kinds: tuple[str, ...],
    limit: int | None,
    count: int | None,
    interval_s: float,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Show how busy each broker's thread is, and who causes its work and holds its memory.

    Each measurement takes a second. On a terminal, the view is renewed until Ctrl-C. The column "work" is a share of
    the broker's work; "requests" and "responses" are the memory in those that wait. It needs Describe on the cluster.
    A tenant sees only its own clients and topics.
    """
    is_live = terminal_width() is not None and not as_json and count != 1
    if count is None:
        count = 0 if is_live else 1
    kinds = kinds or (SOURCE_KINDS if as_json else DEFAULT_KINDS)
    due_s = time.monotonic()
    with ConnectionPool(bootstrap, []) as cluster, suppress(KeyboardInterrupt):
        for index in range(count) if count else itertools.count():
            time.sleep(max(0, due_s - time.monotonic()))
            due_s = time.monotonic() + interval_s
            activity = perform(cluster, describe_load, limit or DEFAULT_LIMIT, brokers)
            if as_json:
                show_json(_as_data(activity, kinds))
            elif is_live:
                click.clear()
                _show(activity, kinds, limit or _rows_that_fit(activity, len(kinds)))
            else:
                if index:
                    click.echo()
                _show(activity, kinds, limit or DEFAULT_LIMIT)


def _rows_that_fit(activity: ClusterActivity, table_count: int) -> int:
    free_lines = shutil.get_terminal_size().lines - len(activity.brokers) - len(activity.unmeasured) - 3
    return max(2, free_lines // table_count - 3)  # a blank line, the headings and a rule


def _show(activity: ClusterActivity, kinds: Sequence[str], limit: int) -> None:
    if activity.brokers:
        show_rows([_broker_row(broker) for broker in activity.brokers], rare=("busy", "saturated"))
    for node, reason in activity.unmeasured.items():
        click.echo(f"broker {node} {reason}")
    for kind in kinds:
        # The brokers take turns, each with its largest sources first, and a busy broker gets more of the rows.
        ranked = [
            (rank / (1 + (broker.busy_percent or 0)), _source_row(broker.broker, source))
            for broker in activity.brokers
            for rank, source in enumerate(broker.of_kind(kind), 1)
        ]
        ranked.sort(key=lambda entry: entry[0])
        if ranked:
            click.echo()
            show_rows([row for _, row in ranked[:limit]], ids=("client", "user"))


def _broker_row(broker: BrokerActivity) -> dict[str, object]:
    return {
        "broker": broker.broker,
        "busy": None if broker.busy_percent is None else f"{broker.busy_percent}%",
        "requests": Size(broker.request_bytes),
        "responses": Size(broker.response_bytes),
        "saturated": broker.is_saturated,
    }


def _source_row(broker: int, source: LoadSource) -> dict[str, object]:
    row: dict[str, object] = {
        source.kind: source.name or None,
        "broker": broker,
        "work": f"{source.work_percent:.0f}%",
    }
    if source.request_bytes is not None and source.response_bytes is not None:
        row |= {"requests": Size(source.request_bytes), "responses": Size(source.response_bytes)}
    if source.connections is not None:
        row["conns"] = source.connections
    if source.kind == "client":
        row |= {"user": source.user, "host": source.host}
    return row


def _as_data(activity: ClusterActivity, kinds: Sequence[str]) -> dict[str, object]:
    brokers = []
    for broker in activity.brokers:
        fields = attrs.asdict(broker)  # type: ignore[arg-type]  # an attrs class
        fields["sources"] = [source for source in fields["sources"] if source["kind"] in kinds]
        brokers.append(fields | {"saturated": broker.is_saturated})
    unmeasured = [{"broker": node, "reason": reason} for node, reason in activity.unmeasured.items()]
    return {"brokers": brokers, "unmeasured": unmeasured}
