"""Throttled replication stays within its quota over any interval, and uses all of it."""

from hypothesis import given
from hypothesis import strategies as st

from rafka.core.config.throttled import Quota
from rafka.core.replication.throttle import Throttle
from rafka.core.time_units import SECOND
from rafka.core.types import MonoNs, Now, WallMs

PAUSES = st.integers(0, 3 * SECOND)
SIZES = st.integers(1, 5_000)


def at(mono):
    return Now(MonoNs(mono), WallMs(0))


@given(st.integers(1, 10_000), st.lists(st.tuples(PAUSES, SIZES), max_size=40))
def test_no_stretch_of_time_takes_more_than_the_quota_a_second_over_and_one_answer(rate, steps) -> None:
    quota, throttle, mono, copied = Quota(rate, None), Throttle(1), 5 * SECOND, []
    for pause, size in steps:
        mono += pause
        if throttle.spent_until(quota, 0, at(mono)) is None:
            throttle.record(size, quota, 0, at(mono))
            copied.append((mono, size))
    for first, (begin, _) in enumerate(copied):
        total = 0
        for end, size in copied[first:]:
            assert total * SECOND <= rate * (end - begin + SECOND), "before the last answer"
            total += size


@given(st.integers(1, 10_000), st.lists(SIZES, min_size=1, max_size=40))
def test_a_fetcher_that_retries_on_time_gets_the_whole_quota(rate, sizes) -> None:
    quota, throttle, mono, total = Quota(rate, None), Throttle(1), 5 * SECOND, 0
    for size in sizes:
        while (until := throttle.spent_until(quota, 0, at(mono))) is not None:
            assert mono < until <= mono + SECOND
            mono = until
        assert total * SECOND >= rate * (mono - 5 * SECOND), "it never stands still with something left"
        throttle.record(size, quota, 0, at(mono))
        total += size


def test_a_larger_quota_soon_pays_the_debt_of_a_small_one() -> None:
    throttle = Throttle(1)
    throttle.record(3_000_000, Quota(1, None), 0, at(0))
    assert throttle.spent_until(Quota(1, None), 0, at(30 * SECOND)) == 31 * SECOND
    assert throttle.spent_until(Quota(2_000_000, None), 0, at(31 * SECOND)) is not None
    assert throttle.spent_until(Quota(2_000_000, None), 0, at(32 * SECOND)) is None
    throttle.record(3_000_000, Quota(1, None), 0, at(32 * SECOND))
    assert throttle.spent_until(None, 0, at(32 * SECOND)) is None


def test_a_quota_of_nothing_lets_nothing_more_through() -> None:
    throttle, nothing = Throttle(1), Quota(0, None)
    throttle.record(1, nothing, 0, at(0))
    assert throttle.spent_until(nothing, 0, at(10**6 * SECOND)) is not None


def test_unthrottled_replicas_neither_wait_nor_count() -> None:
    throttle, quota = Throttle(1), Quota(10, frozenset({(0, 1), (1, 2)}))
    throttle.record(1_000, quota, 1, at(0))
    assert throttle.spent_until(quota, 0, at(0)) is None
    throttle.record(1_000, quota, 0, at(0))
    assert throttle.spent_until(quota, 0, at(0)) is not None
    assert throttle.spent_until(quota, 1, at(0)) is None
