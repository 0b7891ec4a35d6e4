"""A record on which a function raises becomes a dead letter that names its source, and changes nothing else."""

import json
import random

import attrs
import pytest

from rafka.streams import (
    ProcessingFailed,
    Stream,
    TestDriver,
    TopologyError,
    every,
    hopping,
    session,
    sliding,
    stream,
    table,
    tumbling,
)
from rafka.streams.errors import StoreFailed
from rafka.streams.stores import MemoryStore
from rafka.streams.task import StreamTask
from tests.streams.functions.checks import facts


async def unchanged(value):
    return value


def remember(key, value, context):
    context.state[key] = [*context.state.get(key, [])[-2:], value["n"]]
    yield key, context.state[key]


STATEFUL = {
    "count": lambda events: events.count(),
    "table": lambda events: events.to_table(),
    "processor": lambda events: events.process(remember, name="memory"),
    "tumbling": lambda events: events.window(tumbling("10ms", grace="20ms")).count(),
    "hopping": lambda events: events.window(hopping("10ms", every="3ms", grace="0s")).count(),
    "sliding": lambda events: events.window(sliding("10ms", grace="3ms")).count(),
    "session": lambda events: events.window(session("4ms", grace="3ms")).count(),
    "join": lambda events: events.join(
        events.map(dict), lambda *both: both, how="outer", within="5ms", grace="0s"
    ),
    "repartition": lambda events: events.key_by(lambda one: str(one["n"] % 3)).count(),
}


@pytest.mark.parametrize("name", STATEFUL)
def test_a_record_that_fails_after_a_step_with_state_is_as_if_it_had_never_come(name):
    def run(records):
        events = stream("in", dead_letters="dead", catch=ZeroDivisionError)
        driver = TestDriver(
            STATEFUL[name](events).to("out") + events.map(lambda one: 1 / one["ok"]).to("last")
        )
        for key, value, time in records:
            driver.send("in", value, key=key, time=time)
        return driver.records("out", "bytes"), driver.read("dead"), driver.dropped["failed"]

    chance = random.Random(1)
    records = [(chance.choice("abc"), {"n": n, "ok": n % 5}, 2 * n) for n in range(1, 62)]
    bad = [(key, value) for key, value, _ in records if not value["ok"]]
    expected = run([one for one in records if one[1]["ok"]])[0]
    assert len(expected) > 40
    assert run(records) == (expected, bad, 12)


def test_below_key_by_a_dead_letter_names_the_source_record_and_is_readable():
    sales = stream("sales", dead_letters="dead", catch=KeyError)
    sums = sales.key_by(lambda sale: sale["shop"]).repartition().key_by(lambda sale: sale["shop"].upper())
    driver = TestDriver(sums.sum(lambda sale: sale["t"]).to("sums"), partitions=3)
    for sale in ({"shop": "a", "t": 1}, {"shop": "a"}, {"shop": "a", "t": 2}):
        driver.send("sales", sale, headers=[("own", b"1")])
    (dead,) = driver.records("dead")
    assert (dead.key, dead.value) == ("A", {"shop": "a"})
    assert facts(dead) == {
        "own": "1",
        "exception": "KeyError",
        "message": "'t'",
        "topic": "sales",
        "partition": "0",
        "offset": "1",
        "step": "test-sales-sum-repartition",
    }
    assert [(one.value, one.headers) for one in driver.records("sums")] == [
        (n, (("own", b"1"),)) for n in (1, 3)
    ]


def test_a_record_that_was_repartitioned_before_there_were_dead_letters_can_be_set_aside():
    def parts(**how):
        sums = stream("sales", **how).key_by(lambda sale: sale["shop"]).sum(lambda sale: sale["t"])
        return sums.to("sums").plan("app").subtopologies

    def task(part):
        stores = {store.name: MemoryStore() for store in part.stores}
        return StreamTask(part, 0, stores, dict.fromkeys([*part.sink_topics, *part.repartition_sinks], 1))

    first = task(parts()[0])
    first.process("sales", [(None, b'{"shop": "a"}', (), 0, 0)])
    (((topic, _), (row,)),) = first.take_output().items()
    with pytest.raises(ProcessingFailed, match=r"Its key is 'a'.*dead_letters=TOPIC and catch=KeyError"):
        task(parts()[1]).process(topic, [(*row, 7)])
    second = task(parts(dead_letters="dead", catch=KeyError)[1])
    second.process(topic, [(*row, 7)])
    ((key, value, headers, _),) = second.take_output()["dead", 0]
    assert (key, json.loads(value), dict(headers)["__streams.errors.offset"]) == (b"a", {"shop": "a"}, b"7")


