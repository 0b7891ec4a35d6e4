"""The rules of the APIs that describe, create and delete topics. Each function is an `AccessStep`.

A step takes a request or a response, and returns it without the parts that the client may not have. `access.require`
refuses the whole request. `access.withhold` removes the items that a check refuses, and adds their errors to the
response. `access.may` checks a right and reports the decision, while `access.holds` checks it silently.
`access.may_instead` accepts a right on the cluster in place of one on the topic.

A topic's *origins* are the topics that its data is derived from. A *fork* starts with the records of its parent
topic. An *erasure* removes the records of a key.
"""

from functools import partial
from typing import Any

from rafka.core.api.describe_topic_partitions_request import TopicRequest
from rafka.core.config.remote.tiering import FORK_OF
from rafka.core.errors import ErrorCode
from rafka.core.message.base import replaced
from rafka.core.metadata.decision import Refusal
from rafka.core.node.security.authorization import rights
from rafka.core.node.security.authorization.access import RequestAccess, RequestDeniedError
from rafka.core.node.security.authorization.holds import refusal_of_created_hold
from rafka.core.receipts.documents import ProofKind
from rafka.core.security.acl.model import AclOperation, ResourceType
from rafka.core.tenant.names import prefix_of, visible_name
from rafka.core.types import ZERO_UUID


def metadata(access: RequestAccess, body: Any) -> Any:
    """Withhold the topics that the client may not describe, and the missing ones that it may not create."""
    if not body.topics:
        return body
    by_id = [topic for topic in body.topics if topic.topic_id != ZERO_UUID]
    if access.request.api_version < 12 and (by_id or any(topic.name is None for topic in body.topics)):
        # Versions 10 and 11 can encode topic ids and null names, but must not use them.
        raise RequestDeniedError(Refusal(ErrorCode.INVALID_REQUEST))
    requested = {topic.topic_id: replaced(topic, name=None) for topic in by_id} or {
        topic.name: topic for topic in body.topics
    }
    creates = body.allow_auto_topic_creation and access.policy.settings.auto_create_topics_enable

    def check(topic: Any) -> Refusal | None:
        refusal = access.refusal(rights.DESCRIBE_TOPIC, topic)
        if refusal or by_id or not creates or topic.name in access.policy.image.topics:
            return refusal
        return _creation(access, topic)

    return access.withhold(replaced(body, topics=list(requested.values())), check)


def visible_metadata(access: RequestAccess, response: Any) -> Any:
    """Hide topics from a listing of all, and report the authorized operations."""
    request: Any = access.request.body
    if not request.topics:
        response = replaced(response, topics=access.visible(rights.DESCRIBE_TOPIC, response.topics))
    elif access.request.api_version == 0:  # to this version, a request without topics asks for all
        names = {topic.name for topic in request.topics} - {topic.name for topic in access.withheld}
        response = replaced(response, topics=[topic for topic in response.topics if topic.name in names])
    if request.with_protections:
        # The readers of a topic learn all its origins, because the console needs them to apply their masks.
        topics = [
            _with_visible_origins(access, topic)
            if topic.origins and not access.holds(rights.READ_TOPIC, topic.name)
            else topic
            for topic in response.topics
        ]
        response = replaced(response, topics=topics)
    return topic_operations(access, response) if request.include_topic_authorized_operations else response


def _with_visible_origins(access: RequestAccess, topic: Any) -> Any:
    prefix = prefix_of(topic.name)
    origins = [
        name for name in topic.origins if access.holds(rights.DESCRIBE_TOPIC, prefix + visible_name(name))
    ]
    return replaced(topic, origins=origins)


def topic_operations(access: RequestAccess, response: Any) -> Any:
    """Report the authorized operations of each topic."""
    # Kafka does not report that Delete on the cluster allows deleting each topic. Rafka's operations need to know.
    may_delete_all = getattr(access.request.body, "with_protections", False) and access.holds(
        rights.DELETE_CLUSTER
    )
    through_cluster = may_delete_all << AclOperation.DELETE
    topics = [
        replaced(
            topic,
            topic_authorized_operations=access.operations(ResourceType.TOPIC, topic.name or "")
            | through_cluster,
        )
        for topic in response.topics
    ]
    return replaced(response, topics=topics)


def describe_partitions(access: RequestAccess, body: Any) -> Any:
    """Name the visible topics in the request, so that neither a page's size nor its cursor reveals a hidden topic."""
    cursor, requested_names = body.cursor, {topic.name for topic in body.topics}
    if cursor is not None and (
        cursor.partition_index < 0 or (requested_names and cursor.topic_name not in requested_names)
    ):
        raise RequestDeniedError(Refusal(ErrorCode.INVALID_REQUEST))
    first = "" if cursor is None else cursor.topic_name
    topics = [
        TopicRequest(name=name)
        for name in sorted(requested_names or access.policy.image.topics)
        if name >= first
    ]
    if requested_names:
        body = access.withhold(replaced(body, topics=topics), partial(access.refusal, rights.DESCRIBE_TOPIC))
    else:
        body = replaced(body, topics=access.visible(rights.DESCRIBE_TOPIC, topics))
    if not body.topics:
        return None
    return body if body.topics[0].name == first else replaced(body, cursor=None)


def create(access: RequestAccess, body: Any) -> Any:
    """Withhold the topics that the client may not create, and the forks of those that it may not read."""

    def check(topic: Any) -> Refusal | None:
        parents = [
            prefix_of(topic.name) + (config.value or "") for config in topic.configs if config.name == FORK_OF
        ]
        refusals = (access.refusal(rights.READ_TOPIC, name) for name in parents)
        return (
            _creation(access, topic)
            or next(filter(None, refusals), None)
            or refusal_of_created_hold(access, topic.configs)
        )

    if any(topic.origins for topic in body.topics):
        body = replaced(body, topics=[_with_visible_origins(access, topic) for topic in body.topics])
    return access.withhold(body, check)


