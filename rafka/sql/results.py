"""A query's result as text, a page at a time: cells, JSON lines, CSV. DuckDB spells every value."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice

from duckdb import DuckDBPyRelation

from rafka.serdes.plain import JSON
from rafka.sql.columns import quoted

PAGE_ROWS = 2048
_EXACT = frozenset(
    {"decimal", "bignum"}
    | {
        f"{sign}{size}"
        for sign in ("", "u")
        for size in ("tinyint", "smallint", "integer", "bigint", "hugeint")
    }
)
_FLOATING = frozenset({"float", "double"})
_FORMULA_STARTS = ("=", "+", "-", "@")
_ISO = "strftime({}, '%Y-%m-%dT%H:%M:%S.%gZ')"

TextRow = Sequence[str | None]


def _as_text(column: str, kind: str) -> str:
    return _ISO.format(column) if kind == "timestamp with time zone" else f"{column}::VARCHAR"


def _as_json(column: str, kind: str) -> str:
    if kind in _EXACT:
        return f"{column}::VARCHAR"
    if kind in _FLOATING:
        return f"CASE WHEN isfinite({column}) THEN {column}::VARCHAR END"
    return f"to_json({_as_text(column, kind) if kind.startswith('timestamp') else column})::VARCHAR"


def _pages(result: DuckDBPyRelation, spell: Callable[[str, str], str]) -> Iterator[list[TextRow]]:
    spelled = result.project(", ".join(spell(f"#{at}", kind.id) for at, kind in enumerate(result.types, 1)))
    rows: Iterator[TextRow] = spelled.iter_rows(PAGE_ROWS)
    while page := list(islice(rows, PAGE_ROWS)):
        yield page


def names_of(result: DuckDBPyRelation) -> list[str]:
    """Return the columns' names, made distinct."""
    names: list[str] = []
    for column in result.columns:
        name = column
        while name.lower() in map(str.lower, names):
            name += "_"
        names.append(name)
    return names


def text_pages(result: DuckDBPyRelation) -> Iterator[list[TextRow]]:
    """Yield rows of texts; None is NULL."""
    return _pages(result, _as_text)


def json_lines(result: DuckDBPyRelation) -> Iterator[list[str]]:
    """Yield an object for each row."""
    labels = [JSON.encode(name).decode() for name in names_of(result)]
    for page in _pages(result, _as_json):
        fields = (
            (f"{label}:{cell or 'null'}" for label, cell in zip(labels, row, strict=True)) for row in page
        )
        yield ["{" + ",".join(one) + "}\n" for one in fields]


def csv_heading(names: Iterable[str]) -> str:
    """Return the first line of CSV."""
    return ",".join(_csv_text(name) for name in names) + "\r\n"


def _csv_text(text: str) -> str:
    """Quote a text, also for the spreadsheets that split at semicolons, and keep it from being a formula."""
    is_risky = text.startswith(("\t", "\r")) or text.lstrip().startswith(_FORMULA_STARTS)
    return quoted(f"'{text}" if is_risky else text)


def csv_lines(result: DuckDBPyRelation) -> Iterator[list[str]]:
    """Yield a line for each row. NULL is an empty cell without quotes."""
    writers = [str if kind.id in _EXACT | _FLOATING else _csv_text for kind in result.types]
    for page in text_pages(result):
        rows = (
            ("" if cell is None else write(cell) for write, cell in zip(writers, row, strict=True))
            for row in page
        )
        yield [",".join(cells) + "\r\n" for cells in rows]


def write_parquet(result: DuckDBPyRelation, path: str) -> None:
    """Write a file. Sums of integers have 128 bits, which DuckDB would round to doubles."""
    columns = (
        f"#{at}{'::DECIMAL(38, 0)' if kind.id == 'hugeint' else ''} AS {quoted(name)}"
        for at, (name, kind) in enumerate(zip(names_of(result), result.types, strict=True), 1)
    )
    result.project(", ".join(columns)).write_parquet(path)
