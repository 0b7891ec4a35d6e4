"""Random requests, commits, failed writes, lost responses and fail-overs against one shard and model partitions.

Every request gets one response. A transaction has one outcome, the acknowledged one, in all of its partitions. No two
instances get the same epoch. Once faults stop, no transaction stays open, and the log gives the state in memory.
"""

from collections import deque
from itertools import product
from random import Random
from types import SimpleNamespace

import pytest

from rafka.core.api.add_partitions_to_txn_request import AddPartitionsToTxnRequest
from rafka.core.api.end_txn_request import EndTxnRequest
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.init_producer_id_response import InitProducerIdResponse
from rafka.core.api.write_txn_markers_response import (
    WritableTxnMarkerPartitionResult,
    WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
)
from rafka.core.coordinator.transaction.metadata import (
    LAST_EPOCH,
    TransactionMetadata,
    TransactionStatus,
    read_transaction_record,
    transaction_record,
)
from rafka.core.coordinator.transaction.requests import with_write_error
from rafka.core.coordinator.transaction.shard import TransactionCounts, TransactionSettings, TransactionShard
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.message import encode
from rafka.core.stored.transaction_log_key import TransactionLogKey
from rafka.core.stored.transaction_log_value import PartitionsSchema, TransactionLogValue
from rafka.core.tenant.image import TenantsImage
from rafka.core.types import Now
from tests.core.coordinator.transaction.producer import RawProducer, partition_codes

SETTINGS = TransactionSettings(
    timeout_ms_max=9_000, abort_check_ms=300, id_expiration_ms=20_000, expiry_check_ms=1_000
)


