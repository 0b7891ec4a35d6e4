"""One simulated run in which a cluster is backed up under faults, lost, and restored while its clients keep running.

1  chaos; the oracle restores and judges every restore point. Then a point must follow, and expired chains must go
2  chaos; then all nodes are killed, and every listed point must be whole
3  new disks are filled from one of those points, and the restored cluster begins a backup of its own
4  chaos; then the checks of `restore/run.py`, and the origin's objects must be as they were
"""

from collections.abc import Callable
from functools import partial
from typing import Final

import attrs

from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.backup.catalogue import read_sources
from rafka.core.backup.names import PointId, chain_of
from rafka.core.config.remote import store
from rafka.core.metadata.image import BROKER
from rafka.core.node.quorum.config import DIRECTORY
from rafka.core.raft.voters import NO_VOTERS
from rafka.core.record.schema_id import SCHEMAS_TOPIC
from rafka.sim.backup import counters
from rafka.sim.backup.counters import Counters
from rafka.sim.backup.oracle import BackupOracle, committed_records
from rafka.sim.clients.broker_route import RETRY_MS, BrokerRoute
from rafka.sim.clients.scripted_client import Wait, WorkloadScript
from rafka.sim.knobs import Knobs
from rafka.sim.oracles.ledger import Violation
from rafka.sim.random_streams import RandomStream
from rafka.sim.restore.oracle import Era
from rafka.sim.restore.run import KEYS, RestoreRun, replicas_of
from rafka.sim.runs.multi_host import STEP_MS
from rafka.sim.runs.single_node import SETTLE_MS
from rafka.sim.world.process import MS
from rafka.sim.world.store import STORE_FAULTS

_WRITTEN_TOGETHER: Final = (
    [SCHEMAS_TOPIC, counters.READ],
    [counters.KEYED],
    [counters.TIERED, counters.TRIMMED],
    [counters.UNCLEAN],
)


