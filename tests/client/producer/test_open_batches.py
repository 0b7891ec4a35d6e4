"""Most records join an open batch without `send`. Nobody can tell which way a record has taken."""

from collections import OrderedDict
from enum import IntEnum, StrEnum
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.client.errors import BufferFull, ClientError
from rafka.core.record.builder import Record, build_batch
from tests.client.machines import produced, producer_on, requests
from tests.client.model import ClusterModel, Luck

Name = StrEnum("Name", ["t"])
Number = IntEnum("Number", ["ONE"])


def enqueue(net, topic="t", value=b"v", key=None, headers=(), partition=None, timestamp=None):
    """Do what `Producer.enqueue` does."""
    added = net.machine.open_batches.add(topic, value, key, headers, partition, timestamp, net.now)
    return added or send(net, topic, value, key, headers, partition, timestamp)


def send(net, topic="t", value=b"v", key=None, headers=(), partition=None, timestamp=None):
    return net.machine.send(
        topic, value, net.now, key=key, headers=headers, partition=partition, timestamp=timestamp
    )


def with_open_batch(**options):
    machine, net = produced(ClusterModel({"t": 1}), **options)
    net.result(send(net))
    send(net)
    return machine, net


def sent_batches(cluster):
    """Return the partitions and bytes of the batches in each request."""
    return [
        [(part.index, bytes(part.records)) for topic in request.topic_data for part in topic.partition_data]
        for request in requests(cluster)
    ]


CONTENTS = st.sampled_from([None, b"", b"a", "é", b"key", bytes(70)])
RECORDS = st.fixed_dictionaries(
    {
        "topic": st.sampled_from(["t", "t", Name.t, "u"]),
        "value": CONTENTS | st.just(bytes(3000)),
        "key": CONTENTS,
        "headers": st.sampled_from(
            [(), None, {"a": "é", "b": None}, [("a", b"1"), ["a", b"2"]], OrderedDict(a=b"")]
        ),
        "partition": st.sampled_from([None, None, None, 0, True, Number.ONE, 7]),
        "timestamp": st.sampled_from([None, None, -1, True, Number.ONE, (1 << 63) - 1, -(1 << 63)]),
    }
)
SIZES = st.sampled_from([400, 1000.0, 1e6, float("inf")])


@settings(max_examples=60, deadline=None)
@given(
    st.lists(st.tuples(RECORDS, st.integers(1, 6), st.sampled_from([0, 0, 1, 9])), max_size=8), SIZES, SIZES
)
def test_both_ways_send_the_same_requests_and_give_the_same_results(steps, batch_size, buffer_memory):
    def history(accept):
        options = {"batch_size": min(batch_size, buffer_memory), "buffer_memory": buffer_memory}
        machine, net = producer_on(
            ClusterModel({"t": 2, "u": 1}), Luck(Random(1)), max_request_size=2000, **options
        )
        net.result(send(net))
        deliveries, refusals = [], []
        for record, repetitions, pause_ms in steps:
            for _ in range(repetitions):
                try:
                    deliveries.append(accept(net, **record))
                except ClientError as error:
                    refusals.append((len(deliveries), repr(error)))
            net.run(pause_ms)
        net.result(machine.close())
        results = [
            repr((delivery, delivery.topic, delivery.timestamp, delivery.is_claimed))
            for delivery in deliveries
        ]
        return results, refusals, sent_batches(net.cluster), machine.taken, machine.held_bytes

    assert history(enqueue) == history(send)


def test_a_batch_has_the_bytes_of_the_plain_builder():
    machine, net = with_open_batch(enable_idempotence=False, allow_loss=True)
    deadline, first_time = machine.deadline(), net.now.wall
    assert machine.open_batches.add("t", "é", b"k", {"a": "1", "b": None}, None, 5, net.now)
    assert machine.open_batches.add("t", None, None, None, 0, -(1 << 63), net.now)
    assert machine.deadline() == deadline
    net.result(machine.flush())
    records = [
        Record(None, b"v", (), first_time),
        Record(b"k", "é".encode(), (("a", b"1"), ("b", None)), 5),
        Record(None, None, (), -(1 << 63)),
    ]
    assert sent_batches(net.cluster)[-1] == [(0, build_batch(records, timestamp=0))]


