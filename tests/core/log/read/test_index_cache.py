"""Readers of more segments than the index cache holds find the same batches, and load no index twice."""

import pytest

from rafka.core.config import LogConfig
from rafka.core.effects import Read
from rafka.core.log import segment
from rafka.core.log.read import index_cache
from rafka.core.log.read.index_cache import IndexCache
from tests.core.log.keyed import Keyed

pytestmark = pytest.mark.pure
BATCHES = 150
IN_A_CYCLE = sorted(range(BATCHES), key=lambda offset: offset % 30)


class Replay(Keyed):
    """A restarted log of five segments, whose cache holds one whole index."""

    def __init__(self):
        self.index_reads = []
        super().__init__(LogConfig(segment_bytes=2100, index_interval_bytes=50))
        self.fill(BATCHES, b"v")
        self.expected = self.locations()
        self.crash()
        self.log.index_cache = IndexCache(1)
        self.index_reads.clear()

    def fill(self, count, value):
        for _ in range(count):
            self.append((b"k", value))
            self.settle()

    def step(self):
        self.collect()
        if self.effects and isinstance(self.effects[0], Read) and not self.effects[0].file.endswith(".log"):
            self.index_reads.append(self.effects[0].file)
        return super().step()

    def locations(self):
        self.log.tail.truncate(0)
        locations = [self.script(self.log.lookup(offset)) for offset in IN_A_CYCLE]
        return [(location.base_offset, location.file, location.position) for location in locations]

    def coarse_segments(self):
        return [candidate for candidate in self.log.segments if candidate.coarse is not None]


@pytest.fixture
def replay(monkeypatch):
    monkeypatch.setattr(segment, "COARSE_BYTES_APART", 400)
    return Replay()


def test_each_index_is_loaded_once(replay):
    assert replay.locations() == replay.expected
    assert len(replay.index_reads) == len(set(replay.index_reads)) >= 4


def test_a_sample_leads_close_to_the_batch(replay):
    replay.locations()
    first = replay.coarse_segments()[0]
    assert (first.base_offset, len(first.offsets)) == (0, 0)
    for offset, _, position in sorted(replay.expected)[:25]:
        assert position - 400 < first.near(offset) <= position
        assert offset <= first.indexed_offset_from(position) < offset + 6


def test_the_samples_are_bounded_too(replay, monkeypatch):
    monkeypatch.setattr(index_cache, "COARSE_BYTES_MAX", 2500)
    assert replay.locations() == replay.expected
    assert len(replay.coarse_segments()) == 2


def test_no_sample_outlives_a_truncation(replay):
    replay.locations()
    replay.script(replay.log.truncate_to(10))
    replay.fill(BATCHES - 10, b"a longer value")
    assert [offset for offset, _, _ in replay.locations()] == IN_A_CYCLE


REMOVALS = {
    "retention": lambda replay: replay.log.delete_before(100, replay.now),
    "truncation": lambda replay: replay.log.truncate_to(10),
    "restart": lambda replay: replay.log.restart_at(1000),
    "compaction": lambda replay: replay.cleaning(),
    "deletion of the topic": lambda replay: replay.log.destroy(),
}


@pytest.mark.parametrize("cache_bytes", [1, index_cache.BYTES_MAX], ids=["samples", "whole indexes"])
@pytest.mark.parametrize("removal", REMOVALS)
def test_a_removed_segment_leaves_the_cache(replay, removal, cache_bytes):
    cache = replay.log.index_cache = IndexCache(cache_bytes)
    replay.locations()
    before = {*cache._segments, *cache._coarse}
    replay.beside(REMOVALS[removal](replay))
    remaining = set() if replay.log.is_offline else set(replay.log.segments)
    assert before - remaining
    assert {*cache._segments, *cache._coarse} <= remaining
    assert cache.size_bytes == sum(cache._segments.values())
