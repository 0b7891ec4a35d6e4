"""Keeps the topics that a consumer may not see out of subscriptions by regular expression (KIP-848).

A pattern resolves to the topics that all its subscribers may describe, and again after each change of the ACLs. The
group therefore remembers the principal, host and user groups of each subscriber. `image` is the cluster's metadata,
and `image.static` has this broker's startup settings.
"""

from collections.abc import Iterable

from rafka.core.client_identity import ClientIdentity
from rafka.core.config.security.authorization import AUTHORIZER
from rafka.core.coordinator.group.consumer.group import ConsumerGroup
from rafka.core.metadata.image import Image
from rafka.core.security.acl.authorizer import authorizer_of
from rafka.core.security.acl.model import AclOperation, ResourceType


def note_subscriber(group: ConsumerGroup, member_id: str, client: ClientIdentity, image: Image) -> None:
    """Record who sent the heartbeat of a member with a pattern.

    If the sender or the ACLs have changed, the group's patterns are marked to be resolved again.
    """
    if not image.static.get(AUTHORIZER):
        return
    identity = client.principal, client.host, client.groups
    if (group.subscribers.get(member_id), group.authorized_at) != (identity, image.acls.changed_at):
        group.subscribers = {
            other_id: other for other_id, other in group.subscribers.items() if other_id in group.members
        }
        group.subscribers[member_id] = identity
        group.authorized_at = image.acls.changed_at
        group.refreshed_at = -1  # makes the group resolve its patterns again


def visible_matches(group: ConsumerGroup, regex: str, matches: Iterable[str], image: Image) -> list[str]:
    """Return the matching topics that all subscribers of a pattern may describe, sorted.

    A new coordinator does not know who the subscribers are, so it keeps the stored topics until the first
    heartbeat.
    """
    authorizer = authorizer_of(image.acls, image.static)
    if authorizer is None:
        return sorted(matches)
    identities = {
        identity
        for member_id, identity in group.subscribers.items()
        if member_id in group.members and group.members[member_id].subscribed_topic_regex == regex
    }
    if not identities:
        return group.resolved.get(regex, [])
    return sorted(
        name
        for name in matches
        if all(
            authorizer.allows(principal, host, AclOperation.DESCRIBE, ResourceType.TOPIC, name, groups)
            for principal, host, groups in identities
        )
    )
