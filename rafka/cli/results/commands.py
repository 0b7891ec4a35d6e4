"""`rafka compare` and `rafka rebuild`, which check and repair captured topics, views and the tables of SQL sinks."""

import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from rafka.cli.command import Command
from rafka.cli.connect.commands import cluster_at
from rafka.cli.encodings import user_text, with_encoding
from rafka.cli.options import with_broker
from rafka.cli.streams.commands import engine_settings
from rafka.cli.terminal.output import show_json
from rafka.cli.terminal.progress import ProgressLine
from rafka.cli.terminal.signals import exit_on_sigterm
from rafka.cli.terminal.text import printable
from rafka.cli.timestamps import read_duration
from rafka.cli.web.options import with_registry
from rafka.common.formats.units import counted
from rafka.core.errors import RafkaError
from rafka.serdes.errors import RegistryUnavailable

if TYPE_CHECKING:
    from rafka.client.blocking.session import ClusterSession
    from rafka.programs.results.compare import ResultComparer
    from rafka.programs.results.model import ComparisonOutcome, ResultOpener, RowDifference
    from rafka.sql.records import SchemaReaders

NOT_EQUAL: Final = 3
"""The exit code if a result differs from its input, could not be shown to equal it, or has not been rebuilt."""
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
    from rafka.cli.network.session import session_of
    from rafka.cli.results.opening import ApplicationCode, application_targets, result_opener
    from rafka.connect.pipeline.file import ConnectPipeline, load_pipeline
    from rafka.io.limits import WORKER_GC, keep_freed_memory, tuned_gc
    from rafka.programs.results.programs import current_lineage

    keep_freed_memory()
    pipelines: list[ConnectPipeline | Path] = [*(paths or [Path()])]
    if name.endswith(".toml") and Path(name).is_file():
        pipeline = load_pipeline(Path(name), user_text)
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


def _schemas(registry_url: str | None, registry_ca: str | None) -> "SchemaReaders | None":
    from rafka.cli.sql.command import schema_readers
    from rafka.common.hosting.extras import missing_extra

    try:
        return schema_readers(registry_url, registry_ca, ())
    except ModuleNotFoundError as error:
        raise RafkaError(missing_extra(error, "sql", "schemas")) from error


def _warn(text: str) -> None:
    click.echo(printable(f"warning: {text}"), err=True)


