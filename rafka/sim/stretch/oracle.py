"""Checks that a stretch cluster (`run.py`) keeps its acknowledged records when it loses a site.

    SI1  an acknowledged record is on a disk in each site, unless there has been a limit
    SI2  after the loss of a site, the other leads the partitions of those records, and has the records

The *limit* is a cap of 1 on `min.insync.racks`, under which one site can acknowledge records alone. A partition's key
is `topic-index`. The ledger counts the checks that were made, and the exceptions that were allowed.
"""

from collections.abc import Mapping, Sequence
from enum import Enum, auto

from rafka.core.config.racks import RACK_LIMIT
from rafka.core.metadata.image import Image
from rafka.sim.oracles.allowances import LAST_SITE_LOST
from rafka.sim.oracles.cluster_ledger import ClusterLedger
from rafka.sim.oracles.ledger import Violation
from rafka.sim.oracles.monitor import stored_end
from rafka.sim.stretch.plan import SITES
from rafka.sim.world.host import Host


class StretchState(Enum):
    """Whether the first limit and the loss of a site have happened, and in which order."""

    BOTH_SITES = auto()
    """Neither has happened."""
    LIMITED_FIRST = auto()
    """A limit came before the loss. The lost site may have gone on alone, so the other may be unable to lead."""
    LOST = auto()
    """A site was lost, and there has been no limit. The other site must take over."""
    LOST_THEN_LIMITED = auto()
    """The first limit came after the loss. The other site must take over, and acknowledges records alone."""


class SiteOracle:
    """The checker of SI1 and SI2. `sites` has the hosts of each site."""

    def __init__(self, ledger: ClusterLedger, sites: Mapping[str, Sequence[Host]]) -> None:
        self._ledger = ledger
        self._sites = sites
        self._state = StretchState.BOTH_SITES
        self.limit: str | None = None
        """The limit in the newest metadata, or None if it has none."""
        self._acknowledged_ends: dict[str, int] = {}
        """By partition, the end offset of the records that were acknowledged before the first limit."""

    @property
    def _must_fail_over(self) -> bool:
        return self._state in (StretchState.LOST, StretchState.LOST_THEN_LIMITED)

    def on_image(self, image: Image) -> None:
        """Note the limit in the newest metadata."""
        self.limit = image.broker_configs.get("", {}).get(RACK_LIMIT)
        if self.limit is None:
            return
        if self._state is StretchState.BOTH_SITES:
            self._state = StretchState.LIMITED_FIRST
        elif self._state is StretchState.LOST:
            self._state = StretchState.LOST_THEN_LIMITED

    def on_site_lost(self) -> None:
        """Note that a site has lost power, and stays down until the other has been checked."""
        if self._state is StretchState.BOTH_SITES:
            self._state = StretchState.LOST

    def on_acknowledged(self, key: str, end: int) -> None:
        """Check that both sites have a partition's acknowledged records on disk, up to the offset `end` (SI1)."""
        if self._state in (StretchState.LIMITED_FIRST, StretchState.LOST_THEN_LIMITED):
            return
        self._ledger.count("SI1")
        self._acknowledged_ends[key] = max(self._acknowledged_ends.get(key, 0), end)
        for site in SITES:
            if max(stored_end(host.disk, key) for host in self._sites[site]) < end:
                raise Violation("SI1", f"{key}: {end} is acknowledged, and no disk in the {site} has it")

    def pending_failovers(self, kept_site: str) -> list[str]:
        """Describe the partitions that must get a leader in the remaining site, and have none there yet."""
        if not self._must_fail_over:
            return []
        return [
            f"LV1: {key} has no leader in the {kept_site}"
            for key in self._acknowledged_ends
            if (partition := self._ledger.replication.partition(key).state) is not None
            and partition.leader not in SITES[kept_site]
        ]

    def check_failover(self, kept_site: str) -> None:
        """Check that leaders in the remaining site have what was acknowledged before the first limit (SI2)."""
        ledger = self._ledger
        for key, end in self._acknowledged_ends.items():
            ledger.count("SI2")
            partition = ledger.replication.partition(key).state
            if partition is not None and partition.leader in SITES[kept_site]:
                if stored_end(ledger.hosts[partition.leader - 1].disk, key) >= end:
                    continue
            elif not self._must_fail_over:
                ledger.excuse(LAST_SITE_LOST)
                continue
            raise Violation("SI2", f"{key}: no leader in the {kept_site} has the records below {end}")
