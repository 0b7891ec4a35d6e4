"""`rafka sql`: run a query over topics in DuckDB, or manage and run continuous queries."""

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from rafka.cli.command import Command
from rafka.cli.encodings import user_text, with_encoding
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.options import read_pairs, refuse_idle, with_broker, with_metrics
from rafka.cli.records.consume import with_partitions
from rafka.cli.terminal.signals import exit_on_sigterm
from rafka.cli.timestamps import read_duration, read_moment
from rafka.cli.web.options import registry_login, with_registry
from rafka.common.formats.encoding import EncodingError
from rafka.common.formats.suffixes import format_by_suffix
from rafka.common.formats.units import without_unit
from rafka.core.errors import RafkaError
from rafka.serdes.errors import RegistryUnavailable

if TYPE_CHECKING:
    from rafka.cli.sql.reading import ReadingBounds
    from rafka.sql.records import SchemaReaders
    from rafka.sql.session import TableChoices

EXAMPLES = (
    "rafka sql 'SELECT customer, sum(amount) FROM orders GROUP BY customer'",
    "rafka sql 'DESCRIBE orders'",
    "rafka sql 'SELECT * FROM orders' --since 1d --output orders.parquet",
    "rafka sql 'SELECT * FROM orders WHERE amount > 1000' --follow --json",
    "rafka sql 'CREATE MATERIALIZED VIEW totals AS SELECT customer, sum(amount) FROM orders GROUP BY ALL'",
    "rafka sql --run",
)
FORMS = ("table", "json", "csv", "parquet")
MEMORY_LEAST = 250_000_000
WRONG_RESULT = 3


def read_memory(_ctx: click.Context, _param: click.Parameter, text: str) -> int:
    """Return a size in bytes. Raises a usage error."""
    size = without_unit(text)
    if not size.isdecimal() or not MEMORY_LEAST <= int(size) < 1 << 60:
        raise click.BadParameter(f"{text!r} is not a size of at least 250MB, such as 4GB")
    return int(size)


