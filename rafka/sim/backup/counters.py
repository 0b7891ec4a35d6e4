"""Scripted producers whose n-th record has offset n, so that a restore point can be judged without a history."""

from typing import Final

import attrs

from rafka.core.api.delete_records_request import (
    DeleteRecordsPartition,
    DeleteRecordsRequest,
    DeleteRecordsTopic,
)
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.offset_commit_request import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.config.remote.tiering import IS_TIERED
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.schema_id import SCHEMAS_TOPIC
from rafka.sim.clients.broker_route import RETRY_MS, BrokerRoute
from rafka.sim.clients.scripted_client import Wait, WorkloadScript
from rafka.sim.random_streams import RandomStream

READ, KEYED, TIERED, TRIMMED, UNCLEAN = "read", "keyed", "tiered", "trimmed", "unclean"
GROUP: Final = "reader"
"""It commits each record of READ. The n-th of those follows the n-th of the schemas' topic."""
TOPICS: Final[dict[str, dict[str, str]]] = {
    SCHEMAS_TOPIC: {},
    READ: {},
    KEYED: {
        "cleanup.policy": "compact",
        "min.cleanable.dirty.ratio": "0",
        "delete.retention.ms": "100",
        "segment.ms": "100",
    },
    TIERED: {IS_TIERED: "true", "local.retention.bytes": "1", "segment.ms": "200"},
    TRIMMED: {},
    UNCLEAN: {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"},
}
"""UNCLEAN may lose records, so its offsets are not its numbers."""
_FUTURE_MS: Final = 1 << 42
"""A restart could forget a producer whose records are old, and its retry would then be stored twice."""


def counted(number: int) -> tuple[bytes, bytes | None]:
    """Return the key and value of a record. A few keys recur, and each of the others is deleted once."""
    if number % 3 == 0:
        return b"often-%d" % (number % 4), b"%d" % number
    return (b"once-%d" % number, b"%d" % number) if number % 3 == 1 else (b"once-%d" % (number - 7), None)


@attrs.define(eq=False)
class Counters:
    """acknowledged: the records of each topic. deleted_below: the highest start that TRIMMED was asked for."""

    acknowledged: dict[str, int] = attrs.field(factory=lambda: dict.fromkeys(TOPICS, 0))
    has_offset: bool = False
    deleted_below: int = 0
    rest_ms: int = 0
    is_over: bool = False

    def count(
        self, topics: list[str], _name: str, route: BrokerRoute, chance: RandomStream
    ) -> WorkloadScript:
        """Write the next record to each of some topics in turn, until the counting is over."""
        producer_id = -1
        while producer_id < 0 and not self.is_over:
            granted = yield from route.ask(InitProducerIdRequest(transactional_id=None))
            producer_id = granted.producer_id if granted and not granted.error_code else -1
            yield Wait(RETRY_MS)
        while not self.is_over:
            for topic in topics:
                yield from self._append(route, topic, -1 if topic == UNCLEAN else producer_id)
            if READ in topics:
                yield from self._commit(route)
            if TRIMMED in topics and chance.happens(0.2):
                yield from self._trim(route, self.acknowledged[TRIMMED] - chance.below(8))
            yield Wait(chance.one_of(0, 5, RETRY_MS) + self.rest_ms)

    def _append(self, route: BrokerRoute, topic: str, producer_id: int) -> WorkloadScript:
        number, is_plain = self.acknowledged[topic], producer_id < 0
        batch = build_batch(
            [Record(*counted(number))],
            timestamp=_FUTURE_MS + 70 * number,
            producer_id=producer_id,
            producer_epoch=-1 if is_plain else 0,
            base_sequence=-1 if is_plain else number,
        )
        data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(records=batch)])
        while not self.is_over:
            if (yield from route.to_leader(topic, 0)):
                response = yield from route.ask(
                    ProduceRequest(acks=-1, timeout_ms=600, topic_data=[data]), 12
                )
                if response and not response.responses[0].partition_responses[0].error_code:
                    self.acknowledged[topic] += not self.is_over
                    return
                yield Wait(RETRY_MS)

    def _commit(self, route: BrokerRoute) -> WorkloadScript:
        offset = self.acknowledged[READ]
        partitions = [OffsetCommitRequestPartition(committed_offset=offset)]
        request = OffsetCommitRequest(
            group_id=GROUP, topics=[OffsetCommitRequestTopic(name=READ, partitions=partitions)]
        )
        if (yield from route.to_coordinator(GROUP)) and not self.is_over:
            response = yield from route.ask(request, 8)
            self.has_offset |= bool(response) and not response.topics[0].partitions[0].error_code

    def _trim(self, route: BrokerRoute, offset: int) -> WorkloadScript:
        if offset > 0 and (yield from route.to_leader(TRIMMED, 0)) and not self.is_over:
            self.deleted_below = max(self.deleted_below, offset)
            wanted = DeleteRecordsTopic(name=TRIMMED, partitions=[DeleteRecordsPartition(offset=offset)])
            yield from route.ask(DeleteRecordsRequest(topics=[wanted], timeout_ms=100))
