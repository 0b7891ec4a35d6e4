"""PostgreSQL's text form of values as what JSON can hold. Snapshots and the log share it, so their records agree."""

import re
from collections.abc import Callable
from functools import partial
from typing import Any, TypeAlias

import psycopg

from rafka.connect.errors import RejectedRecord
from rafka.connect.records import from_json

ValueReader: TypeAlias = Callable[[str], Any]
ARRAY_PART = re.compile(r'[{}]|"(?:[^"\\]|\\.)*+"|[^{},]+', re.DOTALL)
ESCAPE = re.compile(r"\\(.)", re.DOTALL)
NUMERIC = 1700


def _json_or_text(text: str) -> Any:
    """NaN and Infinity stay text, and so does a document that is nested too deeply."""
    try:
        return from_json(text)
    except RejectedRecord:
        return text


def _float(text: str) -> float | str:
    return float(text) if text[-1].isdigit() else text


def _moment(text: str) -> str:
    if not text[0].isdigit() or text.endswith("BC"):
        return text
    return text.replace(" ", "T").removesuffix("+00") + "Z" * text.endswith("+00")


def _array(element: ValueReader, text: str) -> Any:
    stack: list[list[Any]] = [[]]
    for part in ARRAY_PART.findall(text, text.index("{")):
        if part == "{":
            stack.append([])
        elif part == "}":
            inner = stack.pop()
            stack[-1].append(inner)
        elif part[0] == '"':
            stack[-1].append(element(ESCAPE.sub(r"\1", part[1:-1])))
        else:
            stack[-1].append(None if part == "NULL" else element(part))
    return stack[0][0]


BY_OID: dict[int, ValueReader] = {
    16: "t".__eq__,
    17: lambda text: bytes.fromhex(text[2:]),
    **dict.fromkeys((20, 21, 23, 26), int),
    **dict.fromkeys((700, 701), _float),
    **dict.fromkeys((114, 3802), _json_or_text),
    **dict.fromkeys((1114, 1184), _moment),
}
"""boolean, bytea, the integers, the floats, json and jsonb, the timestamps. All other types stay text."""


class ValueReaders:
    """The reader of each type. Domains and arrays are looked up in the catalogue."""

    def __init__(self, connection: psycopg.Connection[Any], *, decimals_are_numbers: bool) -> None:
        self._connection = connection
        self._known = BY_OID | {NUMERIC: _json_or_text if decimals_are_numbers else str}

    def __getitem__(self, oid: int) -> ValueReader:
        if oid not in self._known:
            query = "SELECT typbasetype, typelem, typoutput = 'array_out'::regproc AND typdelim = ',' FROM pg_type"
            base, element, is_array = self._connection.execute(
                f"{query} WHERE oid = %s", [oid]
            ).fetchone() or (0, 0, False)
            self._known[oid] = self[base] if base else partial(_array, self[element]) if is_array else str
        return self._known[oid]
