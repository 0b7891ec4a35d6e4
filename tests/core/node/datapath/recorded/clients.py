"""Producers and consumers that send mostly valid requests of every version, chosen by a seeded generator."""

from collections import Counter

from rafka.core.api.end_txn_request import EndTxnRequest
from rafka.core.api.fetch_request import (
    FetchPartition,
    FetchRequest,
    FetchTopic,
    ForgottenTopic,
    ReplicaState,
)
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.config.restoring import RESTORE_CLIENT_ID
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.compression import LZ4, NONE, SNAPPY, ZSTD
from rafka.net.compression import Compression
from tests.core.node.datapath.batches import DAY_MS, EDITS, damaged, doctored
from tests.core.node.datapath.recorded.sites import PARTITIONS

IDS_FROM = 13
CODECS = Compression()


class ScriptedClient:
    """A client with a connection to each broker. `act` sends a request, and `received` gets each response."""

    def __init__(self, site, rng):
        self.site, self.rng = site, rng
        self.connections = {node_id: site.connect(node_id) for node_id in site.brokers}

    def mostly(self, usual, *others):
        return usual if self.rng.random() < 0.85 else self.rng.choice(others)

    def node_for(self, name, index):
        """Return a partition's leader, or sometimes another broker."""
        topic = self.site.topic(name)
        leader = topic.partitions[index].leader if topic and 0 <= index < len(topic.partitions) else 1
        return self.mostly(max(leader, 1), *self.connections)

    def naming(self, name, version, field):
        """Return the field that identifies a topic in this version."""
        topic = self.site.topic(name)
        return {field: name} if version < IDS_FROM else {"topic_id": topic.topic_id if topic else b"x" * 16}

    def send(self, node_id, request, version, client_id="test"):
        """Send a request, and return it with its destination."""
        self.connections[node_id].send(request, version, client_id)
        return f"to {node_id} as {client_id} in version {version}", request

    def received(self, response):
        """Take note of a response."""


class Producer(ScriptedClient):
    """A producer without an id. It pipelines its requests, and some of its batches are malformed."""

    def act(self):
        version = self.rng.randint(3, 13)
        names = self.mostly(
            [self.rng.choice("ttu")],
            ["t", "u"],
            ["u", "absent", "t"],
            ["t", "t"],
            ["absent"],
            ["__transaction_state"],
        )
        indexes = self.mostly(
            self.rng.choice([[0], [0], [1], [2], [0, 1], [2, 1, 0]]), [], [0, 0], [1, 7], [-1]
        )
        request = ProduceRequest(
            acks=self.mostly(self.rng.choice([-1, -1, 1]), 0, 0, 2, -2),
            timeout_ms=self.mostly(1000, 50, 0, -1),
            topic_data=[
                self.topic_data(name, version, [(index, self.any_batch()) for index in indexes])
                for name in names
            ],
        )
        client_id = self.mostly(RESTORE_CLIENT_ID if self.site.kind == "restoring" else "test", "", None)
        return self.send(self.node_for(names[0], indexes[0] if indexes else 0), request, version, client_id)

    def topic_data(self, name, version, batches):
        partitions = [PartitionProduceData(index=index, records=records) for index, records in batches]
        return TopicProduceData(partition_data=partitions, **self.naming(name, version, "name"))

    def any_batch(self):
        rng, now_ms = self.rng, self.site.brokers[1].now.wall
        records = [
            Record(
                self.mostly(b"k", b"other", b"", None),
                self.mostly(rng.randbytes(rng.randint(1, 30)), None, rng.randbytes(120)),
                timestamp=self.mostly(
                    now_ms, now_ms - 5, now_ms + 5, now_ms + 3000, now_ms - DAY_MS, now_ms + DAY_MS
                ),
            )
            for _ in range(rng.randint(1, 3))
        ]
        codec = rng.choice([NONE] * 5 + [SNAPPY, LZ4, ZSTD])
        batch = bytes(build_batch(records, timestamp=records[0].timestamp, codec=codec, codecs=CODECS))
        match rng.randrange(16):
            case 0:
                return damaged(batch, rng.randrange(len(batch)), rng.randint(1, 255))
            case 1:
                return rng.choice([None, b"", b"no batch", batch * 2, batch + b"abc", batch[:-1]])
            case 2 | 3 | 4 if codec == NONE:
                return doctored(batch, rng.choice(EDITS))
        return batch


