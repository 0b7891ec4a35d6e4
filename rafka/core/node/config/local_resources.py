"""Routes the config resources that a node answers from its own state instead of the metadata: loggers and lag.

Their handlers are imported and built at first use.
"""

from typing import TYPE_CHECKING, Any, Final

from rafka.core.api_rules import API_KEYS
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.loggers import REQUEST_LOGGER, LoggerLevels
from rafka.core.config.observability import LOGGER_LEVELS
from rafka.core.events import Requested
from rafka.core.metadata.image import BROKER_LOGGER, Image
from rafka.core.node.channels import PARTITION_LAG
from rafka.core.node.partitions import Partitions
from rafka.core.node.routing.router import Router
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.node.config.broker_loggers import BrokerLoggers
    from rafka.core.node.lag.reader import LagReader

CONFIG_APIS: Final = ("DescribeConfigs", "IncrementalAlterConfigs")


class LocalResources:
    """The local config resources of one node."""

    def __init__(self, router: Router, partitions: Partitions, image: Image) -> None:
        self._router = router
        self._partitions = partitions
        self._image = image
        self._lag_reader: LagReader | None = None
        self._levels = LoggerLevels(image.static.get(LOGGER_LEVELS, ""))
        self._loggers = self._new_loggers() if self._levels.shows(REQUEST_LOGGER, "info") else None

    @property
    def lag_reader(self) -> "LagReader":
        """The reader of lag in the partitions that this broker leads."""
        if self._lag_reader is None:
            from rafka.core.node.lag.reader import LagReader

            self._lag_reader = LagReader(self._router.stages.out, self._partitions)
        return self._lag_reader

    def take(self, request: Requested, client: ClientIdentity, now: Now) -> bool:
        """Serve a request of CONFIG_APIS that names local resources. It is a `RequestCheck`."""
        body: Any = request.body
        kinds = {one.resource_type for one in body.resources}
        if BROKER_LOGGER in kinds and not client.is_forwarded:
            self._loggers = self._loggers or self._new_loggers()
            self._loggers.handle(request, client, now)
        elif kinds == {PARTITION_LAG} and request.api_key == API_KEYS["DescribeConfigs"]:
            self.lag_reader.handle(request, now)
        else:
            return False
        return True

    def _new_loggers(self) -> "BrokerLoggers":
        from rafka.core.node.config.broker_loggers import BrokerLoggers

        return BrokerLoggers(self._router, self._image.node_id, self._levels)
