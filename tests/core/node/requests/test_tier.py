"""A toy tier serves a whole broker's reads of records that are no longer in local files."""

from errno import EIO

import pytest

from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.errors import ErrorCode, StorageError
from rafka.core.node.requests.partition_queries import EARLIEST, EARLIEST_LOCAL, MAX_TIMESTAMP
from rafka.core.record.builder import Record, build_batch
from rafka.core.script import run
from tests.core.node.requests.test_fetch import Topic, rows, values
from tests.core.node.share.sharing import deliveries, results
from tests.core.node.share.test_share_consumers import Queue
from tests.core.node.world import WALL_MS

VALUES = [b"%d" % offset for offset in range(12)]
LOCAL_START = 8


class Tiered(Queue):
    """Three segments of four records, 10 ms apart. The first two are only in `copies`."""

    want = Topic.want

    def __init__(self):
        super().__init__(
            topic={"segment_ms": "35", "file_delete_delay_ms": "0", "index_interval_bytes": "100"}
        )
        self.id, self.is_down = self.topic_id, False
        for offset, value in enumerate(VALUES):
            assert not self.admin.produce(build_batch([Record(None, value)], timestamp=WALL_MS + 10 * offset))
        self.log = self.node.context.partitions.by_name("jobs")[0].log
        self.copies = {name: bytearray(file.data) for name, file in self.disk.files.items() if file}
        run(self.log.drop_local(len(VALUES), self.read_copy, self.now), self.node.out, None)
        self.wait(10)
        assert [name for name in self.disk.files if name.startswith("jobs-0/") and name.endswith(".log")] == [
            self.log.file(LOCAL_START, ".log")
        ]

    def read_copy(self, file, position, length):
        yield from self.log.pause()
        if self.is_down:
            raise StorageError("read", file, EIO, "the tier is down")
        return bytes(self.copies[file][position : position + length])

    def fetch(self, offset, **more):
        (row,) = rows(self.connect().ask(self.want((0, offset), **more)))
        return row

    def listed(self, timestamp):
        wanted = ListOffsetsTopic(name="jobs", partitions=[ListOffsetsPartition(timestamp=timestamp)])
        found = self.connect().ask(ListOffsetsRequest(replica_id=-1, topics=[wanted])).topics[0].partitions[0]
        return found.error_code or (found.offset, found.leader_epoch)


def test_a_fetch_gets_the_rest_of_its_segment_from_either_place():
    world = Tiered()
    for offset in range(len(VALUES)):
        row = world.fetch(offset)
        assert (values(row), row.log_start_offset) == (VALUES[offset : offset // 4 * 4 + 4], 0)


def test_a_share_fetch_gets_the_records_of_both_places():
    world = Tiered()
    worker, delivered, found = world.join(), {}, []
    for _ in range(3):
        response = worker.client.ask(worker.fetch_request())
        delivered |= deliveries(response)
        found += [value for row in results(response) for value in values(row)]
    assert (list(delivered), found) == (list(range(len(VALUES))), VALUES)


def test_offsets_are_listed_from_both_places():
    world = Tiered()
    assert (world.listed(EARLIEST), world.listed(EARLIEST_LOCAL)) == ((0, 0), (LOCAL_START, 0))
    assert world.listed(MAX_TIMESTAMP) == (len(VALUES) - 1, 0)
    for offset in range(len(VALUES)):
        assert world.listed(WALL_MS + 10 * offset - 5) == (offset, 0)


@pytest.mark.parametrize("code", [ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.CORRUPT_MESSAGE])
def test_a_failing_tier_does_not_damage_the_local_log(code):
    world = Tiered()
    first = world.copies[world.log.file(0, ".log")]
    world.is_down = code is ErrorCode.KAFKA_STORAGE_ERROR
    first[65] ^= 1
    for _ in range(5):
        assert (world.fetch(0).error_code, world.listed(WALL_MS)) == (code, code)
    assert not world.log.is_damaged
    assert values(world.fetch(LOCAL_START)) == VALUES[LOCAL_START:]
    world.is_down = False
    first[65] ^= 1
    assert values(world.fetch(0)) == VALUES[:4]
