"""A tree in tiles on a disk in memory, against the plain functions over its leaves."""

from hashlib import sha256
from random import Random

import pytest

from rafka.core.config import LogConfig
from rafka.core.effects import MakeDir, Read
from rafka.core.errors import CorruptRecord
from rafka.core.log.log import Log
from rafka.core.machine import Outbox
from rafka.core.receipts import checkpoint, kept_hashes, merkle
from rafka.core.receipts.kept_hashes import KEPT, KeptHashes, KeptHashReader
from rafka.core.types import File, Uuid
from rafka.sim.world.disk import SimDisk

SIZE = 4500
LEAVES = [sha256(b"%d" % n).digest() for n in range(SIZE)]
START = 100


class Stored:
    """A saved tree whose leaf n has the offsets START + 3n to START + 3n + 2."""

    def __init__(self, size=SIZE):
        self.disk, self.reads = SimDisk(), 0
        self.log = Log(File("t-0"), Outbox(), LogConfig(segment_bytes=100_000), (Uuid(bytes(16)), 0))
        self.disk.perform(MakeDir(self.log.directory))
        self.tree = checkpoint.empty_tree(self.log, START)
        for n in range(size):
            self.tree.append(START + 3 * n + 3, n // 1000, LEAVES[n])
            if n % 777 == 0:
                self.save()
        self.save()

    def save(self):
        self.run(checkpoint.save(self.log, self.tree, KeptHashes()))
        self.run(checkpoint.sweep(self.log, self.tree, KeptHashes()))

    def reload(self):
        self.tree, *_ = self.run(checkpoint.load(self.log, START))
        return self.tree

    def run(self, script):
        try:
            effect = next(script)
            while True:
                self.reads += isinstance(effect, Read)
                effect = script.send(self.disk.perform(effect))
        except StopIteration as stop:
            return stop.value

    def proves(self, index, size):
        path = self.run(self.tree.path(index, size))
        return merkle.is_included(LEAVES[index], index, size, path, merkle.root_of(LEAVES[:size]))

    def extends(self, earlier, size):
        old, new = (self.run(self.tree.root(one)) for one in (earlier, size))
        path = self.run(self.tree.roots(merkle.consistency_spans(earlier, size)))
        return merkle.is_consistent(earlier, old, size, new, path)


@pytest.mark.parametrize("size", [1, 15, 16, 17, 255, 256, 257, 4095, 4096, 4097, SIZE])
def test_every_earlier_size_keeps_its_root_and_proofs(size):
    stored, chance = Stored(), Random(size)
    tree = stored.reload()
    assert stored.run(tree.root(size)) == merkle.root_of(LEAVES[:size])
    assert stored.run(tree.end_at(size)) == (START + 3 * size, (size - 1) // 1000)
    assert stored.run(tree.find(START + 3 * size - 1))[0] == size - 1
    assert all(stored.proves(index, size) for index in (0, chance.randrange(size), size - 1))
    assert stored.extends(size, SIZE)
    shorter = stored.run(tree.prefix(size))
    assert (shorter.end, shorter.edge) == (START + 3 * size, Stored(size).tree.edge)


def test_a_path_by_tiles_is_that_of_the_plain_tree():
    stored = Stored(600)
    for size in (16, 31, 256, 272, 513, 600):
        for index in range(0, size, 7):
            spans = merkle.inclusion_spans(index, size)
            assert stored.run(stored.tree.path(index, size)) == stored.run(stored.tree.roots(spans))


def test_a_proof_reads_one_tile_of_each_tier_and_memory_holds_only_the_edge():
    stored = Stored()
    tree, stored.reads = stored.reload(), 0
    index, (_, _, leaf) = stored.run(tree.find(START + 3 * 1234))
    assert (index, leaf) == (1234, LEAVES[1234])
    assert stored.proves(index, SIZE)
    assert (stored.reads, len(tree.edge), tree.unsaved) == (3, 4, {})


@pytest.mark.parametrize("first_kept", [1000, 4096, SIZE - 1, SIZE])
def test_retention_frees_files_and_leaves_the_later_proofs(first_kept):
    stored = Stored()
    files = len(stored.disk.names_in("t-0"))
    stored.log.log_start_offset = START + 3 * first_kept
    stored.save()
    tree = stored.reload()
    assert tree.first == first_kept // 16 * 16
    assert len(stored.disk.names_in("t-0")) <= files * (SIZE - first_kept) // SIZE + 3
    assert stored.run(tree.root(SIZE)) == merkle.root_of(LEAVES)
    assert all(stored.proves(index, SIZE) for index in range(tree.first, SIZE, 997))
    assert stored.extends(tree.first, SIZE)


def test_damage_is_an_error_and_never_a_wrong_proof():
    stored = Stored()
    stored.disk.inode(stored.tree.layout.file(0)).flip(20, 1)
    stored.reload()
    with pytest.raises(CorruptRecord, match="does not match its CRC"):
        stored.proves(0, SIZE)
    del stored.disk.files[stored.tree.layout.file(1)]
    with pytest.raises(CorruptRecord, match="is missing"):
        stored.reload()
    stored.disk.inode(File("t-0/receipts.checkpoint")).flip(30, 1)
    with pytest.raises(CorruptRecord, match="does not match its CRC"):
        stored.reload()


@pytest.mark.parametrize("count", [1, 511, 512, 513, 5000])
def test_kept_hashes_are_found_by_offset_alone_or_in_order(count):
    stored, chance = Stored(0), Random(count)
    layout, offsets = stored.tree.layout, range(10, 10 + 2 * count, 2)
    entries = b"".join(KEPT.pack(one, LEAVES[0], layout.crc(one, LEAVES[0])) for one in offsets)
    kept = stored.run(kept_hashes.extend(layout, KeptHashes(), entries, offsets[-1] + 50))
    edges = [0, 10, 11, 1032, 1033, 1034, 1035, offsets[-1], offsets[-1] + 1, offsets[-1] + 99]
    in_order = KeptHashReader(layout, kept)
    for offset in sorted([*edges, *(chance.randrange(offsets[-1]) for _ in range(12))]):
        expected = sum(one < offset for one in offsets)
        assert stored.run(KeptHashReader(layout, kept).index_of(offset)) == expected
        assert stored.run(in_order.index_of(offset)) == expected