class IdempotentProducer(Producer):
    """A producer with one request in flight, which sometimes repeats a batch or has a wrong sequence or epoch.

    It leaves no gap after a refusal or a change of leader. `test_produce.py` and `test_early_batches.py` cover those.
    """

    transactional_id = None
    mistakes = ("repeat", "repeat", "changed repeat", "longer repeat", "gap", "old epoch")

    def __init__(self, site, rng):
        super().__init__(site, rng)
        self.producer_id, self.epoch = 500, 1
        self.sequences = Counter()
        self.refused = set()
        self.in_flight = None

    def _has_new_leader(self, name, index):
        images = [broker.node.image for broker in self.site.brokers.values()]
        return len(images) > 1 and any(image.topic(name).partitions[index].leader_epoch for image in images)

    def act(self):
        if self.in_flight:
            return None
        place = name, index = self.rng.choice([("t", 0), ("t", 0), ("t", 1), ("u", 0)])
        may_err = self.sequences[place] and place not in self.refused and self.rng.random() < 0.5
        mistake = self.rng.choice(self.mistakes) if may_err else ""
        if mistake == "gap" and self._has_new_leader(name, index):
            mistake = ""
        version = self.rng.choice([12, 13, self.rng.randint(3, 13)])
        batch = build_batch(
            [Record(b"k", b"w" if mistake == "changed repeat" else b"v")]
            * (1 + (mistake == "longer repeat")),
            timestamp=self.site.brokers[1].now.wall,
            producer_id=self.producer_id,
            producer_epoch=self.epoch - (mistake == "old epoch"),
            base_sequence=self.sequences[place] + (mistake == "gap") - mistake.endswith("repeat"),
            transactional=self.transactional_id is not None and mistake != "no flag",
        )
        request = ProduceRequest(
            transactional_id={"no id": None, "other id": "stranger"}.get(mistake, self.transactional_id),
            acks=self.mostly(-1, 1),
            timeout_ms=1000,
            topic_data=[self.topic_data(name, version, [(index, bytes(batch))])],
        )
        self.in_flight = place, mistake
        return self.send(self.node_for(name, index), request, version)

    def received(self, response):
        (place, mistake), self.in_flight = self.in_flight, None
        if response.responses[0].partition_responses[0].error_code:
            self.refused.add(place)
        elif not mistake.endswith("repeat"):
            self.refused.discard(place)
            self.sequences[place] += 1


class TransactionalProducer(IdempotentProducer):
    """An idempotent producer that commits and aborts transactions."""

    transactional_id = "writer"
    mistakes = (*IdempotentProducer.mistakes, "no flag", "no id", "other id")

    def __init__(self, site, rng):
        super().__init__(site, rng)
        connection = self.connections[1]
        connection.ask(FindCoordinatorRequest(key_type=1, coordinator_keys=["writer"]))
        state = connection.ask(
            InitProducerIdRequest(transactional_id="writer", transaction_timeout_ms=900_000)
        )
        assert not state.error_code, state
        self.producer_id, self.epoch = state.producer_id, state.producer_epoch

    def act(self):
        if self.in_flight or self.rng.random() < 0.8:
            return super().act()
        self.in_flight = "end"
        ids = {"producer_id": self.producer_id, "producer_epoch": self.epoch}
        return self.send(
            1, EndTxnRequest(transactional_id="writer", committed=self.rng.random() < 0.5, **ids), 5
        )

    def received(self, response):
        if self.in_flight != "end":
            super().received(response)
            return
        self.in_flight = None
        if not response.error_code:
            self.epoch = response.producer_epoch
            self.sequences.clear()


