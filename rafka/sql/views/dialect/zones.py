"""Rewrites expressions so that they count days and hours in the time zone of the database's sessions.

DuckDB runs every query in UTC. An *instant* is a timestamp with a time zone, and a *local time* is a date or a
timestamp without one. Wherever the database converts between the two, the rewritten query does so by name:

    paid::date = '2026-03-01'      timezone('Asia/Tokyo', paid)::date = '2026-03-01'
    paid >= '2026-03-01'           paid >= timezone('Asia/Tokyo', '2026-03-01'::TIMESTAMP)

Whatever is not rewritten here keeps its trait ZONED, and `expressions.py` refuses it.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import duckdb

from rafka.sql.columns import literal
from rafka.sql.views.binder import SqlBinder
from rafka.sql.views.clocks import clock_calls, clock_type
from rafka.sql.views.dialect import repairs
from rafka.sql.views.dialect.comparisons import is_local_time
from rafka.sql.views.dialect.differences import Difference
from rafka.sql.views.dialect.values import Derived, DialectFindings, SqlValue
from rafka.sql.views.nodes import Between, BinaryComparison, Cast, Expression, FunctionCall

INSTANT: Final = "TIMESTAMP WITH TIME ZONE"
UTC: Final = "UTC"
CALENDAR: Final = frozenset({
    "date_part", "datepart", "date_trunc", "age", "date", "year", "quarter", "month", "monthname", "week", "day",
    "dayname", "dayofmonth", "dayofweek", "dayofyear", "weekday", "last_day", "hour", "minute", "strftime",
})  # fmt: skip
"""The functions whose result depends on the time zone in which they see an instant."""
ZONELESS_PARTS: Final = ("epoch", "second", "millisecond", "microsecond")
_UTC_NAMES: Final = ("UTC", "UCT", "GMT", "Etc/UTC", "Etc/UCT", "Etc/GMT")
_OF_ONE_TYPE: Final = ("compare_in", "compare_not_in", "coalesce", "ifnull", "nullif", "greatest", "least")
"""The operations that convert all their operands to one type."""
_Parts = Mapping[Expression, SqlValue]


def known_zone(sql: SqlBinder, name: str | None) -> str | None:
    """Return DuckDB's name for a database's time zone, or None. Abbreviations and offsets have several meanings."""
    if name in _UTC_NAMES:
        return UTC
    if not name or "/" not in name:
        return None
    return (
        name if sql.database.execute("FROM pg_timezone_names() WHERE name = ?", [name]).fetchall() else None
    )


class SessionZone:
    """Repairs the operations of a query whose database has the time zone `name`, which is not UTC."""

    def __init__(self, findings: DialectFindings, name: str) -> None:
        self._findings = findings
        self._local = f"timezone({literal(name)}, {{0}})"
        """The template that turns an instant into a local time."""
        self._instant = self._local.format("CAST({0} AS TIMESTAMP)")
        """The template that turns a local time into an instant."""

    def clock(self, node: Expression, value: SqlValue) -> SqlValue:
        """Repair a name or a call without operands if it reads the clock, and return its value."""
        kind = clock_type(node, ())
        if kind in ("DATE", "TIMESTAMP"):
            self._rewrite(node, repairs.wrapped(f"CAST({self._local.format('now()')} AS {kind})"))
        return value.with_traits(value.traits | {Derived.ZONED}) if kind == "TIMESTAMPTZ" else value

    def localized(self, node: Expression, name: str, parts: _Parts) -> _Parts:
        """Repair the operation `name`, and return its `parts` as they are afterwards."""
        instants = [part for part, value in parts.items() if Derived.ZONED in value.traits]
        if isinstance(node, Cast):
            return self._cast(node, parts)
        if not instants:
            return parts
        if isinstance(node, BinaryComparison | Between) or name in _OF_ONE_TYPE:
            return self._as_instants(parts, list(parts))
        if name == "case_expr":
            outcomes = [check["then_expr"] for check in node.other_fields["case_checks"]]
            outcomes.append(node.other_fields["else_expr"])
            return parts if set(outcomes).isdisjoint(instants) else self._as_instants(parts, outcomes)
        if not isinstance(node, FunctionCall):
            return parts
        if name in ("+", "-") and len(parts) == 2:
            return self._arithmetic(node, parts)
        unit = (parts[node.arguments[0]].literal or "").lower().removesuffix("s")
        if name not in CALENDAR or unit in ZONELESS_PARTS or unit.startswith("timezone"):
            return parts
        if name == "date_trunc":
            return self._truncation(node, unit, parts)
        return parts if name == "age" and len(parts) == 1 else self._as_local_times(parts)

    def _rewrite(self, node: Expression, repair: repairs.Repair) -> None:
        self._findings.rewrite((Difference.TIME_ZONE, "call"), node, repair)

    def _as_instants(self, parts: _Parts, operands: list[Expression]) -> _Parts:
        converted = dict(parts)
        for operand in operands:
            if is_local_time(value := parts[operand]):
                self._findings.rewrite(Difference.TIME_ZONE, operand, repairs.wrapped(self._instant))
                converted[operand] = value.with_type(INSTANT)
        return converted

    def _as_local_times(self, parts: _Parts) -> _Parts:
        converted = dict(parts)
        for part, value in parts.items():
            if Derived.ZONED in value.traits:
                self._findings.rewrite(Difference.TIME_ZONE, part, repairs.wrapped(self._local))
                converted[part] = _without_zone(value).with_type("TIMESTAMP")
        return converted

    def _cast(self, node: Cast, parts: _Parts) -> _Parts:
        sql = parts[node.value].sql
        target = SqlValue(sql, repairs.with_value(node, sql.parse_expression("NULL"))).type_name
        if target == INSTANT:
            return self._as_instants(parts, [node.value])
        return self._as_local_times(parts) if target in ("DATE", "TIME", "TIMESTAMP") else parts

    def _truncation(self, call: FunctionCall, unit: str, parts: _Parts) -> _Parts:
        local = self._local.format("{1}")
        if not unit:
            return parts
        if unit not in ("hour", "minute"):
            self._rewrite(call, repairs.from_operands(self._instant.format(f"date_trunc({{0}}, {local})")))
        elif not (clock_calls(call, ()) and self._starts_hours_with_utc(parts[call.arguments[0]].sql)):
            # The hour that repeats when summer time ends stays two hours.
            self._rewrite(call, repairs.from_operands(f"{{1}} - ({local} - date_trunc({{0}}, {local}))"))
        return {part: _without_zone(value) for part, value in parts.items()}

    def _starts_hours_with_utc(self, sql: SqlBinder) -> bool:
        local_times = [self._local.format(f"now() + INTERVAL {months} MONTH") for months in (0, 6)]
        tests = " AND ".join(f"minute({time}) = minute(now())" for time in local_times)
        return bool(sql.database.sql(f"SELECT {tests}").fetchall()[0][0])

    def _arithmetic(self, call: FunctionCall, parts: _Parts) -> _Parts:
        """Add an interval's months and days to the local time, and then its hours to the instant."""
        left, right = (parts[argument] for argument in call.arguments)
        is_span_first = Derived.ZONED not in left.traits
        span = left if is_span_first else right
        if span.type_name != "INTERVAL" and not (call.name == "+" and span.literal):
            return self._as_instants(parts, list(parts)) if call.name == "-" else parts
        instant, interval = (
            ("{1}", "CAST({0} AS INTERVAL)") if is_span_first else ("{0}", "CAST({1} AS INTERVAL)")
        )
        days = f"date_trunc('day', {interval})"
        on_calendar = self._instant.format(f"{self._local.format(instant)} {call.name} {days}")
        shifted = f"{on_calendar} {call.name} ({interval} - {days})"
        match _has_days(span):
            case True:
                self._rewrite(call, repairs.from_operands(shifted))
            case None:
                by_hours = f"{instant} {call.name} {interval}"
                either = f"CASE WHEN {days} = INTERVAL 0 DAY THEN {by_hours} ELSE {shifted} END"
                self._rewrite(call, repairs.from_operands(either))
            case False:
                pass
        return parts


def _without_zone(value: SqlValue) -> SqlValue:
    return value.with_traits(value.traits - {Derived.ZONED})


def _has_days(span: SqlValue) -> bool | None:
    """Return whether a constant interval has months or days, and None for one that varies."""
    test = f"SELECT date_trunc('day', CAST({span.sql.text(span.sample)} AS INTERVAL)) <> INTERVAL 0 DAY"
    with suppress(duckdb.Error):
        return None if "NULL" in test else span.sql.database.sql(test).fetchall()[0][0]
    return None
