"""One simulated run of a cluster that is laid out as large ones are: with separate controllers, racks, or both.

The phases and the checkers are those of `cluster.py`. The brokers are the world's `hosts`, so clients and workloads
meet no controller among them. The controllers are a further group of hosts with a nemesis of their own, which keeps
a majority of them running whatever happens to the brokers.

A nemesis injects faults. Its `budget` has the hosts that must stay down (`dead`), and those that have not recovered
from a disk replacement (`joining`). The core is the set of healed hosts that must make progress on their own after
the faults. A probe is the checkers' view into one node.

RK1: the replicas of a new partition are in as many racks as possible.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from rafka.core.config.settings import Settings
from rafka.core.machine import Entropy
from rafka.core.node.node import Node
from rafka.core.node.quorum.config import QuorumConfig
from rafka.core.raft.voters import VoterSet
from rafka.core.shape import evolve
from rafka.core.types import Now
from rafka.sim.chaos.budget import minority
from rafka.sim.chaos.layout_faults import ActiveControllerFaults, RackFaults
from rafka.sim.chaos.nemesis import Nemesis
from rafka.sim.fault_profiles import Profile
from rafka.sim.faults import LAYOUT_KINDS
from rafka.sim.layout import CONTROLLER_GROUP, VOTERS_MAX
from rafka.sim.oracles.ledger import Violation
from rafka.sim.oracles.monitored_broker import MonitoredBroker
from rafka.sim.oracles.node_probe import NodeProbe, partition_states
from rafka.sim.runs.cluster import ReplicatedRun
from rafka.sim.workloads.interface import Wrap
from rafka.sim.world.cluster import CONTROLLERS, node_of, running_nodes
from rafka.sim.world.disk import SimDisk
from rafka.sim.world.host import Host
from rafka.sim.world.process import Boot

CONTROLLER_LISTENER: Final = "CONTROLLER://"
FETCH_TIMEOUT: Final = {"replica.socket.timeout.ms": "2000"}
"""Among hundreds of connections, some go silent in most runs. Waiting the default 30 s for them would take most of
a run's CPU time."""


