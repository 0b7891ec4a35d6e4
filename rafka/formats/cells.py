"""The cells of a table as JSON values other than strings. A number keeps its digits."""

import json
import re
from collections.abc import Callable, Mapping

from rafka.formats.stream import InputError, excerpt
from rafka.formats.strict_json import is_json, without_space

NUMBER = re.compile(r"(?:\+|(-))?(?=\.?\d)0*(\d*)(?:(\.\d+)|\.)?([eE][+-]?\d+)?", re.ASCII)
INTEGER = re.compile(r"[+-]?\d+", re.ASCII)
BOOLEANS = {"true": "true", "yes": "true", "1": "true", "false": "false", "no": "false", "0": "false"}

_encode = json.JSONEncoder(ensure_ascii=False).encode


def _number(cell: str) -> str | None:
    found = NUMBER.fullmatch(cell)
    return found and f"{found[1] or ''}{found[2] or 0}{found[3] or ''}{found[4] or ''}"


CASTS: Mapping[str, tuple[Callable[[str], str | None], str]] = {
    "integer": (
        lambda cell: _number(cell) if INTEGER.fullmatch(cell) else None,
        "digits alone; a spreadsheet rounds long numbers unless their column is text",
    ),
    "number": (_number, "digits as in 1234.5; the type comma-number reads 1234,5"),
    "comma-number": (
        lambda cell: None if "." in cell else _number(cell.replace(",", ".")),
        "digits as in 1234,5",
    ),
    "boolean": (lambda cell: BOOLEANS.get(cell.lower()), "true, false, yes, no, 1 or 0"),
    "json": (lambda cell: without_space(cell) if is_json(cell.encode()) else None, "a JSON document"),
}
"""By type: what turns a cell into JSON or refuses it with None, and what the cell must be."""


def cast_row(cells: Mapping[str, str | None], casts: Mapping[str, str], line: int) -> str:
    """Return a row as a JSON object. casts: types by column, in which a blank cell is null. Raises InputError."""
    fields = []
    for name, cell in cells.items():
        text: str | None
        if name not in casts:
            text = _encode(cell)
        elif cell is None or not cell.strip():
            text = "null"
        else:
            cast, rule = CASTS[casts[name]]
            if (text := cast(cell.strip())) is None:
                raise InputError(
                    line, f"{excerpt(cell)} in column {name} is no {casts[name]}: expected {rule}"
                )
        fields.append(f"{_encode(name)}:{text}")
    return "{" + ",".join(fields) + "}"
