"""A large batch is converted in parts, with the result that it has as a whole."""

from collections import Counter

import pytest

from rafka.connect import ConnectRecord
from rafka.connect.connectors.iceberg.sink import IcebergSink
from rafka.connect.testing import SinkHarness
from rafka.connect.worker import loops
from tests.connect.iceberg.lake import in_folder, rows_of, table_of

ROWS = [{"n": 1}, {"n": 2}, {}, {"n": 4}]


@pytest.fixture
def lake(tmp_path):
    return in_folder(tmp_path)


@pytest.fixture
def harness(lake, monkeypatch):
    monkeypatch.setattr(loops, "PART_RECORDS", 2)
    (harness := SinkHarness(IcebergSink, lake)).write([{"n": 0}])
    return harness


def test_parts_that_fit_the_table_are_one_commit(harness, lake, monkeypatch):
    monkeypatch.setattr(IcebergSink, "write", lambda *_: pytest.fail("the batch was decoded whole"))
    harness.write([*ROWS, {"n": 5}])
    harness.input.committed.clear()
    harness.write([])
    assert [row["n"] for row in rows_of(lake)] == [0, 1, 2, None, 4, 5]
    assert len(table_of(lake).snapshots()) == 2


@pytest.mark.parametrize("days", [[3, 3, 3], [3, 4, 3], [3, 2, 3]])
def test_a_row_in_the_middle_gets_the_partition_of_its_day(harness, lake, days):
    harness.write(ConnectRecord({"n": day}, timestamp=day * 86_400_000 + 5) for day in days)
    files = [task.file for task in table_of(lake).scan().plan_files()]
    assert sorted((file.partition[0], file.record_count) for file in files) == sorted(
        Counter([0, *days]).items()
    )


def test_all_values_of_a_batch_decide_the_type_of_a_new_column(harness, lake):
    harness.write([*ROWS[:2], {"new": 1}, {"new": 2}, {"new": 2.5}])
    assert [row["new"] for row in rows_of(lake)] == [None, None, None, 1.0, 2.0, 2.5]
    assert not harness.dead_letters


@pytest.mark.parametrize("bad", [b"{", b'{"n":"five"}', b'{"_kafka_key":1}'])
def test_a_bad_record_in_a_late_part_is_one_dead_letter(harness, lake, bad):
    harness.write([*ROWS, bad, {"n": 6}])
    assert [row["n"] for row in rows_of(lake)] == [0, 1, 2, None, 4, 6]
    assert [letter.value for letter in harness.dead_letters] == [bad]
