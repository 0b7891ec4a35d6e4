"""The two forms in which a source's positions are stored."""

import json

import pytest

from rafka.connect import position_in
from rafka.connect.connectors.http.source import WebhookSource
from rafka.connect.connectors.messaging.jetstream import NatsSource
from rafka.connect.connectors.messaging.redis_streams import RedisSource
from rafka.connect.connectors.sqlite.source import SqliteSource
from rafka.connect.worker.position_records import PositionRecords

FULL = {"t": position_in("a table", [7])}


def sqlite_records():
    return PositionRecords("p", SqliteSource.basic_position)


@pytest.mark.parametrize(
    ("source", "full", "basic"),
    [
        (SqliteSource, position_in(["a", "b"], [7]), [7]),
        (WebhookSource, position_in("digest", 3), 3),
        (RedisSource, position_in(["mark", "digest"], ["5-0", 1]), "5-0"),
        (NatsSource, position_in(1.5, {"sequence": 4, "seen": 6}), {"sequence": 4, "time": 1.5}),
    ],
)
def test_the_value_is_the_basic_position_and_a_header_has_the_full_one(source, full, basic):
    (record,) = PositionRecords("p", source.basic_position).encode({"s": full})
    assert json.loads(record.value) == basic == source.basic_position(basic)
    assert PositionRecords("p", source.basic_position).decode([record]) == {"s": full}


@pytest.mark.parametrize(
    ("stored", "value"), [({"t": [3]}, [7]), ({"t": position_in("a table", [3])}, FULL["t"])]
)
def test_a_pipeline_keeps_the_form_of_the_release_that_has_run_it(stored, value):
    records = PositionRecords("p").encode(stored)
    for _ in range(2):
        position_records = sqlite_records()
        position_records.decode(records)
        records = position_records.encode(FULL)
        assert json.loads(records[0].value) == value
        assert sqlite_records().decode(records) == FULL
