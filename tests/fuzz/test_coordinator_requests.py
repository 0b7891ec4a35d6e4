"""Well-formed requests with odd values, among working clients of every coordinator, on a disk that fills up.

The broker must not raise, must answer every request, and must leave no transaction open past its timeout.
"""

import errno
from contextlib import suppress
from copy import deepcopy
from random import Random

import pytest

from rafka.core.api import APIS
from rafka.core.api.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequest
from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.delete_topics_request import DeleteTopicsRequest
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api_rules import RULES, Family
from rafka.core.errors import LocalProtocolError
from rafka.core.message import Message, encode
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from tests.core.coordinator.group.streams.thread import StreamThread, stateful
from tests.core.coordinator.transaction.producer import RawProducer
from tests.core.node.share.sharing import Worker
from tests.core.node.world import World, key_of

OTHER_FAMILIES = (
    Family.PRODUCE,
    Family.FETCH,
    Family.CONTROLLER,
    Family.QUORUM_ADMIN,
    Family.RAFT,
    Family.ENVELOPE,
)
KEYS = [key for key, rule in RULES.items() if rule.family not in OTHER_FAMILIES]
GROUPS = ["t", "consumers", "streams", "other"]
TEXTS = {
    "group": GROUPS,
    "transactional": ["tx1", "tx2"],
    "member": ["a", "b"],
    "instance": ["i"],
    "sub": ["0", "t"],
}
ODD_TEXTS = [
    "",
    " ",
    "x" * 32767,
    "\N{SNOWMAN}" * 10922,
    "(",
    ".*",
    "consumer",
    *GROUPS,
    *sorted(INTERNAL_TOPICS),
]
DELETABLE = ["t", "t-changelog", "dlq.t", "__consumer_offsets", "__share_group_state"]
WAIT_MS_MAX = 20_000


class OddValues:
    """Draws the fields of messages. Most values name something that exists."""

    def __init__(self, world, random):
        self.world, self.random = world, random

    def message(self, kind):
        return kind(**{row[0]: self.field(row, 0.1) for row in kind.SCHEMA})

    def field(self, row, oddness):
        name, kind, nested, _, nullable, *_ = row
        if nullable and self.random.random() < 0.4:
            return None
        if not kind.startswith("[]"):
            return self.single(name, kind, nested, oddness)
        return [
            self.single(name, kind[2:], nested, oddness) for _ in range(self.random.choice([0, 1, 1, 1, 2]))
        ]

    def single(self, name, kind, nested, oddness):
        choice, is_odd = self.random.choice, self.random.random() < oddness
        if nested is not None:
            return self.message(nested)
        if kind == "string":
            return choice(ODD_TEXTS if is_odd else next((TEXTS[key] for key in TEXTS if key in name), ["t"]))
        if kind == "uuid":
            return choice([bytes(16), *self.world.node.image.topics_by_id]) if is_odd else self.world.topic_id
        if name == "coordinator_epoch":
            return choice([-1, 0])  # a later one would fence the real coordinator, as in Kafka
        if kind.startswith("int"):
            limit = WAIT_MS_MAX if name.endswith("_ms") else 1 << int(kind[3:]) - 1
            return choice([-limit, -2, -1, limit - 2, limit - 1] if is_odd else [0, 0, 0, 1, 1, 2, 3])
        return choice({"bool": [False, True], "uint16": [0, 65535]}.get(kind, [b"", bytes(10)]))

    def mutate(self, message):
        row = self.random.choice(message.SCHEMA)
        current = getattr(message, row[0])
        inner = self.random.choice(current) if isinstance(current, list) and current else current
        if isinstance(inner, Message) and self.random.random() < 0.7:
            self.mutate(inner)
        elif inner is not current and self.random.random() < 0.5:
            current.append(inner)
        else:
            setattr(message, row[0], self.field(row, 0.5))


