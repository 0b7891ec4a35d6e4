"""Properties of token buckets, their table, and the allowance of a controller request."""

import heapq
import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.core.quota.bucket import BucketTable, TokenBucket
from rafka.core.quota.entity import canonical_address
from rafka.core.quota.limit import WAIT_S_MIN, ClientLimit, MutationAllowance, QuotaUsage, charge, wait_s

S = 1_000_000_000
rates = st.floats(10, 1e9)
bursts = st.integers(1, 11)
amounts = st.lists(st.integers(1, 100_000), min_size=1, max_size=30)


def limit(rate, burst_s=1, **more):
    return ClientLimit(BucketTable(burst_s), "owner", QuotaUsage(rate), **more)


@given(
    rates,
    bursts,
    st.integers(1, 4),
    st.lists(st.tuples(st.integers(1, 100_000), st.integers(0, 20 * S)), max_size=30),
)
def test_senders_that_wait_keep_the_rate_in_every_interval(rate, burst_s, senders, requests):
    limits, ready, sent = [limit(rate, burst_s)], [0] * senders, []
    for amount, pause_ns in requests:
        now = heapq.heappop(ready)
        sent.append((now, amount))
        heapq.heappush(ready, now + math.ceil(charge(limits, amount, now) * S) + pause_ns)
    for first in range(len(sent)):
        for last in range(first, len(sent)):
            sizes = sorted(amount for _, amount in sent[first : last + 1])
            interval_s = (sent[last][0] - sent[first][0]) / S
            assert sum(sizes[:-senders]) <= rate * (interval_s + burst_s + 2 * WAIT_S_MIN)


@given(st.lists(rates, min_size=1, max_size=3), bursts, amounts)
def test_a_greedy_sender_gets_exactly_its_lowest_rate(several, burst_s, sizes):
    limits, now = [limit(min(several), burst_s), *(limit(rate, 1e9) for rate in several)], 0
    for amount in sizes:
        foreseen = wait_s(limits, amount, now)
        assert charge(limits, amount, now) == foreseen
        now += round(foreseen * S)
    assert now / S == pytest.approx(max(0, sum(sizes) / min(several) - burst_s), abs=2 * WAIT_S_MIN)
    assert {one.usage.used for one in limits} == {sum(sizes)}


@given(rates, st.lists(st.floats(0, 1), max_size=30))
def test_a_sender_within_its_rate_never_waits(rate, seconds):
    limits, now = [limit(rate)], 0
    for worth_s in seconds:
        now += math.ceil(worth_s * S)
        assert charge(limits, worth_s * rate, now) == 0


@given(rates, rates, st.integers(1, 10**9))
def test_a_new_rate_never_prolongs_a_wait(before, after, amount):
    bucket = TokenBucket(before, 1, 0)
    bucket.take(amount)
    bucket.change_rate(after)
    assert bucket.wait_s() == pytest.approx(max(0, amount / max(before, after) - 1), abs=1e-9)


@given(st.lists(st.tuples(st.integers(0, 5), st.integers(0, 300), st.integers(0, 2 * S)), max_size=40))
def test_dropping_full_buckets_changes_no_wait(steps):
    table, kept, now = BucketTable(1), {}, 0
    for owner, amount, pause_ns in steps:
        now += pause_ns
        both = table.bucket(owner, 100, now), kept.setdefault(owner, TokenBucket(100, 1, now))
        for bucket in both:
            bucket.refill(now)
            bucket.take(amount)
        assert both[0].wait_s() == pytest.approx(both[1].wait_s(), abs=1e-9)


def test_a_full_table_keeps_the_buckets_in_use_and_empties_when_idle():
    table = BucketTable(1, size_max=10)
    for owner in range(100):
        table.bucket(owner, 1, 0).take(5)
        table.bucket("busy", 1, 0).take(1)
    assert (len(table.buckets), table.bucket("busy", 1, 0).wait_s()) == (10, 99)
    table.bucket("late", 1, 100 * S)
    assert list(table.buckets) == ["late"]


def test_a_bounded_wait_bounds_the_debt():
    limits = [limit(1, wait_s_max=1)]
    assert (charge(limits, 1000, 0), wait_s(limits, 0, 9 * S), wait_s(limits, 0, 10 * S)) == (1, 1, 0)


@given(st.lists(st.integers(1, 40), min_size=1, max_size=10), st.booleans())
def test_topics_are_admitted_until_the_bucket_is_in_debt(topics, is_strict):
    limits = [limit(5, 10)]
    allowance = MutationAllowance(limits, 0, is_strict)
    admitted = [count for count in topics if allowance.admits(count)]
    assert admitted == [count for at, count in enumerate(topics) if sum(topics[:at]) <= 50 or not is_strict]
    assert limits[0].usage.used == 0
    debt_ms = max(0, sum(admitted) - 50) * 200
    assert allowance.settle() == pytest.approx(0 if is_strict and admitted == topics else debt_ms, abs=1)


def test_an_address_has_one_spelling():
    assert {canonical_address(one) for one in ("::1", "[::1]", "0:0:0:0:0:0:0:1", "::1%lo")} == {"::1"}
    assert {canonical_address(one) for one in ("localhost", "::ffff:127.0.0.1")} == {"127.0.0.1"}
