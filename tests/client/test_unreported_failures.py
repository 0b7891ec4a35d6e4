"""A write that fails is never lost without a word, and an error that was read is not raised again."""

import gc

import pytest

import rafka.native
import rafka.testing
from rafka.client.errors import BrokerError, ClientError
from rafka.client.outputs import ClientOutbox, WriteResult


@pytest.fixture(scope="module")
def b():
    with rafka.testing.broker(native=True) as running:
        running.create_topic("keyed", cleanup_policy="compact")
        gc.disable()  # `flush` must not depend on the collector of cycles
        yield running
        gc.enable()


@pytest.mark.parametrize("method", ["enqueue", "enqueue_batch"])
@pytest.mark.parametrize(("topic", "why"), [("keyed", "must have a key"), ("no topic", "INVALID_TOPIC")])
def test_flush_raises_a_failure_whose_delivery_was_dropped_once(interface, b, method, topic, why):
    async def steps():
        async with interface.Producer(b.bootstrap) as producer:
            await getattr(producer, method)(topic, b"no key" if method == "enqueue" else [b"no key"])
            with pytest.raises(BrokerError, match=why):
                await producer.flush()
            await producer.flush()

    interface.run(steps)


def test_the_end_of_the_block_raises_a_failure_that_was_kept_but_not_read(interface, b):
    passed = []

    async def steps():
        async with interface.Producer(b.bootstrap) as producer:
            kept = await producer.enqueue("keyed", b"no key")
            await producer.flush()
            passed.append(kept.offset)

    with pytest.raises(BrokerError, match="must have a key"):
        interface.run(steps)
    assert passed == [-1]


def test_a_producer_can_leave_unread_failures_to_its_deliveries(interface, b):
    kept = []

    async def steps():
        async with interface.Producer(b.bootstrap, raise_unread_errors=False) as producer:
            await producer.enqueue("keyed", b"no key")
            kept.append(await producer.enqueue("keyed", b"no key"))
            await producer.flush()

    interface.run(steps)
    assert "must have a key" in str(kept[0].error)


def test_a_failure_that_was_read_is_not_raised_again(interface, b):
    async def steps():
        async with interface.Producer(b.bootstrap) as producer:
            with pytest.raises(BrokerError):
                await producer.send("keyed", b"no key")
            one, other = [await producer.enqueue("keyed", b"no key") for _ in range(2)]
            many = await producer.enqueue_batch("keyed", [b"no key"])
            await producer.flush()
            assert one.error is not None
            assert many.errors() != [None]
            with pytest.raises(BrokerError):
                await producer.confirmed(other)

    interface.run(steps)


def test_an_exception_of_the_block_is_not_replaced(interface, b):
    async def steps():
        async with interface.Producer(b.bootstrap) as producer:
            await producer.enqueue("keyed", b"no key")
            raise KeyError

    with pytest.raises(KeyError):
        interface.run(steps)


def test_the_native_client_reports_in_the_same_way(b):
    client = rafka.native.Client(b.native)
    client.enqueue("keyed", b"no key")
    with pytest.raises(ClientError, match="key"):
        client.flush()
    kept = client.enqueue("keyed", b"no key")
    client.flush()
    with pytest.raises(ClientError, match="key"):
        client.close()
    assert kept.is_done


def test_failures_of_dropped_results_are_counted_and_not_kept():
    out = ClientOutbox()
    for number in range(10_000):
        out.fail(WriteResult(), ClientError(f"number {number}"))
    assert len(out.unreported._held) < 100
    with pytest.raises(ClientError, match="number 0") as raised:
        out.unreported.check()
    assert raised.value.__notes__[0].startswith("10000 ")