class BackupRun(RestoreRun):
    """A run with a continuous backup, and its restore."""

    def _adjust_knobs(self, knobs: Knobs) -> Knobs:
        return attrs.evolve(  # type: ignore[misc]  # a value is an attrs class
            super()._adjust_knobs(knobs),
            offsets_retention_minutes=1 << 20,
            cleaner_backoff_ms=min(knobs.cleaner_backoff_ms, 200),
        )

    def _begin(self) -> None:
        self.world.book.add_kinds(STORE_FAULTS)
        chance = self.chance.fork("backup settings")
        self._backup_settings = {
            store.BACKUP_ENABLE: "true",
            store.BACKUP_INTERVAL: str(chance.one_of(100, 250, 600)),
            store.BACKUP_FULL_INTERVAL: str(chance.one_of(1000, 3000, 1 << 40)),
            store.BACKUP_RETENTION: str(chance.one_of(1000, 4000)),
            store.BACKUP_BUNDLE: str(chance.one_of(1000, 5000, 1 << 20)),
        }
        self._counters = Counters()
        super()._begin()
        self._backups = BackupOracle(self.world.store, self._oracle, self._counters)
        self._clients.start("backup-set-up", self._create_topics)
        self.world.run(limit_ms=SETTLE_MS)
        self._clients.start("backup-operator", self._enable)
        self.world.run(limit_ms=SETTLE_MS)
        for topics in _WRITTEN_TOGETHER:
            self._clients.start(f"counter-{topics[0]}", partial(self._counters.count, topics), 700)
        self._clients.start("second-transactor", partial(self._transact, "txn-2"), 700)

    def _chaos(self) -> None:
        self._phase = "chaos"
        self._live(Era.BEFORE_BACKUP)
        self._oracle.era = Era.LOST
        self.shared.rest_ms = self._counters.rest_ms = 300
        first = self._await_point()
        self._await_expiry(first)
        self.shared.rest_ms = self._counters.rest_ms = 0
        self._live(Era.LOST)
        self._counters.is_over = True
        if self.chance.fork("last point").happens(0.5):
            self._compare_unclean()
        self._stop_all(is_clean=False)
        self._await("the store to be idle", lambda: not self.world.store.in_flight)
        origin = dict(self.world.store.objects)
        self._restore(first)
        self._clients.start("backup-operator", self._enable)
        self._live(Era.AFTER_RESTORE)
        self._await("a backup of the restored cluster", self._has_second_backup)
        if changed := [name for name, data in origin.items() if self.world.store.objects.get(name) != data]:
            raise Violation("BK7", f"the restored cluster has changed {changed[0]}")
        self.ledger.count("BK7", len(origin))

    def _await(self, what: str, is_done: Callable[[], object]) -> None:
        until = self.world.time_ns + SETTLE_MS * MS
        while not is_done():
            if self.world.time_ns > until:
                raise Violation("BK6", f"a healthy cluster waits in vain for {what}")
            self.world.pass_time(STEP_MS)
        self.ledger.count("BK6")

    def _await_point(self) -> int:
        """Wait for a point that has all that is acknowledged by now, and return the moment of this call."""
        moment = self._backups.moment
        self._await("a restore point", lambda: self._backups.points_since(moment))
        return moment

    def _await_expiry(self, moment: int) -> None:
        """Wait until the chains before those of the newest points are gone."""
        oldest = min(one.chain for one in self._backups.points_since(moment))
        doomed = [name for name in self.world.store.names if (chain_of(name) or oldest) < oldest]
        self._await("the deletion of expired chains", lambda: not self.world.store.objects.keys() & doomed)

    def _compare_unclean(self) -> None:
        """A topic that may lose records is backed up as it is in the end."""
        directory = f"{counters.UNCLEAN}-0"

        def is_equal() -> bool:
            points = self._backups.points_since(moment)
            found = points and committed_records(self._backups.restore(points[-1], 1, [1])[1], directory)
            disks = [host.disk.copy() for host in self.world.hosts]
            return bool(points) and any(found == committed_records(one, directory) for one in disks)

        moment = self._await_point()
        self._await(f"a restore point that equals {directory}", is_equal)

    def _has_second_backup(self) -> bool:
        backups = self._backups
        others = [one for one in backups.perform(read_sources()) if one != backups.source]
        return any(backups.catalogue(one).points for one in others)

    def _restore(self, moment: int) -> None:
        """Check all listed points, and replace the disks with one that is not older than a moment."""
        hosts, chance = self.world.hosts, self.chance.fork("restore")
        for point in self._backups.catalogue().points:
            self._backups.restore(point, 1, [1])
        usable: list[PointId] = self._backups.points_since(moment)
        if not usable:
            raise Violation("BK5", "expiry has left no recent restore point")
        point, brokers = chance.one_of(*usable), [host.number for host in hosts]
        discarded, disks = [host.disk.copy() for host in hosts], []
        for host in hosts:
            restoration, files = self._backups.restore(point, host.number, brokers)
            voters = self._first_voters if len(hosts) > 1 else NO_VOTERS
            disks.append({**files, DIRECTORY: None, **restoration.metadata_files(voters)})
            host.disk.hold(disks[-1])
        for key in KEYS:
            self._oracle.restored(key, replicas_of(disks, key), replicas_of(discarded, key))
        self.ledger.count("backups restored")

    # ---- clients -------------------------------------------------------------------------------------

    def _create_topics(self, _name: str, route: BrokerRoute, _chance: RandomStream) -> WorkloadScript:
        for name, own in counters.TOPICS.items():
            configs = [CreatableTopicConfig(name=key, value=text) for key, text in own.items()]
            topic = CreatableTopic(name=name, num_partitions=1, replication_factor=-1, configs=configs)
            while not (yield from route.to_leader(name, 0)):
                yield from route.ask(CreateTopicsRequest(topics=[topic], timeout_ms=1000))

    def _enable(self, _name: str, route: BrokerRoute, _chance: RandomStream) -> WorkloadScript:
        configs = [AlterableConfig(name=name, value=text) for name, text in self._backup_settings.items()]
        resource = AlterConfigsResource(resource_type=BROKER, resource_name="", configs=configs)
        while not self.shared.is_over:
            response = yield from route.ask(IncrementalAlterConfigsRequest(resources=[resource]))
            if response and not response.responses[0].error_code:
                return
            yield Wait(RETRY_MS)
