"""Tables write exactly the changes of their definitions, and aggregations equal theirs."""

import random
import statistics

import pytest

from rafka.streams import TestDriver, session, stream, table

KEYS = "abc"


def odd(number):
    return number % 2


def pair(left, right):
    return [left, right]


def outer(left, right):
    return None if left is None and right is None else [left, right]


def inner(left, right):
    return None if left is None or right is None else [left, right]


def kept(test, value):
    return value if value is not None and test(value) else None


def small(number):
    return number < 5


VIEWS = {
    "filter": (lambda t, _: t.filter(odd), lambda a, _: kept(odd, a)),
    "chain": (
        lambda t, _: t.filter(small).map(lambda n: n + 1).filter(odd),
        lambda a, _: kept(odd, None if kept(small, a) is None else a + 1),
    ),
    "inner": (lambda t, u: t.join(u, pair), inner),
    "left": (lambda t, u: t.join(u, pair, how="left"), lambda a, b: None if a is None else [a, b]),
    "outer": (lambda t, u: t.join(u, pair, how="outer"), outer),
    "self": (lambda t, _: t.join(t, pair), lambda a, _: inner(a, a)),
    "views": (
        lambda t, _: t.filter(odd).join(t.filter(small), pair),
        lambda a, _: inner(kept(odd, a), kept(small, a)),
    ),
    "outer views": (
        lambda t, _: t.filter(odd).join(t.filter(small), pair, how="outer"),
        lambda a, _: outer(kept(odd, a), kept(small, a)),
    ),
    "views of views": (
        lambda t, u: t.map(str).join(u, pair).join(t.map(float).join(t.filter(odd), pair), pair),
        lambda a, b: None if a is None else inner(inner(str(a), b), inner(float(a), kept(odd, a))),
    ),
    "filtered join": (
        lambda t, u: t.join(u, max).filter(odd),
        lambda a, b: kept(odd, inner(a, b) and max(a, b)),
    ),
    "filtered join of views": (
        lambda t, u: t.map(lambda n: n // 2).join(t.join(u, max), min).map(abs).filter(odd),
        lambda a, b: kept(odd, inner(a, b) and min(a // 2, max(a, b))),
    ),
}


@pytest.mark.usefixtures("unnamed_steps")
@pytest.mark.parametrize("name", VIEWS)
def test_each_change_gives_the_present_row_and_only_a_written_row_is_deleted(name):
    build, definition = VIEWS[name]
    driver, chance = (
        TestDriver(build(table("t"), table("u")).to("out") + table("u").to("other")),
        random.Random(1),
    )
    rows, written = {"t": {}, "u": {}}, {}
    for step in range(300):
        topic, key, value = (
            chance.choice("tu"),
            chance.choice(KEYS),
            chance.choice([None, None, *range(1, 9)]),
        )
        rows[topic][key] = value
        driver.send(topic, value, key=key)
        right, changes = definition(rows["t"].get(key), rows["u"].get(key)), driver.read("out")
        assert changes in ([], [(key, right)])
        assert not (changes and right is None and written.get(key) is None)
        written |= changes
        assert written.get(key) == right
        if step % 7 == 0:
            driver.restart()


def test_a_count_below_its_threshold_writes_nothing():
    driver = TestDriver(stream("in").count().filter(lambda n: n == 3).to("out"))
    for _ in range(5):
        driver.send("in", 1, key="a")
    assert driver.read("out") == [("a", 3), ("a", None)]


def test_two_aggregates_of_one_stream_are_joined_at_the_same_record():
    amounts = stream("in")
    driver = TestDriver(amounts.sum().join(amounts.count(), pair).to("out"))
    for amount in (5, 7):
        driver.send("in", amount, key="a")
    assert driver.read("out") == [("a", [5, 1]), ("a", [12, 2])]


FOLDS = {
    "min": (lambda of: of.min(lambda n: -n, name="s"), lambda values: -max(values)),
    "max": (lambda of: of.max(name="s"), max),
    "mean": (lambda of: of.mean(name="s"), statistics.fmean),
    "top": (
        lambda of: of.top(3, lambda n: n // 4, name="s"),
        lambda values: sorted(values, key=lambda n: (-(n // 4), n))[:3],
    ),
    "distinct": (
        lambda of: of.distinct(lambda n: n // 2, name="s"),
        lambda values: sorted({n // 2 for n in values}),
    ),
}


@pytest.mark.parametrize("name", FOLDS)
def test_an_aggregation_of_a_stream_and_of_merging_sessions(name):
    build, definition = FOLDS[name]
    values = random.Random(2).choices(range(20), k=12)
    plain, sessions = (
        TestDriver(build(source).to("out"))
        for source in (stream("in"), stream("in").window(session("1s", grace="1m")))
    )
    for value, second in zip(values, [*range(0, 12, 2), *range(1, 12, 2)], strict=True):
        for driver in (plain, sessions):
            driver.send("in", value, key="a", time=second * 1000)
    assert [value for _, value in plain.read("out")] == [definition(values[: n + 1]) for n in range(12)]
    for driver in (plain, sessions):
        assert [row.value for row in driver.query("s", "a")] == [definition(values)]


@pytest.mark.parametrize("name", FOLDS)
def test_an_aggregation_of_rows_forgets_those_that_leave(name):
    build, definition = FOLDS[name]
    driver, chance = (
        TestDriver(build(table("in").group_by(lambda n: "xy"[n % 2])).to("out")),
        random.Random(3),
    )
    rows, written = {}, {}
    for _ in range(100):
        rows[key := chance.choice("abcde")] = chance.choice([None] * 8 + [*range(12)])
        driver.send("in", rows[key], key=key)
        written |= driver.read("out")
        for rest, group in enumerate("xy"):
            values = [n for n in rows.values() if n is not None and n % 2 == rest]
            assert written.get(group) == (definition(values) if values else None)
