"""A producer beside the bank that keeps all nodes so busy that they write their segments behind the journal."""

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import zip_longest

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
    assert producer.refused == [], f"the producer gave up on records: {producer.refused[:5]}"
    stored = read_all(cluster.bootstrap, TOPIC, PARTITIONS)
    for index, sent in producer.sent.items():
        pairs = enumerate(zip_longest(stored[index].values(), sent))
        difference = next(((number, pair) for number, pair in pairs if pair[0] != pair[1]), None)
        assert difference is None, f"{TOPIC}-{index}: (number of the record, (stored, sent)) is {difference}"
    for (index, offset), value in producer.acknowledged.items():
        assert stored[index][offset] == value, f"{value} was acknowledged at {TOPIC}-{index}, offset {offset}"
    until(lambda: cluster.agree_on(TOPIC, PARTITIONS), "all replicas are the same")
