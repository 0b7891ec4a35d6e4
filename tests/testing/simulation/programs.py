"""Simulated tests that `test_simulate.py` runs. The worker imports this module, so it imports little."""

import asyncio
import datetime as dt
import os
import random
import secrets
import signal
import sys
import time
import uuid
from time import monotonic

from rafka.client.aio import Consumer, Producer
from rafka.client.errors import ClientError
from rafka.core.errors import ConfigError, RafkaError

TOPICS = {"in": 2, "out": 1}
VALUES = [b"%d" % number for number in range(8)]


async def exactly_once(kafka):
    async def copy():
        options = {"group_id": "g", "auto_offset_reset": "earliest", "session_timeout_ms": 6000}
        async with (
            Consumer(kafka.bootstrap, "in", enable_auto_commit=False, **options) as consumer,
            Producer(kafka.bootstrap, transactional_id="copier") as producer,
        ):
            while True:
                if records := await consumer.poll():
                    async with producer.transaction(consumer):
                        for record in records:
                            await producer.send("out", record.value)

    kafka.start(copy, restart_on=ClientError)
    for value in VALUES:
        await kafka.produce("in", (value, value))
        await asyncio.sleep(0.3)
    await kafka.wait_for_commit("g", "in")
    assert sorted(value for _, value in await kafka.records("out")) == VALUES


class Thing:
    def __init__(self, number):
        self.number = number


async def publishes_all_that_varies(kafka):
    """Whatever differs between two processes ends up in the trace."""
    ballast = [Thing(0) for _ in range(os.getpid() % 97)]  # moves the addresses
    del ballast[::3]
    tasks = {asyncio.create_task(asyncio.sleep(0), name=str(number)) for number in range(20)}
    varying = [
        [thing.number for thing in {Thing(number) for number in range(20)}],
        [task.get_name() for task in tasks],
        list({f"name-{number}" for number in range(20)}),
        (random.random(), random.Random().random(), secrets.token_hex(), uuid.uuid4()),
        (time.time(), monotonic(), time.perf_counter_ns(), dt.datetime.now(dt.UTC), dt.date.today()),  # noqa: DTZ011
    ]
    await kafka.produce("in", repr(varying))


async def lives_in_virtual_time(kafka):
    began, today = monotonic(), dt.datetime.now(dt.UTC)
    assert today.year == time.gmtime().tm_year == time.localtime(None).tm_year == 2023
    assert time.strftime("%Y") == time.ctime()[-4:] == time.asctime()[-4:] == "2023"
    assert time.strftime("%Y", time.gmtime(0)) == "1970"
    assert sys.stdout.buffer.write(b"bytes\n") == 6
    await asyncio.sleep(5)
    time.sleep(2)  # noqa: ASYNC251
    await asyncio.to_thread(time.sleep, 1)
    while monotonic() < began + 9:  # noqa: ASYNC110
        await asyncio.sleep(0)
    assert round(monotonic() - began) == (dt.datetime.now(dt.UTC) - today).seconds == 9
    assert await kafka.produce("in", "a", "b", headers={"h": "v"}) == [(0, 0), (1, 0)]
    assert [one.headers for one in await kafka.records("in", details=True)] == [(("h", b"v"),)] * 2
    assert await kafka.committed("nobody") == {}
    late = asyncio.create_task(asyncio.sleep(1))
    await kafka.until(lambda: asyncio.sleep(0, late.done()))
    assert late.done()
    await kafka.produce("new", "c")
    assert await kafka.wait_for("new") == [(None, b"c")]


