"""`rafka sql`: a query over topics."""

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from rafka.cli.command import Command
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.options import refuse_idle, with_broker
from rafka.cli.records.consume import with_partitions
from rafka.cli.terminal.signals import exit_on_sigterm
from rafka.cli.timestamps import read_moment
from rafka.cli.web.options import registry_login, with_registry
from rafka.core.errors import RafkaError
from rafka.formats.units import without_unit
from rafka.serdes.errors import RegistryUnavailable

if TYPE_CHECKING:
    from rafka.cli.sql.reading import ReadingBounds
    from rafka.serdes.serde import Serde

EXAMPLES = (
    "rafka sql 'SELECT customer, sum(amount) FROM orders GROUP BY customer'",
    "rafka sql 'DESCRIBE orders'",
    "rafka sql 'SELECT * FROM orders' --since 1d --output orders.parquet",
    "rafka sql 'SELECT * FROM orders WHERE amount > 1000' --follow --json",
)
SUFFIXES = {".csv": "csv", ".json": "json", ".jsonl": "json", ".ndjson": "json", ".parquet": "parquet"}
MEMORY_LEAST = 250_000_000


def read_memory(_ctx: click.Context, _param: click.Parameter, text: str) -> int:
    """Return a size in bytes. Raises a usage error."""
    size = without_unit(text)
    if not size.isdecimal() or not MEMORY_LEAST <= int(size) < 1 << 60:
        raise click.BadParameter(f"{text!r} is not a size of at least 250MB, such as 4GB")
    return int(size)


@click.command(cls=Command, examples=EXAMPLES, short_help="Query topics with SQL.")
@click.argument("query")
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
    type=click.Choice(["table", "json", "csv", "parquet"], case_sensitive=False),
    help="By default that of the output's suffix, or a table.",
)
@click.option("-o", "--output", type=click.Path(dir_okay=False, path_type=Path), help="Write this file.")
@click.option(
    "--memory",
    default="1GB",
    show_default=True,
    callback=read_memory,
    metavar="SIZE",
    help="DuckDB's memory; beyond it, temporary files are used.",
)
@with_registry
@with_broker
def sql(
    *, query: str, follow: bool, output: Path | None, memory: int, bootstrap: str, **options: Any
) -> None:
    """Run a QUERY in DuckDB's SQL, whose tables are topics; - reads it from standard input.

    A table has the fields of the values, and _partition, _offset, _time, _key, _headers and _value. Only committed
    records are read.
    """
    form = _chosen_format(options["form"], options["as_json"], output)
    try:
        from rafka.cli.sql.reading import ReadingBounds

        registry = _registry(options["registry_url"], options["registry_ca"])
    except ModuleNotFoundError as error:
        from rafka.hosting.extras import missing_extra

        extras = ("sql", "schemas") if options["registry_url"] else ("sql",)
        raise RafkaError(missing_extra(error, *extras)) from error
    bounds = ReadingBounds(*(options[name] for name in ReadingBounds._fields))
    _check_bounds(bounds, follow)
    text = sys.stdin.buffer.read() if query == "-" else os.fsencode(query)
    try:
        with exit_on_sigterm():
            _run(_decoded(text), bootstrap, bounds, registry, memory, form, output, follow)
    except RegistryUnavailable as error:
        raise RafkaError(str(error)) from error


def _decoded(text: bytes) -> str:
    try:
        return text.decode("utf-16" if text.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8-sig")
    except UnicodeDecodeError:
        raise click.UsageError("the query is not in UTF-8") from None


def _chosen_format(form: str | None, as_json: bool, output: Path | None) -> str:
    if as_json and form not in (None, "json"):
        raise click.UsageError(f"--json and --format {form} cannot be used together")
    form = "json" if as_json else form or (output and SUFFIXES.get(output.suffix.lower())) or "table"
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


def _registry(url: str | None, authority: str | None) -> "Serde[Any] | None":
    token, tls = registry_login(url, authority)
    if not url:
        return None
    from rafka.serdes.registry import SchemaRegistry

    return SchemaRegistry(url, token=token, tls=tls, patience_s=2, unknown_s=10).any_format()


def _run(
    text: str,
    bootstrap: str,
    bounds: "ReadingBounds",
    registry: "Serde[Any] | None",
    memory: int,
    form: str,
    output: Path | None,
    follow: bool,
) -> None:
    from rafka.cli.sql.output import ResultPrinter, write_whole
    from rafka.cli.sql.reading import SpoolFiller
    from rafka.sql.session import sql_session

    with sql_session(text, memory) as session:
        with ConnectionPool(bootstrap, None) as cluster:
            session.choose_topics(list(cluster.topics), registry)
            if follow:
                if not (session.spools and session.statement.is_filter):
                    raise click.UsageError(
                        "--follow takes SELECT … FROM one topic with WHERE and LIMIT. "
                        "To group, sort or join as records arrive, use rafka.streams."
                    )
                SpoolFiller(cluster, session, bounds).follow(ResultPrinter(form, sys.stdout.buffer))
                return
            if session.spools:
                SpoolFiller(cluster, session, bounds).fill()
        write_whole(session.result(), form, output)
