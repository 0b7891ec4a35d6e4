"""Converts between JSON values and fastavro's data.

A union's value is plain, or on input wrapped as in Avro's JSON encoding: {"string": "a"}. Bytes are a string of the
code points 0 to 255. Dates and times are ISO 8601, or on input Avro's numbers. Decimals and NaN are strings.
"""

import json
import math
from contextlib import suppress
from datetime import UTC, date, datetime, time
from decimal import Decimal, InvalidOperation
from typing import Any
from uuid import UUID

_BITS = {"int": 31, "long": 63}
_OVERFLOW = {"float": 2**128 - 2**103, "double": 2**1024 - 2**970}
"""The least numbers that round to infinity."""
_NOT_FINITE = ("NaN", "Infinity", "-Infinity")


def json_of_datum(datum: Any) -> Any:
    """Return decoded data as a JSON value."""
    match datum:
        case dict():
            return {key: json_of_datum(one) for key, one in datum.items()}
        case list():
            return [json_of_datum(one) for one in datum]
        case bytes():
            return datum.decode("latin-1")
        case float() if not math.isfinite(datum):
            return json.dumps(datum)
        case date() | time():
            return datum.isoformat()
        case Decimal():
            return f"{datum:f}"
        case UUID():
            return str(datum)
        case _:
            return datum


def datum_of(value: Any, schema: Any, path: str, is_default: bool = False) -> Any:
    """Check a JSON value against a schema of Apache's library, and convert it. Raises ValueError."""
    kind = schema.type
    if kind == "union":
        return _branch(value, schema.schemas, path, is_default)
    if not is_default and (logical := schema.props.get("logicalType")):
        try:
            if (datum := _logical(value, kind, logical)) is not None:
                return datum
        except (ValueError, InvalidOperation):
            raise _mismatch(value, logical, path) from None
    match kind, value:
        case "record" | "error", dict():
            return _record(value, schema, path, is_default)
        case "array", list():
            return [datum_of(one, schema.items, f"{path}[{at}]", is_default) for at, one in enumerate(value)]
        case "map", dict():
            return {
                key: datum_of(one, schema.values, f"{path}.{key}", is_default) for key, one in value.items()
            }
        case ("null", None) | ("boolean", bool()) | ("string", str()):
            return value
        case "enum", str() if value in schema.symbols:
            return value
        case "int" | "long", _ if type(value) is int and -(1 << _BITS[kind]) <= value < 1 << _BITS[kind]:
            return value
        case "float" | "double", _ if value in _NOT_FINITE or (
            (type(value) is int or isinstance(value, float)) and abs(value) < _OVERFLOW[kind]
        ):
            return float(value)
        case "float" | "double", str() if is_default:  # Java's parser accepts "0.5"
            with suppress(ValueError):
                return float(value)
        case "bytes" | "fixed", str() if max(value, default="") <= "\xff":
            if kind == "bytes" or len(value) == schema.size:
                return value.encode("latin-1")
    raise _mismatch(value, _name(schema), path)


def _record(value: dict[str, Any], schema: Any, path: str, is_default: bool) -> dict[str, Any]:
    if not is_default and (unknown := value.keys() - schema.fields_dict.keys()):
        raise ValueError(f"{path}: {schema.fullname} has no field {min(unknown)}")
    record = {}
    for field in schema.fields:
        where = f"{path}.{field.name}"
        if field.name in value:
            record[field.name] = datum_of(value[field.name], field.type, where, is_default)
        elif field.has_default:
            record[field.name] = datum_of(field.default, field.type, where, is_default=True)
        else:
            raise ValueError(f"{where} is missing")
    return record


def _branch(value: Any, branches: list[Any], path: str, is_default: bool) -> tuple[str, Any]:
    candidates = [(one, value) for one in branches]
    if isinstance(value, dict) and len(value) == 1 and not is_default:
        candidates[:0] = [(one, value[_name(one)]) for one in branches if _name(one) in value]
    reasons = []
    for branch, content in candidates:
        try:
            return _name(branch), datum_of(content, branch, path, is_default)
        except ValueError as error:
            reasons.append(str(error))
    raise ValueError("; ".join(reasons))


def _logical(value: Any, kind: str, logical: str) -> object:
    """Return the value of a logical type that is given as text; None if it has the underlying type's form."""
    match logical, kind, value:
        case "decimal", "bytes" | "fixed", str() | int() | float():
            return Decimal(str(value))
        case "uuid", "string", str():
            return UUID(value)
        case "date", "int", str():
            return date.fromisoformat(value)
        case ("time-millis", "int", str()) | ("time-micros", "long", str()):
            return time.fromisoformat(value)
        case "timestamp-millis" | "timestamp-micros", "long", str():
            moment = datetime.fromisoformat(value)
            return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
        case "local-timestamp-millis" | "local-timestamp-micros", "long", str():
            return datetime.fromisoformat(value)
        case _:
            return None


def _name(schema: Any) -> str:
    return str(getattr(schema, "fullname", schema.type))


def _mismatch(value: Any, expected: str, path: str) -> ValueError:
    return ValueError(f"{path}: {json.dumps(value)[:40]} is not a valid {expected}")