class Pestered(World):
    """A broker that gets odd requests just before each request of its working clients."""

    def __init__(self, random):
        super().__init__(
            transaction_state_log_num_partitions="1",
            share_coordinator_state_topic_num_partitions="1",
            group_streams_assignment_interval_ms="0",
            group_share_assignment_interval_ms="0",
            group_streams_initial_rebalance_delay_ms="0",
        )
        self.random, self.values, self.history = random, OddValues(self, random), []
        self.topic_id = self.create("t", 2)
        self.create("dlq.t", errors_deadletterqueue_group_enable="true")
        Worker(self.connect(), "t", self.topic_id, "").configure(
            share_auto_offset_reset="earliest",
            share_isolation_level=random.choice(["read_committed", "read_uncommitted"]),
            errors_deadletterqueue_topic_name="dlq.t",
            errors_deadletterqueue_copy_record_enable="true",
        )
        self.create_topics()
        self.producers = [RawProducer(self.ask, f"tx{one}", protocol=one) for one in (1, 2)]
        self.workers = [Worker(self, "t", self.topic_id, one) for one in "ab"]
        self.threads = [StreamThread(self, "streams", one, topology=stateful("t")) for one in "ab"]
        self.epochs = {"a": 0, "b": 0}

    def idle_client(self):
        for client in self.clients.values():
            client.answers()
            if not client.asked and client.closed is None:
                return client
        return self.connect()

    def send(self, request, version=None):
        version = self.node.served[key_of(request)][1] if version is None else version
        try:
            encode(request, version)
        except LocalProtocolError:
            return
        if getattr(request, "acks", 1):
            self.idle_client().send(request, version)
        for _ in range(self.random.choice([0, 0, 1, 3])):  # the next request meets this one half done
            self.server.tick(self.now)
            for effect in self.server.drain():
                self.perform(effect)

    def pester(self):
        random = self.random
        if random.random() < 0.5:
            key = random.choice(KEYS)
            version = random.choice([None, random.randint(*self.node.served[key])])
            self.send(self.values.message(APIS[key].request), version)
            return
        request, version = deepcopy(random.choice([self.history[-1], random.choice(self.history)]))
        for _ in range(random.randrange(3)):
            self.values.mutate(request)
        self.send(request, version)

    def ask(self, request, version=None):
        self.history.append((request, version))
        for _ in range(self.random.randrange(4)):
            self.pester()
        client = self.idle_client()
        client.send(request, version)
        for wait_ms in (0, 1_000, 60_000):
            self.wait(wait_ms)
            if answers := client.answers():
                return answers[client.count]
        raise AssertionError(f"no answer to {request}")

    def create_topics(self):
        self.send(
            CreateTopicsRequest(topics=[CreatableTopic(name="t", num_partitions=2, replication_factor=1)])
        )
        for key_type in (0, 1):
            self.send(FindCoordinatorRequest(key_type=key_type, coordinator_keys=["t"]))
        self.run()
        with suppress(KeyError):
            self.topic_id = self.node.image.topics["t"].topic_id

    def transact(self):
        random, producer = self.random, self.random.choice(self.producers)
        if producer.send(random.randrange(2), b"value"):
            producer.id = producer.epoch = -1
            producer.init(WAIT_MS_MAX)
        elif random.random() < 0.7:
            producer.send_offset(random.choice(GROUPS), 0, 1)
            producer.end(random.random() < 0.6)

    def share(self):
        worker = self.random.choice(self.workers)
        worker.topic_id = self.topic_id
        if worker.heartbeat().error_code:
            worker.member_epoch = 0
        delivered = worker.fetch(indexes=(0,))
        if isinstance(delivered, dict):
            worker.acknowledge(*((offset, offset, self.random.randrange(4)) for offset in sorted(delivered)))
        else:
            worker.epoch = 0

    def stream(self):
        self.random.choice(self.threads).beat()

    def consume(self):
        member = self.random.choice("ab")
        request = ConsumerGroupHeartbeatRequest(
            group_id="consumers",
            member_id=member,
            member_epoch=self.epochs[member],
            rebalance_timeout_ms=WAIT_MS_MAX,
            subscribed_topic_names=["t"],
            topic_partitions=[],
        )
        self.epochs[member] = self.ask(request).member_epoch

    def disturb(self):
        match self.random.randrange(12):
            case 0:
                self.disk.failures.clear()
                self.restart(self.random)
            case 1:
                self.send(DeleteTopicsRequest(topic_names=[self.random.choice(DELETABLE)]), 5)
                self.random.choice([self.transact, self.share, self.stream])()
            case 2 | 3 | 4:
                self.disk.fail("write", errno.ENOSPC, self.random.randrange(5))
            case _:
                self.wait(self.random.choice([1_100, 1_100, 31_000]))
                self.create_topics()


@pytest.mark.parametrize("seed", range(3))
def test_odd_requests_are_answered_and_leave_no_transaction_open(seed):
    world = Pestered(Random(seed))
    for _ in range(200):
        world.random.choice([world.transact, world.share, world.stream, world.consume, world.disturb])()
    world.disk.failures.clear()
    world.wait(70_000)
    assert world.stopped is None
    for client in world.clients.values():
        client.answers()
        assert not client.asked, client.closed
    for partition in (world.node.partitions.by_name("t") or {}).values():
        assert partition.last_stable_offset == partition.high_watermark
