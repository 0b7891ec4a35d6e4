"""Runs seeded scripts of producers and consumers, and writes down all that clients and followers receive.

A script's name, such as "three-compacted-1", gives its brokers, the kind of its topic, and its seed. The modules of
this directory must also run with the previous release.
"""

from hashlib import sha256
from pathlib import Path
from random import Random

from rafka.core.api.delete_records_request import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from rafka.core.message import Message
from tests.core.node.datapath.recorded.clients import (
    Consumer,
    IdempotentProducer,
    Producer,
    ScriptedClient,
    StrayFollower,
    TransactionalProducer,
)
from tests.core.node.datapath.recorded.sharing import ShareConsumer
from tests.core.node.datapath.recorded.sites import PARTITIONS, SHARE_SETTINGS, SITES

DIGESTS = Path(__file__).with_name("digests.txt")
STEPS = 80
SEEDS = (1, 2)
UNSENT_FIELDS = [
    ("expected_offset", -1),
    ("wants_all_committed", False),
    ("is_worker", False),
    ("takes_returns", False),
    ("is_suspect", False),
    ("kept_from_delivery", 0),
    ("deleted_start", 0),
    ("deleted_end", 0),
    ("with_placed", False),
    ("is_placed", False),
]
"""The tagged fields that the previous release lacks, with the defaults at which they take no bytes."""
SCENARIOS = [f"{size}-{kind}" for size, (_, kinds) in SITES.items() for kind in kinds]


class Trimmer(ScriptedClient):
    """A client that deletes the first records of partitions."""

    def act(self):
        index = self.rng.randrange(PARTITIONS)
        partition = DeleteRecordsPartition(partition_index=index, offset=self.rng.randrange(10))
        request = DeleteRecordsRequest(
            topics=[DeleteRecordsTopic(name="t", partitions=[partition])], timeout_ms=1000
        )
        return self.send(self.node_for("t", index), request, 2)


def text_of(content):
    """Return a message as text, with a digest in place of any bytes."""
    if isinstance(content, Message):
        fields = ((name, getattr(content, name)) for name in content.__slots__)
        shown = (f"{name}={text_of(value)}" for name, value in fields if (name, value) not in UNSENT_FIELDS)
        return f"({' '.join(shown)})"
    if isinstance(content, list):
        return "[" + " ".join(map(text_of, content)) + "]"
    if isinstance(content, bytes | bytearray | memoryview):
        return f"{len(content)}:{sha256(content).hexdigest()[:8]}"
    return repr(content)


def transcript(name):
    """Run a script, and yield a line for each request and response, and at the end for each log."""
    size, kind, _ = name.split("-")
    rng = Random(name)
    site = SITES[size][0](kind, rng)
    roles = [
        (Producer, 8),
        (Producer, 4),
        (IdempotentProducer, 6),
        *[(Consumer, 6)] * 3,
        (StrayFollower, 1),
        (Trimmer, 1),
    ]
    if site.has_coordinator:
        roles.append((TransactionalProducer, 6))
    if kind in SHARE_SETTINGS:
        roles += [(ShareConsumer, 20)] * 3
    clients = [role(site, rng) for role, _ in roles]
    for step in range(STEPS):
        if step == STEPS // 2:
            site.at_halfway()
        yield f"step {step}: {site.disturb() if rng.random() < 0.1 else ''}"
        for client in rng.choices(clients, [weight for _, weight in roles], k=rng.randint(2, 6)):
            if sent := client.act():
                yield f"client {clients.index(client)} sends {sent[0]}: {text_of(sent[1])}"
            # How many turns a lookup on disk takes is not promised, so no append may race with one.
            if site.has_cold_logs:
                site.broker.run()
        site.wait(rng.choice([0, 0, 0, 1, 60, 60, 600]) if step < STEPS - 1 else 1500)
        yield from _responses(site, clients)
    for node_id, broker in site.brokers.items():
        for partition in sorted(
            broker.node.partitions, key=lambda partition: (partition.topic, partition.index)
        ):
            if partition.topic.removeprefix(site.prefix) in ("t", "u"):
                log = partition.log
                segments = [(segment.base_offset, segment.size_bytes) for segment in log.segments]
                chain = log.head.written_chain
                yield f"broker {node_id} has {partition.topic}-{partition.index}: {segments} {chain} {log.traffic.fetched_bytes}"


def _responses(site, clients):
    for number, client in enumerate(clients):
        for node_id, connection in client.connections.items():
            for correlation, response in connection.answers().items():
                yield f"client {number} gets response {correlation} of {node_id}: {text_of(response)}"
                client.received(response)
            if connection.closed is not None:
                yield f"client {number} is disconnected by {node_id}: {connection.closed}"
                client.connections[node_id] = site.connect(node_id)
    for route, response in site.follower_responses():
        yield f"broker {route}: {text_of(response)}"


def digest_of(lines):
    return sha256("\n".join(lines).encode()).hexdigest()[:16]


def recorded_digests():
    lines = DIGESTS.read_text("utf-8").splitlines()
    return dict(line.split() for line in lines if not line.startswith("#"))
