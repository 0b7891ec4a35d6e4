"""`rafka compare` and `rafka rebuild`, which check and repair captured topics, views and the tables of SQL sinks."""

import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from rafka.cli.command import Command
from rafka.cli.options import with_broker
from rafka.cli.terminal.output import show_json
from rafka.cli.terminal.progress import ProgressLine
from rafka.cli.terminal.signals import exit_on_sigterm
from rafka.cli.terminal.text import printable
from rafka.cli.timestamps import read_duration
from rafka.cli.web.options import with_registry
from rafka.core.errors import RafkaError
from rafka.formats.units import counted

if TYPE_CHECKING:
    from rafka.operations.results.model import ComparisonOutcome, ResultOpener, RowDifference
    from rafka.operations.session import ClusterSession
    from rafka.sql.records import SchemaReaders

NOT_EQUAL: Final = 3
"""The exit code if a result differs from its input, or has not been rebuilt."""
with_pipelines = click.option(
    "--pipelines",
    multiple=True,
    metavar="PATH",
    type=click.Path(exists=True, path_type=Path),
    help="A pipeline file, or a folder of them; by default the current folder. Repeatable.",
)


@contextmanager
def _opened(
    name: str,
    paths: Sequence[Path],
    bootstrap: str,
    schemas: "SchemaReaders | None" = None,
    *,
    applications: Sequence[str] = (),
    pairs: Sequence[str] = (),
) -> "Iterator[tuple[ClusterSession, str, ResultOpener]]":
    """Yield a session, the name of the program that the user means, and the function that opens results."""
    from rafka.cli.connect.commands import cluster_at
    from rafka.cli.network.session import session_of
    from rafka.cli.results.opening import ApplicationCode, application_targets, result_opener
    from rafka.cli.streams.commands import engine_settings
    from rafka.connect.pipeline.file import ConnectPipeline, load_pipeline
    from rafka.io.limits import WORKER_GC, tuned_gc
    from rafka.operations.results.programs import current_lineage
    from rafka.serdes.errors import RegistryUnavailable

    pipelines: list[ConnectPipeline | Path] = [*(paths or [Path()])]
    if name.endswith(".toml") and Path(name).is_file():
        pipeline = load_pipeline(Path(name))
        pipelines = [pipeline, *(paths or [pipeline.path.parent])]
        name = f"program:connect-{pipeline.name}"
    try:
        with exit_on_sigterm(), tuned_gc(WORKER_GC), session_of(bootstrap) as session:
            code = None
            if applications:
                targets = application_targets(current_lineage(session), name, applications)
                code = ApplicationCode(targets, engine_settings(pairs))
            yield session, name, result_opener(session, cluster_at(bootstrap), pipelines, schemas, code)
    except RegistryUnavailable as error:
        raise RafkaError(str(error)) from error


def _warn(text: str) -> None:
    click.echo(printable(f"warning: {text}"), err=True)


