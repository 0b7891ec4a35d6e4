"""`resume_from` against a model in which every record is known, so that a skip or a repeat can be seen."""

from hypothesis import given
from hypothesis import strategies as st

from rafka.client.offsets import Position
from rafka.client.positions import Continuity, ResumptionFacts, StoredPosition, TopicAncestry, resume_from
from rafka.core.log.epochs import Epochs

ORIGINAL, COPY, SIBLING, OTHER = (bytes([number]) * 16 for number in range(1, 5))
RUNS = st.lists(st.integers(0, 4), min_size=1, max_size=5)
"""The number of records that each of several leaders appends."""


def appended(runs, first_epoch):
    """Return the leader epoch of each record."""
    return [first_epoch + leader for leader, count in enumerate(runs) for _ in range(count)]


def facts_of(log, leader_epoch, asked_epoch, history, mirrored_end=None):
    """Answer as a leader does, which also knows its own epoch before it has appended a record."""
    epochs = Epochs()
    for offset, epoch in enumerate([*log, leader_epoch]):
        epochs.begin(epoch, offset)
    epoch, end = epochs.end(asked_epoch, len(log))
    return ResumptionFacts(history, leader_epoch, None if end < 0 else Position(end, epoch), mirrored_end)


@given(RUNS, RUNS, st.sampled_from([TopicAncestry(ORIGINAL), TopicAncestry(COPY, (ORIGINAL,))]), st.data())
def test_after_any_cut_each_surviving_record_is_processed_once_and_the_rest_is_reported(
    before, after, history, data
):
    old_log = appended(before, 0)
    processed = data.draw(st.integers(0, len(old_log)))
    cut = data.draw(st.integers(0, len(old_log)))
    new_log = old_log[:cut] + appended(after, 1000)
    stored = StoredPosition(processed, ORIGINAL, ORIGINAL, old_log[processed - 1] if processed else -1)

    resumption = resume_from(
        stored, facts_of(new_log, 1000 + len(after), stored.leader_epoch, history), bytes
    )

    assert resumption.position.offset == min(processed, cut)
    assert list(resumption.lost) == list(range(cut, processed))
    assert resumption.continuity is (Continuity.CUT if cut < processed else Continuity.INTACT)
    assert resumption.has_moved == (history.topic_id != ORIGINAL)
    # A consumer that stores the new position finds nothing more to report.
    offset, epoch = resumption.position
    again = StoredPosition(offset, history.topic_id, history.history_id, epoch)
    facts = facts_of(new_log, 1000 + len(after), epoch, history)
    assert resume_from(again, facts, bytes).continuity is Continuity.INTACT


@given(RUNS.filter(any), st.data())
def test_a_mirror_that_lags_is_waited_for_and_never_taken_for_a_cut(runs, data):
    log = appended(runs, 0)
    processed, copied = data.draw(st.integers(1, len(log))), data.draw(st.integers(0, len(log)))
    stored = StoredPosition(processed, ORIGINAL, ORIGINAL, log[processed - 1])
    history = TopicAncestry(COPY, (ORIGINAL,), is_mirrored=True)
    facts = facts_of(log[:copied], 10, stored.leader_epoch, history, mirrored_end=copied)
    expected = Continuity.BEHIND if copied < processed else Continuity.INTACT
    assert resume_from(stored, facts, bytes).continuity is expected


def continuity(stored, history, leader_epoch=3):
    return resume_from(stored, ResumptionFacts(history, leader_epoch), bytes).continuity


def test_only_a_topic_of_another_history_counts_as_replaced():
    at_copy = StoredPosition(5, COPY, ORIGINAL, 3)
    assert continuity(at_copy, TopicAncestry(ORIGINAL)) is Continuity.INTACT
    assert continuity(at_copy, TopicAncestry(SIBLING, (ORIGINAL,))) is Continuity.INTACT
    assert continuity(at_copy, TopicAncestry(OTHER)) is Continuity.REPLACED
    assert continuity(at_copy, TopicAncestry(SIBLING, (OTHER,))) is Continuity.REPLACED
    assert continuity(at_copy, TopicAncestry(bytes(16))) is Continuity.INTACT


def test_the_epoch_of_a_mirrors_leader_verifies_no_position():
    stored = StoredPosition(5, ORIGINAL, ORIGINAL, 3)
    assert continuity(stored, TopicAncestry(COPY, (ORIGINAL,))) is Continuity.INTACT
    assert continuity(stored, TopicAncestry(COPY, (ORIGINAL,), is_mirrored=True)) is Continuity.UNVERIFIED


def test_a_position_of_an_earlier_version_is_trusted_but_not_called_verified():
    for stored in (StoredPosition(5), StoredPosition(5, ORIGINAL)):
        resumption = resume_from(stored, ResumptionFacts(TopicAncestry(COPY, (ORIGINAL,)), 3), bytes)
        assert resumption[:2] == (Continuity.UNVERIFIED, Position(5))


def test_the_cluster_that_a_failover_has_left_behind_cannot_place_a_later_position():
    assert continuity(StoredPosition(5, COPY, ORIGINAL, 1010), TopicAncestry(ORIGINAL)) is Continuity.BEHIND
