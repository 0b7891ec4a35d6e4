"""Applies the image's tenants to a node. The stages are built on first need, so a node without tenants pays nothing."""

from typing import TYPE_CHECKING

from rafka.core.config.security.tenants import TENANT_LISTENERS
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.node.routing.router import Router
from rafka.core.shape import mutable
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.node.tenants.manager import TenantManager


@mutable(repr=False)
class TenantPublisher:
    """Starts the manager, and tells it of changes."""

    control: ControllerRuntime
    router: Router
    coordinators: Coordinators
    manager: "TenantManager | None" = None

    def __attrs_post_init__(self) -> None:
        if self.control.image.static.get(TENANT_LISTENERS):
            self._start()

    def publish(self, now: Now) -> None:
        """Follow the image."""
        if self.manager is None and self.coordinators.image.tenant_configs:
            self._start()
        if self.manager is not None:
            self.manager.publish(now)

    def end(self) -> None:
        """Stop the manager's periodic work."""
        if self.manager is not None:
            self.manager.end()

    def _start(self) -> None:
        from rafka.core.node.tenants.manager import TenantManager

        self.manager = TenantManager(self.control, self.router, self.coordinators)