class Model:
    """The shard's surroundings. A transaction is named by its producer id and epoch."""

    def __init__(self, seed):
        self.random = Random(seed)
        self.topic = SimpleNamespace(partitions=[SimpleNamespace(leader=one) for one in (1, 2, 2)])
        self.image = SimpleNamespace(
            first_producer_id=0,
            node_id=1,
            features={"transaction.version": 2},
            topic={"t": self.topic}.get,
            tenants=TenantsImage(),
        )
        self.log = [transaction_record("a", TransactionMetadata(0, LAST_EPOCH - seed % 8, 1_000, 0), 2)]
        self.ms = self.last_id = self.last_request = 0
        self.producers = [RawProducer(None, name) for name in "aab"]
        self.sent, self.unanswered, self.epochs, self.outcomes, self.open = [], {}, set(), {}, set()
        self.writes, self.calls = deque(), []
        self.shard = self.load()

    @property
    def now(self):
        return Now(self.ms * 1_000_000, self.ms)

    def load(self):
        shard = TransactionShard(
            SETTINGS, self.image, SimpleNamespace(index=0, leader_epoch=0), TransactionCounts()
        )
        for record in self.log:
            shard.apply(record, 0, None, self.now)
        shard.started(self.now)
        return shard

    def execute(self, decision, is_committed=False):
        if decision.records and not is_committed:
            self.writes.append(decision)
            return
        self.calls += decision.calls
        for reply in decision.replies:
            self.receive(reply.correlation, reply.body)

    def receive(self, correlation, response):
        producer, request = self.unanswered.pop(correlation)
        if isinstance(request, AddPartitionsToTxnRequest):
            (asked,) = request.transactions
            if partition_codes(response.results_by_transaction[0].topic_results) == [0]:
                self.open.add((asked.producer_id, asked.producer_epoch, asked.topics[0].partitions[0]))
        elif not response.error_code:
            assert 0 <= response.producer_epoch <= LAST_EPOCH
            producer.id, producer.epoch = response.producer_id, response.producer_epoch
            if isinstance(request, EndTxnRequest):
                self.decided(request.producer_id, request.producer_epoch, request.committed)
            elif request.producer_id == -1:
                assert (producer.id, producer.epoch) not in self.epochs
            self.epochs.add((producer.id, producer.epoch))

    def decided(self, producer_id, epoch, is_commit):
        assert self.outcomes.setdefault((producer_id, epoch), is_commit) == is_commit

    def request(self):
        random, producer = self.random, self.random.choice(self.producers)
        choices = [
            InitProducerIdRequest(transactional_id=producer.name, transaction_timeout_ms=1_000),
            InitProducerIdRequest(**producer.identity, transaction_timeout_ms=1_000),
            AddPartitionsToTxnRequest(transactions=[producer.addition(random.randrange(3))]),
            EndTxnRequest(**producer.identity, committed=random.random() < 0.7),
        ]
        self.sent.append((producer, random.choices(choices, [1, 1, 8, 4])[0]))
        self.last_request += 1
        is_late = random.random() < 0.2
        _, request = self.unanswered[self.last_request] = (
            random.choice(self.sent[-9:]) if is_late else self.sent[-1]
        )
        self.execute(
            self.shard.handle(
                Requested(1, self.last_request, request.API_KEY, 5, "", request), None, self.now
            )
        )

    def commit(self):
        if self.writes:
            decision = self.writes.popleft()
            self.log += decision.records
            for record in decision.records:
                self.shard.apply(record, 0, None, self.now)
            self.execute(decision, is_committed=True)

    def fail_writes(self):
        while self.writes:
            decision = self.writes.popleft()
            self.shard.write_failed(decision, self.now)
            for reply in decision.replies:
                self.receive(reply.correlation, with_write_error(reply.body, ErrorCode.NOT_COORDINATOR))

    def fail_over(self):
        for decision in list(self.writes)[: self.random.randrange(3)]:
            self.log += decision.records  # the next leader commits them
        self.fail_writes()
        for reply in self.shard.ended():
            self.receive(reply.correlation, reply.body)
        assert not self.unanswered
        self.calls, self.shard = [], self.load()

    def answer(self, loss=0.15):
        if self.calls:
            call = self.calls.pop(self.random.randrange(len(self.calls)))
            response = None if self.random.random() < loss else self.serve(call)
            self.execute(
                self.shard.answered(call, None if self.random.random() < loss else response, self.now)
            )

    def serve(self, call):
        if isinstance(call.request, InitProducerIdRequest):
            self.last_id += 1
            return InitProducerIdResponse(producer_id=self.last_id)
        (marker,), results = call.request.markers, []
        self.decided(marker.producer_id, marker.producer_epoch - 1, marker.transaction_result)
        for index in marker.topics[0].partition_indexes:
            code = ErrorCode.NOT_LEADER_OR_FOLLOWER * (self.topic.partitions[index].leader != call.node_id)
            results.append(WritableTxnMarkerPartitionResult(partition_index=index, error_code=code))
            if not code:
                self.open.discard((marker.producer_id, marker.producer_epoch - 1, index))
        topics = [WritableTxnMarkerTopicResult(name="t", partitions=results)]
        return WriteTxnMarkersResponse(markers=[WritableTxnMarkerResult(topics=topics)])

    def elect(self, leaders=(-1, 1, 2, 3)):
        for partition in self.topic.partitions:
            partition.leader = self.random.choice(leaders)
        self.execute(self.shard.metadata_changed(None, self.now))

    def tick(self, ms=None):
        self.ms += self.random.choice([0, 0, 0, 10, 10, 200]) if ms is None else ms
        if (due := self.shard.deadline()) is not None and due <= self.now.mono:
            self.execute(self.shard.tick(self.now))

    def rest(self, ms):
        for _ in range(ms // 250):
            self.tick(250)
            while self.writes or self.calls:
                self.commit()
                self.answer(loss=0)


def essentials(shard):
    return {key: (one.producer_id, one.epoch, one.status) for key, one in shard.states.items()}


@pytest.mark.parametrize("seeds", [range(start, start + 20) for start in range(0, 80, 20)], ids=str)
def test_a_transaction_has_one_outcome_under_faults(seeds):
    commits = 0
    for seed in seeds:
        model = Model(seed)
        steps = {
            model.request: 20,
            model.commit: 25,
            model.answer: 25,
            model.tick: 25,
            model.elect: 2,
            model.fail_writes: 2,
            model.fail_over: 1,
        }
        for step in model.random.choices(list(steps), list(steps.values()), k=600):
            step()
        model.elect(leaders=(1, 2))
        model.rest(5_000)
        assert (model.unanswered, model.open, model.shard.unfinished) == ({}, set(), {}), seed
        assert model.shard.is_idle, seed
        before = essentials(model.shard)
        model.fail_over()
        model.rest(500)
        assert essentials(model.shard) == before, seed
        model.rest(24_000)
        assert (model.shard.states, model.load().states, model.shard.deadline()) == ({}, {}, None), seed
        commits += sum(model.outcomes.values())
    assert commits > len(seeds)


@pytest.mark.parametrize(("level", "version"), [(0, 0), (1, 1), (2, 1)])
def test_the_feature_level_chooses_the_version_of_a_record(level, version):
    state = TransactionMetadata(7, 3, 1_000, 5)
    key, value = transaction_record("é", state, level)
    assert (key, value[:2]) == (b"\0\0\0\2\xc3\xa9", version.to_bytes(2))
    assert read_transaction_record((key, value)) == ("é", state)


@pytest.mark.parametrize("topics", [{}, {"a": [0]}, {"t" * 249: [3, 1], "b": list(range(200))}])
def test_a_record_has_the_bytes_of_the_generated_codec(topics):
    name, partitions = "é" * 200, tuple((topic, index) for topic in topics for index in topics[topic])
    key = b"\0\0" + encode(TransactionLogKey(transactional_id=name), 0)
    assert transaction_record(name, None, 2) == (key, None)
    schemas = [PartitionsSchema(topic=topic, partition_ids=indexes) for topic, indexes in topics.items()]
    for status, level, protocol, previous_id, next_id in product(
        TransactionStatus, (0, 2), (0, 2), (-1, 0), (-1, 1 << 62)
    ):
        stored = TransactionLogValue(
            producer_id=1 << 61,
            producer_epoch=LAST_EPOCH + 1,
            transaction_timeout_ms=9,
            transaction_status=status,
            transaction_partitions=None if status is TransactionStatus.EMPTY else schemas,
            transaction_last_update_timestamp_ms=1 << 41,
            transaction_start_timestamp_ms=-1,
            client_transaction_version=protocol,
        )
        if version := int(level + protocol > 0):
            stored.previous_producer_id, stored.next_producer_id = previous_id, next_id
        state = TransactionMetadata(
            1 << 61, LAST_EPOCH + 1, 9, 1 << 41, status, partitions, -1, protocol, previous_id, 5, next_id
        )
        assert transaction_record(name, state, level) == (key, version.to_bytes(2) + encode(stored, version))


def test_malformed_and_later_records_are_skipped():
    key, value = transaction_record("a", TransactionMetadata(7, 3, 1_000, 5), 2)
    records = [(key, value[:size]) for size in range(len(value))]
    records += [
        (b"\0\1" + key[2:], value),
        (key[:3], value),
        (key, b"\0\2" + value[2:]),
        (key, value[:16] + b"\x09" + value[17:]),
    ]
    assert {read_transaction_record(record) for record in records} == {None}
