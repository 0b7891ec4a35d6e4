"""Turns the response of a decision into an error response when its records could not be written.

Topics that a Metadata or FindCoordinator would have created do not exist; the client gets a retriable error.
"""

from collections.abc import Sequence
from typing import Protocol

from rafka.core.api import APIS
from rafka.core.api.alter_client_quotas_response import AlterClientQuotasResponse
from rafka.core.api.alter_configs_response import AlterConfigsResponse
from rafka.core.api.alter_user_scram_credentials_response import AlterUserScramCredentialsResponse
from rafka.core.api.create_acls_response import CreateAclsResponse
from rafka.core.api.create_partitions_response import CreatePartitionsResponse
from rafka.core.api.create_topics_response import CreatableTopicResult, CreateTopicsResponse
from rafka.core.api.delete_acls_response import DeleteAclsResponse
from rafka.core.api.delete_topics_response import DeleteTopicsResponse
from rafka.core.api.elect_leaders_response import ElectLeadersResponse
from rafka.core.api.find_coordinator_response import Coordinator, FindCoordinatorResponse
from rafka.core.api.incremental_alter_configs_response import IncrementalAlterConfigsResponse
from rafka.core.api.init_producer_id_response import InitProducerIdResponse
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.api_rules import ONE_ERROR, keys_with
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.topics.names import is_internal
from rafka.core.stored.topic_record import TopicRecord

_WITH_ONE_ERROR = keys_with(ONE_ERROR)
FULL = "The disk of the metadata log is full or fails; nothing was changed."
"""The message for KAFKA_STORAGE_ERROR."""


def not_controller(api_key: int) -> Message:
    """Return the answer to a request between brokers that came to a node that does not lead the quorum."""
    return _with_code(APIS[api_key].response(), ErrorCode.NOT_CONTROLLER)


def refused(body: object, records: Sequence[Message], code: ErrorCode) -> object:
    """Return the answer to a request whose records were not written, for the reason `code`."""
    match body:
        case MetadataResponse():
            lost = {record.name for record in records if isinstance(record, TopicRecord)}
            body.topics = [_absent(t.name, code) if t.name in lost else t for t in body.topics]
        case FindCoordinatorResponse():
            return _no_coordinator(body)
        case InitProducerIdResponse():
            # A producer without transactions treats every other error code as fatal.
            return InitProducerIdResponse(
                error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, producer_epoch=-1
            )
        case CreateTopicsResponse():
            body.topics = [_not_created(t, code) for t in body.topics]
        case DeleteTopicsResponse():
            for deleted in body.responses:
                deleted.error_code, deleted.error_message = _entry_error(deleted, code)
        case DeleteAclsResponse():
            for filter_result in body.filter_results:
                filter_result.error_code, filter_result.error_message, filter_result.matching_acls = (
                    code,
                    _message(code),
                    [],
                )
        case AlterUserScramCredentialsResponse() | CreatePartitionsResponse() | CreateAclsResponse():
            for extended in body.results:
                extended.error_code, extended.error_message = _entry_error(extended, code)
        case AlterConfigsResponse() | IncrementalAlterConfigsResponse():
            for altered in body.responses:
                altered.error_code, altered.error_message = _entry_error(altered, code)
        case AlterClientQuotasResponse():
            for entry in body.entries:
                entry.error_code, entry.error_message = _entry_error(entry, code)
        case ElectLeadersResponse():
            for topic in body.replica_election_results:
                for elected in topic.partition_result:
                    elected.error_code, elected.error_message = _entry_error(elected, code)
        case Message() if (key := getattr(body, "API_KEY", -1)) in _WITH_ONE_ERROR:
            return _with_code(APIS[key].response(), code)
        case _:
            pass
    return body


def _with_code(body: Message, code: ErrorCode) -> Message:
    body.error_code = code  # type: ignore[attr-defined]  # every answer that comes here has one
    return body


class _ResultEntry(Protocol):
    """An item of a response, with its own error."""

    error_code: int
    error_message: str | None


def _entry_error(result: _ResultEntry, code: ErrorCode) -> tuple[int, str | None]:
    """Return an item's error code and message; an earlier error of its own is kept."""
    return (result.error_code, result.error_message) if result.error_code else (code, _message(code))


def _message(code: ErrorCode) -> str | None:
    return FULL if code is ErrorCode.KAFKA_STORAGE_ERROR else None


def _absent(name: str | None, code: ErrorCode) -> MetadataResponseTopic:
    assert name is not None, "a created topic has a name"
    return MetadataResponseTopic(error_code=code, name=name, is_internal=is_internal(name))


def _not_created(result: CreatableTopicResult, code: ErrorCode) -> CreatableTopicResult:
    if result.error_code:
        return result
    return CreatableTopicResult(name=result.name, error_code=code, error_message=_message(code))


def _no_coordinator(body: FindCoordinatorResponse) -> FindCoordinatorResponse:
    code = ErrorCode.COORDINATOR_NOT_AVAILABLE
    coordinators = [
        Coordinator(key=coordinator.key, node_id=-1, host="", port=-1, error_code=code, error_message=None)
        for coordinator in body.coordinators
    ]
    if coordinators:  # batched versions report the error per key only
        return FindCoordinatorResponse(coordinators=coordinators)
    return FindCoordinatorResponse(error_code=code, error_message=None, node_id=-1, host="", port=-1)
