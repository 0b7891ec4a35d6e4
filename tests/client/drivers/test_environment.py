"""The public classes take their time and their randomness from the environment that they are given."""

from itertools import count

import pytest

import rafka.native.blocking
from rafka.client import ClientEnvironment, TimedOut
from rafka.client.drivers.system import now
from rafka.core.types import Now
from rafka.sim.random_streams import RandomStream

WALL_MS = 1_000_000_000_000
HOUR_NS = 3600 * 10**9


def in_2001():
    """A clock whose monotonic time has another origin: mixed with the system's, it would end every wait."""
    return Now(now().mono + 1000 * HOUR_NS, WALL_MS)


def racing():
    """Return a clock that gains an hour whenever it is read."""
    hours = count()
    return lambda: Now(next(hours) * HOUR_NS, WALL_MS)


def test_records_have_the_time_of_the_given_clock(interface, live, own):
    given = {"environment": ClientEnvironment(in_2001)}

    async def steps():
        async with interface.Producer(live.bootstrap, **given) as producer:
            await producer.send(own, b"old")
        async with interface.Consumer(live.bootstrap, own, auto_offset_reset="earliest", **given) as consumer:
            return await consumer.poll(30)

    assert [(one.value, one.timestamp) for one in interface.run(steps)] == [(b"old", WALL_MS)]


def test_deadlines_pass_by_the_given_clock(interface, live):
    async def steps():
        async with interface.Admin(live.bootstrap, environment=ClientEnvironment(racing())) as admin:
            await admin.list_topics()

    with pytest.raises(TimedOut):
        interface.run(steps)


def test_the_native_client_takes_a_clock_too(live):
    client = rafka.native.blocking.Client(live.bootstrap, environment=ClientEnvironment(racing()))
    with client, pytest.raises(TimedOut):
        client.create("too-late")


def test_the_given_randomness_chooses_the_partitions_of_records_without_keys(interface, live):
    topic = f"wide-{interface.name}"
    live.create_topic(topic, 8)

    async def chosen(seed):
        environment = ClientEnvironment(entropy=RandomStream(seed))
        async with interface.Producer(live.bootstrap, environment=environment) as producer:
            return (await producer.send(topic, b"")).partition

    async def steps():
        return [await chosen(seed) for seed in (1, 2, 3, 4) * 2]

    partitions = interface.run(steps)
    assert partitions[:4] == partitions[4:]
    assert len(set(partitions)) > 1
