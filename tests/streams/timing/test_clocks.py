"""What moves the time of a step, and what becomes of the records that it leaves out."""

import json

import pytest

from rafka.client.offsets import TopicPartition
from rafka.core.types import MonoNs
from rafka.streams import (
    DroppedRecord,
    ProcessingFailed,
    TestDriver,
    TopologyError,
    every,
    session,
    sliding,
    stream,
    table,
    tumbling,
)
from rafka.streams.operators.operation import DropReport
from rafka.streams.runtime.engine.drops import INTERVAL_MS, DropLog
from rafka.streams.simulation.generated import GeneratedCase
from rafka.streams.simulation.promise import Certainty, certain_outputs, differences, reference
from rafka.streams.simulation.run import StreamsScenario
from rafka.streams.simulation.timeline import InputTimeline
from tests.streams.timing.schedules import scenario_of


def pair(left, right):
    return [left, right]


def sent(topology, *records, **options):
    driver = TestDriver(topology, **options)
    for key, time in records:
        driver.send("in", 1, key=key, time=time, headers=[("of", key.encode())])
    return driver


def ticking(events):
    return events.process(lambda *_: None, every("1s", lambda context: [("at", context.time)])).to("out")


def test_only_steps_that_need_an_order_wait_or_have_watermarks():
    def orders(topology):
        return [
            (len(part.order.awaited), len(part.order.writes)) for part in topology.plan("a").subtopologies
        ]

    moved = stream("in").key_by(str)
    assert orders(moved.count().to("out")) == [(0, 0), (0, 0)]
    assert orders(table("a").join(table("b"), pair, on=str, name="both").to("out")) == [(0, 0), (0, 0)]
    assert orders(stream("in").window(tumbling("1m", grace="0s")).count().to("out")) == [(0, 0)]
    assert orders(moved.window(tumbling("1m", grace="0s")).count().to("out")) == [(1, 1), (1, 0)]
    assert orders(stream("in").join(table("rows"), pair).to("out")) == [(2, 0)]


def test_a_window_closes_when_the_time_moves_in_another_partition():
    final = stream("in").key_by(lambda value: value).window(tumbling("1s", grace="0s")).count().suppress()
    driver = TestDriver(final.map_items(lambda window, count: (window.key, count)).to("out"), partitions=4)
    for key in "abcdefgh":
        driver.send("in", key, time=0)
    driver.send("in", "a", time=1000)
    assert sorted(driver.read("out")) == [(key, 1) for key in "abcdefgh"]


@pytest.mark.parametrize("partitions", [1, 3])
def test_results_that_a_window_has_held_are_not_late_in_the_next(partitions):
    visits = stream("in").window(session("10s", grace="0s")).count().suppress()
    hops = stream("in").window(tumbling("1m", grace="0s")).count().suppress()
    seconds = visits.merge(hops).key_by(lambda _: "all").window(tumbling("1s", grace="0s")).sum().suppress()
    times = [(key, 7000 * at) for at, key in enumerate("abcabdaaefcb")]
    driver = sent(seconds.to("out"), *times, partitions=partitions)
    for _ in range(2):
        driver.advance_wall_clock("1h")
    assert (sum(count for _, count in driver.read("out")), driver.dropped) == (2 * len(times), {})


@pytest.mark.parametrize(
    "windows", [tumbling("1m", grace="10s"), session("1m", grace="0s"), sliding("1m", grace="0s")]
)
def test_the_windows_of_a_quiet_input_close_and_then_the_time_stops(windows):
    driver = sent(stream("in").window(windows).count().suppress().to("out"), ("a", 1000), quiet="5m")
    driver.advance_wall_clock("5m")
    assert driver.read("out") == []
    driver.advance_wall_clock("80s")
    assert [count for _, count in driver.read("out")] == [1]
    driver.advance_wall_clock("7d")
    driver.restart()
    driver.send("in", 1, key="a", time=200_000)
    assert driver.dropped == {}


