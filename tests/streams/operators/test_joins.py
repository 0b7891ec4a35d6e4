"""Each join, and the aggregation of tables, against a model that looks at everything."""

import json
import operator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.streams import ProcessingFailed, TestDriver, stream, table
from rafka.streams.stores import MemoryStore
from rafka.streams.task import StreamTask

KEYS = st.sampled_from(["a", "ab", "c"])
SIDES = st.sampled_from(["left", "right"])
CHANGES = st.lists(st.tuples(SIDES, KEYS, st.none() | KEYS, st.booleans()), max_size=25)
"""Topic, key, value, and whether a restart follows. A value is a key too, for foreign keys and groups."""


def pair(left, right):
    return [left, right]


def latest(changes):
    return {key: value for key, value in dict(changes).items() if value is not None}


def follow(topology, changes, partitions=2):
    """Yield, after each change, both input tables and the table of the output."""
    driver, written = TestDriver(topology, partitions=partitions), []
    inputs = {"left": [], "right": []}
    for side, key, value, restarts in changes:
        driver.send(side, value, key=key)
        inputs[side].append((key, value))
        written += driver.read("out")
        yield latest(inputs["left"]), latest(inputs["right"]), latest(written)
        if restarts:
            driver.restart()


@given(
    st.lists(st.tuples(SIDES, KEYS, st.integers(0, 30), st.booleans()), max_size=20),
    st.sampled_from(["inner", "left", "outer"]),
    st.tuples(st.integers(0, 6), st.integers(0, 6), st.sampled_from([0, 3, 40])),
)
@settings(max_examples=100)
def test_two_streams(records, how, spans):
    before, after, grace = spans
    joined = stream("left").join(
        stream("right"), pair, how=how, within=(f"{before}ms", f"{after}ms"), grace=f"{grace}ms"
    )
    driver = TestDriver(joined.to("out"))
    keeps = {"left": how != "inner", "right": how == "outer"}
    seen, waiting, now = [], {}, 0
    for index, (side, key, time, restarts) in enumerate([*records, ("left", "end", 999, False)]):
        now, expected = max(now, time), []
        for other, other_key, when, number in seen:
            delay = when - time if side == "left" else time - when
            is_kept = when + before + after + grace >= now
            if other != side and other_key == key and -before <= delay <= after and is_kept:
                expected.append(
                    (key, [index, number] if side == "left" else [number, index], max(time, when))
                )
                if number in waiting and waiting[number][0] >= now:
                    del waiting[number]
        if keeps[side] and not expected:
            closes = time + (after if side == "left" else before) + grace
            waiting[index] = closes, (key, [index, None] if side == "left" else [None, index], time)
        expected += [waiting.pop(number)[1] for number in list(waiting) if waiting[number][0] < now]
        seen.append((side, key, time, index))
        driver.send(side, index, key=key, time=time)
        found = [(one.key, one.value, one.time) for one in driver.records("out")]
        assert sorted(found, key=str) == sorted(expected, key=str)
        if restarts:
            driver.restart()


@given(CHANGES, st.sampled_from(["inner", "left"]))
@settings(max_examples=30)
def test_a_stream_and_a_table(changes, how):
    joined = stream("left").key_by(lambda value: value).join(table("right"), pair, how=how)
    driver, rows = TestDriver(joined.to("out"), partitions={"left": 2, "right": 3}), {}
    for side, key, value, _ in changes:
        driver.send(side, value, key=key)
        if side == "right":
            rows[key] = value
        has_result = side == "left" and value and (rows.get(value) or how == "left")
        assert driver.read("out") == ([(value, [value, rows.get(value)])] if has_result else [])


@given(CHANGES, st.sampled_from(["inner", "left", "outer"]))
@settings(max_examples=50)
def test_two_tables(changes, how):
    for left, right, result in follow(table("left").join(table("right"), pair, how=how).to("out"), changes):
        keys = {"inner": left.keys() & right, "left": left, "outer": left | right}[how]
        assert result == {key: [left.get(key), right.get(key)] for key in keys}


@given(CHANGES, st.sampled_from(["inner", "left", "outer"]))
@settings(max_examples=30)
def test_two_views_of_one_table(changes, how):
    rows = table("left")
    joined = rows.filter(lambda value: value != "c").join(rows, pair, how=how)
    for left, _, result in follow(joined.to("out") + stream("right").to("other"), changes):
        kept = {key: value for key, value in left.items() if value != "c"}
        assert result == {key: [kept.get(key), left[key]] for key in (left if how == "outer" else kept)}


