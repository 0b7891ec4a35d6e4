"""The five APIs of the share coordinator: initialize, read, write, delete and summarize the state of share
partitions.

All five have the same shape: a group, its topics, and an entry for each partition. `StateApi` lets the same code
build and read the messages of any of them.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

from rafka.core.api import delete_share_group_state_request as delete_request
from rafka.core.api import delete_share_group_state_response as delete_response
from rafka.core.api import initialize_share_group_state_request as initialize_request
from rafka.core.api import initialize_share_group_state_response as initialize_response
from rafka.core.api import read_share_group_state_request as read_request
from rafka.core.api import read_share_group_state_response as read_response
from rafka.core.api import read_share_group_state_summary_request as summarize_request
from rafka.core.api import read_share_group_state_summary_response as summarize_response
from rafka.core.api import write_share_group_state_request as write_request
from rafka.core.api import write_share_group_state_response as write_response
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.shape import value
from rafka.core.share.state import SharePartitionKey
from rafka.core.types import Uuid, uuid_text

RETRIABLE_STATE_ERRORS: Final = (
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,  # the coordinator's metadata may be behind
)

StateEntry = tuple[Uuid, Any]
"""A topic id, and the `PartitionData` of a request or the `PartitionResult` of a response."""


@value
class StateApi:
    """The message classes of one API."""

    request_class: Callable[..., Message]
    request_topic: Callable[..., Message]
    response_class: Callable[..., Message]
    response_topic: Callable[..., Message]
    result: Callable[..., Message]

    def request(self, group_id: str, entries: Iterable[StateEntry]) -> Message:
        """Build a request."""
        topics = [
            self.request_topic(topic_id=topic_id, partitions=partitions)
            for topic_id, partitions in grouped(entries).items()
        ]
        return self.request_class(group_id=group_id, topics=topics)

    def response(self, entries: Iterable[StateEntry]) -> Message:
        """Build a response."""
        topics = [
            self.response_topic(topic_id=topic_id, partitions=partitions)
            for topic_id, partitions in grouped(entries).items()
        ]
        return self.response_class(results=topics)

    def error_response(self, entries: Iterable[StateEntry], code: ErrorCode) -> Message:
        """Build a response with one error for all the partitions of these entries."""
        return self.response(
            (topic_id, self.result(partition=entry.partition, error_code=code)) for topic_id, entry in entries
        )


INITIALIZE_STATE: Final = StateApi(
    initialize_request.InitializeShareGroupStateRequest,
    initialize_request.InitializeStateData,
    initialize_response.InitializeShareGroupStateResponse,
    initialize_response.InitializeStateResult,
    initialize_response.PartitionResult,
)
READ_STATE: Final = StateApi(
    read_request.ReadShareGroupStateRequest,
    read_request.ReadStateData,
    read_response.ReadShareGroupStateResponse,
    read_response.ReadStateResult,
    read_response.PartitionResult,
)
WRITE_STATE: Final = StateApi(
    write_request.WriteShareGroupStateRequest,
    write_request.WriteStateData,
    write_response.WriteShareGroupStateResponse,
    write_response.WriteStateResult,
    write_response.PartitionResult,
)
DELETE_STATE: Final = StateApi(
    delete_request.DeleteShareGroupStateRequest,
    delete_request.DeleteStateData,
    delete_response.DeleteShareGroupStateResponse,
    delete_response.DeleteStateResult,
    delete_response.PartitionResult,
)
SUMMARIZE_STATE: Final = StateApi(
    summarize_request.ReadShareGroupStateSummaryRequest,
    summarize_request.ReadStateSummaryData,
    summarize_response.ReadShareGroupStateSummaryResponse,
    summarize_response.ReadStateSummaryResult,
    summarize_response.PartitionResult,
)
_BY_CLASS: Final[dict[object, StateApi]] = {
    message_class: api
    for api in (INITIALIZE_STATE, READ_STATE, WRITE_STATE, DELETE_STATE, SUMMARIZE_STATE)
    for message_class in (api.request_class, api.response_class)
}


def state_api_of(message: object) -> StateApi:
    """Return the API of a request or a response."""
    return _BY_CLASS[type(message)]


def state_entries(message: Any) -> list[StateEntry]:
    """Return the entries of a request or a response."""
    topics = message.topics if type(message) is state_api_of(message).request_class else message.results
    return [(topic.topic_id, partition) for topic in topics for partition in topic.partitions]


def coordinator_key(key: SharePartitionKey) -> str:
    """Return the key by which FindCoordinator locates a share partition's state."""
    return f"{key.group_id}:{uuid_text(key.topic_id)}:{key.partition}"
