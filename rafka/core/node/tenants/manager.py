"""The service that supports tenants on a node: it adds their request stages, and runs their periodic work.

A tenant is an isolated namespace in the cluster, with its own limits. Admission, namespace and limits are the
stages that this service adds:

    request ─▶ admission ─▶ quota ─▶ namespace ─▶ authorization ─▶ limits ─▶ handler
"""

from typing import Final

from rafka.core.config.security.tenants import USAGE_INTERVAL
from rafka.core.node.context import NodeContext
from rafka.core.node.routing.stages import StageOrder
from rafka.core.node.tenants.admission import AdmissionStage
from rafka.core.node.tenants.expiry import TenantExpiry
from rafka.core.node.tenants.limits import LimitStage
from rafka.core.node.tenants.meter import UsageMeter
from rafka.core.node.tenants.namespace import NamespaceStage
from rafka.core.node.tenants.orphans import OrphanCleaner
from rafka.core.node.tenants.refusals import TenantRefusals
from rafka.core.node.tenants.usage_topic import UsageWriter
from rafka.core.tenant.image import TenantsImage
from rafka.core.types import MonoNs, Now

TICK_NS: Final = 1_000_000_000


class TenantManager:
    """The tenants of one node."""

    def __init__(self, node: NodeContext) -> None:
        router = node.router
        coordinators = node.coordinators
        stages = router.stages
        image = node.image
        settings = node.settings
        self._out = stages.out
        self._image = image
        self._router = router
        self._is_broker = "broker" in settings.membership.roles
        self._published: TenantsImage | None = None
        self.meter = UsageMeter(coordinators)
        refusals = TenantRefusals(stages)
        self.admission = AdmissionStage(settings, router, image, self.meter, refusals)
        self._orphans = OrphanCleaner(coordinators)
        interval_ms = settings.number(USAGE_INTERVAL) if self._is_broker else 0
        self._writer = UsageWriter(
            coordinators.brokers, self.meter, interval_ms, settings.offsets_topic_replication_factor
        )
        self._expiry = TenantExpiry(node.control)
        self._has_ended = False
        limits = LimitStage(stages, coordinators, self.meter, refusals)
        stages.add(StageOrder.TENANT_ADMISSION, self.admission)
        stages.add(StageOrder.TENANT, NamespaceStage(stages, image, self.admission.listeners, refusals))
        stages.add(StageOrder.TENANT_LIMITS, limits)
        stages.plain_observers.append(limits.plain_appended)

    def on_metadata(self, _topics: list[str], now: Now) -> None:
        """Apply the tenants, if they have changed."""
        if self._image.tenants is self._published or self._has_ended:
            return
        self._published = self._image.tenants
        self.admission.tenants_changed(now)
        for account in self.meter.tenants_changed(now):
            self._writer.add(account, account.totals(), now, is_last=True)
        self._orphans.due_ns = 0
        if self._published.last_id:
            self._expiry.tenants_changed(now)
            if self._is_broker:
                self._out.alarms.set(self._tick, now.mono)

    def on_begin(self, now: Now) -> None:
        """Begin to record usage with the first request, and not up to a tick later."""
        if self._is_broker and self._image.tenants.last_id:
            self._out.alarms.set(self._tick, now.mono)

    def on_drain(self, now: Now) -> bool:
        """Return whether the last usage records are safe."""
        return self._writer.drain(now)

    def on_end(self, _now: Now) -> None:
        """Stop the periodic work: the node shuts down."""
        self._has_ended = True
        self._out.alarms.clear(self._tick)
        self._out.alarms.clear(self._expiry.tick)

    def _tick(self, now: Now) -> None:
        self._out.alarms.set(self._tick, MonoNs(now.mono + TICK_NS))
        if any(account.has_cluster_limit for account in self.meter.accounts.values()):
            self.meter.measure()
            self.meter.ask_brokers()
        if not self._router.is_holding:
            self._orphans.tick(now)
            self._writer.tick(now)
