"""One simulated run in which all nodes go back to a backup of their disks, while their clients keep running.

    1  faults; then all nodes stop, or lose power at once, and their disks are copied
    2  faults; then all nodes are killed, and the copies replace their disks
    3  faults, from the first moment of the start, with more clients
    4  the faults end, and `oracle.py` checks the disks

The first three parts are called eras. If the run has a single node, the seed decides whether it is a lone broker,
without a quorum, or a combined broker and controller. The usual checks of replication assume that a log has one
history, and are off.
"""

from collections.abc import Iterable
from functools import partial
from typing import Final

import attrs

from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.node.quorum.restored_copy import RESTORED
from rafka.core.time_units import MS
from rafka.sim.clients.broker_route import RETRY_MS, BrokerRoute, RoutedClients, RoutedScript
from rafka.sim.clients.scripted_client import Wait, WorkloadScript
from rafka.sim.knobs import Knobs
from rafka.sim.oracles.journals import replayed_copy
from rafka.sim.oracles.ledger import Violation
from rafka.sim.oracles.monitored_broker import MonitoredBroker
from rafka.sim.random_streams import RandomStream
from rafka.sim.restore.oracle import Era, RestoreOracle, StoredLog, stored_log
from rafka.sim.restore.writer import EVENTS, write_events
from rafka.sim.runs.cluster import ReplicatedRun
from rafka.sim.runs.multi_host import STEP_MS
from rafka.sim.runs.single_node import SETTLE_EVENTS, SETTLE_MS
from rafka.sim.transactions.oracle import JOURNAL
from rafka.sim.transactions.producer import ScriptedTransactor
from rafka.sim.workloads.interface import WorkloadClients
from rafka.sim.world.broker import broker
from rafka.sim.world.disk import DiskCopy
from rafka.sim.world.host import Host
from rafka.sim.world.process import Boot

PARTITIONS: Final = [(JOURNAL, 0), (JOURNAL, 1)]
KEYS: Final = [f"{topic}-{index}" for topic, index in (*PARTITIONS, (EVENTS, 0))]
SETTINGS: Final = {
    "transaction.state.log.num.partitions": "2",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "300",
}
CALM_MS: Final = 500
"""Each era ends without faults, so that every client gets something done in it."""


