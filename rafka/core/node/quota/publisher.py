"""Applies the image's quotas to a node. The stage is built with the first quota, so a node without one pays nothing."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.resolve import broker_origins
from rafka.core.config.setting import INT32_MAX
from rafka.core.events import Requested
from rafka.core.metadata.opaque_records import QUOTA
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.node.routing.stages import RequestStages, StageOrder
from rafka.core.shape import mutable
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.node.quota.stage import QuotaStage


@mutable(repr=False)
class QuotaPublisher:
    """route: serves a request that a mute has held."""

    stages: RequestStages
    control: ControllerRuntime
    route: Callable[[Requested, Now], None]
    stage: "QuotaStage | None" = None

    def publish(self, now: Now) -> None:
        """Apply the quotas, if they or the broker's settings have changed."""
        image = self.control.image
        if not image.changes.quotas and "" not in image.changes.configured:
            return
        image.changes.quotas = False
        rate = int(broker_origins(BROKER_SETTINGS["max.connection.creation.rate"], image.layers())[0].value)
        if self.stage is None and (
            rate < INT32_MAX or image.tenant_configs or any(key[0] == QUOTA for key in image.carried)
        ):
            self.stage = self._start()
        if self.stage is not None:
            self.stage.manager.refresh(rate if rate < INT32_MAX else None)
            self.stage.quotas_changed(now)

    def _start(self) -> "QuotaStage":
        from rafka.core.node.quota.manager import QuotaManager
        from rafka.core.node.quota.mutes import MutedConnections
        from rafka.core.node.quota.stage import QuotaStage
        from rafka.core.node.security.peer_requests import PeerRequests

        stages, image, settings = self.stages, self.control.image, self.control.controller.settings
        mutes = MutedConnections(stages.out, self.route)
        stage = QuotaStage(
            stages, QuotaManager(image, settings), mutes, PeerRequests(settings, self.control.authorization)
        )
        stages.add(StageOrder.QUOTA, stage)
        stages.plain_observers.append(stage.plain_appended)
        self.control.allowance_of = stage.allowance
        return stage
