"""Clients read records that are only in the object store as they read any other."""

from random import Random

import pytest

from rafka.core.api.fetch_request import FetchPartition
from rafka.core.errors import ErrorCode
from rafka.core.node.requests.list_offsets import (
    EARLIEST,
    EARLIEST_LOCAL,
    EARLIEST_PENDING_UPLOAD,
    LATEST,
    LATEST_TIERED,
    MAX_TIMESTAMP,
)
from rafka.core.record.batch import Header
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker, build_marker
from rafka.core.store.failures import StoreFailure
from tests.core.node.datapath.fetching import rows, values
from tests.core.node.share.sharing import deliveries
from tests.core.node.tiering.clients import shared
from tests.core.node.tiering.tiered import CHECK_MS, LOCAL_START, VALUES, Tiered, time_of
from tests.core.node.topic_steps import A


def test_a_fetch_gets_the_rest_of_its_chunk_or_segment():
    world = Tiered().fill()
    files = [name for name in world.disk.files if name.startswith("jobs-0/") and name.endswith(".log")]
    assert (files, len(world.store.names)) == ([world.log.file(LOCAL_START, ".log")], 2)
    for offset in range(len(VALUES)):
        row, end = world.fetch(offset), offset // 2 * 2 + 2 if offset < LOCAL_START else len(VALUES)
        assert (values(row), row.log_start_offset, row.high_watermark) == (VALUES[offset:end], 0, len(VALUES))
    assert world.store.requests["get"] == 4 + 2, "one for each chunk, and one for each index"


def test_a_fetch_gets_whole_batches_and_at_least_one():
    assert values(Tiered().fill().fetch(0, max_bytes=1)) == VALUES[:1]


@pytest.mark.parametrize("crashes", [False, True])
def test_a_restart_does_not_move_the_start_to_the_local_start(crashes):
    world = Tiered().fill()
    world.restart(Random(1) if crashes else None)
    assert (world.listed(EARLIEST), world.read()) == (0, VALUES)


def test_offsets_are_listed_from_both_places():
    world = Tiered().fill()
    special = (EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD, MAX_TIMESTAMP, LATEST)
    assert [world.listed(one) for one in special] == [0, LOCAL_START, LOCAL_START - 1, LOCAL_START, 11, 12]
    for offset in range(len(VALUES)):
        assert world.listed(time_of(offset) - 5) == world.listed(time_of(offset)) == offset
    assert world.listed(time_of(len(VALUES))) == -1


def test_the_next_upload_begins_at_the_start_while_the_store_has_nothing():
    world, special = Tiered(), (LATEST_TIERED, EARLIEST_PENDING_UPLOAD)
    world.write(11)
    assert [world.listed(one) for one in special] == [-1, 0]
    assert world.delete_before(1) == 1
    assert [world.listed(one) for one in special] == [-1, 1]


def test_the_largest_timestamp_is_that_of_a_record_that_remains():
    world = Tiered(topic={"local_retention_ms": "1", "segment_ms": "1"})
    for offset in (9, 3, 7, 7, 1):
        world.write(offset)
    world.wait(3 * CHECK_MS)
    assert (world.listed(EARLIEST_LOCAL), world.listed(MAX_TIMESTAMP)) == (5, 0)
    assert (world.delete_before(1), world.listed(MAX_TIMESTAMP), world.listed(time_of(8))) == (1, 2, -1)


