"""Error responses for forwarded requests that the active controller has not decided.

Source: `AbstractRequest.getErrorResponse` of Kafka's requests.
"""

from typing import Any

from rafka.core.api_rules import ONE_ERROR, RULES
from rafka.core.errors import ErrorCode
from rafka.core.message import Message


def unanswered(api_key: int, version: int, request: Any, code: ErrorCode) -> Message:
    """Return a response that reports `code` for every item of a request."""
    rule = RULES[api_key]
    response: Any = rule.api.response()
    if rule.has(ONE_ERROR):
        response.error_code = code
        if hasattr(response, "error_message"):
            response.error_message = None
    else:
        _PER_ITEM[rule.api.name](response, request, code)
    if rule.api.name == "ElectLeaders" and version > 0:
        response.error_code = code
    return response  # type: ignore[no-any-return]  # of the class that the key names


def _created(response: Any, request: Any, code: ErrorCode) -> None:
    from rafka.core.api.create_topics_response import CreatableTopicResult

    response.topics = [
        CreatableTopicResult(name=one.name, error_code=code, error_message=None) for one in request.topics
    ]


def _deleted(response: Any, request: Any, code: ErrorCode) -> None:
    from rafka.core.api.delete_topics_response import DeletableTopicResult

    response.responses = [DeletableTopicResult(name=name, error_code=code) for name in request.topic_names]
    response.responses += [
        DeletableTopicResult(name=one.name, topic_id=one.topic_id, error_code=code) for one in request.topics
    ]


def _extended(response: Any, request: Any, code: ErrorCode) -> None:
    from rafka.core.api.create_partitions_response import CreatePartitionsTopicResult

    response.results = [CreatePartitionsTopicResult(name=one.name, error_code=code) for one in request.topics]


def _altered(response: Any, request: Any, code: ErrorCode) -> None:
    from rafka.core.api.alter_configs_response import AlterConfigsResourceResponse as Whole
    from rafka.core.api.incremental_alter_configs_response import AlterConfigsResourceResponse as Incremental

    part = Incremental if "Incremental" in type(request).__name__ else Whole
    response.responses = [
        part(
            error_code=code,
            error_message=None,
            resource_type=one.resource_type,
            resource_name=one.resource_name,
        )
        for one in request.resources
    ]


def _quotas_altered(response: Any, request: Any, code: ErrorCode) -> None:
    from rafka.core.metadata.configs.client_quotas import alteration_result
    from rafka.core.metadata.decision import Refusal

    response.entries = [alteration_result(entry, Refusal(code)) for entry in request.entries]


def _elected(response: Any, request: Any, code: ErrorCode) -> None:
    from rafka.core.api.elect_leaders_response import PartitionResult, ReplicaElectionResult

    response.replica_election_results = [
        ReplicaElectionResult(
            topic=one.topic,
            partition_result=[
                PartitionResult(partition_id=index, error_code=code, error_message=None)
                for index in one.partitions
            ],
        )
        for one in request.topic_partitions or ()
    ]


_PER_ITEM = {
    "CreateTopics": _created,
    "DeleteTopics": _deleted,
    "AlterClientQuotas": _quotas_altered,
    "AlterConfigs": _altered,
    "CreatePartitions": _extended,
    "ElectLeaders": _elected,
    "IncrementalAlterConfigs": _altered,
}
