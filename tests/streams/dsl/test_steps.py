"""The steps of a topology, as a user tests them."""

import dataclasses
from datetime import datetime

import pytest

from rafka.client.partitioner import partition_of
from rafka.streams import (
    ProcessingFailed,
    TestDriver,
    WindowedTable,
    every,
    stream,
    table,
    topology,
    tumbling,
)


@dataclasses.dataclass
class Order:
    customer: int
    amount: float
    at: datetime


def test_words_are_counted_in_the_partitions_that_java_would_choose():
    words = stream("lines", "text").flat_map(str.split).key_by(str.lower)
    driver = TestDriver(words.count(name="words").to("counts", value="int64"), partitions=5)
    driver.send("lines", "To be or not to be")
    found = driver.records("counts", "int64")
    assert {one.key: one.value for one in found} == {"to": 2, "be": 2, "or": 1, "not": 1}
    assert all(one.partition == partition_of(one.key.encode(), 5) for one in found)
    assert [row.value for row in driver.query("words", "be")] == [2]


def test_records_of_a_class_keep_their_type_and_event_time_across_a_repartition():
    orders = stream("orders", Order, time=lambda order: order.at).key_by(lambda order: order.customer)
    largest = orders.window(tumbling("1m", grace="0s")).reduce(lambda a, b: a if a.amount > b.amount else b)
    driver = TestDriver(
        largest.suppress().map_with_key(lambda w, o: [w.key, o.amount]).to("out"), partitions=3
    )
    for amount, at in ((3, "00:10"), (9, "00:20"), (4, "00:59"), (1, "01:00")):
        driver.send("orders", {"customer": 7, "amount": amount, "at": f"1970-01-01T00:{at}Z"})
    (found,) = driver.records("out", key="json")
    assert (found.key, found.value, found.time) == ({"key": 7, "start": 0, "end": 60_000}, [7, 9], 59_000)
    assert found.partition == partition_of(b"7", 3)


def test_a_record_takes_the_first_branch_that_it_passes_and_keeps_its_headers():
    small, even, rest = stream("in").branch(lambda n: n < 2, lambda n: n % 2 == 0)
    driver = TestDriver(small.merge(rest.map(str)).to("out") + even.to("even"))
    for number in range(4):
        driver.send("in", number, headers=[("trace", b"1")])
    assert driver.read("out") == [(None, 0), (None, 1), (None, "3")]
    assert [(one.value, one.headers) for one in driver.records("even")] == [(2, (("trace", b"1"),))]


def test_a_null_value_is_never_given_to_a_function_of_values():
    source = stream("in")
    driver = TestDriver(
        source.filter(len).map(len).to("kept")
        + source.filter_items(lambda _, value: value is not None).to("none")
        + source.flat_map(list).to("none")
        + source.key_by(len).to("none")
        + source.count().to("none")
    )
    driver.send("in", None, key="a")
    assert (driver.read("kept"), driver.read("none"), driver.dropped) == ([("a", None)], [], {"null": 2})


def test_unchanged_values_keep_their_format_and_new_ones_are_json():
    lines = stream("in", "text", key="int32")
    driver = TestDriver(lines.filter(bool).to("same") + lines.map_items(lambda k, v: ((k, 1), v)).to("new"))
    driver.send("in", "é", key=1)
    assert driver.read("same", "bytes", key="bytes") == [(b"\0\0\0\1", "é".encode())]
    assert driver.read("new", "text") == [("[1,1]", '"é"')]


def test_merged_streams_meet_in_one_store():
    both = stream("a").merge(stream("b").key_by(lambda _: "k"))
    driver = TestDriver(topology(both.sum(name="total")), partitions={"a": 3, "b": 2})
    driver.send("a", 1, key="k")
    driver.send("b", 2, key="other")
    assert [(row.key, row.value) for row in driver.query("total")] == [("k", 3)]


def test_a_topology_may_read_what_it_writes():
    driver = TestDriver(stream("a").map(abs).to("b") + table("b").to("c"))
    driver.send("a", -1, key="k")
    assert driver.read("b") == driver.read("c") == [("k", 1)]


