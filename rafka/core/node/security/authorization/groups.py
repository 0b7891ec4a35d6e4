"""The rules of the group APIs that need more than one right. Each function is an `AccessStep`.

A step takes a request or a response, and returns it without the parts that the client may not have. `access.require`
refuses the whole request. `access.withhold` removes the items that a check refuses, and adds their errors to the
response. `access.may` checks a right and reports the decision, while `access.holds` checks it silently.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from rafka.core.api import APIS
from rafka.core.message.base import replaced
from rafka.core.metadata.decision import INT32_MIN
from rafka.core.node.routing.refusals import struct_of
from rafka.core.node.security.authorization import rights
from rafka.core.node.security.authorization.access import RequestAccess
from rafka.core.security.acl.model import ResourceType

_BATCHED_FIND: Final = 4
_BATCHED_OFFSET_FETCH: Final = 8
_KEY_RIGHTS: Final = {0: rights.DESCRIBE_GROUP, 1: rights.DESCRIBE_TRANSACTION}
"""By the key type of FindCoordinator. Only brokers look for share coordinators."""


def find_coordinator(access: RequestAccess, body: Any) -> Any:
    """Withhold the keys that the client may not describe."""
    right = _KEY_RIGHTS.get(body.key_type)
    if right is None:
        access.require(rights.CLUSTER_ACTION)
    elif access.request.api_version < _BATCHED_FIND:
        access.require(right, body.key)
    else:
        return access.withhold(body, partial(access.refusal, right))
    return body


def subscription(access: RequestAccess, body: Any) -> Any:
    """Require Describe on the subscribed topics. The coordinator filters the matches of a regular expression."""
    for name in body.subscribed_topic_names or ():
        access.require(rights.DESCRIBE_TOPIC, name)
    return body


def topology(access: RequestAccess, body: Any) -> Any:
    """Require Describe on the topics of a topology, and report the creations that the coordinator will check."""
    for name in _topics_of(body.topology):
        access.require(rights.DESCRIBE_TOPIC, name)
    for name in _internal_topics_of(body.topology):
        if name not in access.policy.image.topics:
            access.may_instead(rights.CREATE_CLUSTER, rights.CREATE_TOPIC, name)
    return body


def _topics_of(topology: Any) -> Iterator[str]:
    for subtopology in (topology and topology.subtopologies) or ():
        yield from (*subtopology.source_topics, *subtopology.repartition_sink_topics)
    yield from _internal_topics_of(topology)


def _internal_topics_of(topology: Any) -> Iterator[str]:
    for subtopology in (topology and topology.subtopologies) or ():
        yield from (
            topic.name
            for topic in (*subtopology.repartition_source_topics, *subtopology.state_changelog_topics)
        )


def fetch_offsets(access: RequestAccess, body: Any) -> Any:
    """Authorize an OffsetFetch, whose early versions name a single group."""
    if access.request.api_version >= _BATCHED_OFFSET_FETCH:
        return offsets_of_groups(access, body)
    access.require(rights.DESCRIBE_GROUP, body.group_id)
    return access.withhold(body, partial(access.refusal, rights.DESCRIBE_TOPIC))


def offsets_of_groups(access: RequestAccess, body: Any) -> Any:
    """Withhold the groups, and the topics of the other groups, that the client may not describe."""
    body = access.withhold(body, partial(access.refusal, rights.DESCRIBE_GROUP))
    topic_result_class = struct_of(struct_of(APIS[access.request.api_key].response, "groups"), "topics")
    check = partial(access.refusal, rights.DESCRIBE_TOPIC)
    groups = [
        access.without(
            group, check, topic_result_class, access.withheld_topics.setdefault(group.group_id, [])
        )
        for group in body.groups
    ]
    return replaced(body, groups=groups)


def visible_offsets(access: RequestAccess, response: Any) -> Any:
    """Hide topics from a listing of all of a group's offsets, and add the withheld ones."""

    def shown(parent: Any, withheld: list[Any]) -> Any:
        topics = access.visible(rights.DESCRIBE_TOPIC, parent.topics)
        return replaced(parent, topics=topics if parent.error_code else topics + withheld)

    if getattr(response, "topics", None):
        return shown(response, [])
    return replaced(
        response,
        groups=[shown(group, access.withheld_topics.pop(group.group_id, [])) for group in response.groups],
    )


def visible_groups(access: RequestAccess, response: Any) -> Any:
    """List all groups to a client that may describe the cluster, and else those that it may describe."""
    # Lacking this right is no denial, so the decision is reported only if the client has the right.
    if access.holds(rights.DESCRIBE_CLUSTER) and access.may(rights.DESCRIBE_CLUSTER):
        return response
    return replaced(response, groups=access.visible(rights.DESCRIBE_GROUP, response.groups))


def visible_cut_offsets(access: RequestAccess, response: Any) -> Any:
    """Leave out of a CutLogs response the offsets of the groups that the client may not describe."""
    offsets = [offset for offset in response.offsets if access.holds(rights.DESCRIBE_GROUP, offset.group_id)]
    share_starts = response.share_starts and [
        start for start in response.share_starts if access.holds(rights.DESCRIBE_GROUP, start.group_id)
    ]
    return replaced(response, offsets=offsets, share_starts=share_starts)


def descriptions(access: RequestAccess, response: Any) -> Any:
    """Refuse the description of a group that uses a hidden topic, and report the authorized operations."""

    def shown(group: Any) -> Any:
        if not all(access.may(rights.DESCRIBE_TOPIC, name) for name in _used_topics(group)):
            return access.errors(rights.DESCRIBE_TOPIC.refusal).result(type(group), group.group_id)
        if group.authorized_operations == INT32_MIN:
            return group
        return replaced(group, authorized_operations=access.operations(ResourceType.GROUP, group.group_id))

    return replaced(response, groups=list(map(shown, response.groups)))


def _used_topics(group: Any) -> Iterator[str]:
    """Yield the topics in a description. Those of a classic group are opaque."""
    yield from _topics_of(getattr(group, "topology", None))
    for member in group.members:
        for field in ("assignment", "target_assignment"):
            assigned = getattr(getattr(member, field, None), "topic_partitions", ())
            yield from (topic.topic_name for topic in assigned)