def test_each_source_decides_about_its_own_records():
    merged = stream("a", dead_letters="dead-a", catch=TypeError).merge(
        stream("b", dead_letters="dead-b", catch=Exception), stream("c")
    )
    driver = TestDriver(merged.key_by(lambda _: "all").sum(lambda n: 1 / n).to("out"))
    driver.send("a", "text")
    driver.send("b", 0)
    assert (driver.read("dead-a"), driver.read("dead-b")) == ([("all", "text")], [("all", 0)])
    with pytest.raises(ProcessingFailed, match="offset 1 of a, partition 0, failed: ZeroDivisionError"):
        driver.send("a", 0)
    with pytest.raises(ProcessingFailed, match="offset 0 of c, partition 0, failed: TypeError"):
        driver.send("c", "text")


def test_a_topic_that_is_read_twice_has_each_dead_letter_once():
    events = stream("in", dead_letters="dead", catch=ZeroDivisionError)
    inverse = events.map(lambda n: 1 / n)
    driver = TestDriver(inverse.to("a") + inverse.to("b") + table("in", dead_letters="dead").to("c"))
    for value in (b"{", b"{", b"0"):
        driver.send("in", value, key="k")
    assert [facts(one)["offset"] for one in driver.records("dead", "bytes")] == ["0", "1", "2"]
    assert (driver.dropped["unreadable"], driver.dropped["failed"], driver.read("c")) == (2, 1, [])


@pytest.mark.parametrize("error", [StoreFailed, MemoryError])
def test_a_record_is_not_blamed_for_the_machine(error):
    def fail(_):
        raise error

    driver = TestDriver(stream("in", dead_letters="dead", catch=Exception).map(fail).to("out"))
    with pytest.raises(ProcessingFailed, match=error.__name__):
        driver.send("in", 1)


def test_catch_needs_a_topic_and_classes_of_exceptions():
    with pytest.raises(TopologyError, match="give dead_letters= too"):
        stream("in", catch=KeyError)
    with pytest.raises(TopologyError, match="a class of exceptions"):
        stream("in", dead_letters="dead", catch=[KeyError])