@pytest.mark.parametrize(
    ("arguments", "error", "message"),
    [
        ({"value": 5}, TypeError, "value must be bytes, str or None, not int"),
        ({"value": bytearray(1)}, TypeError, "value must be bytes, str or None, not bytearray"),
        ({"key": memoryview(b"k")}, TypeError, "key must be bytes, str or None, not memoryview"),
        ({"key": "\ud800"}, UnicodeEncodeError, "surrogates"),
        ({"topic": b"t"}, TypeError, "topic=b't', .* expected a str"),
        ({"topic": ["t"]}, TypeError, "expected a str"),
        ({"timestamp": 1.0}, TypeError, "timestamp=1.0: expected a str, and an int in ms"),
        ({"timestamp": "1"}, TypeError, "timestamp='1'"),
        ({"timestamp": 1 << 63}, ValueError, "does not fit in 64 bits"),
        ({"timestamp": 1 << 200}, ValueError, "does not fit in 64 bits"),
        ({"headers": {"a": 1}}, TypeError, r"headers: expected a name .* got \('a', 1\)"),
        ({"headers": [(b"a", b"1")]}, TypeError, "headers: expected a name"),
        ({"headers": [("a", b"1", b"2")]}, TypeError, "headers: expected a name"),
        ({"headers": ["ab"]}, TypeError, "headers: expected a name"),
        ({"headers": {"\ud800": b""}}, UnicodeEncodeError, "surrogates"),
        ({"headers": 5}, TypeError, "not iterable"),
        ({"partition": []}, TypeError, r"partition=\[\]: expected an int or None"),
        ({"partition": -1}, ValueError, "or None to let the producer choose"),
    ],
)
def test_a_bad_argument_is_refused_and_leaves_the_batch_as_it_was(arguments, error, message):
    machine, net = with_open_batch()
    with pytest.raises(error, match=message):
        enqueue(net, **arguments)
    net.result(machine.close())
    assert (net.cluster.values("t", 0), machine.held_bytes) == ([b"v", b"v"], 0)


def test_headers_from_an_iterator_are_kept():
    machine, net = with_open_batch(batch_size=100)
    enqueue(net, value=bytes(100), headers=iter([("name", b"content")]))
    net.result(machine.close())
    assert b"content" in sent_batches(net.cluster)[-1][0][1]


def test_a_record_does_not_pass_a_caller_that_waits_for_space():
    machine, net = with_open_batch(buffer_memory=1000, batch_size=1000)
    machine.room(990)
    with pytest.raises(BufferFull):
        enqueue(net)


@pytest.mark.parametrize("end", ["close", "abandon"])
def test_a_producer_that_is_closing_takes_no_record(end):
    machine, net = with_open_batch()
    getattr(machine, end)()
    with pytest.raises(ClientError, match="closed"):
        enqueue(net)


def test_header_names_that_compare_equal_keep_their_spelling():
    class Caseless(str):
        __slots__ = ()
        __hash__ = None

        def __eq__(self, other):
            return self.lower() == other.lower()

    _, net = with_open_batch()
    deliveries = [enqueue(net, headers=[(Caseless(name), b"1")]) for name in ("Trace", "TRACE")]
    net.result(deliveries[-1])
    ((_, batch),) = sent_batches(net.cluster)[-1]
    assert (batch.count(b"Trace"), batch.count(b"TRACE")) == (1, 1)


def test_each_interface_sends_records_of_every_shape(interface, live, own):
    async def steps():
        async with interface.Producer(live.bootstrap, linger_ms=100_000) as producer:
            await producer.enqueue(own, b"first", partition=0)
            await producer.flush()
            sent = [
                await producer.enqueue(own, f"{n}", key=b"k", headers={"n": f"{n}"}, partition=0)
                for n in range(3)
            ]
            with pytest.raises(TypeError, match="value must be bytes"):
                await producer.enqueue(own, 3, partition=0)
        async with interface.Consumer(live.bootstrap, own, auto_offset_reset="earliest") as consumer:
            return sent, [await anext(consumer) for _ in range(4)][1:]

    sent, read = interface.run(steps)
    assert [(record.key, record.value, record.headers) for record in read] == [
        (b"k", b"%d" % n, (("n", b"%d" % n),)) for n in range(3)
    ]
    assert [(delivery.offset, delivery.timestamp) for delivery in sent] == [
        (record.offset, record.timestamp) for record in read
    ]