async def controls_an_application(kafka):
    seen = []

    async def tick():
        try:
            while True:
                await asyncio.sleep(0.1)
                seen.append("tick")
        finally:
            seen.append("finally")

    async def main():
        ticking = asyncio.create_task(tick())
        await asyncio.sleep(0)
        assert len(asyncio.all_tasks()) == 2
        await ticking

    async def seen_within(seconds):
        seen.clear()
        await asyncio.sleep(seconds)
        return set(seen)

    app = kafka.start(main)
    assert await seen_within(1) == {"tick"}
    app.pause(2)
    assert await seen_within(1.9) == set()
    assert await seen_within(1) == {"tick"}
    app.kill()
    assert await seen_within(2) == set()
    app.start()
    assert await seen_within(1) == {"tick"}
    await app.stop()
    assert (seen[-1], app.starts, app.name) == ("finally", 2, "main-1")

    async def polite():
        asked = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asked.set)
        await asked.wait()
        seen.append("goodbye")

    app = kafka.start(polite)
    await asyncio.sleep(0.1)
    await app.stop()
    assert seen[-1] == "goodbye"

    async def flaky(limit):
        seen.append("try")
        if seen.count("try") < limit:
            raise KeyError
        return "done"

    app = kafka.start(flaky, 3, restart_on=KeyError)
    assert (await app.wait(), app.starts) == ("done", 3)


async def ends_like_a_process(kafka):
    seen = []

    async def handles_sigterm():
        signal.signal(signal.SIGTERM, lambda *_: (seen.append("handler"), sys.exit(0)))
        try:
            await asyncio.Event().wait()
        finally:
            seen.append("finally")

    app = kafka.start(handles_sigterm)
    await asyncio.sleep(0.1)
    await app.stop()
    assert seen == ["handler", "finally"]

    async def fails():
        raise KeyError

    async def exits(codes):
        if (code := codes.pop()) is not None:
            sys.exit(code)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fails())

    app = kafka.start(exits, [0, None, 1], restart_on=(SystemExit, KeyError))
    assert (await app.wait(), app.starts) == (None, 3)
    try:
        kafka.start(fails, restart_on=[KeyError])
    except ConfigError as error:
        seen.append(str(error))
    assert "restart_on" in seen[-1]


async def meets_aimed_faults(kafka):
    lost_ack = kafka.drop_acks(topic="wide", partition=1, times=1)
    await kafka.produce("wide", "of the helpers", partition=1)
    async with Producer(kafka.bootstrap, enable_idempotence=False) as producer:
        await producer.send("wide", b"once", partition=0)
        assert not lost_ack.fired
        await producer.send("wide", b"twice", partition=1)
    await kafka.wait_for_fault(lost_ack)
    values = [value for _, value in await kafka.records("wide")]
    assert values == [b"once", b"of the helpers", b"twice", b"twice"]
    kafka.close("Fetch", topic="wide")  # only followers and the helpers fetch, and they are exempt
    await kafka.produce("wide", "replicated")
    await kafka.wait_for("wide", 5)


async def moves_leaders(kafka):
    old = await kafka.leader("wide", 1)
    other_leader = await kafka.leader("wide", 0)
    async with Producer(kafka.bootstrap) as producer:
        await producer.send("wide", b"before", partition=1)
        new = await kafka.move_leader("wide", 1)
        assert new is not old
        assert [await kafka.leader("wide", index) for index in (0, 1)] == [other_leader, new]
        at_old, at_new = old.slow("Produce", ms=1), new.drop_acks(times=1)
        (third,) = set(kafka.nodes) - {old, new}
        at_third = third.close("Produce", optional=True)
        await producer.send("wide", b"after", partition=1)
    assert (bool(at_old.fired), at_new.fired, at_third.fired) == (True, 1, 0)
    assert await kafka.move_leader("wide", 1, to=old.id) is old
    assert await kafka.records("wide") == [(None, b"before"), (None, b"after")]
    for arguments, options, message in [
        (("wide", 2), {}, "no partition wide-2"),
        ((("wide", 0),), {}, "two arguments"),
        (("wide",), {"to": 4}, "1 to 3"),
    ]:
        (refusal,) = await asyncio.gather(kafka.move_leader(*arguments, **options), return_exceptions=True)
        assert isinstance(refusal, RafkaError)
        assert message in str(refusal)


async def moves_leaders_under_faults(kafka):
    for number in range(8):
        target = kafka.nodes[number % 3] if number % 2 else None
        moved = await kafka.move_leader("wide", 1, to=target)
        assert target in (None, moved)
        await kafka.produce("wide", str(number), partition=1)
        await asyncio.sleep(1)
    assert len(await kafka.records("wide")) == 8