@click.command(
    cls=Command,
    examples=EXAMPLES,
)
@click.argument("query", required=False)
@with_partitions
@click.option(
    "--since",
    callback=read_moment,
    metavar="TIME",
    help="Start at this time: ISO 8601 (UTC without a zone), or an age such as 15m.",
)
@click.option("--until", callback=read_moment, metavar="TIME", help="Stop before this time.")
@click.option("--from-offset", type=click.IntRange(min=0), help="Start at this offset of each partition.")
@click.option("--until-offset", type=click.IntRange(min=0), help="Stop before this offset of each partition.")
@click.option("--follow", is_flag=True, help="Apply the query to new records until Ctrl-C.")
@click.option("--from-beginning", is_flag=True, help="With --follow, start at the oldest record.")
@click.option(
    "-f",
    "--format",
    "form",
    type=click.Choice(FORMS, case_sensitive=False),
    help="The output format. The default follows from the suffix of --output, or is a table.",
)
@click.option("-o", "--output", type=click.Path(dir_okay=False, path_type=Path), help="Write this file.")
@click.option(
    "--escape-formulas/--no-escape-formulas",
    default=True,
    help="In CSV, put ' before a text that a spreadsheet would run as a formula.  [default: escape]",
)
@click.option(
    "--memory",
    default="1GB",
    show_default=True,
    callback=read_memory,
    metavar="SIZE",
    help="DuckDB's memory limit; beyond it, temporary files are used.",
)
@click.option(
    "--key-format",
    "keys",
    multiple=True,
    metavar="[TOPIC=]FORMAT",
    help="How _key is read: text, bytes, json, or a number such as int64. Repeatable.",
)
@click.option(
    "--as-text",
    multiple=True,
    type=click.Choice(["bytes", "times"]),
    help="With --registry, read bytes as base64, or a JSON Schema's dates and times as text. Repeatable.",
)
@click.option(
    "--column",
    "columns",
    multiple=True,
    metavar="[TOPIC.]FIELD=TYPE",
    help="Give a field a type. Repeatable.",
)
@click.option(
    "--keep",
    callback=read_duration,
    metavar="DURATION",
    help="For a new continuous query: records leave its tables at this age, which limits the size of its state.",
)
@click.option(
    "--allow-loss",
    is_flag=True,
    help="Replace or roll back a view whose sources lack records, or INSERT into a topic that would expire rows.",
)
@click.option(
    "--force", is_flag=True, help="Drop or replace a view although that harms, or may harm, its readers."
)
@click.option(
    "--run", is_flag=True, help="After any QUERY, keep all continuous queries running until Ctrl-C."
)
@click.option(
    "--roll-back", is_flag=True, help="Hand the stopped continuous queries back to the previous release."
)
@click.option(
    "--state-dir",
    default="rafka-state",
    show_default=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="With --run, where the local copy of the state is kept.",
)
@click.option(
    "--gaps",
    type=click.Choice(["stop", "skip"]),
    default="stop",
    show_default=True,
    help="With --run, what a query does if its input was deleted before it was read.",
)
@with_encoding("standard input")
@with_metrics
@with_registry
@with_broker
def sql(
    *, query: str | None, follow: bool, output: Path | None, memory: int, bootstrap: str, **options: Any
) -> None:
    """Run a QUERY in DuckDB's SQL, whose tables are topics; - reads it from standard input.

    A table has the fields of the values, and _partition, _offset, _time, _key, _headers and _value. Only committed
    records are read. latest(TOPIC) is the table of each key's last record, and changes(TOPIC) that of all records.
    The name of a compacted topic means latest(TOPIC), except with --follow. The exit code is 3 if
    the query reads a view that has diverged or is broken, or uses fields or keys that it could not read.

    Continuous queries are made by CREATE MATERIALIZED VIEW name AS SELECT … and INSERT INTO topic SELECT …, listed by
    SHOW VIEWS, and ended by DROP VIEW name and DROP INSERT INTO topic. CREATE OR REPLACE MATERIALIZED VIEW changes a
    view while it is in use. ALTER VIEW name declares types with --column. EXPLAIN shows which state a query keeps.
    `rafka sql --run` runs them.
    """
    ctx = click.get_current_context()
    if options["roll_back"] and (query is not None or options["run"]):
        raise click.UsageError("--roll-back goes with neither a QUERY nor --run")
    if query is None and not (options["run"] or options["roll_back"]):
        raise click.UsageError("give a QUERY, or --run")
    # `refuse_idle` refuses the options that were given and would have no effect, and says what they go with.
    if not options["run"]:
        refuse_idle(ctx, ("state_dir", "gaps", "metrics_listen"), "--run")
    if query != "-":
        refuse_idle(ctx, ("encoding",), "the QUERY -")
    if not options["registry_url"]:
        refuse_idle(ctx, ("as_text",), "--registry")
    if options["run"]:
        refuse_idle(ctx, ("as_text",), "a SELECT")
    form = _chosen_format(options["form"], options["as_json"], output)
    if form != "csv":
        refuse_idle(ctx, ("escape_formulas",), "CSV")
    elif not options["escape_formulas"]:
        form = "unescaped-csv"
    try:
        from rafka.cli.sql import views
        from rafka.cli.sql.reading import ReadingBounds

        schemas = schema_readers(options["registry_url"], options["registry_ca"], options["as_text"])
    except ModuleNotFoundError as error:
        from rafka.common.hosting.extras import missing_extra

        extras = ("sql", "schemas") if options["registry_url"] else ("sql",)
        raise RafkaError(missing_extra(error, *extras)) from error
    bounds = ReadingBounds(*(options[name] for name in ReadingBounds._fields))
    _check_bounds(bounds, follow)
    choices = _choices(schemas, options["keys"], options["columns"])
    text = _text_of(query or "")
    try:
        with exit_on_sigterm():
            statement = views.view_statement(text)
            if not (statement and statement.query):
                idle = ("keep",) if options["roll_back"] else ("keep", "allow_loss")
                refuse_idle(ctx, idle, "CREATE MATERIALIZED VIEW or INSERT INTO")
            if not statement:
                refuse_idle(ctx, ("force",), "DROP VIEW or CREATE OR REPLACE")
            if statement:
                refuse_idle(ctx, (*ReadingBounds._fields, "follow", "output", "as_text"), "a SELECT")
                views.execute(
                    statement,
                    bootstrap,
                    choices,
                    form,
                    options["keep"],
                    will_run=options["run"],
                    inherits=True,
                    allows_loss=options["allow_loss"],
                    force=options["force"],
                )
            elif query is not None:
                while not _run(text, bootstrap, bounds, choices, memory, form, output, follow):
                    pass
        if options["roll_back"]:
            views.roll_back_all(bootstrap, allows_loss=options["allow_loss"])
        if options["run"]:
            views.run_all(
                bootstrap, schemas, options["state_dir"], options["gaps"], options["metrics_listen"]
            )
    except RegistryUnavailable as error:
        raise RafkaError(str(error)) from error


def _text_of(query: str) -> str:
    try:
        return user_text(sys.stdin.buffer.read()) if query == "-" else os.fsencode(query).decode("utf-8-sig")
    except EncodingError as error:
        raise click.UsageError(f"the query, {error}") from None
    except UnicodeDecodeError:
        raise click.UsageError("the query is not in UTF-8") from None


