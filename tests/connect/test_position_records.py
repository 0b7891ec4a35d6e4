"""Positions in the forms that earlier releases have stored."""

import json

import pytest

from rafka.connect import migrations, position_in
from rafka.connect.worker.position_records import PositionRecords

FULL = position_in("a table", [7])


def test_a_position_is_stored_whole_in_the_value():
    (record,) = PositionRecords("p").encode({"t": FULL})
    assert (json.loads(record.value), record.headers) == ({"identity": "a table", "at": [7]}, ())
    assert PositionRecords("p").decode([record]) == {"t": FULL}


def test_a_position_in_a_header_wins_over_the_value():
    (record,) = PositionRecords("p").encode({"t": [7]})
    assert PositionRecords("p").decode([record]) == {"t": [7]}
    headers = (("rafka.position", b'{"identity": "a table", "at": [7]}'),)
    assert PositionRecords("p").decode([record._replace(headers=headers)]) == {"t": FULL}


@pytest.mark.parametrize(
    ("positions", "default"),
    [
        ({}, "delete"),
        ({"wal": {"lsn": "0/1"}}, "skip"),
        ({"wal": {"lsn": "0/1"}, "default_truncate": "skip"}, "skip"),
        ({"wal": {"lsn": "0/1"}, "default_truncate": "delete"}, "delete"),
    ],
)
def test_only_a_pipeline_that_began_with_deleting_deletes_after_a_truncate(positions, default):
    assert migrations.default_truncate(positions) == default


def test_a_postgres_source_without_a_catalogue_knows_its_tables_by_their_oids():
    wal = {"lsn": "0/1", "tables": {"public.t": 7}}
    assert migrations.postgres_catalogue(None, wal) == {"tables": {"public.t": {"oid": 7}}}
    assert migrations.postgres_catalogue({"tables": {}}, wal) == {"tables": {}}
    assert migrations.postgres_catalogue(None, {}) == {}


def test_the_unfinished_transactions_of_a_mysql_source_are_unfiltered_unless_it_has_a_list():
    progress = {"gtids": "", "partial": {"0-1-5": {"t": 2}}}
    assert migrations.unfiltered_transactions(progress) == ["0-1-5"]
    assert migrations.unfiltered_transactions(progress | {"unfiltered": []}) == []


@pytest.mark.parametrize(
    ("stored", "converted"),
    [
        (None, None),
        ({"sequence": 4, "time": 1.5}, position_in(1.5, {"sequence": 4, "seen": 4})),
        (position_in(1.5, {"sequence": 4, "seen": 6}), position_in(1.5, {"sequence": 4, "seen": 6})),
    ],
)
def test_a_jetstream_position_gets_its_time_as_its_identity(stored, converted):
    assert migrations.jetstream_position(stored) == converted


@pytest.mark.parametrize(("entries", "epoch"), [({}, -1), ({"epoch": [5, 3]}, -1), ({"epoch": [9, 3]}, 3)])
def test_the_epoch_of_a_checkpoint_counts_only_for_its_own_offset(entries, epoch):
    assert migrations.checkpoint_epoch({"next": 9} | entries) == epoch


def test_the_history_of_a_start_counts_only_for_its_own_offsets():
    start = position_in("ab", [4, 5])
    history = {"start": start, "history": "cd", "epochs": [1, 2]}
    assert migrations.start_history(start, history) == history
    assert migrations.start_history(start, None) == {"history": None, "epochs": [-1, -1]}
    assert migrations.start_history(position_in("ab", [0]), history) == {"history": None, "epochs": [-1]}
