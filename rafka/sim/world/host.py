"""One simulated host: a disk, clocks, an address and a succession of broker processes.

A kill loses the process and keeps the page cache; a power loss also damages unsynced data. Each host has its own
random streams and faults, so that events on one host do not shift the draws of another.

`world.book` is the run's fault schedule. Its `source` for a kind of fault is None if that kind is off. A source's
`strikes()` decides whether the fault happens now, and returns its strength, up to 1, or 0 if it does not happen.
"""

from collections.abc import Callable
from typing import Protocol

from rafka.core.time_units import MS
from rafka.sim.faults import FaultSchedule, Source
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.disk import SimDisk
from rafka.sim.world.disk_scheduler import DiskFaults
from rafka.sim.world.process import (
    DAY_MS,
    DRIFT,
    Boot,
    EffectHook,
    HostLatencies,
    ProcessEnvironment,
    SimProcess,
)
from rafka.sim.world.trace import CRASHED, STARTED

LOSSES = ("suffix", "pages", "torn", "files")
"""The ways in which a power loss can damage unsynced data; see the `loss` kinds in faults.py."""
SILENT_NS = 8_000 * MS
"""The longest time until peers notice a silent crash."""


class HostEnvironment(ProcessEnvironment, Protocol):
    """The part of the world that a host uses."""

    book: FaultSchedule
    conns: int
    hosts: list["Host"]
    on_crash: Callable[["Host", str], None]
    on_replace: Callable[["Host"], None]

    def address_of(self, number: int) -> str:
        """Return the address of a host."""

    def run(self, until: Callable[[], bool]) -> None:
        """Advance time until the condition holds."""


class Host:
    """A host. `process` is its broker's process, None while the broker is down."""

    wall_offset_ms = 0
    """The offset of the host's wall clock from the simulator's default."""

    def __init__(
        self,
        world: HostEnvironment,
        number: int,
        boot: Boot,
        chance: RandomStream,
        *,
        name: str,
        latencies: HostLatencies | None = None,
        disk: SimDisk | None = None,
    ) -> None:
        self.world = world
        self.number = number
        self.name = name
        """The entity in the host's fault keys."""
        self.address = world.address_of(number)
        self.boot = boot
        self.latencies = latencies or drawn(chance.fork("weather"))
        self.disk = disk or SimDisk()
        self.process: SimProcess | None = None
        self.lives = 0
        """The number of processes that the host has started."""
        self.crashes: list[str] = []
        """The crashes so far, each "kill" or "power"."""
        self.is_unreachable = False
        """Whether the host drops all packets, without even refusing connections."""
        self.has_store_client = True
        """False for a separate controller, whose real process has no client for the object store."""
        self.damaged: dict[str, int] = {}
        """Files whose bytes faults have changed, and when (ns)."""
        self.disks = 1
        """The number of disks that the host has had."""
        self.effect_hook = EffectHook()
        self.slices_missed = 0
        self._chance = chance
        book = world.book
        disk_name = "disk" if name == "broker" else f"disk-{name.removeprefix('node-')}"
        self.disk_faults = DiskFaults(book, self.disk, chance.fork("harm"), self._damage, disk_name)
        self._losses: dict[str, Source | None] = {
            loss: book.source(f"loss.{loss}", disk_name) for loss in (*LOSSES, "names")
        }
        self._has_losses = any(self._losses.values())
        self._clocks = {clock: book.source(f"clock.{clock}", name) for clock in ("offset", "drift")}
        self._silent = book.source("node.silent", name)

    @property
    def is_up(self) -> bool:
        """Whether its broker listens."""
        return self.process is not None and self.process.port != 0

    def start(self, _: object = None) -> None:
        """Start the broker's process."""
        assert self.process is None or not self.process.is_alive
        world = self.world
        self.lives += 1
        self.is_unreachable = False
        world.trace.note(world.time_ns, STARTED, self._numbered(self.lives))
        self.process = self._new_process(self._chance.fork(f"life {self.lives}"))

    def crash(self, *, power: bool, is_silent: bool = False) -> None:
        """Kill the broker now; with `power`, unsynced writes can be lost, torn or reordered.

        If `is_silent`, the host drops all packets until it starts again. Otherwise the fault `node.silent` decides
        that.
        """
        assert self.process is not None
        self.crashes.append("power" if power else "kill")
        world = self.world
        world.trace.note(world.time_ns, CRASHED, self._numbered(int(power)))
        silent = self._silent.strikes() if self._silent is not None else 0.0
        silent = 1.0 if is_silent else silent
        process, self.process = self.process, None
        self.is_unreachable = silent > 0
        process.kill(silent_ns=int(silent * SILENT_NS))
        self.slices_missed += process.network.slices_missed
        if power:
            self._lose_power()
        if self in world.hosts:
            world.on_crash(self, self.crashes[-1])

    def replace_disk(self) -> None:
        """Install an empty disk while the broker is down."""
        assert self.process is None
        self.disks += 1
        self.disk.wipe()
        self.disk_faults.heal()
        self.damaged.clear()
        if self in self.world.hosts:
            self.world.on_replace(self)

    def stop(self) -> int:
        """Shut the broker down, wait for it, and return its exit code."""
        process = self.process
        assert process is not None
        process.terminate()
        self.world.run(lambda: process.exit_code is not None)
        self.process = None
        assert process.exit_code is not None
        return process.exit_code

    # ---- internals -----------------------------------------------------------------------------------

    def _new_process(self, chance: RandomStream) -> SimProcess:
        strengths = {
            clock: source.strikes() if source is not None else 0.0 for clock, source in self._clocks.items()
        }
        offset_ms = self.wall_offset_ms
        offset_ms += int((strengths["offset"] - 0.5) * 2 * DAY_MS) if strengths["offset"] else 0
        rate = 1.0 + 2 * DRIFT * (strengths["drift"] - 0.5) if strengths["drift"] else 1.0
        return SimProcess(self.boot, self, chance, wall_offset_ms=offset_ms, wall_rate=rate)

    def _numbered(self, number: int) -> int:
        """Tag the number of a trace entry with this host."""
        return (self.number - 1) << 24 | number

    def _lose_power(self) -> None:
        """Damage the unsynced data as the enabled `loss` faults say.

        A run that enables no faults at all may damage it in any way.
        """
        random = self._chance.fork(f"crash {len(self.crashes)}").random
        if not self._has_losses and not self.world.book.levels:
            self.disk.crash(random)
            return
        modes = [name for name in LOSSES if self._losses[name] is not None]
        mode = "nothing"
        if modes:
            source = self._losses[modes[int(random.random() * len(modes))]]
            if source is not None and source.strikes():
                mode = source.kind.removeprefix("loss.")
        names = self._losses["names"]
        self.disk.crash(random, mode, names=names is not None and names.strikes() > 0)

    def _damage(self, file: str) -> None:
        self.damaged.setdefault(file, self.world.time_ns)


def drawn(chance: RandomStream) -> HostLatencies:
    """Draw the mean latencies of a host, each from several orders of magnitude."""

    def one_of(*means_us: int) -> int:
        return 1000 * means_us[chance.below(len(means_us))]

    return HostLatencies(
        disk_ns=one_of(10, 100, 1000, 5000), net_ns=one_of(10, 100, 2000), turn_ns=one_of(1, 20, 300)
    )
