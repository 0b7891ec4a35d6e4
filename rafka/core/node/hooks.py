"""The events of a node that its services can hear of.

A service takes part in a hook by having a method of its name. Each hook has a tuple of just those methods, so a node
pays nothing for a service that it lacks, or for a hook that a service does not use. Source: Trio's instruments.
"""

from collections.abc import Callable
from typing import Any, Final

from rafka.core.client_identity import ClientIdentity
from rafka.core.events import KeysFetched, Requested, TokenFetched
from rafka.core.replication.partition import Partition
from rafka.core.shape import mutable
from rafka.core.types import ConnId, Now

PREFIX: Final = "on_"


@mutable(repr=False)
class Hooks:
    """The methods for each event, in the order of their services."""

    on_begin: tuple[Callable[[Now], None], ...] = ()
    """The node serves clients. A service that is built later hears of it at once."""
    on_end: tuple[Callable[[Now], None], ...] = ()
    """The node stops, maybe before it has begun. A service that is built later hears of it at once."""
    on_drain: tuple[Callable[[Now], bool], ...] = ()
    """The node is about to close its logs. It asks in each turn, until all say that they have written everything."""
    on_quorum: tuple[Callable[[Now], None], ...] = ()
    """The quorum may have applied records to the image. It comes before their replies, and also during start-up."""
    on_metadata: tuple[Callable[[list[str], Now], None], ...] = ()
    """The partitions reflect `image.changes`. It has the topics with new settings: all, when the logs have opened."""
    on_leadership: tuple[Callable[[Partition], None], ...] = ()
    """This broker has begun or ceased to lead a partition, or its topic is deleted."""
    on_log_moved: tuple[Callable[[Partition], None], ...] = ()
    """A partition's log has written, synced, truncated or failed. Every produce pays for this one."""
    on_connected: tuple[Callable[[ConnId, ClientIdentity, Now], None], ...] = ()
    on_disconnected: tuple[Callable[[ConnId, Now], None], ...] = ()
    on_send_failed: tuple[Callable[[ConnId], None], ...] = ()
    """A connection has ended because a file could not be sent to it. `on_disconnected` follows."""
    on_login: tuple[Callable[[ClientIdentity, str, Now], None], ...] = ()
    """A connection's first login by SASL, with its mechanism."""
    on_login_failed: tuple[Callable[[ClientIdentity, str, str, Now], None], ...] = ()
    """A refused login, with its mechanism and the reason."""
    on_fetched: tuple[Callable[[KeysFetched | TokenFetched, Now], None], ...] = ()
    """An OAuth issuer has sent its keys, or the node's own token."""
    on_decision: tuple[Callable[[Requested, ClientIdentity, Now], Any], ...] = ()
    """The controller is about to decide a request. The result is its `MutationAllowance`, or None."""

    def collect(self, services: dict[str, object], wrap: Callable[[str, Any], object]) -> None:
        """Take the methods of all services, after one has been added. A loop over a hook is not disturbed.

        `wrap` gets a service's name and one of its methods, and returns what the hook is to call.
        """
        methods: dict[str, list[object]] = {}
        for service_name, service in services.items():
            for name in dir(type(service)):
                if name.startswith(PREFIX):
                    assert hasattr(self, name), f"{type(service).__name__}.{name} is no hook"
                    methods.setdefault(name, []).append(wrap(service_name, getattr(service, name)))
        for name, hook_methods in methods.items():
            setattr(self, name, tuple(hook_methods))