@pytest.mark.parametrize("has_state_below", [False, True])
def test_a_closed_window_on_which_a_step_fails_is_set_aside_alone_and_blames_no_record(has_state_below):
    closed = (
        stream("in", dead_letters="dead", catch=ZeroDivisionError)
        .window(tumbling("1s", grace="0s"))
        .sum()
        .suppress()
    )
    shares = closed.map(lambda total: 6 // total)
    both = shares.to("out")
    if has_state_below:
        both = closed.map_async(unchanged).to("all") + both
    driver = TestDriver(both)
    for key, amount, time in [("a", 0, 0), ("b", 2, 1), ("c", 0, 2), ("d", 3, 1500), ("d", 1, 2500)]:
        driver.send("in", amount, key=key, time=time)
    assert [(key["key"], share) for key, share in driver.read("out", key="json")] == [("b", 3), ("d", 2)]
    dead = driver.records("dead", key="json")
    assert [(one.key["key"], one.value, facts(one)["step"]) for one in dead] == [
        (key, 0, "in-sum") for key in "ac"
    ]
    assert ("offset" in facts(dead[0]), driver.dropped["failed"]) == (False, 2)
    assert not has_state_below or [total for _, total in driver.read("all")] == [2, 3]


def wind(key, _, context):
    context.state[key] = [0]
    context.set_timer("10ms", "bell")


@pytest.mark.parametrize("name", STATEFUL)
def test_a_result_of_a_timer_that_fails_after_a_step_with_state_is_as_if_it_had_never_come(name):
    def run(kept):
        def ring(_, context):
            if kept(context.time):
                yield "abc"[context.time % 3], {"n": context.time}

        events = stream("in", dead_letters="dead", catch=ZeroDivisionError)
        rung = events.process(wind, on_timer=ring)
        placed = Stream(attrs.evolve(rung.flow, is_placed=True))
        driver = TestDriver(
            STATEFUL[name](placed).to("out") + placed.map(lambda one: 1 / (one["n"] % 5)).to("last")
        )
        for time in [*range(60), 1000]:
            driver.send("in", 1, key=str(time), time=time)
        return driver.records("out", "bytes"), len(driver.read("dead"))

    expected = run(lambda time: time % 5)[0]
    assert len(expected) > 40
    assert run(bool) == (expected, 12)


def test_a_timer_that_raises_is_undone_and_set_aside_once():
    def ring(key, context):
        context.state[key].append(1)
        context.state[key * 2] = len(context.state)
        context.cancel_timer("bell", key="c" if key == "b" else key)
        yield key, len(context.state)
        if key == "b":
            raise KeyError(key)

    rung = stream("in", dead_letters="dead", catch=KeyError).process(wind, on_timer=ring, name="s")
    driver = TestDriver(rung.to("out"))
    for key, time in [("a", 0), ("b", 1), ("c", 2), ("d", 100), ("d", 101)]:
        driver.send("in", 1, key=key, time=time)
    assert driver.read("out") == [("a", 4), ("c", 5)]
    assert {row.key: row.value for row in driver.query("s")} == {
        "a": [0, 1],
        "aa": 3,
        "b": [0],
        "c": [0, 1],
        "cc": 4,
        "d": [0],
    }
    (dead,) = driver.records("dead")
    assert (dead.key, dead.value, dead.time, facts(dead)["step"]) == ("b", {"timer": "bell"}, 11, "s")


@pytest.mark.parametrize("clock", ["stream", "wall"])
@pytest.mark.parametrize("fails_below", [False, True])
def test_a_punctuation_that_fails_blames_no_record_and_the_next_is_made(clock, fails_below):
    def report(context):
        share = context.time - 1000
        yield "share", share if fails_below or 1 / share else None

    def driver_of(catch):
        events = stream("in", dead_letters="dead", catch=catch)
        reported = events.process(lambda key, value, _: [(key, value)], every("1s", report, clock=clock))
        return TestDriver(reported.filter(lambda number: 1 / number).to("out"))

    def feed(driver):
        for _ in range(5):
            driver.send("in", 1, key="record")
            driver.advance_wall_clock("500ms")

    feed(driver := driver_of(ZeroDivisionError))
    written = driver.read("out")
    assert (written.count(("record", 1)), written.count(("share", 1000))) == (5, 1)
    assert driver.read("dead") == [("share", 0) if fails_below else (None, {"every": "1s"})]
    with pytest.raises(ProcessingFailed, match=r"punctuation of in-process failed.*catch=ZeroDivisionError"):
        feed(driver_of(KeyError))


def test_windows_that_close_together_are_each_tried_once_however_many_fail():
    tried = []

    def inverse(total):
        tried.append(total)
        return 1 / total

    closed = (
        stream("in", dead_letters="dead", catch=ZeroDivisionError)
        .window(tumbling("1s", grace="0s"))
        .sum()
        .suppress()
    )
    driver = TestDriver(closed.map_async(unchanged).to("all") + closed.map(inverse).to("out"))
    for number in range(200):
        driver.send("in", number % 2, key=f"{number:03}", time=0)
    driver.send("in", 1, key="next", time=1000)
    assert tried == [0, 1] * 100
    assert (len(driver.read("all")), len(driver.read("dead"))) == (100, 100)


def test_a_closed_window_below_key_by_is_set_aside_too():
    events = stream("in", dead_letters="dead", catch=ZeroDivisionError).key_by(str)
    driver = TestDriver(
        events.window(tumbling("1s", grace="0s")).sum().suppress().map(lambda n: 6 // n).to("out")
    )
    for amount, time in [(0, 0), (2, 1), (1, 1000)]:
        driver.send("in", amount, time=time)
    assert [[value for _, value in driver.read(topic)] for topic in ("out", "dead")] == [[3], [0]]


def amount(order):
    return order["amount"]


@pytest.mark.parametrize(("step", "expected"), [("sum", [5, 12, 5]), ("max", [5, 7, 5]), ("mean", [5, 6, 5])])
def test_a_group_subtracts_nothing_for_a_row_that_it_could_not_add(step, expected):
    groups = table("orders", dead_letters="dead", catch=TypeError).group_by(lambda order: order["shop"])
    driver = TestDriver(getattr(groups, step)(amount).to("out"))
    driver.send("orders", {"shop": "a", "amount": 5}, key="1")
    for order in ({"shop": "a", "amount": None}, {"shop": "a", "amount": 7}, None):
        driver.send("orders", order, key="2")
        driver.restart()
    assert driver.read("out") == [("a", result) for result in expected]
    assert len(driver.read("dead")) == 1


@pytest.mark.parametrize("seed", range(10))
def test_groups_are_right_again_once_their_rows_are_whichever_changes_have_failed(seed):
    """Null amounts fail in the aggregation, and every change to a multiple of three fails in the step after it."""
    orders = table("orders", dead_letters="dead", catch=(TypeError, ZeroDivisionError))
    sums = orders.group_by(lambda order: order["shop"]).sum(amount, name="sums")
    driver = TestDriver(sums.map(lambda total: 1 / (total % 3)).to("out"), partitions=2)
    chance = random.Random(seed)
    for _ in range(60):
        order = {"shop": chance.choice("ab"), "amount": chance.choice([None, 1, 2, 3])}
        driver.send("orders", chance.choice([order, order, None]), key=chance.choice("12345"))
    assert driver.dropped["failed"] > 10
    for key in "12345":
        driver.send("orders", None, key=key)
    for shop in "ab":
        driver.send("orders", {"shop": shop, "amount": 100}, key=shop)
    assert {row.key: row.value for row in driver.query("sums")} == {"a": 100, "b": 100}