@click.command(
    cls=Command,
    examples=[
        "rafka compare revenue",
        "rafka compare report.toml --limit 0 --json",
        "rafka compare report --chain",
    ],
)
@click.argument("name")
@click.option(
    "--chain",
    is_flag=True,
    help="Also compare the programs before and after NAME, and say where the rows first differ.",
)
@with_pipelines
@with_encoding("pipeline files")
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
def compare(  # noqa: PLR0913
    *,
    name: str,
    chain: bool,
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
    diverged, and the exit code is 3. It is also 3 if a sink is failing, or is too far behind to compare anything.
    """
    from rafka.programs.results.compare import ResultComparer, compare_result

    printer = _ComparisonPrinter(limit, as_json=as_json)
    schemas = _schemas(registry_url, registry_ca)
    with _opened(name, pipelines, bootstrap, schemas) as (session, program, open_result):
        comparer = ResultComparer(session, open_result, printer.show_difference, wait_ms, ProgressLine)
        if chain:
            is_equal = _compare_chain(comparer, program, printer, as_json=as_json)
        else:
            outcome = compare_result(comparer, program)
            printer.show_outcome(outcome)
            _advise(name, outcome)
            is_equal = outcome.is_equal
    if not is_equal:
        click.get_current_context().exit(NOT_EQUAL)


class _ComparisonPrinter:
    """Prints the differences of each program up to a limit, and then its totals."""

    def __init__(self, limit: int, *, as_json: bool) -> None:
        self._limit = limit
        self._as_json = as_json
        self._count = 0

    def show_difference(self, difference: "RowDifference") -> None:
        self._count += 1
        if 0 < self._limit < self._count:
            return
        if self._as_json:
            show_json(_difference_data(difference))
        else:
            click.echo(printable(str(difference)))

    def show_outcome(self, outcome: "ComparisonOutcome") -> None:
        from rafka.programs.results.model import DifferenceKind

        for warning in outcome.warnings:
            _warn(warning)
        if self._as_json:
            counts = {kind.value: outcome.counts[kind] for kind in DifferenceKind}
            verdict = {"is_conclusive": outcome.is_conclusive, "has_passed": outcome.has_passed}
            show_json({"program": outcome.title, "rows": outcome.rows, **counts, **verdict})
        else:
            click.echo(printable(f"{outcome.title}: {outcome.totals_text()}"))
        if 0 < self._limit < self._count:
            click.echo(f"only {counted(self._limit, 'key')} printed: --limit 0 prints all", err=True)
        self._count = 0


def _difference_data(difference: "RowDifference") -> dict[str, object]:
    kind, table, key, columns, reason = difference
    explanation = {"reason": reason} if reason else {}
    return {"difference": kind, "table": table, "key": json.loads(key), "columns": columns, **explanation}


def _advise(name: str, outcome: "ComparisonOutcome") -> None:
    if outcome.is_wrong:
        condition = "once you have removed the reasons above, " if outcome.explained else ""
        click.echo(printable(f"{condition}`rafka rebuild {name}` corrects the result"), err=True)


def _compare_chain(
    comparer: "ResultComparer", name: str, printer: _ComparisonPrinter, *, as_json: bool
) -> bool:
    """Print the comparison of each program and a summary. Return whether the chain has passed."""
    from rafka.programs.results.compare import compare_chain

    links = []
    for link in compare_chain(comparer, name):
        links.append(link)
        if link.outcome:
            printer.show_outcome(link.outcome)
        elif as_json:
            show_json({"program": link.program.title, "not_compared": link.obstacle})
        else:
            click.echo(printable(f"{link.program.title}: not compared: {link.obstacle}"))
    first = [link.program.title for link in links if link.is_first_difference]
    unchecked = [link.program.title for link in links if link.is_unchecked]
    passed = [link.program.title for link in links if link.outcome and link.outcome.has_passed]
    has_passed = bool(passed) and not first and not unchecked
    if as_json:
        show_json({"has_passed": has_passed, "first_different": first, "unchecked": unchecked})
    elif first:
        click.echo(printable(f"the rows first differ at {', '.join(first)}"))
    elif unchecked:
        click.echo(
            printable(f"the chain has not passed: {', '.join(unchecked)} could not be compared in full")
        )
    else:
        click.echo(
            f"{len(passed)} of {counted(len(links), 'program')} compared"
            + (", no differences" if passed else "")
        )
    for link in links:
        if link.outcome and link.is_first_difference:
            _advise(link.program.name, link.outcome)
    return has_passed


@click.command(
    cls=Command,
    examples=[
        "rafka rebuild revenue --dry-run",
        "rafka rebuild capture --pipelines pipelines/",
        "rafka rebuild words --application words.py:topology",
    ],
)
@click.argument("name")
@with_pipelines
@with_encoding("pipeline files")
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
@with_registry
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
    registry_url: str | None,
    registry_ca: str | None,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Make a result equal to its input again, and then the results that depend on it.

    NAME is a view, a pipeline, a pipeline's file, a captured topic, or a stream application. Rows that the input does
    not give are deleted, and readers keep the old result meanwhile. Views and pipelines keep running. An application
    must be stopped, and this command runs its functions again. Each result is then compared with its input. The exit
    code is 3 if a result has not been rebuilt, or still differs.
    """
    from rafka.programs.results.rebuild import RebuildChoices, rebuild_result

    if pairs and not applications:
        raise click.UsageError("--set needs --application")
    choices = RebuildChoices(dry_run, allow_loss, wait_ms)
    schemas = None
    try:
        schemas = _schemas(registry_url, registry_ca)
    except RafkaError as error:  # only the comparison of a view needs them
        _warn(str(error))
    with _opened(name, pipelines, bootstrap, schemas, applications=applications, pairs=pairs) as (
        session,
        program,
        open_result,
    ):
        outcome = rebuild_result(session, program, open_result, choices, ProgressLine, _warn)
    for title, state, detail, comparison, differences in outcome.steps:
        if as_json:
            compared = {"comparison": comparison, "differences": list(map(_difference_data, differences))}
            show_json(
                {"program": title, "state": state, "detail": detail, **(compared if comparison else {})}
            )
            continue
        click.echo(printable(f"{title}: {state}: {detail}" + (f"; {comparison}" if comparison else "")))
        for difference in differences:
            click.echo(printable(f"  {difference}"))
    if not outcome.is_complete:
        click.get_current_context().exit(NOT_EQUAL)
