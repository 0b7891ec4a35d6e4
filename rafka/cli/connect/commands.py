"""`rafka connect`: run, validate and test pipeline files, and list the types that they may name.

A pipeline is a TOML file that names a source, some transforms and a sink. It runs as one or more tasks, each in a
worker process that a supervisor starts and watches.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from itertools import islice, zip_longest
from pathlib import Path
from threading import Event
from typing import TYPE_CHECKING

import click

from rafka.cli.command import CommandGroup
from rafka.cli.encodings import named_encoding, user_text, with_encoding
from rafka.cli.network import credentials
from rafka.cli.options import with_bootstrap, with_json, with_metrics
from rafka.cli.terminal.output import show_json, show_listing
from rafka.cli.terminal.text import printable
from rafka.common.formats.settings.toml import line_of
from rafka.common.formats.units import counted
from rafka.core.errors import RafkaError

if TYPE_CHECKING:
    from rafka.client.reports.pipelines import ConnectorStatus
    from rafka.connect.cluster import ConnectCluster
    from rafka.connect.pipeline.file import ConnectPipeline
    from rafka.connect.supervisor.supervision import ConnectSupervisor
    from rafka.connect.wasm.host import TransformHost
    from rafka.connect.worker.task import ConnectTask

FILE = click.Path(exists=True, dir_okay=False, path_type=Path)
FILES = click.argument("files", nargs=-1, required=True, type=click.Path(path_type=Path))
LIVE_RECORDS = 10
"""The number of records that `test` takes from a real source by default."""
IDLE_S = 5.0
PROBE_S = 3.0
INCOMPLETE = 3


@click.group(
    cls=CommandGroup,
    examples=["rafka connect list", "rafka connect run orders.toml"],
)
def connect() -> None:
    """Move records between topics and other systems."""


def _pipelines(files: Sequence[Path]) -> "list[ConnectPipeline]":
    from rafka.common.hosting.project_folder import is_project_file
    from rafka.connect.pipeline.file import load_pipeline

    named: dict[str, ConnectPipeline] = {}
    for argument in files:
        paths = [argument]
        if argument.is_dir():
            paths = sorted(path for path in argument.glob("*.toml") if not is_project_file(path))
        if not paths:
            raise RafkaError(f"{argument} has no *.toml file")
        for pipeline in (load_pipeline(path, user_text) for path in paths):
            if (other := named.setdefault(pipeline.name, pipeline)) is not pipeline:
                raise RafkaError(
                    f"{other.path} and {pipeline.path} are both named {other.name}: set `name` in one"
                )
    return list(named.values())


def cluster_at(bootstrap: str) -> "ConnectCluster":
    """Return the connection settings for a cluster, with the command's credentials."""
    from rafka.connect.cluster import ConnectCluster

    return ConnectCluster(bootstrap, credentials.current(), credentials.client_id())


def _warn(task: "ConnectTask", line: str) -> None:
    log(task.scrub(f"warning: {task.pipeline}: {line}"))


def log(line: str) -> None:
    """Print a line on standard error."""
    click.echo(printable(line), err=True)


@contextmanager
def _without_secrets(task: "ConnectTask") -> Iterator[None]:
    """Turn any error of a connector into a RafkaError whose message has the task's secrets removed."""
    try:
        yield
    except BrokenPipeError:
        raise
    except Exception as error:
        text = str(error) if isinstance(error, RafkaError) else f"{type(error).__name__}: {error}"
        raise RafkaError(f"{task.pipeline} {task.role}: {task.scrub(text)}") from None


def check_connection(task: "ConnectTask", bootstrap: str, warn: Callable[[str], None]) -> None:
    """Try a connector's settings on its system, which stays unchanged. Raises RafkaError."""
    from rafka.connect.connector import ConnectorContext
    from rafka.connect.pipeline.record_names import check_only_with_tables
    from rafka.connect.worker.policy import closed_afterwards

    with _without_secrets(task):
        cluster = cluster_at(bootstrap) if getattr(task.connector, "writes_topics", False) else None
        connector = task.instantiate(ConnectorContext(task.pipeline, cluster, log=warn, is_dry_run=True))
        with closed_afterwards(connector):
            connector.check()
            check_only_with_tables(task, connector)


def _warn_of_absence(bootstrap: str) -> None:
    """Say at once that no broker answers. The connectors would notice only after their timeouts."""
    from rafka.cli.network.connection import BrokerConnection

    try:
        with BrokerConnection(bootstrap, PROBE_S):
            pass
    except RafkaError as error:
        log(f"warning: {error}")