def foreign(value):
    return None if value == "c" else value


def by_foreign_key(left, right, how):
    rows = {key: [value, right.get(foreign(value))] for key, value in left.items()}
    return {key: row for key, row in rows.items() if row[1] or how == "left"}


@given(CHANGES, st.sampled_from(["inner", "left"]))
@settings(max_examples=30)
def test_a_foreign_key(changes, how):
    joined = table("left").join(table("right"), pair, how=how, on=foreign).to("out")
    for left, right, result in follow(joined, changes, {"left": 2, "right": 3}):
        assert result == by_foreign_key(left, right, how)


@given(CHANGES, st.sampled_from(["inner", "left"]), st.randoms(use_true_random=False))
@settings(max_examples=60)
def test_a_foreign_key_whose_answers_are_overtaken(changes, how, random):
    plan = table("left").join(table("right"), pair, how=how, on=foreign).to("out").plan("app")
    counts = plan.partition_counts({"left": 1, "right": 1}) | {"out": 1}
    tasks, queues = {}, {topic: [] for topic in counts}
    for part in plan.subtopologies:
        task = StreamTask(part, 0, {store.name: MemoryStore() for store in part.stores}, counts)
        tasks |= dict.fromkeys(part.input_topics, task)
    for side, key, value, _ in changes:
        queues[side].append((key.encode(), value and f'"{value}"'.encode(), (), 0))
    while ready := [topic for topic in tasks if queues[topic]]:
        topic = random.choice(ready)
        tasks[topic].process(topic, [(*queues[topic].pop(0), 0)])
        for (target, _), rows in tasks[topic].take_output().items():
            queues[target] += rows
    left, right = (latest((k, v) for s, k, v, _ in changes if s == side) for side in ("left", "right"))
    result = latest((key.decode(), value and json.loads(value)) for key, value, _, _ in queues["out"])
    assert result == by_foreign_key(left, right, how)


@given(CHANGES)
@settings(max_examples=30)
def test_the_groups_of_a_table(changes):
    groups = table("left").map_with_key(pair).group_by(lambda row: foreign(row[1]))
    members = groups.aggregate(set, lambda keys, row: keys | {row[0]}, lambda keys, row: keys - {row[0]})
    both = members.map(sorted).join(groups.count(name="sizes"), pair).filter(operator.itemgetter(1))
    for left, _, result in follow(both.to("out") + stream("right").to("other"), changes):
        keys = {
            group: sorted(k for k in left if left[k] == group) for group in left.values() if foreign(group)
        }
        assert result == {group: [found, len(found)] for group, found in keys.items()}


def test_a_change_within_a_group_gives_one_result():
    driver = TestDriver(table("in").group_by(lambda _: "all").sum().to("out"))
    for amount in (5, 7, None):
        driver.send("in", amount, key="a")
    assert driver.read("out") == [("all", 5), ("all", 7), ("all", 0)]


@pytest.mark.parametrize(
    "join",
    [
        lambda numbered: numbered.join(table("right"), pair),
        lambda numbered: numbered.count().join(table("right"), pair),
        lambda numbered: stream("right").join(numbered.count(), pair),
    ],
)
def test_a_number_as_a_key_against_texts_is_an_error_and_no_silent_miss(join):
    driver = TestDriver(join(stream("left").key_by(lambda value: value)).to("out"))
    with pytest.raises(ProcessingFailed, match="42 is of type int, and the format is text"):
        driver.send("left", 42)


def test_a_tuple_finds_the_row_whose_key_is_a_json_array():
    prices = table("prices", key="json")
    by_key = stream("sales").key_by(tuple).join(prices, pair).to("by-key", key="json")
    by_foreign_key = table("sales").join(prices, pair, on=tuple).to("by-foreign-key")
    driver = TestDriver(by_key + by_foreign_key, partitions=3)
    driver.send("prices", 7, key=["pear", 2])
    driver.send("sales", ["pear", 2], key="first")
    assert driver.read("by-key", key="json") == [(["pear", 2], [["pear", 2], 7])]
    assert driver.read("by-foreign-key") == [("first", [["pear", 2], 7])]