class RestoreRun(ReplicatedRun):
    """A run with a backup and its restore."""

    def _adjust_knobs(self, knobs: Knobs) -> Knobs:
        """Keep every record, since the oracle reads the logs only at the end."""
        return attrs.evolve(  # type: ignore[misc]  # a value is an attrs class
            super()._adjust_knobs(knobs), flush_os=False, retention_ms=-1, retention_bytes=-1
        )

    def _workload_clients(self) -> list[WorkloadClients]:
        return []

    def _boots(self) -> list[Boot]:
        boots, knobs = super()._boots(), self.knobs
        is_lone = knobs.nodes == 1 and self.chance.fork("lone").happens(0.5)
        pairs = self._broker_settings(SETTINGS, "127.0.0.1")
        return [broker(pairs, knobs.beyond(), knobs.requests_max)] if is_lone else boots

    def _node_settings(self, number: int) -> dict[str, str]:
        return super()._node_settings(number) | SETTINGS

    def turned(self, broker: MonitoredBroker) -> None:
        """Skip the checks of replication after a node's turn. The node still asserts its own invariants."""

    def _crashed(self, host: Host, how: str) -> None:
        """Skip the check of the replicas."""

    # ---- phases --------------------------------------------------------------------------------------

    def _begin(self) -> None:
        self._oracle = RestoreOracle(self.ledger)
        self._clients = RoutedClients(self.world, self.chance.fork("clients"))
        self._clients.start("set-up", self._set_up)
        self._supervise_on()
        self.world.run(limit_ms=SETTLE_MS)

    def _chaos(self) -> None:
        self._phase = "chaos"
        hosts = self.world.hosts
        self._live(Era.BEFORE_BACKUP)
        self._stop_all(is_clean=self.chance.fork("backup").happens(0.7))
        backups = [host.disk.copy() for host in hosts]
        self._live(Era.LOST)
        self._stop_all(is_clean=False)
        discarded = [host.disk.copy() for host in hosts]
        for key in KEYS:
            self._oracle.restored(key, replicas_of(backups, key), replicas_of(discarded, key))
        for host, files in zip(hosts, backups, strict=True):
            # The file RESTORED tells the node that its data directory is a copy.
            host.disk.hold({**files, RESTORED: b""})
        self.ledger.count("backups restored")
        self._live(Era.AFTER_RESTORE)

    def _settle(self) -> None:
        self._phase = "settle"
        self.shared.is_over = True
        self.world.run(limit_ms=SETTLE_MS, events_max=SETTLE_EVENTS)

    def _verify(self) -> None:
        self._phase = "verify"
        until = self.world.time_ns + SETTLE_MS * MS
        while (logs := self._settled_logs()) is None:
            if self.world.time_ns > until:
                raise Violation("LV", "replicas differ, or a transaction stays open")
            self.world.pass_time(CALM_MS)
        self._oracle.ended(logs)
        self._phase = "done"

    # ---- the operator --------------------------------------------------------------------------------

    def _live(self, era: Era) -> None:
        """Start the nodes and more clients, and run them under faults and then without."""
        world, nemesis = self.world, self.nemesis
        self._oracle.era = era
        nemesis.heal()
        world.pass_time(1)
        scripts: dict[str, RoutedScript] = {
            f"writer-{era.value}": partial(write_events, self.shared, self._oracle),
            f"transactor-{era.value}": partial(self._transact, f"txn-{era.value % 2}"),
        }
        for name, script in scripts.items():
            self._factories[name] = partial(self._clients.start, name, script, timeout_ms=700)
            nemesis.clients[name] = self._factories[name]()
        world.book.quiet = False
        nemesis.begin()
        for _ in range(self.time_ms // 3 // STEP_MS):
            world.pass_time(STEP_MS)
            self._restart_clients()
        nemesis.heal()
        if len(world.hosts) == 1:
            self._heal()
        for client in world.clients:
            client.sleeps_until = 0
        world.run(lambda: all(map(self._is_serving, world.hosts)), limit_ms=SETTLE_MS)
        world.pass_time(CALM_MS)

    def _stop_all(self, *, is_clean: bool) -> None:
        """Stop every node, and lose the responses that are still on their way."""
        self.nemesis.budget.dead |= dict.fromkeys(self.world.hosts)
        for host in self.world.hosts:
            if host.process is not None and is_clean:
                host.stop()
            elif host.process is not None:
                host.crash(power=False)
        self.world.pass_time(STEP_MS)
        for client in self.world.clients:
            if not client.is_done:
                client.hang_up()

    def _settled_logs(self) -> dict[str, StoredLog] | None:
        """Return the log of each partition, once its replicas are equal and have no open transaction."""
        disks, logs = [host.disk.copy() for host in self.world.hosts], {}
        for key in KEYS:
            first, *others = replicas_of(disks, key) or [StoredLog()]
            if first.open or any(other != first for other in others):
                return None
            logs[key] = first
        return logs

    # ---- clients -------------------------------------------------------------------------------------

    def _set_up(self, _name: str, route: BrokerRoute, _chance: RandomStream) -> WorkloadScript:
        topics = [
            CreatableTopic(name=name, num_partitions=count, replication_factor=-1)
            for name, count in ((EVENTS, 1), (JOURNAL, len(PARTITIONS)))
        ]
        while not (yield from route.to_leader(JOURNAL, 0)):
            yield from route.ask(CreateTopicsRequest(topics=topics, timeout_ms=1000))
        for key_type in (0, 1):
            while not (yield from route.to_coordinator(JOURNAL, key_type)):
                yield Wait(RETRY_MS)

    def _transact(self, key: str, name: str, route: BrokerRoute, chance: RandomStream) -> WorkloadScript:
        protocol = chance.one_of(1, 2)
        return ScriptedTransactor(
            name, key, protocol, PARTITIONS, route, self.shared, self._oracle, chance
        ).script()


def replicas_of(disks: Iterable[DiskCopy], key: str) -> list[StoredLog]:
    """Read a partition from each of the disks that have it. After a kill, its end may be only in the journal."""
    return [stored_log(replayed_copy(files), key) for files in disks if key in files]