@pytest.mark.parametrize("interruption", ["restart", "failure"])
def test_a_quiet_input_stays_quiet_when_its_task_is_made_anew(interruption):
    events = stream("in", dead_letters="dead", catch=ZeroDivisionError).map(lambda number: 1 / number)
    driver = sent(
        events.window(tumbling("1d", grace="0s")).count().suppress().to("out"), ("a", 0), quiet="1h"
    )
    for _ in range(4):
        driver.advance_wall_clock("6h")
        driver.restart() if interruption == "restart" else driver.send("in", 0, key="a")
    assert driver.read("out") == []
    driver.advance_wall_clock("1h")
    assert [count for _, count in driver.read("out")] == [1]


def test_a_record_ends_the_quiet_and_zero_never_begins_it():
    final = stream("in").window(tumbling("1m", grace="0s")).count().suppress().to("out")
    driver, patient = sent(final, ("a", 0)), sent(final, ("a", 0), quiet="0s")
    for _ in range(5):
        driver.advance_wall_clock("50s")
        driver.send("in", 1, key="a", time=0)
    patient.advance_wall_clock("7d")
    assert driver.read("out") == patient.read("out") == []


def test_times_that_do_not_reach_a_step_do_not_move_it():
    events = stream("in", time=lambda at: at).filter(lambda at: at < 10**6)
    driver = TestDriver(ticking(events.join(table("rows"), pair, how="left")))
    for at in (0, 1000, 10**12, 2000):
        driver.send("in", at, key="a")
        driver.send("rows", 1, key="a", time=10**12)
    assert [at for _, at in driver.read("out")] == [0, 1000, 2000]


def test_the_timestamp_of_a_deletion_is_no_event_time():
    driver = TestDriver(ticking(stream("in", time=lambda at: at)))
    for value in (0, None, 1000):
        driver.send("in", value, key="a", time=10**12)
    assert [at for _, at in driver.read("out")] == [0, 1000]


@pytest.mark.parametrize(
    "topology",
    [
        stream("in").window(tumbling("1s", grace="0s")).count().suppress().to("out"),
        stream("in").window(session("1s", grace="0s")).count().suppress().to("out"),
        stream("in").window(sliding("1s", grace="0s")).count().suppress().to("out"),
        stream("in").join(stream("other"), pair, how="left", within="1s", grace="0s").to("out"),
    ],
)
def test_a_result_that_time_sets_off_has_the_headers_of_its_own_record(topology):
    driver = sent(topology, ("ann", 0), ("ann", 0))
    driver.restart()
    driver.send("in", 1, key="bob", time=5000)
    assert {one.headers for one in driver.records("out")} == {(("of", b"ann"),)}
    assert not [
        key
        for stores in driver._stores.values()
        for one in stores.values()
        for key in one.entries
        if key[:1] == b"h"
    ]


def test_the_result_of_a_punctuation_has_no_headers():
    records = sent(ticking(stream("in")), ("ann", 0), ("bob", 5000)).records("out")
    assert {one.headers for one in records} == {()}


def test_the_record_that_closes_a_window_keeps_its_own_headers():
    counts = stream("in").window(tumbling("1s", grace="0s")).count()
    driver = sent(counts.suppress().to("final") + counts.to("out"), ("ann", 0), ("bob", 5000))
    assert [one.headers for one in driver.records("out")] == [(("of", b"ann"),), (("of", b"bob"),)]


@pytest.mark.parametrize("seconds", [1798300000.5, 1798300000])
def test_seconds_as_event_time_are_refused(seconds):
    driver = TestDriver(stream("in", time=lambda at: at).window(tumbling("1m", grace="0s")).count().to("out"))
    driver.send("in", 5, key="a")
    with pytest.raises(ProcessingFailed, match="multiply it by 1000"):
        driver.send("in", seconds, key="a")


@pytest.mark.parametrize("catch", [DroppedRecord, ()])
def test_dropped_records_are_dead_letters_that_name_their_source(catch):
    events = stream("in", dead_letters="dead", catch=catch).key_by(lambda one: one["who"])
    driver = TestDriver(events.window(tumbling("1s", grace="0s")).count().to("out"))
    for who, time in (("ann", 5000), ("bob", 0), (None, 5000)):
        driver.send("in", {"who": who}, time=time)
    names = [f"__streams.errors.{name}" for name in ("message", "topic", "offset")]
    letters = [(one.value, *map(dict(one.headers).get, names)) for one in driver.records("dead")]
    expected = [({"who": "bob"}, b"late", b"in", b"1"), ({"who": None}, b"null", b"in", b"2")]
    assert (letters, driver.dropped) == (expected, {"late": 1, "null": 1})


