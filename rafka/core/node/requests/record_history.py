"""Answers a request for the history of one record: the events that this broker remembers about it.

A client asks for it with Rafka's own tagged fields in DescribeProducers.
"""

from typing import Final

from rafka.core.api.describe_producers_request import DescribeProducersRequest
from rafka.core.api.describe_producers_response import DescribeProducersResponse, HistoryEvent
from rafka.core.client_identity import ClientIdentity
from rafka.core.history.store import HistoryActor, RememberedEvent
from rafka.core.metadata.topics.names import INTERNAL_TOPICS
from rafka.core.node.partitions import Partitions
from rafka.core.tenant.names import prefix_of_principal, visible_principal

EVENTS_MAX: Final = 1000


def record_history(
    request: DescribeProducersRequest, partitions: Partitions, client: ClientIdentity
) -> DescribeProducersResponse:
    """Answer for the request's first partition. Brokers write internal topics without leaving a history."""
    response = DescribeProducersResponse(history_bytes=partitions.history.bytes_max)
    topic = request.topics[0] if request.topics else None
    if topic is None or not topic.partition_indexes or topic.name in INTERNAL_TOPICS:
        return response
    partition = partitions.find(topic.name, topic.partition_indexes[0])
    if partition is not None and request.history_offset < partition.log.log_end_offset:
        events = partitions.history.events(partition.log, request.history_epoch, request.history_offset)
        response.history = [_message(event, client.tenant) for event in events[:EVENTS_MAX]]
    return response


def _message(event: RememberedEvent, tenant: str) -> HistoryEvent:
    """Convert an event for the response. A tenant sees only its own clients, and those that act in a group."""
    actor = event.actor or HistoryActor()
    if tenant and not actor.group_id and prefix_of_principal(actor.principal) != tenant:
        actor = HistoryActor()
    return HistoryEvent(
        kind=event.kind,
        time_us=event.time_us,
        number=event.number,
        group_id=actor.group_id,
        client_id=actor.name,
        principal=visible_principal(actor.principal) if tenant else actor.principal,
        client_host=actor.host,
        client_software=actor.software,
    )
