"""Windows by day and by count, and windowed results as tables."""

import random
from collections import Counter, defaultdict
from datetime import datetime

import pytest

from rafka.streams import (
    TestDriver,
    TopologyError,
    counted,
    daily,
    global_table,
    hopping,
    session,
    stream,
    table,
    tumbling,
)

HOUR = 3_600_000


def ms(text):
    return int(datetime.fromisoformat(text).timestamp() * 1000)


def results(driver, topic="out"):
    return [(key["key"], key["start"], key["end"], value) for key, value in driver.read(topic, key="json")]


@pytest.mark.parametrize(
    ("zone", "start", "hours"),
    [
        ("Europe/Oslo", "2025-03-30T00:00+01:00", 23),
        ("Europe/Oslo", "2025-10-26T00:00+02:00", 25),
        ("Asia/Kathmandu", "2025-01-01T00:00+05:45", 24),
        ("America/Sao_Paulo", "2018-11-04T01:00-02:00", 23),  # without a midnight
        ("America/Havana", "2024-11-03T00:00-04:00", 25),  # with two
    ],
)
def test_a_day_lasts_from_local_midnight_to_local_midnight(zone, start, hours):
    days = stream("in").window(daily(zone, grace="1s", keep="1d")).count(name="days")
    driver, start = TestDriver(days.suppress().to("out") + days.late().to("late")), ms(start)
    end = start + hours * HOUR
    for time in (start - 1, start, end, end - 1, end + 1000, end - 1):
        driver.send("in", 1, key="a", time=time)
        driver.restart()
    assert results(driver) == [("a", start - 24 * HOUR, start, 1), ("a", start, end, 2)]
    assert len(driver.read("late")) == 1
    assert [(row.start, row.value) for row in driver.query("days", "a", since=end)] == [(end, 2)]


def test_the_last_day_of_a_quiet_input_closes():
    driver = TestDriver(stream("in").window(daily("Asia/Tokyo", grace="0s")).count().suppress().to("out"))
    driver.send("in", 1, key="a", time=0)
    driver.advance_wall_clock("16h")
    assert results(driver) == [("a", 0, 15 * HOUR, 1)]


def test_each_run_of_a_keys_records_is_a_window():
    runs = stream("in").window(counted(2)).mean()
    driver = TestDriver(runs.suppress().to("out") + runs.filter(lambda mean: mean > 2).to("high"))
    for key, value in zip("abaaab", (3, 1, 1, 1, 5, 2), strict=True):
        driver.send("in", value, key=key)
        driver.restart()
    assert results(driver) == [("a", 0, 2, 2), ("a", 2, 4, 3), ("b", 0, 2, 1.5)]
    assert results(driver, "high") == [("a", 0, 2, 3), ("a", 0, 2, None), ("a", 2, 4, 3)]


@pytest.mark.parametrize("windows", [tumbling("1s", grace="0s"), session("1s", grace="0s")], ids=str)
def test_a_filter_deletes_only_what_it_has_written(windows):
    pairs = stream("in").window(windows).count().map(lambda n: 10 * n).filter(lambda n: n == 20)
    driver = TestDriver(pairs.to("out") + pairs.suppress().to("final"))
    for key in "abaaab":
        driver.send("in", 1, key=key, time=0)
    driver.send("in", 1, key="c", time=5000)
    assert [(key, value) for key, _, _, value in results(driver)] == [("a", 20), ("a", None), ("b", 20)]
    assert [(key, value) for key, _, _, value in results(driver, "final")] == [("b", 20)]


def sent(driver, topics, size, advance):
    """Send ordered records until all is closed, and return the counts by topic, key and window."""
    chance, counts = random.Random(4), defaultdict(Counter)
    for time in range(5000, 15_000, 70):
        topic, key = chance.choice(topics), chance.choice("aaabbcdefg")
        driver.send(topic, 1, key=key, time=time)
        counts[topic].update((key, start) for start in range(0, time + 1, advance) if time < start + size)
        if time % 9 == 0:
            driver.restart()
    for _ in range(3):
        driver.advance_wall_clock("2m")
    return counts


@pytest.mark.parametrize("partitions", [1, 3])
@pytest.mark.parametrize(
    "windows", [tumbling("1s", grace="300ms"), hopping("3s", every="1s", grace="0s")], ids=str
)
def test_the_top_of_each_window_is_that_of_all_partitions(windows, partitions):
    rows = stream("in").window(windows).count().map_with_key(lambda window, n: [n, window.key])
    top = rows.group_by(lambda row: None if row[1] == "b" else "all").top(2)
    driver = TestDriver(top.suppress().to("out"), partitions=partitions)
    by_window = defaultdict(list)
    for (key, start), count in sent(driver, ["in"], windows.size, windows.advance)["in"].items():
        by_window[start] += [[count, key]] * (key != "b")
    assert results(driver) == [
        ("all", start, start + windows.size, sorted(found, reverse=True)[:2])
        for start, found in sorted(by_window.items())
    ]
    assert not driver.dropped


@pytest.mark.parametrize("how", ["inner", "left", "outer"])
def test_results_are_joined_by_key_and_window(how):
    views, clicks = (
        stream(topic).window(tumbling("1s", grace="0s")).count() for topic in ("views", "clicks")
    )
    driver = TestDriver(views.join(clicks, lambda *both: both, how=how).to("out"), partitions=2)
    counts = sent(driver, ["views", "clicks"], 1000, 1000)
    left, right = counts["views"], counts["clicks"]
    wanted = {"inner": left.keys() & right.keys(), "left": left.keys(), "outer": left.keys() | right.keys()}[
        how
    ]
    assert sorted(results(driver)) == sorted(
        (*at, at[1] + 1000, [left.get(at), right.get(at)]) for at in wanted
    )


@pytest.mark.parametrize("kind", [table, global_table])
def test_results_are_joined_with_a_table_by_their_inner_key(kind):
    over = (
        stream("in")
        .window(tumbling("1s", grace="0s"))
        .sum()
        .join(kind("limits"), lambda total, limit: total - limit)
    )
    driver = TestDriver(over.to("out") + over.filter(lambda n: n > 0).suppress().to("final"), partitions=2)
    driver.send("limits", 5, key="a")
    for key, time in (("a", 0), ("b", 0), ("a", 1), ("a", 1000)):
        driver.send("in", 4, key=key, time=time)
    assert [value for *_, value in results(driver)] == [-1, 3, -1]
    assert results(driver, "final") == [("a", 0, 1000, 3)]


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (lambda _: daily("Mars/Olympus", grace="0s"), "no time zone"),
        (lambda _: counted("3"), "whole number"),
        (lambda s: s.window(session("1s", grace="0s")).count().group_by(str), "each key has its own"),
        (
            lambda s: (
                s.window(tumbling("1s", grace="0s"))
                .count()
                .join(s.window(tumbling("2s", grace="0s")).count(), max)
            ),
            "must be the same",
        ),
        (lambda s: s.window(tumbling("1s", grace="0s")).count().join(s, max), "not a Stream"),
    ],
)
def test_a_mistake_is_refused_on_its_line(mistake, message):
    with pytest.raises(TopologyError, match=message):
        mistake(stream("in"))
