"""Connects a streams group to the cluster's topics: follows their changes, and creates its internal topics."""

from functools import partial
from typing import Final

from rafka.core.api.create_topics_request import CreateTopicsRequest
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group.modern.store import GroupStore
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.coordinator.group.streams.group import StreamsGroup
from rafka.core.coordinator.group.streams.topology import (
    REFUSED_BY_POLICY,
    ConfiguredTopology,
    configure,
    required_topics,
    summarized,
)
from rafka.core.coordinator.shard import ShardCall, ShardDecision
from rafka.core.errors import ErrorCode, code_of
from rafka.core.message import Message
from rafka.core.message.base import replaced
from rafka.core.metadata.image import Image
from rafka.core.security.acl.authorizer import authorizer_of
from rafka.core.security.acl.model import CLUSTER_NAME, AclOperation, ResourceType
from rafka.core.shape import value
from rafka.core.types import Now

_BACKOFF: Final = ("creation",)
"""The key of the group's timer that keeps two attempts to create the topics apart."""
_BACKOFF_MS: Final = 2000
_TIMEOUT_MS: Final = 10_000
_ERROR_LENGTH_MAX: Final = 500


def configured_topology(group: StreamsGroup, store: GroupStore) -> ConfiguredTopology:
    """Return the group's topology against the current topics, and bring `group.topics_hash` up to date."""
    if group.configured is None or group.topics_epoch != store.metadata_epoch:
        topics = store.image.topics
        existing = {
            name: len(topics[name].partitions) for name in required_topics(group.topology) if name in topics
        }
        topics_hash = store.metadata_hash(existing)
        if group.configured is None or topics_hash != group.topics_hash:
            group.configured, group.endpoints = configure(group.topology, existing), None
        group.topics_hash, group.topics_epoch = topics_hash, store.metadata_epoch
    return group.configured


def create_missing(
    group: StreamsGroup, store: GroupStore, client: ClientIdentity, update: GroupUpdate
) -> None:
    """Ask the controller for the missing internal topics, unless that was just done or the client may not."""
    missing = configured_topology(group, store).missing
    if not missing:
        group.creation_error = ""
    elif denied := _not_creatable([topic.name for topic in missing], client, store.image):
        group.creation_error = f"Unauthorized to CREATE on topics {summarized(denied)}."
    elif not store.has_timer(group, _BACKOFF):
        store.set_timer(group, _BACKOFF, _BACKOFF_MS, update)
        sources = sorted({name for part in group.topology.subtopologies for name in part.source_topics})
        topics = [replaced(topic, origins=sources) for topic in missing]
        request = CreateTopicsRequest(topics=topics, timeout_ms=_TIMEOUT_MS)
        update.calls.append(ShardCall(store.image.node_id, request, _InternalTopicCreation(group)))


def _not_creatable(names: list[str], client: ClientIdentity, image: Image) -> list[str]:
    authorizer = authorizer_of(image.acls, image.static)
    if authorizer is None:
        return []
    may_create = partial(
        authorizer.allows, client.principal, client.host, AclOperation.CREATE, groups=client.groups
    )
    if may_create(ResourceType.CLUSTER, CLUSTER_NAME):
        return []
    return [name for name in names if not may_create(ResourceType.TOPIC, name)]


@value
class _InternalTopicCreation:
    """Keeps the controller's errors, which later heartbeats report."""

    group: StreamsGroup

    def answered(self, _call: ShardCall, response: Message | None, _now: Now) -> ShardDecision:
        if isinstance(response, CreateTopicsResponse):
            errors = [
                f"{topic.name} ({(topic.error_message or code_of(topic.error_code).name)[:_ERROR_LENGTH_MAX]})"
                for topic in response.topics
                if topic.error_code not in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS)
            ]
            is_refused = any(topic.error_code == ErrorCode.POLICY_VIOLATION for topic in response.topics)
            self.group.creation_error = (f"{REFUSED_BY_POLICY}: " if is_refused else "") + summarized(errors)
        return ShardDecision()