class LargeClusterRun(ReplicatedRun):
    """A run of a cluster with separate controllers or with racks."""

    def __init__(
        self,
        seed: int,
        profile: Profile,
        only: Iterable[str] | None,
        time_ms: int | None,
        clients: int | None,
        keep_trace: bool,
        history: bool,
        wrap: Wrap | None,
    ) -> None:
        super().__init__(seed, profile, only, time_ms, clients, keep_trace, history, wrap)
        self.world.book.add_kinds(LAYOUT_KINDS)
        self.controllers = self._add_controllers(wrap)
        """The hosts of the separate controllers."""
        self._controller_nemesis = self._build_controller_nemesis()
        """The fault injector of the separate controllers, or None if the brokers are the controllers."""
        self._rack_faults = self._build_rack_faults()
        self._active_faults = ActiveControllerFaults(
            self._controller_nemesis or self.nemesis, self._active_controller
        )
        self._lost: list[Host] = []
        """The hosts that have no power while the core must make progress."""
        # At the rates of a small cluster, a hundred brokers would do nothing but restart.
        for faults in self.nemesis.host_faults:
            faults.rate_factor = min(1.0, VOTERS_MAX / self.knobs.nodes)

    # ---- set-up --------------------------------------------------------------------------------------

    def _boots(self) -> list[Boot]:
        boots = super()._boots()
        layout = self.knobs.layout
        self._controller_settings = [
            self._settings(layout.brokers + position, _controller_address(position))
            for position in range(1, layout.controllers + 1)
        ]
        if layout.controllers:
            voters = [self.quorum_members.add(settings) for settings in self._controller_settings]
            self.quorum_members.initial_voters = VoterSet(voters)
        return boots

    def _cluster_settings(self, number: int, address: str) -> dict[str, str]:
        """Return the settings of a combined node, reduced to one role if the controllers are separate."""
        pairs = super()._cluster_settings(number, address) | FETCH_TIMEOUT
        layout = self.knobs.layout
        if not layout.controllers:
            return pairs
        is_controller = number > layout.brokers
        if is_controller:  # settings such as native.listeners name listeners that only brokers have
            pairs = {name: text for name, text in pairs.items() if not name.endswith(".listeners")}
        listeners = [
            listener
            for listener in pairs["listeners"].split(",")
            if listener.startswith(CONTROLLER_LISTENER) == is_controller
        ]
        servers = [
            f"{_controller_address(position)}:{CONTROLLERS}" for position in range(1, layout.controllers + 1)
        ]
        return pairs | {
            "process.roles": "controller" if is_controller else "broker",
            "listeners": ",".join(listeners),
            "controller.quorum.bootstrap.servers": ",".join(servers),
        }

    def _node_settings(self, number: int) -> dict[str, str]:
        layout = self.knobs.layout
        has_rack = layout.racks > 1 and number <= layout.brokers
        return {"broker.rack": layout.rack_of(number)} if has_rack else {}

    def _quorum_config(self, settings: Settings) -> QuorumConfig:
        """Give a sole controller a bootstrap server, itself. Without any, it would act as a standalone broker."""
        config = super()._quorum_config(settings)
        return (
            config if config.bootstrap else evolve(config, bootstrap=((_controller_address(1), CONTROLLERS),))
        )

    def _add_controllers(self, wrap: Wrap | None) -> list[Host]:
        """Add the hosts of the separate controllers to the world."""
        boots = [self._controller_boot(settings) for settings in self._controller_settings]
        if not boots:
            return []
        hosts = self.world.add_cluster(CONTROLLER_GROUP, boots if wrap is None else list(map(wrap, boots)))
        for host in hosts:  # Raft relies on a disk that neither corrupts data nor lies about syncs
            host.disk_faults.may_damage = host.disk_faults.may_lie = lambda _: False
            host.has_store_client = False
        return hosts

    def _controller_boot(self, settings: Settings) -> Boot:
        boot_node = self._boot(settings)

        def boot(entropy: Entropy, now: Now) -> MonitoredBroker:
            controller = boot_node(entropy, now)
            assert isinstance(controller, MonitoredBroker)
            controller.probe = NodeProbe(
                controller.core, SimDisk(), watches=self.is_watched, tracks_offsets=self._tracks_offsets()
            )
            return controller

        return boot

    def _build_controller_nemesis(self) -> Nemesis | None:
        if not self.controllers:
            return None
        nemesis = Nemesis(
            self.world,
            self.chance.fork("controller nemesis"),
            is_beyond=self.knobs.is_beyond,
            respite_ms=self.knobs.respite_ms,
            cluster=CONTROLLER_GROUP,
        )
        self.nemesis.on_power_cut = nemesis.fail_power_of_all
        partitions = self.nemesis.partitions
        assert partitions is not None
        partitions.include(self.controllers)
        for faults in nemesis.host_faults:
            faults.may_blank = lambda _: False
            faults.on_isolate = lambda host, strength: partitions.isolate(host.name, strength)
        return nemesis

    def _build_rack_faults(self) -> RackFaults | None:
        layout = self.knobs.layout
        if layout.racks == 1:
            return None
        racks: dict[str, list[Host]] = {}
        for hosts in (self.world.hosts, self.controllers):
            for position, host in enumerate(hosts, 1):
                racks.setdefault(layout.rack_of(position), []).append(host)
        return RackFaults(
            self.nemesis, self.chance.fork("racks"), racks, lambda host: self._nemesis_of(host).start(host)
        )

    # ---- hosts ---------------------------------------------------------------------------------------

    def _cluster_hosts(self) -> list[Host]:
        return [*self.world.hosts, *self.controllers]

    def _voters(self) -> list[Host]:
        return self.controllers or self.world.hosts

    def _nemesis_of(self, host: Host) -> Nemesis:
        if self._controller_nemesis is not None and host in self.controllers:
            return self._controller_nemesis
        return self.nemesis

    def _quorum_leaders(self) -> list[int]:
        return [node.identity.node_id for node in running_nodes(self._voters()) if node.quorum.is_active]

    def _active_controller(self) -> Host | None:
        """Return the host of the active controller. A deposed one may not know of its successor yet."""
        epochs = {
            host: node.quorum.epoch
            for host in self._voters()
            if (node := node_of(host)) is not None and node.quorum.is_active
        }
        return max(epochs, key=epochs.__getitem__, default=None)

    def _clock_hosts(self) -> list[Host]:
        """Return the brokers and the active controller. A standby controller's clock is not compared."""
        active = self._active_controller()
        return [*self.world.hosts, *(host for host in self.controllers if host is active)]

    # ---- oracle checks -------------------------------------------------------------------------------

    def turned(self, broker: MonitoredBroker) -> None:
        """Check a node after one of its turns. A separate controller has metadata, but no replicas."""
        if broker.core.identity.node_id <= self.knobs.nodes:
            super().turned(broker)
        else:
            self._check_metadata(broker)
            assert broker.probe is not None
            self.monitor.applied(broker.probe)

    def _check_placement(self, node: Node) -> None:
        """Check that the controller has spread the replicas of each partition over the racks (RK1)."""
        layout = self.knobs.layout
        for state in partition_states(node.image, self.is_watched):
            self.ledger.count("RK1")
            racks = set(map(layout.rack_of, state.replicas))
            if len(racks) < min(layout.racks, len(state.replicas)):
                raise Violation(
                    "RK1", f"{state.key}: the replicas {state.replicas} are only in {sorted(racks)}"
                )

    # ---- phases --------------------------------------------------------------------------------------

    def _begin(self) -> None:
        super()._begin()
        node = node_of(self.world.hosts[0])
        if node is not None and self._rack_faults is not None:
            self._check_placement(node)

    def _chaos(self) -> None:
        if self._controller_nemesis is not None:
            self._controller_nemesis.begin()
        if self._rack_faults is not None:
            self._rack_faults.begin()
        self._active_faults.begin()
        super()._chaos()

    def _check_core_liveness(self) -> None:
        """Perhaps lose a rack and the active controller, as far as a majority of the voters remains."""
        rack = () if self._rack_faults is None else self._rack_faults.hosts_to_lose()
        voters = self._voters()
        voters_to_spare = minority(len(voters)) - sum(host in self.nemesis.budget.joining for host in voters)
        for host in dict.fromkeys([*self._active_faults.hosts_to_lose(), *rack]):
            if host not in voters or sum(lost in voters for lost in self._lost) < voters_to_spare:
                self._lost.append(host)
        for host in self._lost:
            self._nemesis_of(host).budget.dead[host] = None
            if host.process is not None:
                host.crash(power=True, is_silent=True)
        super()._check_core_liveness()

    def _core(self) -> list[Host]:
        """Return the brokers that are not lost, or the usual random majority if no broker is."""
        remaining = [host for host in self.world.hosts if host not in self._lost]
        return remaining if len(remaining) < len(self.world.hosts) else super()._core()

    def _end_faults(self, core: Sequence[Host] | None) -> None:
        """Heal the controllers with the brokers, except those that are lost."""
        super()._end_faults(core)
        if self._controller_nemesis is None:
            return
        if core is None:
            self._controller_nemesis.heal()
            return
        controllers = [host for host in self.controllers if host not in self._lost]
        self._controller_nemesis.heal(controllers)
        self.world.links.heal_among(host.name for host in (*core, *controllers))

    def _shut_down_nodes(self) -> None:
        """Let the brokers shut down together. One by one, they would take longer than all the rest of a large run."""
        if self.controllers:
            for host in self.world.hosts:
                assert host.process is not None
                host.process.terminate()
        super()._shut_down_nodes()


def _controller_address(position: int) -> str:
    """Return the address that the world gives to a host of its second group."""
    return f"10.1.0.{position}"