def _chosen_format(form: str | None, as_json: bool, output: Path | None) -> str:
    if as_json and form not in (None, "json"):
        raise click.UsageError(f"--json and --format {form} cannot be used together")
    promised = format_by_suffix(output.name) if output else None
    form = "json" if as_json else form or promised or "table"
    if form not in FORMS:
        raise click.BadParameter(
            f"{form} cannot be written: name a .csv, .jsonl, .parquet or .txt file", param_hint="--output"
        )
    if promised not in (None, form):
        raise click.BadParameter(f"its suffix means {promised}, not {form}: change it", param_hint="--output")
    if form == "parquet" and output is None:
        raise click.UsageError("Parquet is written to a file: give --output FILE")
    if output is not None and not output.parent.is_dir():
        raise click.BadParameter(f"there is no directory {output.parent}", param_hint="--output")
    return form


def _check_bounds(bounds: "ReadingBounds", follow: bool) -> None:
    ctx = click.get_current_context()
    if follow:
        refuse_idle(ctx, ("until", "until_offset"), "no --follow: stop it with a LIMIT")
        refuse_idle(ctx, ("output",), "no --follow: redirect its output instead")
    else:
        refuse_idle(ctx, ("from_beginning",), "--follow")
    if bounds.since is not None and bounds.until is not None and bounds.since >= bounds.until:
        raise click.UsageError("--since must be earlier than --until, as in --since 2h --until 1h")
    if bounds.until_offset is not None and (bounds.from_offset or 0) >= bounds.until_offset:
        raise click.UsageError("--until-offset must be greater than --from-offset, which is 0 by default")


def schema_readers(
    url: str | None, authority: str | None, as_text: tuple[str, ...]
) -> "SchemaReaders | None":
    """Return the readers for the records of a registry, or None without a URL."""
    token, tls = registry_login(url, authority)
    if not url:
        return None
    import rafka.serdes.schema_data  # noqa: F401 – a missing extra shows now
    from rafka.serdes.lookup import SchemaLookup
    from rafka.sql.records import SchemaReaders

    return SchemaReaders(SchemaLookup(url, token, tls, patience_s=2, unknown_s=10), as_text=as_text)


def _choices(
    schemas: "SchemaReaders | None", keys: tuple[str, ...], columns: tuple[str, ...]
) -> "TableChoices":
    from rafka.sql.records import KEY_TYPES
    from rafka.sql.session import TableChoices

    formats = {topic: form.lower() for topic, _, form in (option.rpartition("=") for option in keys)}
    if unknown := sorted(set(formats.values()) - KEY_TYPES.keys()):
        raise click.BadParameter(
            f"{unknown[0]!r} is none of {', '.join(KEY_TYPES)}", param_hint="--key-format"
        )
    return TableChoices(schemas, formats, dict(read_pairs(columns, "--column")))


def _run(
    text: str,
    bootstrap: str,
    bounds: "ReadingBounds",
    choices: "TableChoices",
    memory: int,
    form: str,
    output: Path | None,
    follow: bool,
) -> bool:
    """Run a one-time query. Each of its topics is first copied to a temporary file, its "spool", for DuckDB.

    Return False, without a result, if a view was replaced meanwhile: the rows that were read may have other columns.
    """
    from rafka.cli.sql.output import ResultPrinter, write_whole
    from rafka.cli.sql.reading import SpoolFiller
    from rafka.cli.sql.views import queries_in, warn_of_stale_views
    from rafka.client.views import has_replaced_view, only_views
    from rafka.sql.session import sql_session

    with sql_session(text, memory) as session:
        with ConnectionPool(bootstrap, None) as cluster:
            queries = queries_in(cluster, bootstrap)
            session.choose_topics(list(cluster.topics), choices, queries)
            views = only_views(queries)
            is_wrong = warn_of_stale_views(session.spools, views, bootstrap)
            if follow:
                if not (session.spools and session.statement.is_filter):
                    raise click.UsageError(
                        "--follow takes SELECT … FROM one topic with WHERE and LIMIT. "
                        "To group, sort or join as records arrive, CREATE MATERIALIZED VIEW or use rafka.streams."
                    )
                SpoolFiller(cluster, session, bounds).follow(ResultPrinter(form, sys.stdout.buffer))
            elif session.spools:
                SpoolFiller(cluster, session, bounds).fill()
                read_views = [views[topic] for topic in session.spools if topic in views]
                if read_views and has_replaced_view(read_views, queries_in(cluster, bootstrap)):
                    return False
        if not follow:
            write_whole(session.result(), form, output)
        is_wrong |= session.is_incomplete
    if is_wrong:
        click.get_current_context().exit(WRONG_RESULT)
    return True
