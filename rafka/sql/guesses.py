"""Widens the column types that a continuous query has guessed from a sample of its records.

An integer becomes a decimal, which keeps sums of amounts exact, and a float if a value has too many places for that.
A *blank* is a position that has only been null, or the elements of a list that has only been empty. It is taken for
text, and gets the type of its first other value: as texts, 9 would be greater than 10.
"""

from collections.abc import Collection, Sequence
from decimal import Decimal
from typing import Any

from duckdb.sqltypes import DuckDBPyType

from rafka.sql.carriers import parts_of
from rafka.sql.columns import OPEN_SCALE, SpelledValue, quoted

NestedField = tuple[str, ...]
"""The names that lead to a position inside a field. "" stands for the elements of a list."""
_DECIMAL = f"DECIMAL(38,{OPEN_SCALE})"
_INTEGER_LIMITS = {"BIGINT": 1 << 63, "HUGEINT": 1 << 127}
_DECIMAL_LIMIT = 10 ** (38 - OPEN_SCALE)
_WIDER_NUMBERS = {
    "BIGINT": ("BIGINT", "HUGEINT", _DECIMAL),
    "HUGEINT": ("HUGEINT",),
    _DECIMAL: (_DECIMAL,),
    "DOUBLE": (),
}
"""For each numeric type, those that are tried before DOUBLE."""
_ALWAYS_HELD: dict[str, set[type]] = {"VARCHAR": {str}, "BOOLEAN": {bool}, "DOUBLE": {int, float, Decimal}}


class TypeGuess:
    """The guessed type of a field, or of a position inside one."""

    def __init__(self, kind: DuckDBPyType, blanks: Collection[NestedField] = ()) -> None:
        self.type_name = str(kind)
        self._is_blank = () in blanks and self.type_name == "VARCHAR"
        self._is_struct = kind.id == "struct"
        parts = parts_of(kind) if kind.id in ("struct", "list") else []
        self._parts = {
            name: TypeGuess(inner, [path[1:] for path in blanks if path[:1] == (name,)])
            for name, inner in (parts if self._is_struct else [("", inner) for _, inner in parts])
        }

    def holding(self, values: Sequence[Any]) -> str | None:
        """Return a type that holds the values, which is the present one if possible, or None if there is none.

        Of several values that need other types, only the first counts.
        """
        classes = set(map(type, values)) - {type(None)}
        if classes <= _ALWAYS_HELD.get(self.type_name, set()):
            return self.type_name
        values = [value for value in values if value is not None]
        if self._parts:
            return self._nested(values) if classes == {dict if self._is_struct else list} else None
        if classes == {int}:
            values = [min(values), max(values)]
        return next((kind for kind in map(self._scalar, values) if kind != self.type_name), self.type_name)

    def _nested(self, values: Sequence[Any]) -> str | None:
        if self._is_struct:
            inner = {name: [value.get(name) for value in values] for name in self._parts}
        else:
            inner = {"": [element for value in values for element in value]}
        kinds = {name: part.holding(inner[name]) for name, part in self._parts.items()}
        if None in kinds.values():
            return None
        if all(kinds[name] == part.type_name for name, part in self._parts.items()):
            return self.type_name
        fields = ", ".join(f"{quoted(name)} {kind}" for name, kind in kinds.items())
        return f"STRUCT({fields})" if self._is_struct else f"{kinds['']}[]"

    def _scalar(self, value: Any) -> str | None:
        if self.type_name in _WIDER_NUMBERS:
            return _number_type(self.type_name, value)
        if self.type_name == "BOOLEAN":
            return self.type_name if isinstance(value, bool) else None
        if not self._is_blank or isinstance(value, str):
            return self.type_name
        if isinstance(value, SpelledValue):
            return value.kind
        if isinstance(value, dict | list):
            return "JSON"
        return "BOOLEAN" if isinstance(value, bool) else _number_type("BIGINT", value) or self.type_name


def _number_type(present: str, value: Any) -> str | None:
    """Return the first numeric type from `present` on that holds a value, which may be a number in quotes."""
    try:
        number = Decimal(value.text if isinstance(value, SpelledValue) else str(value))
    except ArithmeticError:
        return None
    if not number.is_finite():
        return "DOUBLE"
    places = decimal_places(number)
    for kind in _WIDER_NUMBERS[present]:
        limit = _INTEGER_LIMITS.get(kind, _DECIMAL_LIMIT)
        if -limit < number < limit and places <= (OPEN_SCALE if kind == _DECIMAL else 0):
            return kind
    return "DOUBLE"


def decimal_places(number: Any) -> int:
    """Return how many decimal places a value needs, or 0 if it is no decimal."""
    if not isinstance(number, str | Decimal):
        return 0
    try:
        _, digits, exponent = Decimal(number).as_tuple()
    except ArithmeticError:
        return 0  # the cast reports it
    if not isinstance(exponent, int) or not any(digits):
        return 0
    return -exponent - (len(digits) - len(bytes(digits).rstrip(b"\0")))
