"""Simulated runs in which the nodes change between the previous release and this one: see `rollout.py`.

A single broker gets all the checks of an ordinary run. The checks of a cluster read the internals of today's nodes,
so a mixed cluster is checked from outside instead: by its responses, its metadata, and the replicas on its disks.

The ledger compares what clients read with what they wrote. Its `deletes` says whether retention is on, and a
partition's `book` has in `may_delete` the highest offset of any DeleteRecords request.
"""

from collections.abc import Iterator
from typing import Any

from rafka.core.config.settings import Settings
from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC, partition_for
from rafka.core.machine import Entropy
from rafka.core.node.node import Node, NodeIdentity
from rafka.core.node.quorum.config import QuorumConfig
from rafka.core.time_units import MS
from rafka.core.types import Now, Uuid
from rafka.net.assembly import limits_of, peers_of, protocol_of
from rafka.net.compression import Compression
from rafka.sim.oracles.allowances import REWIND_AFTER_DELETION
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.oracles.node_probe import key_of
from rafka.sim.runs.cluster import ReplicatedRun
from rafka.sim.runs.multi_host import STEP_MS
from rafka.sim.runs.single_node import SETTLE_MS, Run
from rafka.sim.upgrade.release import ReleasedBroker
from rafka.sim.upgrade.rollout import Rollout, is_serving
from rafka.sim.world.broker import IDENTITY, CheckedBroker, beyond_bounds, with_journal
from rafka.sim.world.cluster import CLUSTER, PORT, running_nodes
from rafka.sim.world.host import Host
from rafka.sim.world.process import Boot, CheckedMachine


class _TwoReleases(Run):
    """The base of both upgrade runs: it boots either release on a host, and drives the operator."""

    _rollout: Rollout | None = None

    def _either(self, settings: Settings, identity: NodeIdentity, quorum: QuorumConfig | None) -> Boot:
        """Return the boot function of the version that is installed on a node's host."""

        def boot(entropy: Entropy, _now: Now) -> CheckedMachine:
            rollout, boot_identity = self._rollout, with_journal(identity, settings)
            if rollout is not None:
                host = self.world.hosts[identity.node_id - 1]
                boot_identity = rollout.identity_of(host, boot_identity)
                if host in rollout.upgraded:
                    node = Node(settings, boot_identity, entropy, Compression(), quorum)
                    peers = peers_of(settings, boot_identity.node_id, entropy)
                    return CheckedBroker(node, protocol_of(node.served), limits_of(settings), peers)
            # These are the settings that the simulator sets outside their valid ranges.
            beyond = {*self.knobs.beyond(), "replica.fetch.max.bytes"}
            return ReleasedBroker(settings, beyond, boot_identity, entropy, quorum)

        return boot

    def _begin_rollout(self) -> None:
        self._rollout = Rollout(self.nemesis, self.ledger, self.chance.fork("rollout"))
        self._rollout.begin()

    def _end_rollout(self) -> None:
        assert self._rollout is not None
        self._phase = "rollout"
        self._rollout.end(self._await_health)

    def _await_health(self) -> None:
        until = self.world.time_ns + SETTLE_MS * MS
        while problem := self._unhealthy():
            if self.world.time_ns > until:
                raise Violation("LV", f"with all nodes healthy and no clients: {problem}")
            self.world.pass_time(STEP_MS)
            self._supervise()

    def _unhealthy(self) -> str | None:
        return next(
            (f"{host.name} does not serve" for host in self.world.hosts if not is_serving(host)), None
        )


class LoneUpgradeRun(_TwoReleases):
    """The run of a single broker."""

    def _boots(self) -> list[Boot]:
        settings = Settings.from_pairs(self._broker_settings({}, "127.0.0.1"))
        return [self._either(beyond_bounds(settings, self.knobs.beyond()), IDENTITY, None)]

    def _chaos(self) -> None:
        self._begin_rollout()
        super()._chaos()

    def _verify(self) -> None:
        self._end_rollout()
        super()._verify()


class _OutsideLedger(Ledger):
    """A checker of reads and writes that permits no loss, and does not look at a disk for each acknowledgement."""

    def durable_end(self, book: object, wanted: int) -> int:
        del book
        return wanted

    def may_rewind(self, key: str, position: int) -> bool:
        """Allow a consumer to get deleted records again: a new leader may not have heard of the deletion."""
        return self.allows(REWIND_AFTER_DELETION, when=self.deletes or position < self.book(key).may_delete)


