"""Recovery and searches with corruption that no batch CRC covers."""

import errno

import pytest

from rafka.core.config import LogConfig
from rafka.core.effects import Read, Rename, Sync, Unlink
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.events import Done, Failed, Loaded, Synced, Written
from rafka.core.log.compaction.cleaner import Cleaned
from rafka.core.log.producers import Duplicate
from rafka.core.log.recovery.segment_scan import scan
from rafka.core.log.segment import BatchLocation, Segment
from rafka.core.record.batch import Header, split
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.crc32c import crc32c
from rafka.core.script import run
from tests.core.log.keyed import CODECS, DIRECTORY, WALL, Keyed, filled, small
from tests.core.log.simulated_log import SimulatedLog

DAY_MS = 86_400_000


@pytest.mark.parametrize("offset", [1 << 31, 1 << 40, (1 << 62) + 5])
def test_an_offset_that_no_segment_can_hold_is_damage(offset) -> None:
    batch = bytearray(build_batch([Record(None, b"value")], timestamp=0))
    batch[:8] = offset.to_bytes(8, "big")
    taken = []
    script = scan(Segment("t-0", 0), len(batch), 0, lambda *batch: taken.append(batch), again=False)
    read = next(script)
    with pytest.raises(StopIteration) as end:
        script.send(Loaded(read.file, read.token, bytes(batch)))
    assert isinstance(end.value.value, CorruptRecord)
    assert str(offset) in end.value.value.reason
    assert taken == []


def test_a_segment_is_rewritten_on_a_full_disk_that_copies_on_write() -> None:
    batch = bytes(build_batch([Record(None, bytes(range(256)) * 1000)], timestamp=0))
    script = scan(Segment("t-0", 0), len(batch), 0, take_whole, again=True)
    rewritten, unsynced_bytes, event = b"", 0, None
    with pytest.raises(StopIteration) as end:
        while True:
            effect = script.send(event)
            if isinstance(effect, Read):
                event = Loaded(effect.file, effect.token, batch)
            elif isinstance(effect, Sync):
                unsynced_bytes, event = 0, Synced(effect.file, effect.token)
            elif unsynced_bytes + len(data := b"".join(effect.buffers)) > 64 << 10:
                event = Failed(effect.file, effect.token, "write", errno.ENOSPC, "no space left")
            else:
                assert effect.position == len(rewritten)
                rewritten, unsynced_bytes = rewritten + data, unsynced_bytes + len(data)
                event = Written(effect.file, effect.token)
    assert (end.value.value, rewritten) == (None, batch)


def take_whole(segment, _header, batch) -> None:
    segment.size_bytes += len(batch)


@pytest.mark.parametrize("bit", [1, 16, 40])
def test_a_search_does_not_believe_an_offset_that_cannot_be_there(bit) -> None:
    world = filled()
    first = world.log.segments[0]
    assert isinstance(world.script(world.log.lookup(1)), BatchLocation)
    data = world.disk.files[first.file].data
    second = 12 + int.from_bytes(data[8:12], "big")
    data[second : second + 8] = (int.from_bytes(data[second : second + 8], "big") ^ 1 << bit).to_bytes(
        8, "big"
    )
    assert world.script(world.log.lookup(1)) is ErrorCode.CORRUPT_MESSAGE


def test_a_search_does_not_believe_an_offset_twice() -> None:
    world = filled()
    first = world.log.segments[0]
    assert isinstance(world.script(world.log.lookup(2)), BatchLocation)
    data = world.disk.files[first.file].data
    second = 12 + int.from_bytes(data[8:12], "big")
    data[second : second + 8] = bytes(8)
    assert world.script(world.log.lookup(2)) is ErrorCode.CORRUPT_MESSAGE


@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
def test_an_index_that_cannot_be_read_is_made_anew(suffix) -> None:
    world = filled(100)
    first = world.log.segments[0]
    name = first.file.replace(".log", suffix)
    world.disk.inode(name).bad.add(0)
    place = world.script(world.log.lookup(1))
    assert isinstance(place, BatchLocation)
    assert place.base_offset == 1
    assert world.script(world.log.offset_for_timestamp(0, CODECS))[1] == 0
    assert not world.disk.inode(name).bad, "it is another file"
    assert not world.log.is_offline