def supervise(
    supervisor: "ConnectSupervisor | TransformHost",
    cluster: "ConnectCluster",
    metrics_listen: tuple[str, int] | None,
    what: str,
) -> None:
    """Run the supervisor's workers until they end.

    Meanwhile, publish their statuses and their lineage, which is the record of what they read and write. `what`
    names the workers in the first log line.
    """
    from rafka.cli.network.absence import is_absent, watching_for_absence
    from rafka.client.blocking.registrar import ProgramRegistrar
    from rafka.client.reports.pipelines import STATUS_TOPIC
    from rafka.connect.supervisor.publisher import StatusPublisher

    with ExitStack() as stack:
        if metrics_listen is not None:
            from rafka.cli.network.metrics_port import serving_metrics
            from rafka.connect.supervisor.metrics import metrics_text

            stack.enter_context(
                serving_metrics(metrics_listen, lambda: metrics_text(supervisor.statuses), log)
            )
        stack.enter_context(supervisor.counting_signals())

        has_given_up = Event()

        def give_up(reason: str) -> None:
            log(f"{reason}, so the connectors end at once")
            has_given_up.set()
            supervisor.stop_requests += 1

        with ExitStack() as reporters:
            publisher = reporters.enter_context(closing(StatusPublisher(cluster, supervisor.statuses, log)))
            reporters.enter_context(
                closing(ProgramRegistrar(cluster.admin, supervisor.lineage_records, [STATUS_TOPIC]))
            )
            log(f"running {what}; Ctrl-C stops")
            _warn_of_absence(cluster.bootstrap)
            with watching_for_absence(
                cluster.bootstrap, lambda: publisher.brokers, lambda: supervisor.stop_requests > 0, give_up
            ):
                supervisor.run()
            if has_given_up.is_set() or (
                supervisor.stop_requests and is_absent(cluster.bootstrap, publisher.brokers)
            ):
                log("the last status is not reported, because the cluster may not answer")
                reporters.pop_all()  # their last reports would only time out, and their threads end with the process


@connect.command(
    short_help="Run pipelines.",
    examples=[
        "rafka connect run orders.toml",
        "rafka connect run pipelines/ --metrics-listen 127.0.0.1:9645",
    ],
)
@FILES
@with_encoding("FILES")
@click.option(
    "--once",
    is_flag=True,
    help="Stop a pipeline that reads topics once all their records are read.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Start a new pipeline although another one has written the same source to the same output.",
)
@with_metrics
@click.option(
    "--instance",
    type=click.IntRange(min=0),
    default=0,
    help="Processes with different instance numbers share the partitions that a pipeline reads; 0 by default.",
)
@with_bootstrap
def run(
    *,
    files: Sequence[Path],
    once: bool,
    force: bool,
    metrics_listen: tuple[str, int] | None,
    instance: int,
    bootstrap: str,
) -> None:
    """Run pipeline files, or all pipeline files in a folder, until they end or Ctrl-C.

    Each connector has a process of its own. The exit code is 1 if one has failed. With --once, it is 3 if records
    became dead letters, or if a pipeline is marked as diverged.
    """
    from rafka.cli.lineage import known_lineage
    from rafka.client.lineage.survey import LineageDetail
    from rafka.connect.supervisor.child import RunSettings
    from rafka.connect.supervisor.predecessors import (
        refuse_missing_topics,
        refuse_renamed,
        refuse_shared_topics,
    )
    from rafka.connect.supervisor.supervision import ConnectSupervisor

    pipelines, cluster = _pipelines(files), cluster_at(bootstrap)
    without_input_topic = next((pipeline for pipeline in pipelines if pipeline.tasks[0].reads is None), None)
    if instance and without_input_topic:
        raise click.UsageError(
            f"--instance goes with pipelines that read topics, and {without_input_topic.name} does not"
        )
    refuse_shared_topics(pipelines, cluster)
    if once:
        refuse_missing_topics(pipelines, cluster)
    if not force:
        refuse_renamed(pipelines, known_lineage(bootstrap, LineageDetail.DIVERGENCES))
    settings = RunSettings(cluster, str(instance), log)
    supervisor = ConnectSupervisor(pipelines, settings, once=once)
    supervise(supervisor, cluster, metrics_listen, ", ".join(pipeline.name for pipeline in pipelines))
    if failed := [
        f"{status.pipeline} {status.role}" for status in supervisor.statuses if status.state == "failed"
    ]:
        raise RafkaError(f"failed: {', '.join(failed)}")
    if once:
        exit_if_incomplete(supervisor.statuses)


def exit_if_incomplete(statuses: Sequence["ConnectorStatus"]) -> None:
    """End the command with the exit code 3 if a connector's result is not all that its input had."""
    if doubts := list(dict.fromkeys(filter(None, map(_doubt, statuses)))):
        for doubt in doubts:
            log(doubt)
        click.get_current_context().exit(INCOMPLETE)


def _doubt(status: "ConnectorStatus") -> str:
    """Say why a connector's result is not all that its input had, or return ""."""
    if status.rejected:
        return f"{status.pipeline} has rejected {counted(status.rejected, 'record')}: see `rafka dead-letters list`"
    return f"{status.pipeline} is marked as diverged: see `rafka health`" if status.is_diverged else ""


