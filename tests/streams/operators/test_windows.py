"""Each kind of window against a model that keeps every record, on records out of order and with restarts."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.streams import TestDriver, hopping, session, sliding, stream, tumbling

KEYS = "a", "ab"
RECORDS = st.lists(st.tuples(st.sampled_from(KEYS), st.integers(0, 40), st.booleans()), max_size=25)
SIZES, GRACES = st.integers(1, 9), st.sampled_from([0, 1, 4, 50])
END = 1000


def ms(number):
    return f"{number}ms"


def run(windows, records):
    """Return the last update of each window, the final results in order, and the late records. Values are indexes."""
    collected = (
        stream("in")
        .window(windows)
        .aggregate(list, lambda seen, one: [*seen, one], merge=lambda a, b: a + b, name="seen")
    )
    driver = TestDriver(
        collected.to("updates") + collected.suppress().to("final") + collected.late().to("late")
    )
    for index, (key, time, restarts) in enumerate(records):
        driver.send("in", index, key=key, time=time)
        if restarts:
            driver.restart()
    updates = {tuple(key.values()): seen for key, seen in driver.read("updates", key="json")}
    driver.send("in", -1, key="end", time=END)
    final = [(tuple(key.values()), seen) for key, seen in driver.read("final", key="json")]
    assert {row.key for row in driver.query("seen")} == {"end"}
    assert {window: seen for window, seen in updates.items() if seen is not None} == dict(final)
    assert len(dict(final)) == len(final)
    assert [window[2] for window, _ in final] == sorted(window[2] for window, _ in final)
    late = [index for _, index in driver.read("late")]
    assert driver.dropped["late"] == len(late)
    return dict(final), late


def with_stream_time(records):
    now = 0
    for index, (key, time, _) in enumerate(records):
        now = max(now, time)
        yield index, key, time, now


@given(RECORDS, SIZES, SIZES, GRACES)
@settings(max_examples=60)
def test_tumbling_and_hopping_windows(records, size, advance, grace):
    advance = min(advance, size)
    expected, late = {}, []
    for index, key, time, now in with_stream_time(records):
        starts = [s for s in range(0, time + 1, advance) if time < s + size and s + size + grace > now]
        late += [] if starts else [index]
        for start in starts:
            expected.setdefault((key, start, start + size), []).append(index)
    if advance == size:
        assert run(tumbling(ms(size), grace=ms(grace)), records) == (expected, late)
    else:
        assert run(hopping(ms(size), every=ms(advance), grace=ms(grace)), records) == (expected, late)


@given(RECORDS, SIZES, GRACES)
@settings(max_examples=60)
def test_sliding_windows(records, size, grace):
    expected, late, taken = {}, [], []
    for index, key, time, now in with_stream_time(records):
        if time + size + grace < now:
            late.append(index)
            continue
        taken.append((key, time, index))
        for owner, moment, _ in taken:
            for start in (max(0, moment - size), moment + 1):
                inside = [i for k, t, i in taken if k == owner and start <= t <= start + size]
                if inside and start + size + grace >= now:
                    expected[owner, start, start + size] = inside
    assert run(sliding(ms(size), grace=ms(grace)), records) == (expected, late)


@given(RECORDS, SIZES, GRACES)
@settings(max_examples=60)
def test_session_windows(records, gap, grace):
    expected, late = {}, []
    for index, key, time, now in with_stream_time(records):
        near = [
            (k, start, end)
            for k, start, end in expected
            if k == key and start - gap <= time <= end + gap and end + gap + grace >= now
        ]
        times = [time, *(bound for _, *bounds in near for bound in bounds)]
        if max(times) + gap + grace < now:
            late.append(index)
            continue
        merged = [one for window in sorted(near) for one in expected.pop(window)]
        expected[key, min(times), max(times)] = [*merged, index]
    assert run(session(ms(gap), grace=ms(grace)), records) == (expected, late)


def test_the_sliding_windows_of_four_records():
    final, _ = run(sliding("10ms", grace="0s"), [("a", time, False) for time in (10, 14, 17, 22)])
    counts = sorted((start, len(seen)) for (_, start, _), seen in final.items())
    assert counts == [(0, 1), (4, 2), (7, 3), (11, 2), (12, 3), (15, 2), (18, 1)]


@pytest.mark.parametrize("kind", [tumbling, sliding, session])
def test_closed_windows_are_kept_for_queries_as_long_as_asked(kind):
    driver = TestDriver(
        stream("in").window(kind("10ms", grace="0s", keep="100ms")).count(name="n").to("out"), partitions=3
    )
    for time in (20, 60, 100):
        driver.send("in", 1, key="a", time=time)
        driver.send("in", 1, key="ab", time=time)
    first, second, third = driver.query("n", "a")
    assert [(row.value, row.time) for row in (first, second, third)] == [(1, 20), (1, 60), (1, 100)]
    assert driver.query("n", "a", since=second.start, until=third.start) == [second]
    driver.send("in", 1, key="a", time=150)
    assert [row.time for row in driver.query("n", "a")] == [60, 100, 150]