@click.command(
    cls=Command,
    short_help="Compare a view, a sink or a captured topic with its input.",
    examples=["rafka compare revenue", "rafka compare report.toml --limit 0 --json"],
)
@click.argument("name")
@with_pipelines
@click.option(
    "--limit",
    type=click.IntRange(min=0),
    default=100,
    show_default=True,
    help="The most keys to print; 0 for all.",
)
@click.option(
    "--wait",
    "wait_ms",
    default="60s",
    show_default=True,
    metavar="DURATION",
    callback=read_duration,
    help="How long to wait for a running program to catch up with its input.",
)
@with_registry
@with_broker
def compare(
    *,
    name: str,
    pipelines: Sequence[Path],
    limit: int,
    wait_ms: int,
    registry_url: str | None,
    registry_ca: str | None,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Print the keys in which a result differs from its input, while both keep running.

    NAME is a view, a pipeline, a pipeline's file, or a captured topic. A view is compared with its query, the tables of
    a SQL sink with its topics, and captured topics with the database. If keys differ, the program is marked as
    diverged, and the exit code is 3.
    """
    from rafka.cli.sql.command import schema_readers
    from rafka.hosting.extras import missing_extra
    from rafka.operations.results.compare import compare_result

    try:
        schemas = schema_readers(registry_url, registry_ca, ())
    except ModuleNotFoundError as error:
        raise RafkaError(missing_extra(error, "sql", "schemas")) from error
    numbers = count(1)

    def show(difference: "RowDifference") -> None:
        if limit and next(numbers) > limit:
            return
        kind, table, key, columns = difference
        if as_json:
            show_json({"difference": kind, "table": table, "key": json.loads(key), "columns": columns})
        else:
            click.echo(
                printable(f"{kind:8} {table} {key}" + (f" in {', '.join(columns)}" if columns else ""))
            )

    with _opened(name, pipelines, bootstrap, schemas) as (session, program, open_result):
        outcome = compare_result(session, program, open_result, show, wait_ms, ProgressLine)
    for warning in outcome.warnings:
        _warn(warning)
    _show_totals(outcome, as_json=as_json)
    if 0 < limit < outcome.differing:
        click.echo(f"only {counted(limit, 'key')} printed: --limit 0 prints all", err=True)
    if outcome.differing:
        if outcome.is_conclusive:
            click.echo(printable(f"`rafka rebuild {name}` corrects the result"), err=True)
        click.get_current_context().exit(NOT_EQUAL)


def _show_totals(outcome: "ComparisonOutcome", *, as_json: bool) -> None:
    from rafka.operations.results.model import DifferenceKind

    counts = {kind.value: outcome.counts[kind] for kind in DifferenceKind}
    if as_json:
        show_json(
            {"program": outcome.title, "rows": outcome.rows, **counts, "is_conclusive": outcome.is_conclusive}
        )
        return
    unsettled = counts.pop(DifferenceKind.UNSETTLED)
    differences = ", ".join(f"{number:,} {kind}" for kind, number in counts.items() if number)
    text = f"{outcome.title}: {counted(outcome.rows, 'row')}, {differences or 'no differences'}"
    if unsettled:
        text += f"; {counted(unsettled, 'key')} with changes in progress not compared"
    click.echo(printable(text))


@click.command(
    cls=Command,
    short_help="Rebuild the result of a view, pipeline or application.",
    examples=[
        "rafka rebuild revenue --dry-run",
        "rafka rebuild capture --pipelines pipelines/",
        "rafka rebuild words --application words.py:topology",
    ],
)
@click.argument("name")
@with_pipelines
@click.option(
    "--application",
    "applications",
    multiple=True,
    metavar="[NAME=]FILE.py",
    help="The topology of a stopped stream application, as for `rafka streams run`. Repeatable.",
)
@click.option(
    "--set", "pairs", multiple=True, metavar="KEY=VALUE", help="A setting of those applications. Repeatable."
)
@click.option("--dry-run", is_flag=True, help="Check and print the steps, and change nothing.")
@click.option("--allow-loss", is_flag=True, help="Rebuild even if the input no longer has all records.")
@click.option(
    "--wait",
    "wait_ms",
    default="24h",
    show_default=True,
    metavar="DURATION",
    callback=read_duration,
    help="How long to wait for sources, views and applications to process their input again.",
)
@with_broker
def rebuild(  # noqa: PLR0913
    *,
    name: str,
    pipelines: Sequence[Path],
    applications: Sequence[str],
    pairs: Sequence[str],
    dry_run: bool,
    allow_loss: bool,
    wait_ms: int,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Make a result equal to its input again, and then the results that depend on it.

    NAME is a view, a pipeline, a pipeline's file, a captured topic, or a stream application. Rows that the input does
    not give are deleted, and readers keep the old result meanwhile. Views and pipelines keep running. An application
    must be stopped, and this command runs its functions again. The exit code is 3 if a result has not been rebuilt.
    """
    from rafka.operations.results.rebuild import RebuildChoices, rebuild_result

    if pairs and not applications:
        raise click.UsageError("--set needs --application")
    choices = RebuildChoices(dry_run, allow_loss, wait_ms)
    with _opened(name, pipelines, bootstrap, applications=applications, pairs=pairs) as (
        session,
        program,
        open_result,
    ):
        outcome = rebuild_result(session, program, open_result, choices, ProgressLine, _warn)
    for title, state, detail in outcome.steps:
        if as_json:
            show_json({"program": title, "state": state, "detail": detail})
        else:
            click.echo(printable(f"{title}: {state}: {detail}"))
    if not outcome.is_complete:
        click.get_current_context().exit(NOT_EQUAL)