@pytest.mark.parametrize("window", [tumbling, session, sliding])
def test_a_time_window_has_no_default_grace(window):
    with pytest.raises(TopologyError, match="grace="):
        window("1s")


@pytest.mark.parametrize("window", [tumbling, session, sliding])
@pytest.mark.parametrize("is_rekeyed", [False, True])
@pytest.mark.parametrize("reads_late", [False, True])
def test_each_dropped_record_is_in_exactly_one_topic(window, is_rekeyed, reads_late):
    events = stream("in").key_by(lambda one: one["who"]) if is_rekeyed else stream("in")
    counts = events.window(window("1s", grace="0s")).count()
    driver = TestDriver(counts.to("out") + counts.late().to("late") if reads_late else counts.to("out"))
    for who, time in (("ann", 5000), ("bob", 0), (None, 5000)):
        driver.send("in", {"who": who}, key=who, time=time)
    late, keyless = ("bob", {"who": "bob"}), (None, {"who": None})
    assert driver.read("test-dropped") == ([keyless] if reads_late else [late, keyless])
    assert not reads_late or driver.read("late") == [late]


def test_the_log_of_drops_has_every_record_in_few_lines():
    log = DropLog((lines := []).append)
    for ms in range(0, INTERVAL_MS + 1000, 100):
        log.add("task 1_0", {"late": DropReport(f"at {ms}", 2)})
        log.write(MonoNs(ms * 10**6))
    log.write(MonoNs(0), is_last=True)
    assert [line.split()[1] for line in lines] == ["2", "200", "18"]
    assert lines[0].startswith("dropped 2 records as late (")
    assert lines[1].endswith("in task 1_0, at 100")
    assert log.due is None


def test_final_results_do_not_depend_on_the_number_of_partitions():
    cases = [case for case in map(GeneratedCase, range(40)) if case.may_move]
    for case in cases:
        topics = [end.topic for end in case.topology.ends]
        one, four = (
            reference(case.topology, scenario_of(case, count), topics, closes=True)[1] for count in (1, 4)
        )
        assert [differences(four[topic], one[topic], Certainty.RECORDS) for topic in topics] == [[]] * len(
            topics
        )
    assert len(cases) > 30


@pytest.mark.parametrize(
    ("times", "expected"),
    [
        ((1, 2, 3), {"sums": "LATEST", "last": "SEQUENCE", "closed": "RECORDS"}),
        ((1, 9, 4), {"sums": "LATEST", "closed": "RECORDS"}),
        ((1, 9, 3), {"sums": "LATEST"}),
    ],
)
def test_the_oracle_compares_what_the_order_of_the_input_leaves_certain(times, expected):
    moved = stream("in").key_by(str)
    closed = moved.window(tumbling("1s", grace="5ms")).count().suppress()
    plan = (moved.sum().to("sums") + moved.reduce(pair).to("last") + closed.to("closed")).plan("app")
    place = TopicPartition("in", 0)
    scenario = StreamsScenario(
        plan,
        [(place, (None, b"1", (), at)) for at in times],
        dict.fromkeys(["in", "sums", "last", "closed"], 1),
    )
    certain = certain_outputs(scenario, InputTimeline(plan, scenario.records, scenario.partitions))
    assert {topic: one.name for topic, one in certain.items()} == expected


def test_the_oracle_allows_only_for_the_rounding_of_floats():
    def rows(total):
        return [(b"a", json.dumps({"sums": [total]}).encode(), 0)]

    assert differences(rows(0.1 + 0.2 + 0.3), rows(0.3 + 0.2 + 0.1), Certainty.RECORDS) == []
    assert len(differences(rows(0.6), rows(0.61), Certainty.RECORDS)) == 2