def with_transactions():
    """Producer 1 aborts 0 and 2, and does so in the next segment. Producer 2 commits 1."""
    world = Tiered()
    partition = world.node.partitions.find("jobs", 0)

    def append(batch):
        world.node.partitions.append(partition, [(memoryview(batch), Header(batch))], world.now)
        world.wait(3 * CHECK_MS)

    def send(offset, producer_id):
        fields = {
            "producer_id": producer_id,
            "producer_epoch": 0,
            "base_sequence": offset,
            "transactional": True,
        }
        append(build_batch([Record(None, b"%d" % offset)], timestamp=time_of(offset), **fields))

    for offset, producer_id in enumerate((1, 2, 1)):
        send(offset, producer_id)
    append(
        build_marker(
            TransactionMarker(ProducerIdAndEpoch(2, 0), coordinator_epoch=0, is_commit=True), time_of(3)
        )
    )
    world.write(4)
    world.wait(3 * CHECK_MS)
    assert not world.store.names, "a transaction is still open"
    append(
        build_marker(
            TransactionMarker(ProducerIdAndEpoch(1, 0), coordinator_epoch=0, is_commit=False), time_of(5)
        )
    )
    for offset in range(6, 12):
        world.write(offset)
    world.wait(3 * CHECK_MS)
    world.restart()
    assert world.listed(EARLIEST_LOCAL) == LOCAL_START
    return world


def test_a_reader_of_committed_records_is_told_of_aborts_in_later_segments():
    world = with_transactions()
    aborted = [world.fetch(offset, isolation_level=1).aborted_transactions for offset in (0, 2, 6)]
    assert [[(one.producer_id, one.first_offset) for one in some] for some in aborted] == [
        [(1, 0)],
        [(1, 0)],
        [],
    ]
    assert world.fetch(0).aborted_transactions is None


def test_a_share_group_gets_the_records_of_both_places():
    assert shared(Tiered().fill()) == (dict.fromkeys(range(len(VALUES)), 1), VALUES)


def test_a_share_group_that_reads_committed_records_gets_no_aborted_ones():
    world = with_transactions()
    world.admin.configure(share_isolation_level="read_committed")
    assert shared(world)[1] == [b"%d" % offset for offset in (1, 4, *range(6, 12))]


def test_an_outage_costs_a_share_group_no_deliveries():
    world = Tiered(remote_fetch_cache_bytes="1").fill()
    worker = world.join()
    assert worker.fetch(max_records=1, share_acquire_mode=1, max_wait_ms=50) == {0: 1}
    assert values(world.fetch(4)), "another chunk takes the place of that of offset 1"
    world.store.failing = StoreFailure.UNAVAILABLE
    for _ in range(3):
        assert worker.fetch(max_wait_ms=50) == ErrorCode.KAFKA_STORAGE_ERROR
        world.wait(500)
    world.store.failing = None
    assert worker.fetch(max_wait_ms=50)[1] == 1


@pytest.mark.parametrize("is_scanned", [False, True])
def test_a_share_group_waits_for_a_failing_store_as_a_consumer_does(is_scanned):
    world = Tiered(remote_fetch_cache_bytes="1").fill()
    worker = world.join()
    if is_scanned:
        assert worker.fetch(max_records=1, share_acquire_mode=1, max_wait_ms=50) == {0: 1}
        assert values(world.fetch(4))
    world.store.failing = StoreFailure.UNAVAILABLE
    before = world.store.requests["get"]
    answers = [worker.fetch(max_wait_ms=0) for _ in range(20)]
    assert (answers, world.store.requests["get"] - before) == ([ErrorCode.KAFKA_STORAGE_ERROR] + [{}] * 19, 1)
    world.store.failing = None
    worker.client.send(worker.fetch_request(max_wait_ms=5000))
    world.wait(600)
    (answer,) = worker.client.answers().values()
    assert deliveries(answer)[1] == 1


def test_the_store_gets_only_ciphertext():
    world = Tiered(topic={"encryption_key": "a"}, encryption_keys=A)
    for offset in range(len(VALUES)):
        assert not world.admin.produce(build_batch([Record(None, b"secret")], timestamp=time_of(offset)))
    world.wait(3 * CHECK_MS)
    assert (world.listed(EARLIEST_LOCAL), world.listed(time_of(3))) == (LOCAL_START, 3)
    assert not any(b"secret" in data for data in world.store.objects.values())
    assert world.read() == shared(world)[1] == [b"secret"] * len(VALUES)


