"""A query's result, a page at a time: as cells, JSON lines or CSV; or as a Parquet file. DuckDB spells every value."""

import re
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, wait
from threading import Thread
from typing import TypeVar

from duckdb import DuckDBPyConnection, DuckDBPyRelation

from rafka.serdes.plain import JSON
from rafka.sql.columns import quoted

T = TypeVar("T")
PAGE_ROWS = 2048
_INTEGERS = ("tinyint", "smallint", "integer", "bigint", "hugeint")
_EXACT = frozenset({"decimal", "bignum", *_INTEGERS, *(f"u{one}" for one in _INTEGERS)})
_FLOATING = frozenset({"float", "double"})
_FORMULA_STARTS = ("=", "+", "-", "@")
_STRING_OR_NOT_FINITE = re.compile(r'("(?:[^"\\]++|\\.)*+")|NaN|-?Infinity')
_ISO = "strftime({}, '%Y-%m-%dT%H:%M:%S.%gZ')"

TextRow = Sequence[str | None]


def _as_text(column: str, kind: str) -> str:
    return _ISO.format(column) if kind == "timestamp with time zone" else f"{column}::VARCHAR"


def _as_json(column: str, kind: str) -> str:
    if kind == "decimal":  # DuckDB writes .5 if the type has no digit before the point
        return f"regexp_replace({column}::VARCHAR, '^(-?)[.]', '\\10.')"
    if kind in _EXACT:
        return f"{column}::VARCHAR"
    if kind in _FLOATING:
        return f"CASE WHEN isfinite({column}) THEN {column}::VARCHAR END"
    return f"to_json({_as_text(column, kind) if kind.startswith('timestamp') else column})::VARCHAR"


def _csv_text(text: str) -> str:
    """Quote a text, also for the spreadsheets that split at semicolons, and keep it from being a formula."""
    is_risky = text.startswith(("\t", "\r")) or text.lstrip().startswith(_FORMULA_STARTS)
    return quoted(f"'{text}" if is_risky else text)


class QueryResult:
    """Each method runs the query. names: those of the columns, made distinct."""

    def __init__(self, database: DuckDBPyConnection, relation: DuckDBPyRelation) -> None:
        self._database = database
        self._relation = relation
        self._kinds: list[str] = [kind.id for kind in relation.types]
        names: dict[str, str] = {}
        for column in relation.columns:
            name = column
            while name.lower() in names:
                name += "_"
            names[name.lower()] = name
        self.names = list(names.values())

    def first(self, count: int) -> "QueryResult":
        return QueryResult(self._database, self._relation.limit(count))

    def count(self) -> int:
        return int(self._run(self._relation.count("*").fetchall)[0][0])

    def _run(self, work: Callable[[], T]) -> T:
        """Wait for work in another thread. A thread that computes a query hears no signal, not even Ctrl-C."""
        running: Future[T] = Future()

        def compute() -> None:
            if running.set_running_or_notify_cancel():
                try:
                    running.set_result(work())
                except BaseException as error:  # noqa: BLE001 – the waiting thread raises it
                    running.set_exception(error)

        try:
            Thread(target=compute).start()  # Ctrl-C in an executor's `submit` would lose the future
            while not wait([running], 0.5).done:
                pass  # a signal that another thread receives is handled only when this one wakes
            return running.result()
        finally:
            while not running.cancel() and not running.done():
                self._database.interrupt()
                wait([running], 0.05)

    def _pages(self, spell: Callable[[str, str], str]) -> Iterator[Sequence[TextRow]]:
        columns = ", ".join(spell(f"#{at}", kind) for at, kind in enumerate(self._kinds, 1))
        # A relation would compute all rows before its first, whatever the limit of memory.
        cursor = self._run(lambda: self._database.execute(self._relation.project(columns).sql_query()))
        while page := self._run(lambda: cursor.fetchmany(PAGE_ROWS)):
            yield page

    def text_pages(self) -> Iterator[Sequence[TextRow]]:
        """Yield rows of texts; None is NULL."""
        return self._pages(_as_text)

    def json_pages(self) -> Iterator[list[str]]:
        """Yield a line with an object for each row."""
        labels = [JSON.encode(name).decode() for name in self.names]

        def line(row: TextRow) -> str:
            fields = (f"{label}:{cell or 'null'}" for label, cell in zip(labels, row, strict=True))
            text = "{" + ",".join(fields) + "}\n"
            is_suspect = "NaN" in text or "Infinity" in text  # as DuckDB writes them inside lists and structs
            return _STRING_OR_NOT_FINITE.sub(lambda found: found[1] or "null", text) if is_suspect else text

        return (list(map(line, page)) for page in self._pages(_as_json))

    def csv_heading(self) -> str:
        return ",".join(map(_csv_text, self.names)) + "\r\n"

    def csv_pages(self) -> Iterator[list[str]]:
        """Yield a line for each row. NULL is an empty cell without quotes."""
        writers = [str if kind in _EXACT | _FLOATING else _csv_text for kind in self._kinds]

        def line(row: TextRow) -> str:
            cells = ("" if cell is None else write(cell) for write, cell in zip(writers, row, strict=True))
            return ",".join(cells) + "\r\n"

        return (list(map(line, page)) for page in self.text_pages())

    def write_parquet(self, path: str) -> None:
        """Write a file. Sums of integers have 128 bits, which DuckDB would round to doubles."""
        columns = (
            f"#{at}{'::DECIMAL(38, 0)' if kind == 'hugeint' else ''} AS {quoted(name)}"
            for at, (name, kind) in enumerate(zip(self.names, self._kinds, strict=True), 1)
        )
        self._run(lambda: self._relation.project(", ".join(columns)).write_parquet(path))
