"""Applies dynamic broker settings to the running parts of a node (KIP-226).

Topic defaults and replication throttles take another path: they reach each log through its `LogConfig`.
"""

from functools import partial
from typing import TYPE_CHECKING

from rafka.core.config.free_space import MIN_FREE_BYTES
from rafka.core.config.from_kafka import unapplied_changes
from rafka.core.config.resolve import broker_number
from rafka.core.config.settings import Settings
from rafka.core.effects import Limit
from rafka.core.machine import Outbox
from rafka.core.metadata.configs.stored_settings import stored_settings
from rafka.core.metadata.image import Image
from rafka.core.node.datapath.fetch import FetchHandler
from rafka.core.node.log_manager import LogManager
from rafka.core.node.replicas.manager import ReplicaManager
from rafka.core.node.startup import Startup
from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.node.cluster.membership import ClusterMembership


class DynamicConfig:
    """Passes dynamic broker settings to the parts of one node that use them. `member` is None on a single node."""

    def __init__(
        self,
        settings: Settings,
        startup: Startup,
        log_manager: LogManager,
        replicas: ReplicaManager,
        fetches: FetchHandler,
        member: "ClusterMembership | None",
    ) -> None:
        self._settings = settings
        self._startup = startup
        self._log_manager = log_manager
        self._replicas = replicas
        self._fetches = fetches
        self._member = member
        self._limits = settings.max_connections, settings.max_connections_per_ip

    def apply(self, image: Image, out: Outbox, now: Now) -> None:
        """Apply the values in effect: once the image is loaded, and after every change of a broker setting."""
        number = partial(broker_number, layers=image.layers())
        self._log_manager.cleaner_backoff_ms = number("log.cleaner.backoff.ms")
        self._log_manager.map_bytes = number("log.cleaner.dedupe.buffer.size")
        self._log_manager.producer_id_expiration_ms = number("producer.id.expiration.ms")
        self._replicas.resize(number("num.replica.fetchers"))
        self._replicas.partitions.space.configure(number(MIN_FREE_BYTES), now)
        self._fetches.limit_checks(number("log.read.check.bytes.per.second"))
        limits = number("max.connections"), number("max.connections.per.ip")
        if limits != self._limits:
            self._limits = limits
            out.effects.append(Limit(*limits, self._controller_ports()))
        if self._member is not None:
            self._member.report_cordon(now)

    def warn_of_unapplied(self, image: Image, out: Outbox) -> None:
        """Name the settings of this broker that Kafka has stored in the metadata, and that Rafka does not obey."""
        for sentence in unapplied_changes(stored_settings(image), self._settings.revealed()):
            out.note("warning", "setting", what=sentence)

    def _controller_ports(self) -> tuple[int, ...]:
        names = self._settings.membership.controller_names
        bound = zip(self._settings.listeners, self._startup.ports, strict=False)
        return tuple(port for listener, port in bound if listener.name in names)
