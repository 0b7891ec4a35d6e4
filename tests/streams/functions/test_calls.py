"""Async functions and resources, in the TestDriver and in the simulator."""

import asyncio
from collections import Counter, deque

import pytest

import rafka.streams
from rafka.streams import ProcessingFailed, TestDriver, TopologyError, resource, stream, topology, tumbling
from rafka.streams.calls.queue import CallOutcome, CallQueue, CallRule, PendingCall
from tests.streams.functions.checks import check_resources, facts, noting_resources


async def double(number):
    await asyncio.sleep(0)
    return 2 * number


def settled(driver, topic="out"):
    driver.advance_wall_clock("1m")
    return driver.read(topic)


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("order", ["key", "partition"])
def test_results_keep_their_order_through_delays_failures_and_restarts(order, seed):
    sent = [("abcde"[number % 5], None if number == 17 else number) for number in range(40)]
    with TestDriver(stream("in").map_async(double, parallel=30, order=order).to("out"), seed=seed) as driver:
        for at, (key, number) in enumerate(sent):
            driver.send("in", number, key=key)
            driver.advance_wall_clock("5ms")
            if at % 15 == 0:
                driver.restart()
        found = settled(driver)
    expected = [(key, number and 2 * number) for key, number in sent]
    assert (found == expected) is (order == "partition")
    assert sorted(found, key=lambda one: one[0]) == sorted(expected, key=lambda one: one[0])


def calls_of(rule, inbox, keys):
    return [PendingCall("step", number, rule, key, int, inbox) for number, key in enumerate(keys)]


def test_the_tasks_of_an_instance_share_the_slots_and_a_key_has_one_call_at_a_time():
    rule, queue = CallRule(double, 3, "key", 1000, 1, ConnectionError, 100), CallQueue()
    first, second = deque(), deque()
    a0, a1, b = mine = calls_of(rule, first, [b"a", b"a", b"b"])
    other_a, keyless = theirs = calls_of(rule, second, [b"a", None])
    queue.add(mine + theirs)
    assert queue.start(0) == [a0, b, other_a]
    queue.end(a0, CallOutcome(error=ConnectionError()), 10)
    assert (queue.start(109), queue.due_ms, queue.start(110)) == ([], 110, [a0])
    queue.end(a0, CallOutcome(error=ConnectionError()), 120)
    assert (list(first), queue.start(120)) == ([a0], [keyless])
    assert queue.drop(second) == [other_a, keyless]
    queue.end(keyless, CallOutcome(1), 130)
    assert (queue.start(130), list(second), queue.counts["step"].running) == ([a1], [], 2)


def test_a_call_is_tried_again_with_a_fresh_value_and_then_becomes_a_dead_letter_that_names_its_source():
    attempts = Counter()

    async def flaky(order):
        name = order.pop("name")
        attempts[name] += 1
        if name == "hangs":
            await asyncio.Event().wait()
        if name == "wrong":
            raise KeyError(name)
        if name == "down" or attempts[name] < 3:
            raise ConnectionError(name)
        return name

    orders = stream("in", dead_letters="dead", catch=Exception).repartition()
    enriched = orders.map_async(flaky, retries=2, retry_on=ConnectionError, timeout="200ms", name="ask")
    with TestDriver(enriched.to("out")) as driver:
        for name in ("down", "recovers", "wrong", "hangs"):
            driver.send("in", {"name": name}, key="k", headers=[("own", name.encode())])
        assert [(one.value, one.headers) for one in driver.records("out")] == [
            ("recovers", (("own", b"recovers"),))
        ]
        dead = [
            (one.value, *map(facts(one).get, ("topic", "offset", "exception")))
            for one in driver.records("dead")
        ]
    assert attempts == {"down": 3, "recovers": 3, "wrong": 1, "hangs": 1}
    assert dead == [
        ({"name": "down"}, "in", "0", "ConnectionError"),
        ({"name": "wrong"}, "in", "2", "KeyError"),
        ({"name": "hangs"}, "in", "3", "TimeoutError"),
    ]


def test_without_dead_letters_a_failed_call_stops_the_application():
    async def cancelled(_):
        raise asyncio.CancelledError

    with (
        TestDriver(stream("in").map_async(cancelled).to("out")) as driver,
        pytest.raises(ProcessingFailed, match=r"offset 0 of in, partition 0, failed.*CancelledError"),
    ):
        driver.send("in", 1)


def test_a_record_that_fails_elsewhere_is_not_called_for_and_a_result_that_fails_below_changes_nothing():
    called = []

    async def note(number):
        called.append(number)
        return number

    events = stream("in", dead_letters="dead", catch=ZeroDivisionError)
    results = events.map_async(note, retries=0)
    both = (
        results.sum().to("out")
        + results.map(lambda n: 1 / (n - 2)).to("a")
        + events.map(lambda n: 1 / n).to("b")
    )
    with TestDriver(both, seed=1) as driver:
        for number in (1, 0, 2, 3):
            driver.send("in", number, key="k")
        assert settled(driver) == [("k", 1), ("k", 4)]
        assert (called, driver.read("dead")) == ([1, 2, 3], [("k", 0), ("k", 2)])


@pytest.mark.parametrize("is_rekeyed", [False, True])
@pytest.mark.parametrize("seed", range(3))
def test_time_does_not_pass_a_pending_record(seed, is_rekeyed):
    results = stream("in").map_async(double)
    results = results.key_by(lambda number: str(number // 2 % 10)) if is_rekeyed else results
    with TestDriver(
        results.window(tumbling("20ms", grace="0s")).count().suppress().to("out"), seed=seed
    ) as driver:
        for number in range(100):
            driver.send("in", number, key=str(number % 10), time=number)
        driver.advance_wall_clock("10s")
        counts = [count for _, count in driver.read("out")]
        assert (driver.dropped["late"], counts[:40]) == (0, [2] * 40)


def test_a_function_that_is_not_async_and_wrong_bounds_are_refused():
    with pytest.raises(TopologyError, match="that is async"):
        stream("in").map_async(str)
    with pytest.raises(TopologyError, match="map_async"):
        stream("in").map(double)
    for wrong in ({"parallel": 0}, {"retries": -1}, {"order": "none"}, {"retry_on": 3}, {"timeout": "0s"}):
        with pytest.raises(TopologyError, match=next(iter(wrong))):
            stream("in").map_async(double, **wrong)


def test_resources_are_open_while_their_functions_run_and_in_their_threads():
    steps, plain, remote = noting_resources(events := [])
    with TestDriver(topology(steps.to("out").using(plain)) + steps.to("more").using(remote, plain)) as driver:
        driver.send("in", 1)
        assert driver.read("out") == [(None, 111)]
    check_resources(events)
    with pytest.raises(ProcessingFailed, match=r"end the topology with \.using\(plain\)"):
        TestDriver(steps.to("out")).send("in", 1)


def test_a_resource_that_cannot_be_opened_is_named_and_the_others_are_closed():
    @resource
    async def broken():
        yield 1 / 0

    @resource
    def sound():
        try:
            yield
        finally:
            closed.append(True)

    closed = []
    with pytest.raises(ProcessingFailed, match="resource broken could not be opened: ZeroDivisionError"):
        TestDriver(stream("in").to("out").using(sound, broken))
    assert closed


@rafka.streams.test(seeds=2)
def test_the_simulator_opens_resources_and_performs_calls(simulate):
    steps, *resources = noting_resources([])
    app = simulate(steps.to("out").using(*resources))
    for number in range(6):
        app.send("in", number, key="a")
    assert app.read("out") == [("a", 110 + number) for number in range(6)]