def count(key, _, context):
    context.state[key] = context.state.get(key, 0) + 1


def report(context):
    return [(key, [context.time, number]) for key, number in context.state.items()]


def test_punctuation_by_stream_time_skips_what_it_missed_and_outlives_a_restart():
    counted = stream("in").filter(bool).process(count, every("10ms", report))
    driver = TestDriver(counted.to("out"))
    for value, time in ((1, 3), (1, 9), (0, 10), (1, 2), (1, 47), (1, 49), (1, 50)):
        driver.send("in", value, key="a", time=time)
        driver.restart()
    assert [value for _, value in driver.read("out")] == [[3, 1], [47, 4], [50, 6]]


def test_punctuation_by_the_wall_clock_needs_no_records():
    driver = TestDriver(stream("in").process(count, every("1m", report, clock="wall")).to("out"))
    driver.send("in", 1, key="a")
    for span in ("59s", "1s", "30s", "5m"):
        driver.advance_wall_clock(span)
        driver.restart()
    assert [(one.value[0], one.time) for one in driver.records("out")] == [
        (60_000, 60_000),
        (390_000, 390_000),
    ]


@pytest.mark.parametrize(
    ("key", "value", "cause"),
    [
        (None, b"{", "truncated"),
        (b"\xff", b'{"at": 1}', "can't decode"),
        (None, b"{}", "'at'"),
        (None, b'{"at": -1}', "is not a time"),
        (None, b'{"at": 1767225600000000}', "is not a time"),
        (None, b"[" * 100_000, "while deserializing"),
    ],
    ids=range(6),
)
def test_an_unreadable_record_is_set_aside_or_stops_the_application(key, value, cause):
    driver = TestDriver(stream("in", time=lambda value: value["at"], dead_letters="dead").to("out"))
    driver.send("in", {"at": 5})
    driver.send("in", value, key=key, headers=[("own", None)])
    (dead,) = driver.records("dead", "bytes", key="bytes")
    headers = {name.removeprefix("__streams.errors."): content for name, content in dead.headers}
    assert (dead.key, dead.value, len(driver.read("out"))) == (key, value, 1)
    assert (headers["own"], headers["topic"], headers["partition"], headers["offset"]) == (
        None,
        b"in",
        b"0",
        b"1",
    )
    assert cause in headers["message"].decode()
    driver = TestDriver(stream("in", time=lambda value: value["at"]).to("out"))
    with pytest.raises(
        ProcessingFailed, match=f"offset 0 of in, partition 0, is unreadable.*{cause}.*dead_letters="
    ):
        driver.send("in", value, key=key)


@pytest.mark.parametrize(
    ("step", "message"),
    [
        (lambda s: s.map(lambda value: value["missing"]), "KeyError: 'missing'"),
        (lambda s: s.aggregate(list, list.append), "returned None"),
        (lambda s: s.window(tumbling("1s", grace="0s")).aggregate(list, list.append), "returned None"),
        (lambda s: s.process(lambda key, value, _: ("ab", value)), "must yield pairs"),
        (lambda s: s.map_items(lambda *_: "ab"), "needs a pair"),
        (lambda s: s.map(lambda _: object()), "unsupported"),
    ],
)
def test_a_failing_function_stops_the_application_and_is_no_dead_letter(step, message):
    driver = TestDriver(step(stream("in", dead_letters="dead")).to("out"))
    with pytest.raises(ProcessingFailed, match=f"offset 0 of in, partition 0, failed: .*{message}"):
        driver.send("in", {}, key="a")


@pytest.mark.parametrize("wrap", [WindowedTable, lambda flow: WindowedTable(flow=flow)])
def test_a_windowed_table_can_be_made_from_the_flow_of_another(wrap):
    counts = wrap(stream("in").window(tumbling("1m", grace="0s")).count().flow)
    driver = TestDriver(counts.to("updates") + counts.suppress().to("finals") + counts.late().to("late"))
    for second in (1, 2, 61, 3):
        driver.send("in", second, key="a", time=second * 1000)
    written = [[value for _, value in driver.read(topic)] for topic in ("updates", "finals", "late")]
    assert written == [[1, 2, 1], [2], [3]]
