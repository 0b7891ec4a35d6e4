"""The changes that brokers accept although they break a cluster.

The command line, the console, the HTTP API and the operator all ask these functions. Each returns the danger as a
clause, or None. The caller refuses the change, or warns where only strict mode refuses it.
"""

from rafka.core.config.security.authorization import NODE_USER
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS, is_internal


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


def danger_of_changing_login(user: str) -> str | None:
    """Return why a user must keep its password, and must not be deleted."""
    return (
        f"{user} is the nodes' own user: changing its login would stop the cluster"
        if user == NODE_USER
        else None
    )
