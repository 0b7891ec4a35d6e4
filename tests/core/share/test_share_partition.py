"""The share partition against a model with one entry for each offset, and the limits of an acquisition."""

import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from rafka.core.api.share_fetch_request import AcknowledgementBatch
from rafka.core.log.read.batch_scan import ScannedBatch
from rafka.core.share.acknowledgements import ACCEPT, GAP, REJECT, RELEASE, RENEW, acknowledged_ranges
from rafka.core.share.partition import DeliveryRules, FetchBudget, SharePartition
from rafka.core.share.state import (
    ACKNOWLEDGED,
    ACQUIRED,
    ARCHIVED,
    ARCHIVING,
    AVAILABLE,
    StateRange,
    combine,
    combine_into,
)

MS = 1_000_000
TENS = [ScannedBatch(first, first + 9, "log", first * 10, 100) for first in range(0, 300, 10)]


def offsets(one):
    return range(one.first_offset, one.last_offset + 1)


def partition(limit=5, locks=100):
    return SharePartition(0, [], DeliveryRules(10, limit, locks, True, True))


def acquire(share, records=500, size=10**6, batch_size=500, strict=False):
    taken = share.acquire(FetchBudget("a", records, size, batch_size, strict), TENS, 300, 0)
    return [(one.first_offset, one.last_offset) for one in taken.ranges]


@given(
    st.lists(st.builds(StateRange, *[st.integers(0, 15)] * 2, *[st.integers(0, 3)] * 2)), st.integers(-1, 15)
)
def test_combining_keeps_the_highest_state_of_each_offset_in_the_fewest_ranges(ranges, start):
    ranked = sorted(ranges, key=lambda one: (one.delivery_count, one.delivery_state))
    expected = {offset: one[2:] for one in ranked for offset in offsets(one) if offset >= start}
    combined = combine(ranges, start)
    assert [(offset, one[2:]) for one in combined for offset in offsets(one)] == sorted(expected.items())
    assert len(combined) == sum(expected.get(offset - 1) != state for offset, state in expected.items())


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ({"records": 15}, [(0, 19)]),
        ({"records": 15, "strict": True}, [(0, 14)]),
        ({"records": 40, "batch_size": 15}, [(0, 19), (20, 39)]),
        ({"size": 1}, [(0, 9)]),
        ({"size": 299}, [(0, 19)]),
        ({}, [(0, 99)]),
    ],
)
def test_an_acquisition_ends_at_the_first_limit(limits, expected):
    assert acquire(partition(), **limits) == expected


def test_the_in_flight_limit_moves_with_the_start_offset():
    share = partition()
    acquire(share)
    share.acknowledge("a", [(1, 99, ACCEPT)], 0)
    assert acquire(share) == []
    share.acknowledge("a", [(0, 0, ACCEPT)], 0)
    assert acquire(share) == [(100, 199)]


def test_records_that_keep_failing_are_delivered_in_smaller_ranges():
    share, deliveries = partition(), []
    for _ in range(5):
        deliveries += acquire(share, 20)
        share.release_member("a", 0)
        share.stored(share.version)
    assert deliveries == [(0, 19), (0, 19), (0, 19), (0, 9), (0, 0)]
    assert [offsets(one) for one in share.dead_letters()] == [range(1)]


@pytest.mark.parametrize(
    "batches",
    [
        [(2, 1, [1])],
        [(-1, 1, [1])],
        [(0, 1, [])],
        [(0, 2, [1, 1])],
        [(0, 0, [RENEW])],
        [(0, 1, [1]), (1, 2, [1])],
    ],
)
def test_malformed_acknowledgements_are_refused(batches):
    sent = [AcknowledgementBatch(first_offset=a, last_offset=b, acknowledge_types=c) for a, b, c in batches]
    assert acknowledged_ranges(sent, may_renew=False) is None


