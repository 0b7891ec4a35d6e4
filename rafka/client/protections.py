"""Scripts that create derived topics, and that look up the protections of topics and the user's permissions.

A derived topic holds the data of other topics, its origins (`core/metadata/topics/origins.py`). Apache Kafka
ignores origins, and reports no protections. So would a Rafka that is too old, which is therefore refused.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from rafka.client.capabilities import ask_is_rafka
from rafka.client.errors import NotAuthorized, check
from rafka.client.group.requests import find_coordinator
from rafka.client.network.topology import Topology, metadata_request
from rafka.client.safety import UnsafeChange, refuse
from rafka.client.script import Steps, call
from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_cluster_response import DescribeClusterResponse
from rafka.core.api.describe_groups_request import DescribeGroupsRequest
from rafka.core.api.describe_groups_response import DescribeGroupsResponse
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.errors import ErrorCode
from rafka.core.security.acl.model import AclOperation, is_allowed
from rafka.core.tenant.names import prefix_of

_TIMEOUT_MS: Final = 30_000
_DESCRIBES_ANY_GROUP: Final = 5
"""The last version of DescribeGroups that answers without an error for a missing group, or one of another type."""


class TopicProtections(NamedTuple):
    """What protects one topic, and where its data comes from."""

    origins: Sequence[str]
    is_encrypted: bool
    is_preserved: bool
    """Whether a legal hold keeps the topic from being deleted."""


def create_derived_topic(
    name: str,
    origins: Iterable[str],
    partitions: int,
    settings: Mapping[str, str],
    *,
    replicas: int = -1,
    validate_only: bool = False,
) -> Steps[None]:
    """Create a topic for the data of `origins`, which inherits their encryption key and their masks."""
    yield from ask_is_rafka()
    wanted = CreatableTopic(
        name=name,
        num_partitions=partitions,
        replication_factor=replicas,
        configs=[CreatableTopicConfig(name=key, value=text) for key, text in settings.items()],
        origins=list(origins),
    )
    request = CreateTopicsRequest(topics=[wanted], timeout_ms=_TIMEOUT_MS, validate_only=validate_only)
    (result,) = (yield from call(request, CreateTopicsResponse)).topics
    check(result.error_code, name, result.error_message)


def look_up_protections(
    _topology: Topology, names: Iterable[str] | None
) -> Steps[dict[str, TopicProtections]]:
    """Return the protections of those topics that exist and may be described. None stands for all topics."""
    yield from ask_is_rafka()
    request = metadata_request(names)
    request.with_protections = True
    response = yield from call(request, MetadataResponse)
    check(response.error_code, "the metadata")
    return protections_in(response.topics)


def protections_in(topics: Iterable[MetadataResponseTopic]) -> dict[str, TopicProtections]:
    """Return the protections in the response to a Metadata request that has asked for them."""
    return {
        topic.name: TopicProtections(
            [prefix_of(topic.name) + origin for origin in topic.origins],
            topic.is_encrypted,
            topic.is_preserved,
        )
        for topic in topics
        if topic.name and not topic.error_code
    }


def need_topic_permissions(
    _topology: Topology, names: Sequence[str], *operations: AclOperation
) -> Steps[None]:
    """Raise NotAuthorized if the user is known to lack an operation on one of some topics, which need not exist."""
    request = metadata_request(names)
    request.include_topic_authorized_operations = request.with_protections = True
    for topic in (yield from call(request, MetadataResponse)).topics:
        name = topic.name or ""
        if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
            raise NotAuthorized(topic.error_code, name)
        for operation in operations:
            if is_allowed(operation, topic.topic_authorized_operations):
                continue
            if operation is not AclOperation.DELETE or not (yield from _may_have_unreported_delete()):
                raise NotAuthorized(
                    ErrorCode.TOPIC_AUTHORIZATION_FAILED, name, f"this needs {operation.label}"
                )


def _may_have_unreported_delete() -> Steps[bool]:
    """Whether the user may be allowed to delete a topic although its authorized operations lack Delete.

    The permission All on the cluster allows deleting any topic, which Apache Kafka does not report. All includes
    Alter, so a user with Alter on the cluster gets the benefit of the doubt.
    """
    if (yield from ask_is_rafka()):
        return False
    request = DescribeClusterRequest(include_cluster_authorized_operations=True)
    response = yield from call(request, DescribeClusterResponse)
    return is_allowed(AclOperation.ALTER, response.cluster_authorized_operations)


def need_group_permission(topology: Topology, group_id: str, operation: AclOperation) -> Steps[None]:
    """Raise NotAuthorized if the user is known to lack an operation on a group, which need not exist."""
    node = yield from find_coordinator(topology, group_id)
    request = DescribeGroupsRequest(groups=[group_id], include_authorized_operations=True)
    (group,) = (
        yield from call(request, DescribeGroupsResponse, node=node, version_max=_DESCRIBES_ANY_GROUP)
    ).groups
    check(group.error_code, f"group {group_id}")
    if not is_allowed(operation, group.authorized_operations):
        raise NotAuthorized(
            ErrorCode.GROUP_AUTHORIZATION_FAILED, f"group {group_id}", f"this needs {operation.label}"
        )


def need_own_access(topology: Topology, inputs: Sequence[str], outputs: Sequence[str]) -> Steps[None]:
    """Raise UnsafeChange if a new program would use a topic with a permission that only its worker has."""
    for operation, names in ((AclOperation.READ, inputs), (AclOperation.WRITE, outputs)):
        for name in names:
            try:
                yield from need_topic_permissions(topology, [name], operation)
            except NotAuthorized:
                raise UnsafeChange(
                    f"you lack {operation.label} on {name}, and may not use the worker's permission instead: an"
                    f" administrator grants it with `rafka acl add --for USER {operation.label.lower()} {name}`"
                ) from None


def need_encrypted_outputs(topology: Topology, inputs: Sequence[str], outputs: Sequence[str]) -> Steps[None]:
    """Raise UnsafeChange if an existing output would store the data of an encrypted input in plain text."""
    protections = yield from look_up_protections(topology, [*inputs, *outputs])
    refuse(plain_outputs(protections, inputs, outputs))


def plain_outputs(
    protections: Mapping[str, TopicProtections], inputs: Sequence[str], outputs: Sequence[str]
) -> list[str]:
    """Describe each existing output that would store the data of an encrypted input in plain text."""
    encrypted = [name for name in inputs if name in protections and protections[name].is_encrypted]
    plain = [name for name in outputs if name in protections and not protections[name].is_encrypted]
    return [unencrypted_text(name, encrypted[0]) for name in dict.fromkeys(plain) if encrypted]


def unencrypted_text(topic: str, origin: str) -> str:
    """Describe a topic that stores the data of an encrypted origin in plain text, and name the remedy."""
    return (
        f"{topic} is not encrypted, but gets data from the encrypted topic {origin}: run `rafka topic config {topic}"
        f" --set encryption.key=KEY`, with the encryption.key of {origin} as KEY"
    )
