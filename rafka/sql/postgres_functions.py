"""Everyday functions of PostgreSQL that DuckDB lacks. Each call is replaced in the syntax tree."""

import re
from collections.abc import Callable
from copy import deepcopy
from itertools import groupby
from typing import Any

from rafka.core.errors import RafkaError
from rafka.sql.columns import literal
from rafka.sql.exact import PLACES_MAX, named, replace_node

_RENAMED = {
    **dict.fromkeys(("json_build_object", "jsonb_build_object"), "json_object"),
    **dict.fromkeys(("json_build_array", "jsonb_build_array"), "json_array"),
    "to_jsonb": "to_json",
    "jsonb_array_length": "json_array_length",
    "every": "bool_and",
    "btrim": "trim",
}
_JSON_AGGREGATES = ("json_agg", "jsonb_agg")
_NUMBERS = {
    "YYYY": "Y", "YY": "y", "MM": "m", "DDD": "j", "DD": "d", "HH24": "H", "HH12": "I", "HH": "I", "MI": "M", "SS": "S",
    "MS": "g", "US": "f", "IYYY": "G", "IW": "V", "ID": "u",
}  # fmt: skip
"""The letter of `strftime` for each field of `to_char` that is a number."""
_WORDS = {"MONTH": "B", "MON": "b", "DAY": "A", "DY": "a", "AM": "p", "PM": "p"}
_WORD_WIDTH = 9
"""The length to which PostgreSQL pads the full name of a month or a day."""
_TIME_PART = re.compile(
    rf'"[^"\\]*"|(?P<is_short>FM)?(?P<field>(?!SSSS|IDDD)(?:{"|".join([*_NUMBERS, *_WORDS])}|Q))'
    r'|[^A-Za-z"\\90]',
    re.IGNORECASE,
)
_NUMBER = re.compile(
    r"(?P<is_short>FM)?(?P<whole>[90]+|[90]{1,3}(,[90]{3})+)(\.(?P<fraction>[90]+))?", re.IGNORECASE
)
TO_CHAR_MACRO = r"""
CREATE MACRO __number_text(number, places, zeros, slots, comma, hashes, width) AS [CASE
        WHEN typeof(number) IN ('DOUBLE', 'FLOAT') THEN replace(printf('%.' || places || 'f', number::DOUBLE), '.', '')
        ELSE __exact_quotient(number, 1, places)::VARCHAR END]
    .list_transform(lambda __n: {sign: if(__n[1] = '-', '-', ''), digits: ltrim(__n, '-0')})
    .list_transform(lambda __n: {
        sign: __n.sign, digits: repeat('0', greatest(places + zeros - length(__n.digits), 0)) || __n.digits})
    .list_transform(lambda __n: __n.sign || if(length(__n.digits) > slots + places, hashes,
        ltrim(reverse(regexp_replace(
            reverse(left(__n.digits, length(__n.digits) - places)), '(\d{3})', '\1' || comma, 'g')), ',')
        || if(places > 0, '.', '') || right(__n.digits, places)))
    .list_transform(lambda __n: repeat(' ', greatest(width - length(__n), 0)) || __n)[1]
"""
"""Writes a number with at least `zeros` and at most `slots` digits before the point. A longer one becomes `hashes`."""


def is_postgres_call(node: dict[str, Any]) -> bool:
    """Return whether `expand_postgres_call` takes a node."""
    return node.get("function_name", "").lower() in (*_RENAMED, *_JSON_AGGREGATES, "to_char")


def expand_postgres_call(call: dict[str, Any], parse: Callable[[str], dict[str, Any]]) -> None:
    """Replace a call in DuckDB's syntax tree. `parse` returns the node of an expression. Raises RafkaError."""
    name = call["function_name"].lower()
    match call["arguments"]:
        case _ if name in _RENAMED:
            call.update(named(_RENAMED[name]))
        case _ if name in _JSON_AGGREGATES:
            array = parse("to_json(0)")
            array["arguments"][0]["expression"] = call | named("list") | {"alias": ""}
            replace_node(call, array)
        case [value, {"expression": {"literal": {"kind": "STRING", "text": str(pattern)}}}]:
            template = _number_template(pattern) or _time_template(pattern)
            replace_node(call, _filled(parse(template), value["expression"]))
        case _:
            raise RafkaError("write to_char(x, 'pattern'), with the pattern in quotes")


def _filled(template: Any, value: dict[str, Any]) -> Any:
    """Return a syntax tree with `value` in place of the column __value."""
    if isinstance(template, list):
        return [_filled(branch, value) for branch in template]
    if not isinstance(template, dict):
        return template
    if template.get("column_names") == ["__value"]:
        return deepcopy(value)
    return {name: _filled(branch, value) for name, branch in template.items()}


def _number_template(pattern: str) -> str | None:
    match = _NUMBER.fullmatch(pattern)
    if not match:
        return None
    whole, fraction = match["whole"].replace(",", ""), match["fraction"] or ""
    # FM drops trailing zeros from the places of nines.
    if len(fraction) > PLACES_MAX or (match["is_short"] and fraction.endswith("9")):
        return None
    zeros = max(len(whole.lstrip("9")), 0 if fraction else 1)
    hashes = re.sub("[90]", "#", pattern[match.start("whole") :])
    comma, width = "," if "," in pattern else "", 0 if match["is_short"] else len(hashes) + 1
    return f"__number_text(__value, {len(fraction)}, {zeros}, {len(whole)}, '{comma}', '{hashes}', {width})"


def _time_template(pattern: str) -> str:
    parts: list[tuple[bool, str]] = []  # whether it is a format of `strftime`, or else an expression
    position = 0
    while position < len(pattern):
        match = _TIME_PART.match(pattern, position)
        part = match and (
            _time_field(match) if match["field"] else (True, match[0].strip('"').replace("%", "%%"))
        )
        if not (match and part):
            raise RafkaError(
                f"to_char does not know the pattern {literal(pattern)}: write strftime(x, '%Y-%m-%d %H:%M:%S') for a"
                " time, or printf('%.2f', x) for a number"
            )
        parts.append(part)
        position = match.end()
    pieces = []
    for is_format, run in groupby(parts, key=lambda part: part[0]):
        texts = [text for _, text in run]
        pieces += [f"strftime(__value, {literal(''.join(texts))})"] if is_format else texts
    return " || ".join(pieces) or "NULL::VARCHAR"


def _time_field(match: re.Match[str]) -> tuple[bool, str] | None:
    written = match["field"]
    field, is_short = written.upper(), bool(match["is_short"])
    if field in _WORDS:
        if written not in (field, field.lower(), field.title()) or written in ("Am", "Pm"):
            return None
        text = f"strftime(__value, '%{_WORDS[field]}')"
        if field in ("MONTH", "DAY") and not is_short:
            text = f"rpad({text}, {_WORD_WIDTH}, ' ')"
        return False, {field: f"ucase({text})", field.lower(): f"lcase({text})"}.get(written, text)
    if written not in (field, field.lower()):
        return None
    if field == "Q":
        return False, "quarter(__value)::VARCHAR"
    if is_short and field not in ("MS", "US"):
        return False, f"strftime(__value, '%{_NUMBERS[field]}')::INTEGER::VARCHAR"
    return True, f"%{_NUMBERS[field]}"