class Deliveries(RuleBasedStateMachine):
    """A log with holes, two members, a coordinator that gets writes late or twice, and changes of leader."""

    LIMIT, END = 4, 30
    BATCHES = tuple(ScannedBatch(a, b, "log", a, 10) for a, b in [(1, 3), (4, 4), (5, 9), (14, 17), (18, 27)])
    RECORDS = tuple(offset for batch in BATCHES for offset in offsets(batch))

    def __init__(self):
        super().__init__()
        self.share = partition(self.LIMIT, locks=12)
        self.model = dict.fromkeys(self.RECORDS, (AVAILABLE, 0))
        self.locks, self.now, self.writes = {}, 0, []
        self.start, self.ranges, self.durable, self.newest = 0, [], dict(self.model), 0

    def unlock(self, offset, kind):
        del self.locks[offset]
        count = self.model[offset][1]
        released = AVAILABLE if count < self.LIMIT else ARCHIVING
        self.model[offset] = (
            {ACCEPT: ACKNOWLEDGED, GAP: ARCHIVED, REJECT: ARCHIVING, RELEASE: released}[kind],
            count,
        )

    @rule(member=st.sampled_from("ab"), records=st.integers(1, 20), strict=st.booleans())
    def fetch(self, member, records, strict):
        taken = self.share.acquire(
            FetchBudget(member, records, 25, 4, strict), self.BATCHES, self.END, self.now
        )
        acquired = [(offset, one.delivery_count) for one in taken.ranges for offset in offsets(one)]
        assert not strict or len(acquired) <= records
        assert taken.batches == [one for one in self.BATCHES if any(o in offsets(one) for o, _ in acquired)]
        for offset, count in acquired:
            assert self.model[offset] == self.durable[offset] == (AVAILABLE, count - 1)
            self.model[offset], self.locks[offset] = (ACQUIRED, count), (member, self.now + 10 * MS)

    @rule(
        member=st.sampled_from("ab"),
        skip=st.integers(-1, 6),
        kinds=st.lists(st.integers(0, 4), min_size=1, max_size=4),
    )
    def acknowledge(self, member, skip, kinds):
        start = self.share.start_offset
        sent = list(enumerate(kinds, start + skip))
        counted = [(offset, kind) for offset, kind in sent if offset >= start]
        error = self.share.acknowledge(member, [(offset, offset, kind) for offset, kind in sent], self.now)
        assert (error is None) == all(self.locks.get(offset, "-")[0] == member for offset, _ in counted)
        for offset, kind in [] if error else counted:
            if kind == RENEW:
                self.locks[offset] = member, self.now + 10 * MS
            else:
                self.unlock(offset, kind)

    @rule(ms=st.integers(1, 10))
    def wait(self, ms):
        self.now += ms * MS
        if self.share.next_expiry is not None and self.share.next_expiry <= self.now:
            self.share.expire_locks(self.now)
        for offset in [offset for offset, (_, until) in self.locks.items() if until <= self.now]:
            self.unlock(offset, RELEASE)

    @rule()
    def write_dead_letters(self):
        for one in self.share.dead_letters():
            self.share.archive(one.first_offset, one.last_offset)
            self.model |= dict.fromkeys(offsets(one), (ARCHIVED, one.delivery_count))

    @rule(age=st.integers(0, 2), is_answered=st.booleans())
    def store(self, age, is_answered):
        if (pending := self.share.pending_write()) is not None:
            unlocked = {offset: (AVAILABLE, self.model[offset][1] - 1) for offset in self.locks}
            self.writes.insert(0, (pending, self.model | unlocked))
        for write, model in self.writes[age : age + 1]:
            self.start = max(self.start, write.start_offset)
            self.ranges = combine(self.ranges + write.ranges, self.start)
            if write.version > self.newest:
                self.newest, self.durable = write.version, model
            if is_answered:
                self.share.stored(write.version)

    @rule()
    def change_leader(self):
        self.share = SharePartition(self.start, self.ranges, self.share.rules)
        self.model, self.locks, self.writes, self.newest = dict(self.durable), {}, [], 0

    @invariant()
    def agrees_with_the_model(self):
        for offset, expected in self.model.items():
            one = self.share.in_flight.at(offset)
            if offset < self.share.start_offset:
                assert expected[0] in (ACKNOWLEDGED, ARCHIVED)
            else:
                assert (one.state, one.delivery_count) == expected

    def teardown(self):
        for _ in range(self.END * self.LIMIT):
            self.wait(10)
            self.store(0, True)
            self.write_dead_letters()
            self.fetch("a", 20, False)
        assert self.share.start_offset == self.END


TestDeliveries = Deliveries.TestCase


def calls_for_one_job(waiting):
    """The function calls with which a leader and a coordinator deliver and store a job, behind waiting ones."""
    end = 2 * waiting
    batches = [ScannedBatch(0, end + 9, "log", 0, 10)]
    share = SharePartition(0, [], DeliveryRules(10, 5, 10_000, True, True, 1_000, 1_000))
    share.acquire(FetchBudget("a", end, 100, end, True), batches, end, 0)
    share.acknowledge("a", [(offset, offset, ACCEPT if offset % 2 else RELEASE) for offset in range(end)], 0)
    write = share.pending_write()
    stored = combine(write.ranges, 0)
    share.stored(write.version)
    calls = []
    sys.setprofile(lambda *_: calls.append(None))
    try:
        (taken,) = share.acquire(FetchBudget("a", 1, 100, 1, True), batches, end + 10, 0).ranges
        share.acknowledge("a", [(end, end, ACCEPT)], 0)
        share.dead_letters()
        write = share.pending_write()
        stored = combine_into(stored, write.ranges, write.start_offset)
    finally:
        sys.setprofile(None)
    assert (taken.first_offset, write.delivery_complete_count, len(stored)) == (end, waiting + 1, end)
    return len(calls)


def test_the_cost_of_a_job_does_not_grow_with_the_records_that_wait():
    assert calls_for_one_job(2_000) < 1.5 * calls_for_one_job(2)


STATE_RANGES = st.lists(
    st.builds(
        lambda first, size, state, count: StateRange(first, first + size, state, count),
        st.integers(0, 40),
        st.integers(0, 5),
        st.sampled_from([AVAILABLE, ACKNOWLEDGED]),
        st.integers(1, 2),
    ),
    max_size=12,
)


@given(STATE_RANGES, STATE_RANGES, st.integers(-1, 20), st.integers(0, 20))
def test_changes_are_combined_as_if_all_ranges_were(earlier, changes, start, step):
    stored = combine(earlier, start)
    assert combine_into(stored, changes, start + step) == combine(stored + changes, start + step)
