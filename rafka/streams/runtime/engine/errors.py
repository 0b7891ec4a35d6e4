"""Errors that stop an application, other than those of the user's functions and the broker's refusals."""

from rafka.core.errors import RafkaError
from rafka.streams.errors import StoreFailed


class TopologyChanged(RafkaError):
    """The application's group or state belongs to another version of the topology."""


class StateUnusable(RafkaError, StoreFailed):
    """Local state cannot be read or written, or the cluster has lost a part of the application's state."""
