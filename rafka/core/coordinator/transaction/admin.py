"""DescribeTransactions and ListTransactions (KIP-664, KIP-994, KIP-1152).

A shard holds the transactional ids of one partition of __transaction_state. Each shard lists its own ids, and the
broker merges the listings.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from rafka.core.api import describe_transactions_response as described
from rafka.core.api import list_transactions_response as listed
from rafka.core.api.list_transactions_request import ListTransactionsRequest
from rafka.core.coordinator.transaction.metadata import (
    TransactionMetadata,
    TransactionStatus,
)
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped

PATTERN_WORK_MAX: Final = 100_000
"""The work limit for matching a ListTransactions pattern.

A usual pattern needs a few thousand steps for any number of ids. A pattern that defeats the matcher's cache is
refused.
"""
_NAMES: Final = [status.name.title().replace("_", "") for status in TransactionStatus]
"""Kafka's name of each transaction state, such as PrepareCommit, indexed by the state's number."""


def describe_transactions(
    ids: Sequence[str],
    states: Mapping[str, TransactionMetadata],
    absent: ErrorCode = ErrorCode.TRANSACTIONAL_ID_NOT_FOUND,
) -> described.DescribeTransactionsResponse:
    """Describe each transactional id once. An id without a state gets the error `absent`."""
    return described.DescribeTransactionsResponse(
        transaction_states=[
            _describe(transactional_id, states.get(transactional_id), absent)
            for transactional_id in dict.fromkeys(ids)
        ]
    )


def _describe(
    transactional_id: str, state: TransactionMetadata | None, absent: ErrorCode
) -> described.TransactionState:
    if state is None:
        code = absent if transactional_id else ErrorCode.INVALID_REQUEST
        return described.TransactionState(transactional_id=transactional_id, error_code=code)
    return described.TransactionState(
        transactional_id=transactional_id,
        transaction_state=_NAMES[state.status],
        transaction_timeout_ms=state.timeout_ms,
        transaction_start_time_ms=state.started_ms,
        producer_id=state.producer_id,
        producer_epoch=state.epoch,
        topics=[
            described.TopicData(topic=topic, partitions=indexes)
            for topic, indexes in grouped(state.partitions).items()
        ],
    )


def list_transactions(
    request: ListTransactionsRequest, states: Mapping[str, TransactionMetadata], now_ms: int
) -> listed.ListTransactionsResponse:
    """List the ids of one shard that pass the duration filter. `merge_listings` applies the other filters."""
    return listed.ListTransactionsResponse(
        transaction_states=[
            listed.TransactionState(
                transactional_id=transactional_id,
                producer_id=state.producer_id,
                transaction_state=_NAMES[state.status],
            )
            for transactional_id, state in states.items()
            if request.duration_filter < 0 or now_ms - state.started_ms > request.duration_filter
        ]
    )


def merge_listings(
    request: ListTransactionsRequest, parts: Sequence[listed.ListTransactionsResponse]
) -> listed.ListTransactionsResponse:
    """Join and filter the listings of a broker's shards."""
    for part in parts:
        if part.error_code:
            return part
    state_names = dict.fromkeys(request.state_filters)
    producer_ids = set(request.producer_id_filters)
    matches = [
        transaction
        for part in parts
        for transaction in part.transaction_states
        if (not state_names or transaction.transaction_state in state_names)
        and (not producer_ids or transaction.producer_id in producer_ids)
    ]
    if request.transactional_id_pattern:
        from rafka.core.regex.pattern import Pattern, PatternError

        try:
            pattern = Pattern(request.transactional_id_pattern)
            matches = [
                transaction
                for transaction in matches
                if pattern.fullmatch(transaction.transactional_id, PATTERN_WORK_MAX)
            ]
        except PatternError:
            return listed.ListTransactionsResponse(error_code=ErrorCode.INVALID_REGULAR_EXPRESSION)
    unknown = [name for name in state_names if name not in _NAMES]
    return listed.ListTransactionsResponse(unknown_state_filters=unknown, transaction_states=matches)
