"""A producer's or consumer's machine on a cluster in memory, and interruptions of calls to it."""

import gc
import sys
from contextlib import contextmanager
from itertools import count

from rafka import speedups
from rafka.client.consumer.machine import ConsumerMachine
from rafka.client.offsets import TopicPartition
from rafka.client.producer.machine import ProducerMachine
from rafka.client.settings import ClientSettings, ConsumerSettings, ProducerSettings
from rafka.core.errors import ErrorCode
from rafka.core.record.batch import Header
from rafka.core.record.builder import Record, build_batch
from rafka.net.compression import Compression
from tests.client.model import Luck, Net


def produced(cluster, **options):
    return producer_on(cluster, Luck(), **options)


def producer_on(cluster, luck, fate=lambda api: "ok", **options):
    general = {
        name: options.pop(name) for name in ("request_timeout_ms", "backoff_max_ms") if name in options
    }
    machine = ProducerMachine(
        ClientSettings("node1:9092", **general), ProducerSettings(**options), luck, Compression()
    )
    return machine, Net(machine, cluster, fate)


def requests(cluster, api="Produce"):
    return [request for _, name, request in cluster.asked if name == api]


def reading(cluster, fate=lambda api: "ok", luck=None, **options):
    options = {"auto_offset_reset": "earliest", **options}
    machine = ConsumerMachine(
        ClientSettings("node1:9092", request_timeout_ms=700),
        ConsumerSettings(**options),
        luck or Luck(),
        Compression(),
    )
    return machine, Net(machine, cluster, fate)


def write(cluster, place, *values, **how):
    batch = build_batch([Record(None, value) for value in values], timestamp=1, **how)
    assert cluster.logs[place].append(bytes(batch), 1 << 20)[0] == 0


@contextmanager
def profiled(function):
    """Report each call and return to a function, without those of a garbage collection."""
    before = sys.getprofile()
    gc.disable()
    sys.setprofile(function)
    try:
        yield
    finally:
        sys.setprofile(before)
        gc.enable()


class Shutdown(Exception):
    """What a program's own signal handler may raise."""


def is_interrupted(action, at, error=KeyboardInterrupt):
    """Raise an error at an action's n-th call or return from C, which is where Python handles signals."""
    points = count()

    def interrupt(frame, event, function):
        is_ours = frame.f_globals.get("__name__", "").startswith("rafka.")
        # Discarding an unfinished generator expression looks like a call, but Python handles no signal there.
        is_call = event == "call" and frame.f_code.co_name != "<genexpr>"
        # Only Python 3.14 handles one between `__enter__` and its block.
        is_return = event == "c_return" and (function.__name__ != "__enter__" or sys.version_info < (3, 15))
        if is_ours and (is_call or is_return) and next(points) == at:
            raise error

    try:
        with speedups.interpreted(), profiled(interrupt):  # a signal cannot interrupt compiled code
            action()
    except error:
        return True
    return False


T0, T1 = TopicPartition("t", 0), TopicPartition("t", 1)


def poll(net, count):
    records = []
    while len(records) < count:
        readable = net.machine.readable(net.now)
        net.run(120_000, until=lambda pending=readable: pending.is_done)
        assert readable.is_done, f"{len(records)} of {count} came"
        records += net.machine.poll(net.now)
    return records


def asked(cluster, api):
    return [request for _, name, request in cluster.asked if name == api]


def send(net, topic, *values, **how):
    return [net.machine.send(topic, value, net.now, **how) for value in values]


def headers(cluster):
    return [
        Header(part.records)
        for request in requests(cluster)
        for topic in request.topic_data
        for part in topic.partition_data
    ]


TROUBLE = [
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.NOT_ENOUGH_REPLICAS,
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.CORRUPT_MESSAGE,
]
