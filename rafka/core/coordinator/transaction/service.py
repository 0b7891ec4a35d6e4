"""The transaction coordinator as the coordinator runtime sees it: its topic, and the routing of its requests.

The runtime keeps one *shard* (`shard.py`) for each partition of __transaction_state that this broker leads. It asks
this service which shards a request concerns, and how to merge their responses.
"""

from collections.abc import Sequence
from typing import Any

from rafka.core.api.add_partitions_to_txn_request import AddPartitionsToTxnRequest
from rafka.core.api.add_partitions_to_txn_response import AddPartitionsToTxnResponse
from rafka.core.api.describe_transactions_request import DescribeTransactionsRequest
from rafka.core.api.describe_transactions_response import DescribeTransactionsResponse
from rafka.core.api.list_transactions_request import ListTransactionsRequest
from rafka.core.api.list_transactions_response import ListTransactionsResponse
from rafka.core.config.settings import Settings
from rafka.core.coordinator.group.partitioner import partition_for
from rafka.core.coordinator.shard import ShardPartition
from rafka.core.coordinator.transaction import admin, requests
from rafka.core.coordinator.transaction.shard import TransactionCounts, TransactionSettings, TransactionShard
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.expiry_clock import ExpiryClock
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.names import TRANSACTION_STATE


class TransactionCoordinatorService:
    """The `Coordinator` of __transaction_state."""

    topic = TRANSACTION_STATE
    name = "transactions"
    write_timeout_ms = 5_000

    def __init__(self, settings: Settings, image: Image, expiry_clock: ExpiryClock) -> None:
        self.counts = TransactionCounts()
        self._image = image
        self._expiry_clock = expiry_clock
        self._settings = TransactionSettings(
            timeout_ms_max=settings.number("transaction.max.timeout.ms"),
            abort_check_ms=settings.number("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
            id_expiration_ms=settings.number("transactional.id.expiration.ms"),
            expiry_check_ms=settings.number("transaction.remove.expired.transaction.cleanup.interval.ms"),
        )

    def new_shard(self, partition: ShardPartition) -> TransactionShard:
        """Create a shard without transactional ids."""
        return TransactionShard(self._settings, self._image, partition, self.counts, self._expiry_clock)

    def split(self, event: Requested, partition_count: int) -> list[tuple[int, object]]:
        """Split a request by the partitions of its ids, and a broker's request into its transactions."""
        body = event.body
        if isinstance(body, DescribeTransactionsRequest):
            by_index: dict[int, list[str]] = {}
            for transactional_id in body.transactional_ids:
                by_index.setdefault(partition_for(transactional_id, partition_count), []).append(
                    transactional_id
                )
            return [
                (index, DescribeTransactionsRequest(transactional_ids=ids)) for index, ids in by_index.items()
            ]
        if isinstance(body, AddPartitionsToTxnRequest) and requests.is_from_broker(event):
            return [
                (
                    partition_for(transaction.transactional_id, partition_count),
                    AddPartitionsToTxnRequest(transactions=[transaction]),
                )
                for transaction in body.transactions
            ]
        return [(partition_for(requests.transactional_id_of(event), partition_count), body)]

    def merge(self, request: object, responses: Sequence[Any]) -> object:
        """Concatenate the transactions of several responses."""
        # ListTransactions is not split: the runtime sends it to every local shard (`broadcast`).
        if isinstance(request, ListTransactionsRequest):
            return admin.merge_listings(request, responses)
        if isinstance(request, DescribeTransactionsRequest):
            states = {
                state.transactional_id: state for part in responses for state in part.transaction_states
            }
            return DescribeTransactionsResponse(
                transaction_states=[
                    states[transactional_id] for transactional_id in dict.fromkeys(request.transactional_ids)
                ]
            )
        results = [result for part in responses for result in part.results_by_transaction]
        return AddPartitionsToTxnResponse(results_by_transaction=results)

    def needs_stable_read(self, request: object) -> bool:
        """Return whether a request must wait until the shard's pending writes are committed.

        It never must, because a shard itself holds a request back behind the pending write of the same
        transactional id.
        """
        del request
        return False

    def reveals_pending_writes(self, response: object) -> bool:
        """Return whether a response may show uncommitted state. None does, because a shard shows only committed
        states.
        """
        del response
        return False

    def unavailable_response(self, event: Requested, code: ErrorCode) -> object:
        """Return the error response to a request that reached no shard."""
        body = event.body
        if isinstance(body, ListTransactionsRequest):
            return ListTransactionsResponse(error_code=code)
        if isinstance(body, DescribeTransactionsRequest):
            return admin.describe_transactions(body.transactional_ids, {}, code)
        if not requests.is_from_broker(event):
            return requests.response_to(event, code)
        # Split the request into its transactions. The shards do not matter here, so any partition count will do.
        parts = [
            Requested(event.conn, event.correlation, event.api_key, event.api_version, None, part)
            for _, part in self.split(event, 1)
        ]
        return self.merge(body, [requests.response_to(part, code) for part in parts])

    def failed_response(self, response: object, code: ErrorCode) -> object:
        """Return the error response after a failed write."""
        return requests.with_write_error(response, code)
