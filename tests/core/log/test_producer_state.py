"""The producer state of one partition through refusals, rollbacks, truncations, markers and expiry."""

import pytest

from rafka.core.errors import ErrorCode
from rafka.core.log.producer_table import BATCHES_KEPT
from rafka.core.log.producers import Duplicate, Producers
from rafka.core.record.batch import Header
from rafka.core.record.builder import build_batch
from rafka.core.record.validate import BatchRejection

OUT_OF_ORDER = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
NO_REPLICAS = BatchRejection(ErrorCode.NOT_ENOUGH_REPLICAS, "")
WALL_MS = 1000


def header(sequence, *, count=1, producer=1, epoch=0, **fields):
    fields |= {"producer_id": producer, "producer_epoch": epoch, "base_sequence": sequence}
    return Header(memoryview(build_batch([b"v"] * count, timestamp=WALL_MS, **fields)))


def marker(**fields):
    return header(-1, transactional=True, control=True, **fields)


def state_after(*headers):
    """Return the state after these batches, which start at offset 0 and are not written yet."""
    producers, offset = Producers(), 0
    for appended in headers:
        producers.update(appended, offset, WALL_MS)
        offset += appended.count
    return producers


def test_the_end_of_a_stored_batch_is_no_duplicate_of_that_batch():
    producers = state_after(header(0, count=3))
    assert producers.check(header(0, count=3)) == Duplicate(0)
    assert producers.check(header(1, count=2)) == OUT_OF_ORDER


def test_an_epoch_that_a_marker_has_begun_starts_at_sequence_0():
    producers = state_after(header(0), marker(epoch=1))
    assert producers.check(header(1, epoch=1)) == OUT_OF_ORDER
    assert producers.check(header(0, epoch=1)) is None
    assert producers.end_offset(1) == 0
    assert producers.durable(2) == {1: (1, (), WALL_MS)}, "a snapshot keeps the old epoch fenced"


def test_the_batches_of_one_epoch_are_not_listed_for_another():
    producers = state_after(header(0, epoch=1))
    assert [producers.batches_of(1, epoch) for epoch in (0, 1)] == [(), ((0, 0, 0),)]


def test_a_refused_batch_holds_back_only_its_own_epoch_in_its_own_partition():
    producers = Producers()
    producers.refused(header(3), WALL_MS)
    assert producers.check(header(4)) == OUT_OF_ORDER
    assert producers.check(header(4, epoch=1)) is None
    assert Producers().check(header(4)) is None


def test_a_refused_marker_holds_back_no_batch():
    producers = Producers()
    producers.refused(marker(), WALL_MS)
    assert producers.check(header(0)) is None


def test_an_expired_producer_is_not_held_back_by_a_refusal_from_when_it_was_known():
    producers = state_after(header(0))
    producers.mark_written(1)
    producers.refused(header(1), WALL_MS + 1)
    producers.expire(WALL_MS + 1)
    assert producers.check(header(5)) is None


@pytest.mark.parametrize("is_recovered", [False, True])
def test_a_refused_batch_is_no_longer_awaited_once_it_is_stored(is_recovered):
    producers = Producers()
    producers.refused(header(0), WALL_MS)
    if is_recovered:
        producers.restore(state_after(header(0)).states())
    else:
        producers.update_written(header(0), 0, WALL_MS)
    producers.update_written(marker(producer=-1), 1, WALL_MS)  # makes all producers unknown
    assert len(producers) == 0
    assert producers.check(header(1)) is None


def test_each_producer_keeps_its_own_refusal_until_that_expires():
    producers = state_after(header(0, producer=3))
    producers.refuse_for_now(header(0, producer=1), NO_REPLICAS, WALL_MS)
    producers.refuse_for_now(header(0, producer=2), NO_REPLICAS, WALL_MS)
    producers.roll_back(0)
    assert producers.refuse_like_previous(header(1, producer=1), WALL_MS) == NO_REPLICAS
    producers.expire(WALL_MS + 1)
    assert producers.refuse_like_previous(header(1, producer=2), WALL_MS) is None


@pytest.mark.parametrize("written_offset", [0, 1])
def test_a_rollback_forgets_exactly_the_batches_from_its_offset_on(written_offset):
    producers = state_after(header(0), header(1))
    producers.mark_written(written_offset)
    producers.roll_back(1)
    assert [producers.check(header(sequence)) for sequence in (0, 1)] == [Duplicate(0), None]


def test_the_rollback_of_a_batch_without_a_producer_affects_no_producer():
    producers = state_after(header(0), header(-1, producer=-1))
    assert len(producers) == 1
    producers.roll_back(1)
    assert producers.refuse_like_previous(header(1), WALL_MS) is None


def test_the_rollback_of_a_reset_brings_the_producers_back():
    producers = state_after(header(0), marker(producer=-1))
    producers.roll_back(1)
    assert producers.check(header(0)) == Duplicate(0)


@pytest.mark.parametrize("offset", [0, 1, BATCHES_KEPT + 1])
def test_the_durable_state_is_that_of_the_batches_below_the_offset(offset):
    headers = [header(sequence) for sequence in range(BATCHES_KEPT + 2)]
    assert state_after(*headers).durable(offset) == state_after(*headers[:offset]).states()


def test_a_truncation_keeps_the_batches_below_its_offset():
    producers = state_after(header(0, producer=2), header(0), header(1))
    assert producers.truncate(2) == {}
    assert producers.states() == state_after(header(0, producer=2), header(0)).states()


@pytest.mark.parametrize(
    ("truncated", "may_have_older"),
    [(header(0), False), (header(7), True), (header(0, epoch=1), True), (marker(), True)],
    ids=["first batch", "later sequence", "later epoch", "marker"],
)
def test_a_truncation_names_the_producers_whose_older_batches_must_be_searched(truncated, may_have_older):
    assert state_after(truncated).truncate(0) == ({1: WALL_MS} if may_have_older else {})


@pytest.mark.parametrize(
    ("fields", "durable_offset", "is_needed"),
    [
        pytest.param({"base_offset": 9, "epoch": 1, "transactional": True}, 10, True, id="remembered"),
        pytest.param({"epoch": 1}, 10, False, id="superseded"),
        pytest.param({"epoch": 0}, 9, True, id="its successor is not durable"),
        pytest.param({"epoch": 0, "transactional": True}, 9, False, id="fenced transaction"),
    ],
)
def test_compaction_keeps_the_batches_from_which_the_state_would_be_rebuilt(
    fields, durable_offset, is_needed
):
    producers = Producers()
    producers.update_written(header(0, epoch=1), 9, WALL_MS)
    assert producers.needs(header(0, **fields), durable_offset) == is_needed