class ClusterUpgradeRun(_TwoReleases, ReplicatedRun):
    """The run of a cluster."""

    def _boot(self, settings: Settings) -> Boot:
        quorum = self._quorum_config(settings)
        identity = NodeIdentity(settings.node_id, CLUSTER, Uuid(quorum.key.directory_id), "/sim")
        return self._either(settings, identity, quorum)

    def _build_ledger(self) -> Ledger:
        """Return a ledger with the options of a cluster's, which does not rely on the replication oracle."""
        usual = super()._build_ledger()
        return _OutsideLedger(
            usual.disk, {}, deletes=usual.deletes, expires=usual.expires, regroups=usual.regroups
        )

    def _crashed(self, host: Host, how: str) -> None:
        """Skip the check of the replicas."""

    # ---- phases --------------------------------------------------------------------------------------

    def _begin(self) -> None:
        shared = self.shared
        shared.bootstrap = ",".join(f"{host.address}:{PORT}" for host in self.world.hosts)
        shared.await_convergence = self._await_convergence
        shared.has_former_leader = self._has_former_leader
        shared.has_former_coordinator = self._has_former_coordinator
        self._await_health()
        Run._begin(self)  # noqa: SLF001 – without the oracles of the base
        self._await_health()

    def _chaos(self) -> None:
        self._begin_rollout()
        Run._chaos(self)  # noqa: SLF001 – without the faults that look into nodes

    def _check_core_liveness(self) -> None:
        """Skip the phase in which a healthy majority must work alone. Its checks need the internals of today's
        nodes.
        """

    def _verify(self) -> None:
        self._end_rollout()
        super()._verify()

    def _await_convergence(self) -> None:
        self._await_health()
        image = self._nodes()[0].image
        for name, topic in self.shared.topics.items():
            topic.partitions = len(image.topics[name].partitions)  # a response may have been lost
            for partition in image.topics[name].partitions:
                self._compare_disks(key_of(name, partition.index), name, partition)

    def _compare_disks(self, key: str, topic: str, state: Any) -> None:
        first, *others = hosts = [self.world.hosts[number - 1] for number in state.replicas]
        start = max(log.log_start_offset for log in self._logs(topic, state, hosts))
        content = self._stored_replicas.values(first.disk, key, start)
        for host in others:
            if self._stored_replicas.values(host.disk, key, start) != content:
                raise Violation("IS6", f"{key}: the logs of {host.name} and {first.name} differ")
        self.ledger.ended(key, start, start + len(content), content)

    # ---- what the nodes of both releases show --------------------------------------------------------

    def _nodes(self) -> list[Any]:
        """Return the running nodes, the one with the newest metadata first."""
        return sorted(running_nodes(self.world.hosts), key=lambda node: -node.image.offset)

    def _logs(self, topic: str, state: Any, hosts: list[Host]) -> Iterator[Any]:
        for node in running_nodes(hosts):
            if (partition := node.partitions.find(topic, state.index)) is not None:
                yield partition.log

    def _unhealthy(self) -> str | None:
        return super()._unhealthy() or next(self._lagging(), None)

    def _lagging(self) -> Iterator[str]:
        newest, *others = (node.image for node in self._nodes())
        if any(image.offset < newest.offset for image in others):
            yield "the nodes differ in their metadata"
        yield from (
            f"broker {broker.node_id} is fenced" for broker in newest.brokers.values() if not broker.is_active
        )
        for topic in newest.topics.values():
            for partition in topic.partitions:
                hosts = [self.world.hosts[number - 1] for number in partition.replicas]
                ends = [log.log_end_offset for log in self._logs(topic.name, partition, hosts)]
                has_full_isr = sorted(partition.isr) == sorted(partition.replicas)
                have_same_end = ends == ends[:1] * len(hosts)
                if partition.leader < 0 or not has_full_isr or not have_same_end:
                    yield f"{key_of(topic.name, partition.index)} is not in sync"

    def _has_former_leader(self, key: str) -> bool:
        """Return whether a node takes itself for a partition's leader in an epoch that has ended."""
        name, _, index = key.rpartition("-")
        states = {
            node.identity.node_id: topic.partitions[int(index)]
            for node in self._nodes()
            if (topic := node.image.topic(name)) is not None and int(index) < len(topic.partitions)
        }
        epoch = max((state.leader_epoch for state in states.values()), default=0)
        return any(state.leader == number and state.leader_epoch < epoch for number, state in states.items())

    def _has_former_coordinator(self, group_id: str) -> bool:
        topics = [topic for node in self._nodes() if (topic := node.image.topic(OFFSETS_TOPIC))]
        index = partition_for(group_id, len(topics[0].partitions)) if topics else 0
        return self._has_former_leader(key_of(OFFSETS_TOPIC, index))
