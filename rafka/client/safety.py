"""The changes that brokers accept although they break a cluster or a program.

The command line, the console, the HTTP API and the operator all ask these functions. They return each danger as a
clause, and the caller refuses the change.
"""

from collections.abc import Sequence

from rafka.core.config.security.authorization import NODE_USER
from rafka.core.errors import RafkaError
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS, is_internal
from rafka.core.security.acl.model import WILDCARD, Acl, AclOperation, AclPermission, ResourceType

OWN_CATALOGUE_ADVICE = "Give the team a catalogue of its own with RAFKA_CATALOG"


class UnsafeChange(RafkaError):
    """A change that Rafka's own tools refuse, although the brokers would accept it."""


def refuse(dangers: Sequence[str], way_on: str = "") -> None:
    """Raise UnsafeChange if there are dangers. `way_on` is a sentence for dangers that name no remedy."""
    if dangers:
        raise UnsafeChange("; ".join(dangers) + (f". {way_on}" if way_on else ""))


def danger_of_deleting(topic: str) -> str | None:
    """Return what the cluster loses with a topic, apart from its users' records."""
    lost = "the committed offsets of every group" if topic == CONSUMER_OFFSETS else "coordinator state"
    return f"{topic} is an internal topic that holds {lost}" if is_internal(topic) else None


def danger_of_adding_partitions(topic: str) -> str | None:
    """Return why a topic must keep its number of partitions."""
    return (
        f"{topic} is an internal topic: coordinators rely on its partition count"
        if is_internal(topic)
        else None
    )


def dangers_of_granting(acl: Acl) -> list[str]:
    """Return what an ACL lends: any client can store a definition in a shared catalogue that skips the checks."""
    from rafka.client.reports.pipelines import TRANSFORMS_TOPIC
    from rafka.client.views import VIEWS_TOPIC

    # Whoever may do everything with all topics has nothing to gain.
    may_write = acl.operation == AclOperation.WRITE or (
        acl.operation == AclOperation.ALL and acl.name != WILDCARD
    )
    if not may_write or (acl.permission, acl.resource_type) != (AclPermission.ALLOW, ResourceType.TOPIC):
        return []
    return [
        f"Write on the shared catalogue {catalogue} lets a user read and write all that its worker may"
        for catalogue in filter(acl.covers, (VIEWS_TOPIC, TRANSFORMS_TOPIC))
    ]


def danger_of_changing_login(user: str) -> str | None:
    """Return why a user must keep its password, and must not be deleted."""
    return (
        f"{user} is the nodes' own user: changing its login would stop the cluster"
        if user == NODE_USER
        else None
    )