def test_a_slow_store_delays_no_other_partition_and_a_fetch_that_ends_leaves_its_chunk():
    world = Tiered(partitions=2).fill()
    world.write(11, index=1)
    world.stalled = []
    request = world.want((0, 0), (1, 0), max_wait_ms=10_000)
    for _ in range(3):
        assert [values(row) for row in rows(world.connect().ask(request))] == [[], [b"11"]]
    assert len(world.stalled) == 1
    world.unstall()
    world.stalled = []
    assert [values(row) for row in rows(world.connect().ask(request))] == [VALUES[:2], [b"11"]]


def test_one_fetch_serves_several_remote_partitions():
    world = Tiered(partitions=2)
    for offset in range(len(VALUES)):
        world.write(offset, index=1)
    world.fill()
    request = world.want((0, 0), max_wait_ms=10_000)
    request.topics[0].partitions.append(FetchPartition(partition=1, fetch_offset=4, partition_max_bytes=1000))
    world.connect().ask(request)
    assert [values(row) for row in rows(world.connect().ask(request))] == [VALUES[:2], VALUES[4:6]]


@pytest.mark.parametrize("max_bytes", [1, 1 << 20])
def test_a_consumer_of_more_partitions_than_the_cache_holds_loads_each_chunk_once(max_bytes):
    count, value = 30, bytes(10_000)
    world = Tiered(partitions=count, remote_log_chunk_bytes="50000", remote_fetch_cache_bytes="700000")
    for index in range(count):
        for _ in range(4):
            assert not world.admin.produce(build_batch([Record(None, value)], timestamp=time_of(0)), index)
        world.write(11, index)
    world.wait(3 * CHECK_MS)
    offsets, client = dict.fromkeys(range(count), 0), world.connect()
    for _ in range(8 * count):
        request = world.want(*offsets.items(), max_wait_ms=50, max_bytes=max_bytes)
        for one in request.topics[0].partitions:
            one.partition_max_bytes = 11_000
        for row in rows(client.ask(request, wait_ms=50)):
            if values(row):
                offsets[row.partition_index] = offsets.pop(row.partition_index) + len(values(row))
    assert (set(offsets.values()), world.store.requests["get"]) == ({5}, len(world.store.names) * 2)


def test_an_outage_is_a_retriable_error_and_no_reason_to_spin():
    world = Tiered().fill()
    world.store.failing = StoreFailure.UNAVAILABLE
    assert [world.fetch(0).error_code for _ in range(3)] == [ErrorCode.KAFKA_STORAGE_ERROR, 0, 0]
    assert (world.store.requests["get"], world.listed(time_of(0))) == (1, -ErrorCode.KAFKA_STORAGE_ERROR)
    assert world.read(LOCAL_START) == VALUES[LOCAL_START:]
    world.store.failing = None
    world.wait(500)
    assert world.read() == VALUES


@pytest.mark.parametrize(
    ("position", "lost"), [(3, range(2)), (65, range(2)), (200, range(2, 4)), (-1, range(4))]
)
def test_a_damaged_object_is_an_error_for_its_range(position, lost):
    world = Tiered().fill()
    data = bytearray(world.store.objects[world.store.names[0]])
    data[position] ^= 1
    world.store.plant(world.store.names[0], bytes(data))
    for offset in range(len(VALUES)):
        row = world.fetch(offset)
        assert (
            row.error_code == ErrorCode.CORRUPT_MESSAGE
            if offset in lost
            else values(row)[0] == VALUES[offset]
        )
    assert (world.notes.count(("error", "object damaged")), world.log.is_damaged) == (1, False)


def test_a_missing_object_is_reported():
    world = Tiered().fill()
    world.store.lose(world.store.names[0])
    assert (world.fetch(0).error_code, world.read(4)) == (ErrorCode.KAFKA_STORAGE_ERROR, VALUES[4:])
    assert ("error", "object missing") in world.notes


def test_the_cache_keeps_its_limit():
    world = Tiered(remote_fetch_cache_bytes="3000").fill()
    for offset in range(LOCAL_START):
        assert values(world.fetch(offset))[0] == VALUES[offset]
        assert 0 < world.service.cache.size_bytes <= 3000
