"""A simulated operator who upgrades and rolls back amid faults, and checks that a rollback stays possible.

All nodes begin with the previous release. The operator installs a version on one host after the
other, and stops or kills its broker; a fault may restart it first. The operator often turns round half-way, tries
to finalize too early, and in some runs finalizes for good. Finalizing ends the possibility of a rollback.
"""

from collections.abc import Callable
from typing import Final

from rafka.core.api.update_features_request import FeatureUpdateKey, UpdateFeaturesRequest
from rafka.core.log.formats.journal import FINALIZED
from rafka.core.metadata.features import PREVIOUS_RELEASE, RELEASE, RELEASE_FEATURE
from rafka.core.metadata.nodes.releases import previous_release
from rafka.core.node.node import Node, NodeIdentity
from rafka.core.shape import evolve
from rafka.core.time_units import MS
from rafka.sim.chaos.nemesis import Nemesis
from rafka.sim.clients.broker_route import RETRY_MS, BrokerRoute, RoutedClients
from rafka.sim.clients.scripted_client import Wait, WorkloadScript, WorkloadSubscript
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.random_streams import RandomStream
from rafka.sim.runs.single_node import SETTLE_MS
from rafka.sim.world.disk import Inode
from rafka.sim.world.host import Host

PAUSE_MS: Final = 900
"""The longest pause between two restarts."""
TURNING: Final = 0.15
"""The probability that a step reverses the direction of the rollout."""
KILLING: Final = 0.4
"""The probability that a restart is a crash, and no clean shutdown."""
FINALIZING: Final = 0.1
"""The probability that a step finalizes an upgrade that is complete."""


def is_serving(host: Host) -> bool:
    """Return whether a host's broker, of either release, has started."""
    node = getattr(host.process and host.process.machine, "core", None)
    return node is not None and node.startup.stage.name == "SERVING"


