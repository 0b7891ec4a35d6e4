"""The faults of one simulated host: kills, power losses, pauses, restarts and clock steps.

Each enabled kind of fault has a source, which decides whether the fault strikes now. It answers with a strength
between 0 and 1, where 0 means no fault; the strength selects the fault's duration or variant. Sources are asked at
three kinds of moment:

- periodically, in `tick`;
- at a site, which is a kind of disk operation on a kind of file, or a send: the process may die just before it;
- at a trigger point, such as a segment roll or a rebalance, where a fault is most likely to expose a bug.

A fault that would exceed the budget, the limit on simultaneously faulty hosts, is skipped.
"""

from collections.abc import Callable
from functools import lru_cache

from rafka.core.effects import Effect, Listen, Rename, Send, Sync, SyncDir, Truncate, Unlink, Write
from rafka.core.log.formats.journal import JOURNAL
from rafka.core.node.startup import CANNOT_START
from rafka.core.time_units import MS
from rafka.sim.chaos.budget import FaultBudget
from rafka.sim.faults import Source
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.host import Host
from rafka.sim.world.host_link import HostConnection
from rafka.sim.world.process import EffectHook, SimProcess

DOWN_NS = 30 * MS
"""The longest time for which a host usually stays down."""
SLOW_REBOOT_NS = 4_000 * MS
PAUSE_NS = 3_000 * MS
SLOW_CPU_NS = 2_000 * MS
DEAF_NS = 1_000 * MS
"""The longest delay of the controllers' responses in the fault `node.deaf`."""
STEP_MS = 3_600_000
"""The largest step of a wall clock, in either direction."""
SITES_ACTIVE = 0.25
"""The probability that a run can crash a host at a given site."""
KILLS_MAX = 40
"""The limit on crashes of one host per run: a broker that never comes up tests nothing."""
SITE_KINDS = frozenset((Write, Sync, SyncDir, Rename, Truncate, Unlink, Send))
TRIGGER_EFFECTS = (Rename, Truncate, Unlink)
PERIODIC = ("kill", "power", "pause", "slow-cpu", "shutdown")
OF_BROKERS = (*PERIODIC, "slow-reboot", "crash-loop", "trigger")
"""The kinds of the group "proc" that this module decides on."""
OF_NODES = ("dead", "blank", "quorum-leader", "partition-leader", "unanswered", "deaf")
"""The kinds of the group "node" that this module decides on."""
AT_JOURNAL: dict[type, str] = {Sync: "journal-frame", SyncDir: "journal-removal", Unlink: "journal-removal"}
"""The kind of the group "aimed" that can cut the power just before each operation on the journal."""


