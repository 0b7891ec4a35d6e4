"""The requests of a transactional producer, for the library and the command line. Each script makes one attempt.

In transaction version 1 the client registers partitions and groups with the coordinator. In version 2 the brokers do,
and each transaction gets a new epoch. A broker tells the two apart by the version of each request.
Sources: KIP-98, KIP-360, KIP-447, KIP-890.
"""

from collections.abc import Iterable
from typing import Final

from rafka.client.errors import BrokerError, CommitFailed, check, known
from rafka.client.group.requests import STALE_MEMBER
from rafka.client.network.topology import Topology
from rafka.client.offsets import ConsumedOffsets
from rafka.client.script import Steps, call
from rafka.core.api.add_offsets_to_txn_request import AddOffsetsToTxnRequest
from rafka.core.api.add_offsets_to_txn_response import AddOffsetsToTxnResponse
from rafka.core.api.add_partitions_to_txn_request import AddPartitionsToTxnRequest, AddPartitionsToTxnTopic
from rafka.core.api.add_partitions_to_txn_response import AddPartitionsToTxnResponse
from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.end_txn_request import EndTxnRequest
from rafka.core.api.end_txn_response import EndTxnResponse
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.init_producer_id_response import InitProducerIdResponse
from rafka.core.api.txn_offset_commit_request import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from rafka.core.api.txn_offset_commit_response import TxnOffsetCommitResponse
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped

PRODUCE_V1: Final = 11
"""The last version of Produce that means transaction version 1. The next three are the same for their APIs."""
ADD_PARTITIONS_V1: Final = 3
OFFSET_COMMIT_V1: Final = 4
END_V1: Final = 4
FENCED_REASON: Final = "another producer has taken over this id, or a transaction has exceeded its timeout"
REASONS: Final[dict[int, str]] = {
    ErrorCode.PRODUCER_FENCED: FENCED_REASON,
    ErrorCode.INVALID_PRODUCER_EPOCH: FENCED_REASON,
    ErrorCode.INVALID_PRODUCER_ID_MAPPING: "the id was unused for longer than transactional.id.expiration.ms",
    ErrorCode.INVALID_TRANSACTION_TIMEOUT: "the timeout is above the broker's transaction.max.timeout.ms",
    ErrorCode.INVALID_TXN_STATE: "the transaction is not open any more; it may have exceeded its timeout",
}


