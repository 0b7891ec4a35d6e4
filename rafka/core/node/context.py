"""What services and native sessions get in place of the node.

It has the metadata, the local partitions, and the ways to ask this node and others. It has nothing of the turn,
start-up, membership or replication: `hooks.py` tells what a service has to know of them.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from rafka.core.config.settings import Settings
from rafka.core.events import Requested
from rafka.core.machine import Entropy, Outbox
from rafka.core.metadata.image import Image
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.hooks import Hooks
from rafka.core.node.partitions import Partitions
from rafka.core.node.purgatory import Purgatory
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.node.requests.fetch import FetchHandler
from rafka.core.node.requests.produce import ProduceHandler
from rafka.core.node.routing.router import Router
from rafka.core.node.supervisor import ServiceSupervisor, SupervisedHook
from rafka.core.record.compression import Codecs
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.node.security.authorization.stage import AuthorizationStage


@mutable(repr=False)
class PolicyContext:
    """What a service's `PartitionPolicy` gets of the node."""

    image: Image
    partitions: Partitions
    assign_role: Callable[[Partition, Now], None]
    """Gives a partition the role that follows from the metadata and from its policy."""


@mutable(repr=False)
class NodeContext:
    """One for each node. authorization: None unless requests are checked against ACLs."""

    settings: Settings
    entropy: Entropy
    codecs: Codecs
    out: Outbox
    image: Image
    partitions: Partitions
    is_opening: Callable[[Partition], bool]
    """Whether a log is being recovered, so that its content is not known yet."""
    purgatory: Purgatory
    router: Router
    served: dict[int, tuple[int, int]]
    """The lowest and highest version of each API."""
    produces: ProduceHandler
    fetches: FetchHandler
    coordinators: Coordinators
    control: ControllerRuntime
    brokers: BrokerClient
    authorization: "AuthorizationStage | None"
    hooks: Hooks
    supervisor: ServiceSupervisor
    services: dict[str, object] = field(factory=dict)
    """By name, in the order of the table in `services.py`; None: not built. Its `services_of` gives the types."""
    is_stopping: bool = False

    def add(self, name: str, service: object) -> None:
        """Register a service and its hooks. One that the table does not name comes after those that it does."""
        self.services[name] = service
        self.hooks.collect(self.services, self._hook_of)

    def _hook_of(self, name: str, method: Any) -> object:
        is_supervised = name in self.supervisor.modules.values()
        return SupervisedHook(self.supervisor, name, method) if is_supervised else method

    def route(self, request: Requested, now: Now) -> None:
        """Serve a request that a service has held back, unless the node stops."""
        if not self.is_stopping:
            self.router.route(request, now)
