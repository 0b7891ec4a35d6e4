"""The blocking, asyncio and trio clients behind one asynchronous interface, so that a test runs against each."""

import asyncio
from contextlib import asynccontextmanager

import trio

from rafka.client import aio, blocking, on_trio
from rafka.testing.waits import attempts

PLAIN = {
    "subscribe",
    "assign",
    "assignment",
    "notices",
    "pause",
    "resume",
    "seek",
    "seek_to_beginning",
    "seek_to_end",
    "accept",
    "release",
    "reject",
}
"""The methods that do not wait in any interface."""


class Awaitable:
    """A blocking client whose methods can be awaited; they are done by then."""

    def __init__(self, client):
        self._client = client

    async def __aenter__(self):
        self._client.__enter__()
        return self

    async def __aexit__(self, *trouble):
        self._client.__exit__(*trouble)

    def __aiter__(self):
        return self

    async def __anext__(self):
        return next(self._client)

    @asynccontextmanager
    async def transaction(self, consumer=None):
        with self._client.transaction(consumer and consumer._client) as transaction:
            yield transaction

    def __getattr__(self, name):
        method = getattr(self._client, name)
        if name in PLAIN or not callable(method):
            return method

        async def awaited(*args, **named):
            return method(*args, **named)

        return awaited


class Interface:
    """name: of the interface; Producer, Consumer, Admin: its classes; run: runs a coroutine function to its end."""

    def __init__(self, name):
        self.name = name
        module = {"asyncio": aio, "trio": on_trio, "blocking": blocking}[name]
        for kind in ("Producer", "Consumer", "ShareConsumer", "Admin"):
            made = getattr(module, kind)
            if name == "blocking":
                made = self.wrapped(made)
            setattr(self, kind, made)

    @staticmethod
    def wrapped(kind):
        return lambda *args, **named: Awaitable(kind(*args, **named))

    def run(self, steps):
        if self.name == "asyncio":
            return asyncio.run(steps())
        if self.name == "trio":
            return trio.run(steps)
        return run_at_once(steps)

    async def until(self, condition):
        """Wait for a condition, while the event loop drives the clients."""
        for _ in attempts():
            if condition():
                return
            if self.name != "blocking":
                await {"asyncio": asyncio, "trio": trio}[self.name].sleep(0.001)
        raise AssertionError("the condition never held")


def run_at_once(steps):
    """Run a coroutine function that has nothing to wait for, and return its result."""
    try:
        steps().send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("the coroutine has waited")


QUICK_GROUPS = {
    f"group.{protocol}.{name}": value
    for protocol in ("consumer", "share")
    for name, value in (
        ("min.heartbeat.interval.ms", 30),
        ("heartbeat.interval.ms", 30),
        ("assignment.interval.ms", 0),
    )
} | {"group.share.min.record.lock.duration.ms": 1000}


def until(condition):
    assert any(condition() for _ in attempts())


def miss_the_poll_interval(consumer):
    """Date the last poll of a blocking consumer back, and wait until it has given up its partitions."""
    with consumer._driver.lock:
        consumer.machine._polled_at -= consumer.machine._poll_interval_ns()
    until(lambda: not consumer.assignment())


def take(consumer, count):
    """Poll a blocking consumer for exactly this many records."""
    records = []
    until(lambda: records.extend(consumer.poll(0.1, count - len(records))) or len(records) == count)
    return records
