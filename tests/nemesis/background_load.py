"""A producer beside the bank that keeps all nodes so busy that they write their segments behind the journal."""

from collections.abc import Iterator
from contextlib import contextmanager

from tests.clients.support import until
from tests.nemesis.hosts import Hosts
from tests.process.workload import OnceProducer, read_all

TOPIC = "background"
PARTITIONS = 40
SETTINGS = {"socket.timeout.ms": 5000}
"""A power cut closes no connection, so by default the producer would wait a minute for its lost responses."""


@contextmanager
def background_load(cluster: Hosts) -> Iterator[None]:
    """Produce during the block. Afterwards, each partition must have exactly what was sent to it."""
    cluster.create(TOPIC, PARTITIONS)
    producer = OnceProducer(cluster.bootstrap, TOPIC, PARTITIONS, TOPIC, padding=b"", **SETTINGS)
    try:
        yield
        producer.stop()
    finally:
        producer.abandon()
    assert producer.refused == []
    stored = read_all(cluster.bootstrap, TOPIC, PARTITIONS)
    assert {index: list(records.values()) for index, records in stored.items()} == producer.sent
    assert all(stored[index][offset] == value for (index, offset), value in producer.acknowledged.items())
    until(lambda: cluster.agree_on(TOPIC, PARTITIONS), "all replicas are the same")