class Consumer(ScriptedClient):
    """A consumer that follows its partitions, and now and then begins again with another version, broker or session."""

    def __init__(self, site, rng):
        super().__init__(site, rng)
        self.positions = Counter()
        self.is_waiting = False
        self.begin()

    def begin(self):
        rng = self.rng
        self.version = rng.choice([rng.randint(4, 18), rng.randint(11, 18)])
        names = self.mostly(rng.choice(["t", "t", "u", "tu"]), ["t", "absent"], ["absent"])
        indexes = self.mostly(range(rng.randint(1, PARTITIONS)), [0, 7], [2, 0], [1, 1], [-1], [])
        self.places = [(name, index) for name in names for index in indexes]
        self.node_id = self.node_for(names[0], 0)
        self.isolation_level = rng.randrange(2)
        self.rack = rng.choice(["", "", "a", "b"])
        self.session_id = 0
        self.session_epoch = rng.choice([0, 0, -1]) if self.version >= 7 else -1
        self.named = {}

    def act(self):
        if self.is_waiting:
            return None
        if self.rng.random() < 0.15:
            self.begin()
        self.is_waiting = True
        return self.send(self.node_id, self.request(), self.version)

    def request(self):
        request = FetchRequest(
            max_wait_ms=self.mostly(500, 0, -1, 50),
            min_bytes=self.mostly(1, 0, 150, 1 << 20, -1),
            max_bytes=self.mostly(1 << 20, 100, 200, 0, -1),
            isolation_level=self.isolation_level,
            session_id=self.session_id,
            session_epoch=self.session_epoch + (self.session_id != 0 and self.rng.random() < 0.03),
            rack_id=self.rack,
        )
        if self.session_id and self.places and self.rng.random() < 0.05:
            name, index = self.places.pop()
            request.forgotten_topics_data = [
                ForgottenTopic(partitions=[index], **self.naming(name, self.version, "topic"))
            ]
        for place in self.places:
            wanted = self.wanted(*place)
            if not self.session_id or wanted != self.named.get(place):
                self.named[place] = wanted
                request.topics.append(
                    FetchTopic(partitions=[wanted], **self.naming(place[0], self.version, "topic"))
                )
        return request

    def wanted(self, name, index):
        offset = self.positions[name, index]
        wanted = FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1 << 20)
        if self.rng.random() < 0.25:
            changes = [
                (
                    "fetch_offset",
                    self.rng.choice([0, offset // 2, offset + 1, offset + 100, -1, (1 << 63) - 1]),
                ),
                ("partition_max_bytes", self.rng.choice([100, 200, 0, -1])),
                ("current_leader_epoch", self.rng.choice([0, 0, 1, 5])),
                ("last_fetched_epoch", self.rng.choice([0, 0, 1, 5]) if self.version >= 12 else -1),
            ]
            for _ in range(2):
                setattr(wanted, *self.rng.choice(changes))
        return wanted

    def received(self, response):
        self.is_waiting = False
        if response.error_code:
            self.begin()
        elif response.session_id:
            self.session_id = response.session_id
            self.session_epoch += 1
        for topic in response.responses:
            name = topic.topic or ("t" if topic.topic_id == self.site.topic("t").topic_id else "u")
            for data in topic.partitions:
                self.advance(name, data)

    def advance(self, name, data):
        place = name, data.partition_index
        partition = self.site.brokers[self.node_id].node.partitions.find(self.site.prefix + name, place[1])
        if data.error_code and partition is not None:
            self.positions[place] = partition.high_watermark
        records = bytes(data.records or b"")
        while len(records) >= HEADER_BYTES and (header := Header(records)).size_bytes <= len(records):
            self.positions[place] = header.last_offset + 1
            records = records[header.size_bytes :]


class StrayFollower(Consumer):
    """A client that fetches as a broker that has no replica, or as an earlier incarnation of one that has."""

    def request(self):
        request = super().request()
        if self.version >= 15:
            request.replica_state = ReplicaState(replica_id=self.rng.choice([1, 2, 3, 7]), replica_epoch=0)
        else:
            request.replica_id = self.rng.choice([self.node_id, 7, -2])
        return request