@connect.command(
    short_help="Check pipeline files.",
    examples=["rafka connect validate orders.toml", "rafka connect validate pipelines/ --connect"],
)
@FILES
@with_encoding("FILES")
@click.option(
    "--connect",
    "connects",
    is_flag=True,
    help="Also connect to each connector's external system, without changing it.",
)
@with_bootstrap
@with_json
def validate(files: Sequence[Path], connects: bool, bootstrap: str, as_json: bool) -> None:
    """Check pipeline files: their settings, secrets and libraries."""
    for pipeline in _pipelines(files):
        for task in pipeline.tasks:
            if connects and task.connector is not None:
                check_connection(task, bootstrap, partial(_warn, task))
        first, last = pipeline.tasks[0], pipeline.tasks[-1]
        source = "topic" if first.reads else first.type_name
        sink = "topic" if last.writes else last.type_name
        if as_json:
            show_json({"pipeline": pipeline.name, "source": source, "sink": sink})
        else:
            click.echo(f"{pipeline.name} is valid: {source} to {sink}")


@connect.command(
    short_help="Print what a pipeline would write.",
    examples=[
        "rafka connect test orders.toml",
        "rafka connect test orders.toml --input sample.json --expect result.json",
    ],
)
@click.argument("file", type=FILE)
@click.option(
    "--input", "sample", type=FILE, help="Take these JSON documents instead of the source's records."
)
@click.option(
    "--expect", type=FILE, help="Fail unless the result equals this file, saved from an earlier test."
)
@with_encoding("--input and --expect")
@click.option(
    "-n",
    "--count",
    type=click.IntRange(min=1),
    help=f"Records to take; by default {LIVE_RECORDS}, or all of --input.",
)
@click.option("--json", is_flag=True, expose_value=False, help="Print JSON, which is also the default.")
@with_bootstrap
def test(file: Path, sample: Path | None, expect: Path | None, count: int | None, bootstrap: str) -> None:
    """Print the records that a pipeline would write, and write nothing."""
    from rafka.connect.pipeline.file import load_pipeline

    show_outcomes(load_pipeline(file), sample, expect, count, bootstrap)


def show_outcomes(
    pipeline: "ConnectPipeline", sample: Path | None, expect: Path | None, count: int | None, bootstrap: str
) -> None:
    """Print what a pipeline makes of a sample, or else of its source's records. Raises RafkaError if unexpected."""
    import attrs

    from rafka.connect.pipeline.dry_run import (
        WatchedTransform,
        json_documents,
        live_records,
        outcomes,
        sample_records,
    )
    from rafka.connect.records import from_json, to_json

    file = pipeline.path
    results = []
    # Each transform is wrapped so that it can afterwards report signs of a mistake in its settings.
    watched = [WatchedTransform(step) for step in pipeline.tasks[0].transforms]
    task = attrs.evolve(pipeline.tasks[0], transforms=watched)
    records = (
        sample_records(sample, named_encoding(), task)
        if sample
        else live_records(
            pipeline.tasks[0], cluster_at(bootstrap), IDLE_S, lambda line: log(task.scrub(line))
        )
    )
    connected = pipeline.tasks[0].transforms_connected(cluster_at(bootstrap), is_dry_run=True)
    with _without_secrets(task), connected, closing(records):
        for record in islice(records, count or (None if sample else LIVE_RECORDS)):
            for line in map(to_json, outcomes(task, record)):
                click.echo(task.scrub(line).encode(errors="backslashreplace"))
                results += [from_json(line)] if expect else []
    for index, transform in enumerate(watched):
        for doubt in transform.doubts():
            log(task.scrub(f"warning: {file}:{line_of(pipeline.text, ('transform', index))}: {doubt}"))
    if expect is not None:
        expectations = json_documents(expect, named_encoding())
        for number, (result, expectation) in enumerate(zip_longest(results, expectations), 1):
            if result != expectation:
                expected = "no more" if expectation is None else to_json(expectation)
                raise RafkaError(f"result {number} differs: {expect} has {expected}")


@connect.command(
    "list",
    short_help="List connectors and transforms, or their settings.",
    examples=["rafka connect list", "rafka connect list postgres"],
)
@click.argument("name", metavar="[TYPE]", required=False)
@with_json
def list_(name: str | None, as_json: bool) -> None:
    """List the types of sources, transforms and sinks, or the settings of one."""
    from rafka.connect.pipeline.reference import settings_of_type, type_rows

    if name is None:
        show_listing(["type", "role", "summary"], type_rows(), as_json=as_json, keys=2)
    else:
        show_listing(
            ["role", "setting", "default", "meaning"], settings_of_type(name), as_json=as_json, keys=2
        )