def _creation(access: RequestAccess, topic: Any) -> Refusal | None:
    is_allowed = access.may_instead(rights.CREATE_CLUSTER, rights.CREATE_TOPIC, topic.name)
    return None if is_allowed else rights.CREATE_TOPIC.refusal


def hide_created_configs(access: RequestAccess, response: Any) -> Any:
    """Show the settings of a new topic only to a client that may describe them (KIP-525)."""
    code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
    topics = [
        topic
        if topic.error_code or access.holds(rights.DESCRIBE_TOPIC_CONFIGS, topic.name)
        else replaced(
            topic, topic_config_error_code=code, num_partitions=-1, replication_factor=-1, configs=[]
        )
        for topic in response.topics
    ]
    return replaced(response, topics=topics)


def delete(access: RequestAccess, body: Any) -> Any:
    """Withhold the topics that the client may not delete. With Describe it learns their names and existence."""

    def check(topic: Any) -> Refusal | None:
        is_named = isinstance(topic, str) or topic.name is not None
        has_id = getattr(topic, "topic_id", ZERO_UUID) != ZERO_UUID
        if is_named == has_id:
            return Refusal(ErrorCode.INVALID_REQUEST, "A topic needs either a name or an id.")
        name = access.name_of(topic)
        if name is None:
            return Refusal(ErrorCode.UNKNOWN_TOPIC_ID)
        is_allowed = access.may_instead(rights.DELETE_CLUSTER, rights.DELETE_TOPIC, name)
        is_visible = access.holds(rights.DELETE_CLUSTER) or access.holds(rights.DESCRIBE_TOPIC, name)
        if not is_visible:
            return access.refusal(rights.DESCRIBE_TOPIC, name) if is_allowed else rights.DELETE_TOPIC.refusal
        if is_allowed:
            return None
        exists = name in access.policy.image.topics
        return rights.DELETE_TOPIC.refusal if exists else Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

    body = access.withhold(body, check)
    for result in access.visible(rights.DESCRIBE_TOPIC, access.withheld):
        result.name = result.name or access.name_of(result)
    return body


def list_offsets(access: RequestAccess, body: Any) -> Any:
    """Serve a follower for every topic, and a consumer for those that it may describe."""
    if body.replica_id < 0:
        return access.withhold(body, lambda topic: access.refusal(rights.DESCRIBE_TOPIC, topic))
    return access.withhold(body, lambda topic: _replica_refusal(access, topic.name))


def hide_producers(access: RequestAccess, response: Any) -> Any:
    """Give the producer state that comes with a log's start offset to brokers only."""
    for topic in response.topics:
        for result in topic.partitions:
            if result.producer_snapshot and not access.holds(rights.CLUSTER_ACTION):
                result.producer_snapshot = b""
    return response


def leader_epochs(access: RequestAccess, body: Any) -> Any:
    """Serve a follower for every topic, and a consumer for those that it may describe."""
    return access.withhold(body, lambda topic: _replica_refusal(access, topic.topic))


def _replica_refusal(access: RequestAccess, topic: str) -> Refusal | None:
    is_allowed = access.may_instead(rights.CLUSTER_ACTION, rights.DESCRIBE_TOPIC, topic)
    return None if is_allowed else rights.DESCRIBE_TOPIC.refusal


def erase(access: RequestAccess, body: Any) -> Any:
    """Require Delete on the topic. Only brokers report on the object store."""
    if body.stored_partition >= 0:
        access.require(rights.CLUSTER_ACTION)
    else:
        access.require(rights.DELETE_TOPIC, body.topic)
    return body


def describe_erasures(access: RequestAccess, body: Any) -> Any:
    """Require Describe on the topic, or Read for the list of erasures, from which the erased keys could be guessed."""
    access.require(rights.DESCRIBE_TOPIC if body.list_from < 0 else rights.READ_TOPIC, body.topic)
    return body


def producers_or_proof(access: RequestAccess, body: Any) -> Any:
    """Authorize DescribeProducers, which also carries Rafka's requests for receipts and proofs.

    It requires Read on the topic, but Write is enough for a proof that does not include the record. Only brokers
    may ask for a replica's hash tree.
    """
    if body.proof_kind == ProofKind.REPLICA:
        access.require(rights.CLUSTER_ACTION)
        return body
    if body.proof_kind == ProofKind.INCIDENTS:
        access.require(rights.DESCRIBE_CLUSTER)

    def check(topic: Any) -> Refusal | None:
        is_for_writer = body.proof_kind and not body.proof_with_record
        only_writes = (
            is_for_writer
            and not access.holds(rights.READ_TOPIC, topic.name)
            and access.holds(rights.WRITE_TOPIC, topic.name)
        )
        return access.refusal(rights.WRITE_TOPIC if only_writes else rights.READ_TOPIC, topic)

    return access.withhold(body, check)


def visible_history(access: RequestAccess, response: Any) -> Any:
    """Show a group's events with Describe on it, and a record's writer with DescribeConfigs on the topic."""
    if not response.history:
        return response
    body: Any = access.request.body
    events = [
        event
        for event in response.history
        if not event.group_id or access.holds(rights.DESCRIBE_GROUP, event.group_id)
    ]
    if all(access.holds(rights.DESCRIBE_TOPIC_CONFIGS, topic.name) for topic in body.topics):
        return replaced(response, history=events)
    blank = dict.fromkeys(("client_id", "principal", "client_host", "client_software"), "")
    events = [event if event.group_id else replaced(event, **blank) for event in events]
    return replaced(response, history=events, is_writer_hidden=True)