@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
def test_a_segment_is_closed_though_a_power_loss_has_taken_its_index(suffix) -> None:
    world = Keyed(LogConfig(segment_bytes=400, index_interval_bytes=0))
    for n in range(3):
        world.append((b"%d" % n, bytes(60)))
    world.settle()
    world.script(world.log.close())
    (first,) = world.log.segments
    assert isinstance(world.disk.perform(Unlink(first.file.replace(".log", suffix))), Done)
    world.crash()
    for n in range(3, 9):
        world.append((b"%d" % n, bytes(60)))
    world.settle()
    assert world.log.segments[0].size_bytes == first.size_bytes, "nothing has written the index again"
    assert [segment.is_kept for segment in world.log.segments] == [True, True, False]
    assert world.script(world.log.lookup(1)).base_offset == 1
    assert world.script(world.log.offset_for_timestamp(0, CODECS))[1] == 0


def test_a_log_start_that_a_killed_process_has_renamed_is_durable_before_it_is_told() -> None:
    world = SimulatedLog()
    for n in range(4):
        world.append(b"%d" % n)
    world.settle()
    world.script(world.log.close())
    world.reopen()
    run(world.log.delete_before(2, world.now), world.out, None)
    while not (world.performed and isinstance(world.performed[-1], Rename)):
        world.step()
    assert world.log.log_start_offset == 0
    world.reopen()
    assert world.log.log_start_offset == 2
    assert world.script(world.log.delete_before(2, world.now)) is None, "a retry gets the same result"
    assert world.disk.durable("orders-0/log-start-offset-checkpoint") == b"0\n1\norders 0 2\n"


@pytest.mark.parametrize("codec", [0, 4])
def test_records_that_a_producer_has_garbled_are_no_damage(codec) -> None:
    world = Keyed(small())
    batch = build_batch([Record(b"k", b"v" * 50)], timestamp=WALL + 1, codec=codec, codecs=CODECS)
    batch[61:] = b"\xff" * len(batch[61:])
    batch[17:21] = crc32c(memoryview(batch)[21:]).to_bytes(4, "big")
    world.append((b"k", b"1"))
    world.log.append(split(memoryview(batch)), 0, world.now)
    for n in range(12):
        world.append((b"k", b"%d" % n), wall=WALL + 2)
    world.settle()
    found = world.script(world.log.offset_for_timestamp(WALL + 1, CODECS))
    assert found == (WALL + 1, 1, 0), "it goes by its header"
    assert isinstance(world.clean(), Cleaned)
    assert [offset for offset, _, _ in world.read(2)][-1:] == [13]
    place = world.script(world.log.lookup(1))
    assert bytes(world.disk.files[place.file].data[place.position + 61 :])[:8] == b"\xff" * 8
    assert not world.log.is_damaged


def test_a_producer_of_old_records_is_remembered_after_a_crash() -> None:
    world = Keyed()
    idempotent = {"producer_id": 7, "producer_epoch": 0, "base_sequence": 0}
    world.append((b"k", b"v"), wall=WALL - 10 * DAY_MS, **idempotent)
    world.settle()
    world.disk.files[f"{DIRECTORY}/{0:020d}.log"].modified_ms = WALL
    world.crash()
    world.log.producers.expire(WALL - DAY_MS)
    again = Header(build_batch([Record(b"k", b"v")], timestamp=0, **idempotent))
    assert world.log.producers.check(again) == Duplicate(0)


def test_a_log_with_an_unreadable_chain_opens_once_that_is_removed():
    """Without a recorded end only the chain tells synced batches from a torn tail, so recovery does not drop it."""
    world = Keyed()
    for _ in range(3):
        world.append((b"k", b"v" * 300))
        world.settle()
    chain = world.log.file(0, ".chain")
    world.disk.inode(chain).bad.add(0)
    world.crash()
    assert world.log.is_offline
    world.disk.perform(Unlink(chain))
    world.crash()
    assert world.read() == world.sent