class HostFaults(EffectHook):
    """Injects the faults of one host. It sees each I/O operation (effect) of the host's broker beforehand."""

    def __init__(self, host: Host, chance: RandomStream, budget: FaultBudget) -> None:
        self.host = host
        self.is_active = False
        self.rate_factor = 1.0
        """The factor on the rates of the faults that disturb a running broker."""
        self.on_listen: Callable[[Host], None] = lambda _: None
        """Called just before the broker listens, when all logs are open and unchanged."""
        self.on_isolate: Callable[[Host, float], None] = lambda *_: None
        """Called with a strength to cut the host off from the others."""
        self.may_blank: Callable[[Host], bool] = lambda _: True
        """Decides whether the host's disk can be wiped now."""
        self._world = host.world
        self._chance = chance
        self._budget = budget
        book = host.world.book
        name = host.name
        self._sources = {kind: book.source(f"proc.{kind}", name) for kind in OF_BROKERS}
        self._sources |= {kind: book.source(f"node.{kind}", name) for kind in OF_NODES}
        self._sources |= {
            kind: book.source(f"aimed.{kind}", name) for kind in dict.fromkeys(AT_JOURNAL.values())
        }
        self._step = book.source("clock.step", name)
        is_alone = name == "broker"
        self._duration_exponent = 1 if is_alone else 3
        """The exponent that maps strength to duration. A cluster gets shorter faults, so that it has time to work."""
        self._site_prefix = "" if is_alone else f"{name} "
        self._sites: dict[str, Source | None] = {}
        self._hits: dict[str, int] = {}
        """The number of visits to each site and trigger point."""
        host.effect_hook = self

    def _strikes(self, kind: str, share: float = 1.0) -> float:
        source = self._sources[kind]
        return source.strikes(share) if source is not None else 0.0

    # ---- periodic faults -----------------------------------------------------------------------------

    def tick(self) -> None:
        """Decide on the periodic faults."""
        world = self._world
        host = self.host
        strengths = {kind: self._strikes(kind, self.rate_factor) for kind in PERIODIC}
        deaf = self._strikes("deaf", self.rate_factor)
        step = self._step.strikes() if self._step is not None else 0.0
        dead = self._strikes("dead", self.rate_factor)
        blank = self._strikes("blank", self.rate_factor)
        process = host.process
        if process is not None:
            if strengths["pause"]:
                self.pause(process, strengths["pause"])
            if strengths["slow-cpu"]:
                process.turn_factor = 50
                world.at(
                    world.time_ns + int(strengths["slow-cpu"] ** self._duration_exponent * SLOW_CPU_NS),
                    self._recover_cpu,
                    process,
                )
            if step:
                process.step_wall(int((step - 0.5) * 2 * STEP_MS))
            if strengths["shutdown"]:
                self.shut_down()
            if deaf:
                self._delay_controllers(process, deaf)
        if strengths["power"]:
            self.crash(power=True)
        elif strengths["kill"]:
            self.crash(power=False)
        elif blank:
            self._blank()
        elif dead:
            self._die()

    def _delay_controllers(self, process: SimProcess, strength: float) -> None:
        """Delay responses from controllers, which are recognised by a port other than the client port."""
        until = self._world.time_ns + int(strength * DEAF_NS)
        for wire in process.network.wires.values():
            if isinstance(wire, HostConnection) and wire.port not in (0, process.port):
                wire.hold_answers(until)

    def pause(self, process: SimProcess, strength: float) -> None:
        """Pause the process, if the budget allows."""
        if self._budget.allows(self.host):
            self._budget.struck()
            process.stall(int(strength**self._duration_exponent * PAUSE_NS))

    def shut_down(self) -> bool:
        """Begin a controlled shutdown and restart. Return whether it has begun."""
        process = self.host.process
        if process is None or not self._budget.allows(self.host):
            return False
        self._budget.struck()
        process.terminate()
        self._world.at(self._world.time_ns + MS, self._await_exit, process)
        return True

    def crash(self, *, power: bool, down_ns: int | None = None) -> bool:
        """Crash the broker and schedule its restart. Return whether it was crashed.

        Nothing happens if the broker is down, or if the budget or KILLS_MAX forbids the crash. `down_ns` is the
        time until the restart, which is drawn at random if None.
        """
        host = self.host
        world = self._world
        if host.process is None or len(host.crashes) >= KILLS_MAX or not self._budget.allows(host):
            return False
        self._budget.struck()
        host.crash(power=power)
        slow_reboot = self._strikes("slow-reboot")
        drawn_down_ns = 1 + (
            int(slow_reboot**self._duration_exponent * SLOW_REBOOT_NS)
            if slow_reboot
            else self._chance.below(DOWN_NS)
        )
        world.at(world.time_ns + (drawn_down_ns if down_ns is None else down_ns), self.start, None)
        return True

    def start(self, _: None = None) -> None:
        """Start the broker if it is down and not permanently dead."""
        host = self.host
        world = self._world
        # A test of `host.process` itself would make the compiler assume that it stays None after the start.
        is_running = host.process is not None
        if is_running or host in self._budget.dead:
            return
        host.start()
        crash_loop = self._strikes("crash-loop")
        if crash_loop:
            # The second crash comes within about 40 disk operations, and so during the start.
            span_ns = 40 * (host.latencies.disk_ns + host.latencies.turn_ns)
            world.at(world.time_ns + 1 + int(crash_loop**3 * span_ns), self._crash_again, host.process)

    def _die(self) -> None:
        """Crash the host until the faults end."""
        if self.crash(power=True):
            self._budget.dead[self.host] = None

    def _blank(self) -> None:
        """Crash the host and replace its disk."""
        if self.may_blank(self.host) and self.crash(power=True):
            self.host.replace_disk()

    def _crash_again(self, process: object) -> None:
        if self.host.process is process:
            self.crash(power=self._chance.happens(0.5))

    def _recover_cpu(self, process: object) -> None:
        if self.host.process is process and self.host.process is not None:
            self.host.process.turn_factor = 1

    def _await_exit(self, process: object) -> None:
        host = self.host
        world = self._world
        if host.process is not process or host.process is None:
            return  # it was killed meanwhile
        if host.process.exit_code is None:
            world.at(world.time_ns + 5 * MS, self._await_exit, process)
            return
        if any(note.name == CANNOT_START for note in host.process.notes):
            assert host.process.exit_code, "a failed start exits with 0"
            return  # start-up failed; the run decides whether that is a violation
        assert host.process.exit_code == 0, f"a controlled shutdown exits with {host.process.exit_code}"
        host.process = None
        world.at(world.time_ns + 1 + self._chance.below(DOWN_NS), self.start, None)

    # ---- trigger points ------------------------------------------------------------------------------

    def before(self, effect: Effect) -> bool:
        """Return whether the process dies just before this effect."""
        effect_type = type(effect)
        if effect_type is Listen:
            self.on_listen(self.host)
        if effect_type not in SITE_KINDS or not self.is_active:
            return False
        site = effect_type.__name__
        if effect_type is not Send:
            file = effect.file  # type: ignore[union-attr]  # all other SITE_KINDS have a file
            site += " " + _role(file)
            is_aimed_at = effect_type in AT_JOURNAL and file.partition("/")[0] == JOURNAL
            if is_aimed_at and self._strikes(AT_JOURNAL[effect_type], self.rate_factor):
                return self.crash(power=True)
        if self._dies_at(site):
            return self.crash(power=self._chance.happens(0.5))
        rolls = effect_type is Write and effect.position == 0  # type: ignore[union-attr]
        if effect_type in TRIGGER_EFFECTS or rolls:
            self.trigger_point("roll" if rolls else site)
        return False

    def trigger_point(self, name: str) -> None:
        """Decide on a fault at a trigger point, where a fault is most likely to expose a bug."""
        strength = self.trigger_strength(name)
        if strength:
            self._world.at(self._world.time_ns + 1 + int(strength * 2 * MS), self._trigger, strength)

    def trigger_strength(self, name: str, share: float = 1.0) -> float:
        """Return the strength of a fault at a trigger point, or 0.0. The rate falls with each visit."""
        if self._sources["trigger"] is None or not self.is_active:
            return 0.0
        hits = self._hits[name] = self._hits.get(name, 0) + 1
        return self._strikes("trigger", self.rate_factor * share / (1 + hits / 20))

    def is_unanswered(self) -> float:
        """Return the strength of a fault in the host's AlterPartition request, or 0.0."""
        return self._strikes("unanswered") if self.is_active else 0.0

    def leads(self, what: str) -> None:
        """Decide on a fault after the host has become a leader. `what` is "quorum" or "partition"."""
        kind = f"{what}-leader"
        if self._sources[kind] is None or not self.is_active:
            return
        hits = self._hits[kind] = self._hits.get(kind, 0) + 1
        strength = self._strikes(kind, self.rate_factor / (1 + hits / 20))
        if strength:
            delay_ns = 1 + int(self._chance.draw() ** 2 * 400 * MS)
            self._world.at(self._world.time_ns + delay_ns, self.strike_leader, strength)

    def strike_leader(self, strength: float) -> None:
        """Cut a leader off, pause it, kill it or cut its power, by the range in which the strength lies."""
        process = self.host.process
        if process is None:
            return
        if strength < 0.35:
            self.on_isolate(self.host, strength / 0.35)
        elif strength < 0.6:
            self.pause(process, (strength - 0.35) * 4)
        else:
            self.crash(power=strength > 0.8)

    def _trigger(self, strength: float) -> None:
        """Pause the broker at a trigger point, kill it or cut its power, by the range in which the strength lies."""
        process = self.host.process
        if process is None:
            return
        if strength < 0.3:
            self.pause(process, strength)
        else:
            self.crash(power=strength > 0.65)

    def _dies_at(self, site: str) -> bool:
        """Decide on a crash at a site.

        A site is active in a quarter of the runs, and its rate falls with each visit.
        """
        if site in self._sites:
            source = self._sites[site]
        else:
            is_active = self._chance.fork(f"site {site}").happens(SITES_ACTIVE)
            entity = self._site_prefix + site
            source = self._sites[site] = (
                self._world.book.source("proc.boundary", entity) if is_active else None
            )
        if source is None:
            return False
        hits = self._hits[site] = self._hits.get(site, 0) + 1
        return source.strikes(self.rate_factor / (1 + hits / 50)) > 0


@lru_cache(maxsize=1024)
def _role(file: str) -> str:
    """Return the role of a file: the kind of its directory, and its suffix."""
    directory, _, name = file.partition("/")
    kind = directory.partition("-")[0] if directory.startswith("__") else "log"
    return f"{kind} {name.rpartition('.')[2] if name else 'directory'}"
