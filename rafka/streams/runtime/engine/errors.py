"""What stops an application, apart from its own functions and the broker's refusals."""

from rafka.core.errors import RafkaError


class TopologyChanged(RafkaError):
    """The application's group or state belongs to another version of the topology."""


class StateUnusable(RafkaError):
    """Local state cannot be read or written, or the cluster has lost a part of the application's state."""
