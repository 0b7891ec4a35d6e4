"""What a log keeps when its old segments leave for a tier."""

from attrs import evolve

from rafka.core.errors import ErrorCode
from tests.core.log.keyed import Keyed, small


class Tiered(Keyed):
    """A log of 30 records, with a copy of its files."""

    def __init__(self, **settings):
        super().__init__(small(**{"cleanup_compact": False} | settings))
        for offset in range(30):
            self.append((b"k", b"%d" % offset))
            self.settle()
        self.copies = {name: bytes(file.data) for name, file in self.disk.files.items() if file}

    def read_copy(self, file, position, length):
        yield from self.log.pause()
        return self.copies[file][position : position + length]

    def drop(self, offset):
        refused = self.script(self.log.drop_local(offset, self.read_copy, self.now))
        self.elapse(self.config.file_delete_delay_ms)
        return refused or self.log.local_start_offset

    def header_offsets(self):
        found = []
        assert self.script(self.log.each_header(0, lambda header: found.append(header.base_offset))) is None
        return found


def test_evicted_indexes_come_from_the_tier():
    world = Tiered()
    world.reopen()
    size_bytes = world.log.size_bytes
    assert 0 < world.drop(20) <= 20
    assert world.log.size_bytes < size_bytes
    assert world.header_offsets() == list(range(30))
    assert world.script(world.log.hash_batches(0, is_urgent=False))[0][0].base_offset == 0
    assert world.notes == []


def test_the_local_files_open_without_the_tier():
    world = Tiered()
    start = world.drop(30)
    world.crash(seed=1)
    assert world.read() == world.sent[start:] != []


def test_deletion_passes_through_the_tier_into_the_local_files():
    world = Tiered()
    start = world.drop(20)
    for offset in (1, start - 1, start + 1):
        assert world.script(world.log.delete_before(offset, world.now)) is None
        assert (world.log.log_start_offset, world.log.local_start_offset) == (offset, max(offset, start))
        assert world.script(world.log.batch_header(offset)).base_offset == offset


def test_a_truncation_keeps_the_tier_and_a_restart_forgets_it():
    world = Tiered()
    start = world.drop(20)
    assert world.script(world.log.truncate_to(start)) is None
    assert world.header_offsets() == list(range(start))
    assert world.script(world.log.restart_at(2)) is None
    assert world.append((b"k", b"v")) == world.log.local_start_offset == 2


def test_a_log_is_compacted_or_tiered_but_not_both():
    assert Tiered(cleanup_compact=True).drop(20) is ErrorCode.INVALID_CONFIG
    world = Tiered()
    assert world.drop(20) > 0
    world.log.config = evolve(world.config, cleanup_compact=True)
    assert not world.survey().is_due
