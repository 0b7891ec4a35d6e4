"""The shortcuts from records to Arrow give what the general path gives."""

import weakref
from itertools import product

import pytest
from pyiceberg import types as ice

from rafka.connect import ConnectRecord, DataType, SinkBatch, struct_type
from rafka.connect.connectors.iceberg.cells import column_array
from rafka.connect.connectors.iceberg.rows import RowMaker
from rafka.connect.connectors.iceberg.times import TIME_MS, TimeRules
from rafka.connect.records import RecordOrigin

ORIGIN = RecordOrigin("t", 0, 0, 0, None, None, ())
COLUMNS = ice.StructType(
    ice.NestedField(1, "n", ice.IntegerType()),
    ice.NestedField(2, "inner", ice.StructType(ice.NestedField(3, "a", ice.LongType()))),
)
ROWS = [
    None,
    {"n": 1},
    {"n": 1 << 40},
    {"n": {}},
    {"N": 1},
    {"new": 1},
    {"inner": {"b": 1}},
    {"_kafka_key": 1},
]


def maker_of(rows, declared, reasons):
    records = [ConnectRecord(row, origin=ORIGIN, value_schema=declared) for row in rows]
    return RowMaker(
        SinkBatch(records, {}, lambda _, why: reasons.append(why)), {}, TimeRules(), is_key_value=False
    )


@pytest.mark.parametrize("declared", [None, struct_type({"n": DataType("int64")})])
def test_settled_columns_are_those_that_widening_gives(declared, monkeypatch):
    def outcomes():
        for rows in product(ROWS, repeat=2):
            yield maker_of(rows, declared, reasons := []).rows_for(COLUMNS, 3), reasons

    fast = list(outcomes())
    monkeypatch.setattr(RowMaker, "_is_settled", lambda *_: False)
    assert fast == list(outcomes())


@pytest.mark.parametrize("kind", [ice.TimestampType(), ice.TimestamptzType()])
def test_milliseconds_are_converted_as_they_are_beside_a_null(kind):
    field = ice.NestedField(1, "at", kind)
    for cells in product([TIME_MS.start - 1, TIME_MS.start, -1, True, TIME_MS[-1], TIME_MS.stop], repeat=2):
        fast = column_array(field, cells, misfits := {}, TimeRules())
        general = column_array(field, [*cells, None], expected := {}, TimeRules())
        assert (fast, misfits) == (general and general[:2], expected)


def test_a_batch_is_freed_without_the_garbage_collector():
    maker = maker_of([{"new": 1}], None, [])
    maker.rows_for(COLUMNS, 3)
    reference = weakref.ref(maker)
    del maker
    assert reference() is None