class TransactionRequests:
    """Sends the requests of one transactional id, and keeps its producer id and epoch.

    The `node` argument of each method is the id's transaction coordinator.
    """

    def __init__(self, transactional_id: str, timeout_ms: int, version_max: int = 2) -> None:
        self.transactional_id = transactional_id
        self.producer_id = self.epoch = -1
        self.version = 1
        """The transaction version in use: 1 or 2."""
        self._timeout_ms = timeout_ms
        self._version_max = version_max

    @property
    def produce_version_max(self) -> int | None:
        """The highest version that a Produce request may have."""
        return self._limit(PRODUCE_V1)

    def initialize(self, node: int) -> Steps[None]:
        """Choose the transaction version and get a new epoch, which fences all earlier ones."""
        greeting = ApiVersionsRequest(client_software_name="rafka", client_software_version="unknown")
        versions = yield from call(greeting, ApiVersionsResponse, node=node)
        levels = {feature.name: feature.max_version_level for feature in versions.finalized_features}
        request = InitProducerIdRequest(
            transactional_id=self.transactional_id,
            transaction_timeout_ms=self._timeout_ms,
            producer_id=self.producer_id,
            producer_epoch=self.epoch,
        )
        response = yield from call(request, InitProducerIdResponse, node=node)
        self._check(response.error_code)
        self.producer_id, self.epoch = response.producer_id, response.producer_epoch
        self.version = max(1, min(levels.get("transaction.version", 0), self._version_max))

    def add_partitions(self, places: Iterable[tuple[str, int]], node: int) -> Steps[None]:
        """Register partitions before their first batch, in version 1."""
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.transactional_id,
            v3_and_below_producer_id=self.producer_id,
            v3_and_below_producer_epoch=self.epoch,
            v3_and_below_topics=[
                AddPartitionsToTxnTopic(name=name, partitions=indexes)
                for name, indexes in grouped(places).items()
            ],
        )
        response = yield from call(
            request, AddPartitionsToTxnResponse, node=node, version_max=ADD_PARTITIONS_V1
        )
        errors = [
            BrokerError(code, f"{topic.name}-{result.partition_index}", REASONS.get(code))
            for topic in response.results_by_topic_v3_and_below
            for result in topic.results_by_partition
            if (code := result.partition_error_code)
        ]
        if errors:
            # Prefer the real cause. OPERATION_NOT_ATTEMPTED only says that another partition has failed.
            raise min(errors, key=lambda error: error.code == ErrorCode.OPERATION_NOT_ATTEMPTED)

    def add_group(self, group_id: str, node: int) -> Steps[None]:
        """Register a group before its offsets, in version 1."""
        request = AddOffsetsToTxnRequest(
            transactional_id=self.transactional_id,
            producer_id=self.producer_id,
            producer_epoch=self.epoch,
            group_id=group_id,
        )
        self._check((yield from call(request, AddOffsetsToTxnResponse, node=node)).error_code)

    def commit_offsets(self, topology: Topology, consumed: ConsumedOffsets, group_node: int) -> Steps[None]:
        """Write offsets that take effect with the commit. Raises CommitFailed if the group has rebalanced."""
        topics: dict[str, TxnOffsetCommitRequestTopic] = {}
        for partition, (offset, epoch) in consumed.offsets.items():
            name, index = partition
            if name not in topics:
                topics[name] = TxnOffsetCommitRequestTopic(name=name, topic_id=topology.topic_id(name))
            topics[name].partitions.append(
                TxnOffsetCommitRequestPartition(
                    partition_index=index,
                    committed_offset=offset,
                    committed_leader_epoch=epoch,
                    committed_metadata=(consumed.metadata or {}).get(partition, ""),
                )
            )
        request = TxnOffsetCommitRequest(
            transactional_id=self.transactional_id,
            group_id=consumed.group_id,
            producer_id=self.producer_id,
            producer_epoch=self.epoch,
            generation_id_or_member_epoch=consumed.generation,
            member_id=consumed.member_id,
            group_instance_id=consumed.instance_id,
            topics=list(topics.values()),
        )
        version_max = self._limit(OFFSET_COMMIT_V1)
        response = yield from call(request, TxnOffsetCommitResponse, node=group_node, version_max=version_max)
        for code in (result.error_code for topic in response.topics for result in topic.partitions):
            if code in STALE_MEMBER or code == ErrorCode.STALE_MEMBER_EPOCH:
                raise CommitFailed(
                    f"the members of group {consumed.group_id} have changed: {ErrorCode(code).name}"
                )
            check(code, f"the offsets of group {consumed.group_id}", REASONS.get(code))

    def end(self, node: int, *, commits: bool) -> Steps[None]:
        """Commit or abort, and take over the epoch for the next transaction."""
        request = EndTxnRequest(
            transactional_id=self.transactional_id,
            producer_id=self.producer_id,
            producer_epoch=self.epoch,
            committed=commits,
        )
        response = yield from call(request, EndTxnResponse, node=node, version_max=self._limit(END_V1))
        self._check(response.error_code)
        if response.producer_id >= 0:
            self.producer_id, self.epoch = response.producer_id, response.producer_epoch

    def _limit(self, last_of_version_1: int) -> int | None:
        """Return the highest request version to use, or None for no limit."""
        return last_of_version_1 if self.version == 1 else None

    def _check(self, code: int) -> None:
        check(code, f"transactional id {self.transactional_id}", REASONS.get(code, known(code).name))
