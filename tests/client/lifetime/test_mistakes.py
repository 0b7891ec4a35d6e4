"""A client that cannot work says why, and unusual arguments do not stall it."""

import math
import sys
from functools import partial
from unittest import mock

import pytest

from rafka import native
from rafka.client import ClientError, Closed, Consumer, Producer, make_admin
from rafka.client.drivers.log import REPEAT_NS, ClientLog
from rafka.core.types import Now
from rafka.testing.waits import attempts
from tests.client.interfaces import Interface, until

HASTY = {"backoff_ms": 1, "backoff_max_ms": 5}


@pytest.mark.parametrize("mistake", ["port", "topic"])
def test_a_waiting_consumer_warns(live, own, interface, closed_address, caplog, mistake):
    address, reason = {
        "port": (closed_address, closed_address),
        "topic": (live.bootstrap, "odrers does not exist"),
    }[mistake]

    async def steps():
        async with interface.Consumer(address, "odrers", group_id=own, **HASTY) as consumer:
            for _ in attempts():
                await consumer.poll(0.05)
                if reason in caplog.text:
                    break

    live.produce(own, "a")
    with Consumer(live.bootstrap, own, group_id=own, auto_offset_reset="earliest") as first:
        next(first)  # a coordinator that is still loading would be the first warning
    interface.run(steps)
    assert reason in caplog.text


def test_a_waiting_native_client_warns(closed_address, caplog):
    with native.Client(closed_address, **HASTY) as client:
        client.join("g", "orders")
        until(lambda: "still retrying" in caplog.text and closed_address in caplog.text)


def test_a_failed_record_is_logged_at_once_and_when_an_exception_hides_it(live, own, caplog):
    with pytest.raises(KeyError), Producer(live.bootstrap) as producer:
        producer.enqueue("not a name", "a")
        until(lambda: "an enqueued write has failed" in caplog.text)
        raise KeyError
    assert "1 enqueued write(s) were not acknowledged" in caplog.text


def test_only_lasting_failures_are_logged_and_at_a_limited_rate(closed_address):
    machine = make_admin(closed_address, {})
    log = ClientLog(machine)
    counts = []
    for now, failures in ((0, 6), (0, 7), (REPEAT_NS - 1, 8), (REPEAT_NS, 9)):
        machine.out.note_retry("refused", failures)
        counts.append(len(log.due_warnings(partial(Now, now, 0))))
    assert counts == [0, 1, 0, 1]


@pytest.mark.parametrize("name", ["asyncio", "trio"])
def test_a_client_outside_async_with_says_so(live, own, name):
    interface = Interface(name)
    producer = interface.Producer(live.bootstrap)
    with pytest.raises(ClientError, match="async with"):
        interface.run(lambda: producer.send(own, "a"))
    producer.machine.abandon()


@pytest.mark.parametrize("limit", [sys.maxsize, 10**30])
def test_a_list_of_topics_and_the_largest_limits_work(live, own, interface, limit):
    def largest(names=""):
        common = "request_timeout_ms connect_timeout_ms operation_timeout_ms metadata_max_age_ms "
        return dict.fromkeys((common + names).split(), limit)

    async def steps():
        async with interface.Producer(
            live.bootstrap, **largest("delivery_timeout_ms topic_timeout_ms")
        ) as producer:
            await producer.send(own, "a", partition=0)
        options = largest("max_poll_interval_ms max_poll_records fetch_max_bytes max_partition_fetch_bytes")
        async with interface.Consumer(
            live.bootstrap, [own], group_id=own, auto_offset_reset="earliest", **options
        ) as consumer:
            return await consumer.poll(math.inf)

    assert [record.value for record in interface.run(steps)] == [b"a"]
    with native.Client(live.native, **largest()) as client:
        assert client.append(own, "b", partition=0).first == 1


def test_an_offset_that_is_no_whole_number_is_refused_by_the_call(live, own):
    live.produce(own, "a", partition=0)
    with Consumer(live.bootstrap, group_id=own) as consumer:
        consumer.assign([(own, 0)])
        with pytest.raises(TypeError):
            consumer.seek((own, 0), 0.5)
        with pytest.raises(TypeError):
            consumer.commit({(own, 0): 0.5})
        consumer.seek((own, 0), 0)
        assert next(consumer).value == b"a"


def test_the_machine_of_a_client_can_be_assigned_and_patched(live, own):
    with Producer(live.bootstrap) as producer:
        machine = producer.machine
        with mock.patch.object(producer, "machine") as double:
            assert producer.enqueue(own, "a") is double.send.return_value
        assert producer.machine is machine
        producer.machine = machine
        assert producer.send(own, "b").offset == 0


@pytest.mark.parametrize("kind", ["Producer", "Admin"])
def test_a_closed_client_cannot_be_opened_again(interface, live, kind):
    client = getattr(interface, kind)(live.bootstrap)

    async def lifespan():
        async with client:
            pass

    interface.run(lifespan)
    with pytest.raises(Closed, match="create a new client"):
        interface.run(lifespan)


def test_a_closed_native_client_cannot_be_opened_again():
    with native.Client("127.0.0.1:1") as client:  # it connects only when it is used
        pass
    with pytest.raises(Closed, match="create a new client"), client:
        pass
