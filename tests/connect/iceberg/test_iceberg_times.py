"""The numbers and texts that the Iceberg sink accepts for a timestamp or a time."""

from datetime import UTC, datetime, time, timedelta
from decimal import Decimal

import pytest
from pyiceberg import types as ice

from rafka.connect.connectors.iceberg.cells import column_array
from rafka.connect.connectors.iceberg.sink import IcebergSink
from rafka.connect.connectors.iceberg.times import TimeRules
from rafka.connect.testing import SinkHarness
from tests.connect.iceberg.lake import in_folder, rows_of

WHEN = datetime(2026, 3, 1, 21, 20, tzinfo=UTC)
STAMP = ice.TimestamptzType()


def stored(cell, rules, column_type=STAMP):
    """Return the value that a column `at` stores, or the reason for which it refuses the cell."""
    array = column_array(ice.NestedField(1, "at", column_type), [cell], misfits := {}, rules)
    return misfits[0] if misfits else array[0].as_py()


@pytest.mark.parametrize(
    ("unit", "number", "microseconds"),
    [
        ("s", 1772400000, 0),
        ("s", 1772400000.1, 100_000),
        ("s", Decimal("1772400000.000001"), 1),
        ("ms", 1772400000000.5, 500),
        ("us", 1772400000000007, 7),
        ("ns", 1772400000000007000, 7),
    ],
)
def test_a_number_counts_the_unit_of_its_column(unit, number, microseconds):
    assert stored(number, TimeRules({"at": unit})) == WHEN + timedelta(microseconds=microseconds)


@pytest.mark.parametrize(
    ("units", "cell", "reason"),
    [
        ({}, 1772400000.5, "needs the column's unit in timestamp_units"),
        ({}, True, "no text in ISO 8601"),
        ({"at": "s"}, 1772400000000, "not in the years 1 to 9999"),
        ({"at": "s"}, float("nan"), "no finite number"),
        ({"at": "ns"}, 1772400000000000001, "finer than a microsecond"),
    ],
)
def test_a_refusal_gives_the_reason(units, cell, reason):
    assert reason in stored(cell, TimeRules(units))


def test_finer_times_are_truncated_on_request():
    rules = TimeRules({"at": "ns"}, truncates=True)
    assert stored("2026-03-01T22:20:00.0000019+01:00", rules) == WHEN + timedelta(microseconds=1)
    assert stored(-1, rules) == datetime(1969, 12, 31, 23, 59, 59, 999_999, UTC)
    assert stored("12:00:00.123456789", rules, ice.TimeType()) == time(12, 0, 0, 123_456)


def test_a_nested_field_is_named_by_its_path():
    column_type = ice.StructType(ice.NestedField(2, "scans", ice.ListType(3, STAMP, element_required=False)))
    assert stored({"scans": [1772400000]}, TimeRules({"at.scans": "s"}), column_type) == {"scans": [WHEN]}


def test_seconds_without_a_unit_are_rejected(tmp_path):
    columns = dict.fromkeys(["paid", "sent", "early"], "timestamptz")
    units = {"sent": "s", "early": "ms"}
    lake = in_folder(tmp_path, columns=columns, timestamp_units=units, max_records=1)
    harness = SinkHarness(IcebergSink, lake)
    seconds = dict.fromkeys(columns, 1772400000)
    harness.write([seconds, seconds | {"paid": 1772400000000}])
    assert rows_of(lake) == [{"paid": WHEN, "sent": WHEN, "early": datetime(1970, 1, 21, 12, 20, tzinfo=UTC)}]
    (letter,) = harness.dead_letters
    assert 'timestamp_units = { "paid" = "s" }' in str(letter.headers)