class Rollout:
    """The operator of one run."""

    def __init__(self, nemesis: Nemesis, ledger: Ledger, chance: RandomStream) -> None:
        self.upgraded: set[Host] = set()
        """The hosts on which the new version is installed."""
        self._nemesis, self._world, self._ledger, self._chance = nemesis, nemesis.world, ledger, chance
        self._clients = RoutedClients(self._world, chance.fork("clients"))
        self._ever_upgraded: set[Host] = set()
        self._is_forward = True
        self._restarting: Host | None = None
        self._may_be_final = False
        """Whether the operator has asked to finalize a complete upgrade."""
        self._is_final = False
        # A broker marks a new data directory as finalized. The simulator does not run that I/O code.
        for host in self._world.hosts:
            marker = Inode()
            marker.data[:] = marker.synced[:] = b"%d\n" % PREVIOUS_RELEASE
            host.disk.plant(FINALIZED, marker)

    def identity_of(self, host: Host, identity: NodeIdentity) -> NodeIdentity:
        """Return a starting node's identity as `rafka run` finds it."""
        self.check()
        self._ledger.count(f"starts of the {'new' if host in self.upgraded else 'previous'} release")
        return evolve(identity, created_by=PREVIOUS_RELEASE)

    def check(self) -> None:
        """Check that a rollback is possible for as long as the operator has not asked to finalize."""
        if self._may_be_final:
            return
        for host in self._world.hosts:
            self._check_journal(host)
            node = self._new_node(host)
            if node is not None and previous_release(node.image) != PREVIOUS_RELEASE:
                raise Violation("UP1", f"{host.name} knows no way back before the upgrade is finalized")
            self._ledger.count("UP1")

    def _check_journal(self, host: Host) -> None:
        """The previous release uses the journal only in a data directory that has the marker."""
        if FINALIZED not in host.disk.files:
            raise Violation("UP4", f"{host.name} has lost {FINALIZED}, and with it the journal")
        self._ledger.count("UP4")

    def _new_node(self, host: Host) -> Node | None:
        """Return a host's node if it serves with today's release, or else None."""
        node = getattr(host.process and host.process.machine, "core", None)
        return node if isinstance(node, Node) and is_serving(host) else None

    # ---- under faults --------------------------------------------------------------------------------

    def begin(self) -> None:
        """Work for as long as the faults last."""
        self._world.at(self._world.time_ns + 1 + self._chance.below(PAUSE_MS * MS), self._step, None)

    def _step(self, _: None) -> None:
        if not self._nemesis.is_active:
            return
        self.begin()
        self.check()
        hosts, chance, last = self._world.hosts, self._chance, self._restarting
        # The last host does not run the version that is installed on it yet.
        if last is not None and (last in self.upgraded) != (self._new_node(last) is not None):
            self._restart(last)
        elif self._may_be_final:
            self._restart(chance.one_of(*hosts))
        elif all(map(self._new_node, hosts)) and chance.happens(FINALIZING):
            self._finalize()
        else:
            self._advance()

    def _advance(self) -> None:
        """Upgrade or roll back one more host, and restart it."""
        hosts, chance = self._world.hosts, self._chance
        if len(self.upgraded) in (0, len(hosts)):
            self._is_forward = not self.upgraded
        elif chance.happens(TURNING):
            self._is_forward = not self._is_forward
        remaining = [candidate for candidate in hosts if (candidate in self.upgraded) != self._is_forward]
        host = chance.one_of(*remaining)
        self._install(host, is_new=self._is_forward)
        self._restarting = host
        self._restart(host)
        if 0 < len(self._ever_upgraded) < len(hosts):
            self._clients.start("impatient", self._finalize_early)

    def _install(self, host: Host, *, is_new: bool) -> None:
        if is_new:
            self.upgraded.add(host)
        else:
            self.upgraded.discard(host)
        self._ever_upgraded |= self.upgraded

    def _restart(self, host: Host) -> None:
        faults = self._nemesis.of(host)
        if not is_serving(host):
            return
        if self._chance.happens(KILLING):
            faults.crash(power=self._chance.happens(0.5))
        else:
            faults.shut_down()

    def _finalize(self) -> None:
        self._may_be_final = True
        self._clients.start("operator", self._finalize_for_good)

    def _finalize_for_good(self, _name: str, route: BrokerRoute, _chance: RandomStream) -> WorkloadScript:
        while not (yield from _is_finalized(route)):
            yield Wait(5 * RETRY_MS)
        self._is_final = True
        self._ledger.count("upgrades finalized")

    def _finalize_early(self, _name: str, route: BrokerRoute, _chance: RandomStream) -> WorkloadScript:
        """Check that finalizing is refused while a node has never been upgraded.

        The request only validates. A real one could be delayed until all nodes are upgraded, and then take effect.
        """
        is_accepted = yield from _is_finalized(route, validate_only=True)
        if is_accepted and len(self._ever_upgraded) < len(self._world.hosts):
            raise Violation("UP2", "an upgrade can be finalized although a node has never been upgraded")
        self._ledger.count("UP2")

    # ---- after the faults ----------------------------------------------------------------------------

    def end(self, await_health: Callable[[], None]) -> None:
        """Complete the upgrade and finalize it, or kill the upgraded brokers and go back."""
        hosts = self._world.hosts
        is_forward = self._may_be_final or self._chance.happens(0.5)
        for host in hosts:
            await_health()
            self._install(host, is_new=is_forward)
            if is_forward != (self._new_node(host) is not None):
                host.crash(power=False)
                host.start()
        await_health()
        self.check()
        if not is_forward:
            self._ledger.count("upgrades rolled back")
            return
        if not self._may_be_final:
            self._finalize()
        until = self._world.time_ns + SETTLE_MS * MS
        while not (self._is_final and all(map(self._knows_no_way_back, hosts))):
            if self._world.time_ns > until:
                raise Violation("UP3", "a complete upgrade is not finalized on every node")
            self._world.pass_time(RETRY_MS)
        self._ledger.count("UP3")

    def _knows_no_way_back(self, host: Host) -> bool:
        node = self._new_node(host)
        return node is not None and not previous_release(node.image) and FINALIZED in host.disk.files


def _is_finalized(route: BrokerRoute, *, validate_only: bool = False) -> WorkloadSubscript:
    update = FeatureUpdateKey(feature=RELEASE_FEATURE, max_version_level=RELEASE)
    request = UpdateFeaturesRequest(feature_updates=[update], timeout_ms=1000, validate_only=validate_only)
    response = yield from route.ask(request)
    return response is not None and not response.error_code
