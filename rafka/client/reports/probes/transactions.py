"""The transactions that hold up read_committed consumers: those that cannot finish, and those that nobody will end."""

from collections.abc import Mapping

from rafka.client.errors import ClientError, NotAuthorized
from rafka.client.offsets import READ_COMMITTED, TopicPartition
from rafka.client.reports.probes.leaders import log_ends
from rafka.client.reports.probes.prober import BrokerProber, impatient
from rafka.client.reports.transactions import (
    ENDING,
    ActiveProducer,
    TransactionDescription,
    describe_on,
    describe_producers,
    hanging_among,
    require_all_ids,
)
from rafka.client.script import Steps
from rafka.core.api.list_transactions_request import ListTransactionsRequest
from rafka.core.api.list_transactions_response import ListTransactionsResponse
from rafka.core.errors import ErrorCode

HANGING = "hanging transactions"

Ending = dict[tuple[str, int, int | None], TransactionDescription]
"""By id, producer epoch and start, which tell a transaction from the next one of the same id."""


def ending_transactions(prober: BrokerProber) -> Steps[tuple[Ending, set[int]]]:
    """Return the transactions that are decided but not complete, and the coordinators that are still loading."""
    request = ListTransactionsRequest(state_filters=list(ENDING))
    responses = yield from prober.ask(dict.fromkeys(prober.brokers, request), ListTransactionsResponse)
    ending: Ending = {}
    for node, response in responses.items():
        names = [transaction.transactional_id for transaction in response.transaction_states]
        try:
            described = yield from impatient(describe_on(node, names))
        except ClientError:  # the coordinator has moved or died since, so its successor takes these up
            continue
        for transaction in described.values():
            if transaction.state in ENDING:
                ending[transaction.transactional_id, transaction.producer_epoch, transaction.started_ms] = (
                    transaction
                )
    loading = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    return ending, {node for node, response in responses.items() if response.error_code == loading}


def hanging_below(prober: BrokerProber, ends: Mapping[TopicPartition, int]) -> Steps[list[ActiveProducer]]:
    """Return the hanging transactions. Only a partition whose last stable offset is below its end can have one."""
    stable, _ = yield from log_ends(prober, ends, READ_COMMITTED)
    held = sorted(partition for partition, offset in stable.items() if offset < ends[partition])
    if not held:
        return []
    if prober.silent:
        prober.unchecked[HANGING] = "a broker that may be their coordinator does not answer"
        return []
    # `what` and `right` follow the steps, so that a refusal names the check that failed and the missing ACL.
    what, right = "stuck and hanging transactions", "Describe on all transactional ids"
    try:
        yield from impatient(require_all_ids(prober.brokers[0]))
        what, right = HANGING, "Read on a topic with an open transaction"
        producers = yield from impatient(describe_producers(prober.topology, held))
        return (yield from impatient(hanging_among(prober.topology, producers)))
    except NotAuthorized:
        prober.unchecked[what] = f"this user lacks {right}"
    except ClientError as error:
        prober.unchecked[HANGING] = str(error)
    return []
