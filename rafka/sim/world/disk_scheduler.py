"""Adds latency, reordering and faults to a simulated disk, within what `rafka.core.effects` permits.

Operations on one file run in submission order, each at its own time; operations on different files run in any
order. Completions are delayed and can overtake each other, except for the syncs of one file. When the process dies,
a prefix of each file's pending operations still runs, because the kernel had already accepted it.

A disk that hangs (`DiskScheduler.hang`) holds operations back until it is healed, however long that takes.

Faults (`disk.*`) are injected when an operation runs. A fault that strikes has a strength of up to 1, which scales
its duration or selects its position. Faults that corrupt a file are reported to `damaged`.
"""

import errno
from collections.abc import Callable
from enum import Enum
from typing import Any, Protocol

from rafka.core.effects import DiskEffect, MakeDir, Measure, Read, Rename, Sync, SyncDir, Write
from rafka.core.events import DiskEvent, Failed, Loaded, Measured, Synced, Written
from rafka.core.time_units import MS
from rafka.core.types import NO_ANSWER
from rafka.sim.faults import FaultSchedule, Source, no_faults
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.disk import SECTOR_BYTES, VOLUME_BYTES, SimDisk

FULL_NS = 1_500 * MS
"""The longest time that the disk stays full."""
LYING_NS = 2_000 * MS
"""The longest time for which syncs report success without effect."""
SLOW_NS = 40 * MS
STUCK_NS = 4_000 * MS


class VirtualClock(Protocol):
    """The virtual time and its event queue."""

    @property
    def time_ns(self) -> int:
        """The current virtual time."""

    def at(self, time_ns: int, action: Callable[[Any], None], subject: Any) -> None:
        """Call `action` with `subject` at a time that has not passed."""


class Hang(Enum):
    """The ways in which a disk hangs."""

    SYNCS = "syncs"
    """No sync is answered, while the page cache serves everything else."""
    EVERYTHING = "everything"
    """No operation is performed or answered. Those that were held back take effect when the disk is healed."""


class _Operation:
    __slots__ = ("effect", "event")

    def __init__(self, effect: DiskEffect) -> None:
        self.effect = effect
        self.event: DiskEvent | None = None


class DiskScheduler:
    """Performs effects on `disk` over time and passes each completion to `answer`. Each process has its own."""

    def __init__(
        self,
        disk: SimDisk,
        clock: VirtualClock,
        chance: RandomStream,
        mean_ns: int,
        answer: Callable[[DiskEvent], None],
        faults: "DiskFaults | None" = None,
    ) -> None:
        self.is_alive = True
        self._disk = disk
        self._clock = clock
        self._chance = chance
        self._mean_ns = mean_ns
        self._answer = answer
        self._performed_at: dict[str, int] = {}
        """The time at which each file's last submitted operation runs."""
        self._synced_at: dict[str, int] = {}
        """The time at which each file's last sync is answered."""
        self._unperformed: dict[_Operation, None] = {}
        self._unanswered = 0
        self._faults = faults or DiskFaults(no_faults(), disk)
        self._hang: Hang | None = None
        self._held: list[_Operation] = []
        """The operations whose execution or answer the hang holds back, in the order in which they were due."""

    @property
    def pending(self) -> int:
        """Operations not yet performed, or performed and not yet answered."""
        return self._unanswered

    @property
    def is_holding(self) -> bool:
        """Whether an operation waits for the end of a hang."""
        return bool(self._held)

    @property
    def unperformed(self) -> list[DiskEffect]:
        """The effects that have not been performed yet. A real driver keeps their buffers alive."""
        return [operation.effect for operation in self._unperformed]

    def hang(self, how: Hang) -> None:
        """Hold operations back from now on, until `heal`."""
        self._hang = how

    def heal(self) -> None:
        """End a hang: the operations that it has held back continue, in their order."""
        self._hang = None
        held, self._held = self._held, []
        for operation in held:
            if operation.event is None:
                self._perform(operation)
            else:
                self._answered(operation)

    def submit(self, effect: DiskEffect) -> None:
        """Schedule an operation. Its completion is reported if it has a token or fails."""
        now = self._clock.time_ns
        due_ns = now + self._chance.around(self._mean_ns) + self._faults.delay_ns(self._mean_ns)
        performed_at = self._performed_at
        name = effect.file
        last = performed_at.get(name, 0)
        if last < now and type(effect) is Read and self._hang is not Hang.EVERYTHING:
            self._read(effect, due_ns)
            return
        due_ns = max(due_ns, last)
        performed_at[name] = due_ns
        if type(effect) is Rename:
            due_ns = max(due_ns, performed_at.get(effect.to, 0))
            performed_at[name] = performed_at[effect.to] = due_ns
        operation = _Operation(effect)
        self._unperformed[operation] = None
        self._unanswered += 1
        self._clock.at(due_ns, self._perform, operation)

    def _read(self, effect: Read, at: int) -> None:
        """Read a file without pending operations at once: the result does not depend on the timing."""
        operation = _Operation(effect)
        operation.event = self._faults.perform(effect, self._clock.time_ns)
        self._unanswered += 1
        self._clock.at(at + self._chance.around(self._mean_ns), self._answered, operation)

    def kill(self) -> None:
        """Handle the death of the process: some pending operations run, and no completion is reported."""
        self.is_alive = False
        kept: dict[str, bool] = {}
        for operation in self._unperformed:
            name = operation.effect.file
            if kept.get(name, True):
                kept[name] = self._chance.happens(0.5)
                if kept[name]:
                    self._disk.perform(operation.effect)
        self._unperformed.clear()

    def _perform(self, operation: _Operation) -> None:
        if not self.is_alive:
            return
        if self._hang is Hang.EVERYTHING:
            self._held.append(operation)
            return
        del self._unperformed[operation]
        effect = operation.effect
        event = operation.event = self._faults.perform(effect, self._clock.time_ns)
        answer_ns = self._clock.time_ns + self._chance.around(self._mean_ns)
        if type(effect) is Sync:
            answer_ns = self._synced_at[effect.file] = max(answer_ns, self._synced_at.get(effect.file, 0))
        if event.token == NO_ANSWER and type(event) is not Failed:
            self._unanswered -= 1
        else:
            self._clock.at(answer_ns, self._answered, operation)

    def _answered(self, operation: _Operation) -> None:
        if self._hang is Hang.EVERYTHING or (self._hang and type(operation.effect) in (Sync, SyncDir)):
            self._held.append(operation)
        elif self.is_alive:
            self._unanswered -= 1
            assert operation.event is not None
            self._answer(operation.event)


class DiskFaults:
    """The faults of one disk. They outlive the process.

    `damaged` is called with the name of a file that a fault has corrupted or made unreadable.
    """

    def __init__(
        self,
        book: FaultSchedule,
        disk: SimDisk,
        chance: RandomStream | None = None,
        damaged: Callable[[str], None] | None = None,
        entity: str = "disk",
    ) -> None:
        def source(kind: str) -> Source | None:
            return book.source(f"disk.{kind}", entity)

        self._disk = disk
        self._chance = chance or RandomStream(0, "faults of a disk")
        self._damaged = damaged or _ignore
        self._slow, self._stuck = source("slow"), source("stuck")
        self._full, self._full_until = source("full"), 0
        self._eio = {Write: source("eio-write"), Sync: source("eio-sync"), Read: source("eio-read")}
        writing = ((source(kind), act) for kind, act in self._write_faults().items())
        reading = ((source(kind), act) for kind, act in self._read_faults().items())
        self._writing = [(fault_source, act) for fault_source, act in writing if fault_source is not None]
        self._reading = [(fault_source, act) for fault_source, act in reading if fault_source is not None]
        self._lies, self._lies_until = source("lies"), 0
        self._any = any(book.is_on(f"disk.{kind}") for kind in _STORED)
        self.may_damage: Callable[[str], bool] = lambda _: True
        """Selects the files that faults can corrupt."""
        self.damage_factor = 1.0
        """The factor on the rates of the faults that corrupt those files."""
        self.may_lie: Callable[[str], bool] = lambda _: True
        """Selects the files whose syncs can report success without effect."""
        self.lied: dict[str, None] = {}
        """The files whose last sync had no effect."""

    def heal(self) -> None:
        """End ongoing faults: the disk has space again, and syncs take effect."""
        self._full_until = self._lies_until = 0

    def delay_ns(self, mean_ns: int) -> int:
        """Draw the extra delay of an operation: none, slow or stuck."""
        slow = self._slow.strikes() if self._slow is not None else 0.0
        stuck = self._stuck.strikes() if self._stuck is not None else 0.0
        return int(slow * (100 * mean_ns + SLOW_NS) + stuck * STUCK_NS) if slow or stuck else 0

    def perform(self, effect: DiskEffect, time_ns: int) -> DiskEvent:
        """Perform an effect, subject to faults."""
        if not self._any:
            return self._disk.perform(effect)
        effect_type = type(effect)
        if (effect_type is Write or effect_type is MakeDir) and self._is_full(time_ns):
            return self._disk.fail_now(effect, errno.ENOSPC, self._chance.draw())
        if isinstance(effect, Measure) and time_ns < self._full_until:
            return Measured(effect.file, effect.token, VOLUME_BYTES, 0)
        source = self._eio.get(effect_type)
        strength = source.strikes() if source is not None else 0.0
        if strength:
            return self._disk.fail_now(effect, errno.EIO, strength)
        if isinstance(effect, Write):
            return self._strike_write(effect)
        if isinstance(effect, Read):
            return self._strike_read(effect)
        if isinstance(effect, Sync):
            if self._is_lying(time_ns) and self.may_lie(effect.file):
                self.lied[effect.file] = None
                return Synced(effect.file, effect.token)
            self.lied.pop(effect.file, None)
        return self._disk.perform(effect)

    def _is_full(self, time_ns: int) -> bool:
        strength = self._full.strikes() if self._full is not None else 0.0
        if strength:
            self._full_until = time_ns + int(strength * FULL_NS)
        return time_ns < self._full_until

    def _is_lying(self, time_ns: int) -> bool:
        strength = self._lies.strikes() if self._lies is not None else 0.0
        if strength:
            self._lies_until = time_ns + int(strength * LYING_NS)
        return time_ns < self._lies_until

    def _strike_write(self, effect: Write) -> DiskEvent:
        if not self._writing:
            return self._disk.perform(effect)
        exists = effect.file in self._disk.files  # only an existing file can be corrupted
        rate_factor = self.damage_factor if exists and self.may_damage(effect.file) else 0.0
        for source, act in self._writing:
            strength = source.strikes(rate_factor)
            if strength:
                act(effect, strength)
                return Written(effect.file, effect.token)
        return self._disk.perform(effect)

    def _strike_read(self, effect: Read) -> DiskEvent:
        if not self._reading:
            return self._disk.perform(effect)
        inode = self._disk.files.get(effect.file)
        has_data = inode is not None and len(inode.data) > effect.position
        rate_factor = self.damage_factor if has_data and self.may_damage(effect.file) else 0.0
        for source, act in self._reading:
            strength = source.strikes(rate_factor)
            if strength:
                answer = act(effect, strength)
                if answer is not None:
                    return answer
        return self._disk.perform(effect)

    # ---- corruption ----------------------------------------------------------------------------------

    def _write_faults(self) -> dict[str, Callable[[Write, float], None]]:
        return {"misdirect-write": self._misdirect_write, "lost-write": self._lose_write}

    def _read_faults(self) -> dict[str, Callable[[Read, float], DiskEvent | None]]:
        return {"latent": self._spoil, "rot": self._rot, "misdirect-read": self._misdirect_read}

    def _misdirect_write(self, effect: Write, strength: float) -> None:
        """Write to another position of the file, or to the same position of another file."""
        data = b"".join(effect.buffers)
        others = sorted(
            name
            for name, inode in self._disk.files.items()
            if inode is not None and name != effect.file and self.may_damage(name)
        )
        self._damaged(effect.file)
        if others and self._chance.happens(0.5):
            other = others[self._chance.below(len(others))]
            self._damaged(other)
            self._disk.inode(other).apply(effect.position, data)
            return
        self._disk.inode(effect.file).apply(int(strength * effect.position), data)

    def _lose_write(self, effect: Write, _: float) -> None:
        self._damaged(effect.file)

    def _spoil(self, effect: Read, strength: float) -> None:
        """Make a sector within the range of a read unreadable."""
        position = effect.position + int((1 - strength) * self._length(effect))
        self._damaged(effect.file)
        self._disk.inode(effect.file).bad.add(position // SECTOR_BYTES)

    def _rot(self, effect: Read, strength: float) -> None:
        """Flip a bit within the range of a read."""
        self._damaged(effect.file)
        position = effect.position + int((1 - strength) * self._length(effect))
        self._disk.inode(effect.file).flip(position, self._chance.below(8))

    def _misdirect_read(self, effect: Read, strength: float) -> DiskEvent | None:
        """Answer a read with bytes from another position of the file."""
        self._damaged(effect.file)
        elsewhere = int(strength * effect.position) // 2 if effect.position else SECTOR_BYTES
        other = Read(effect.file, elsewhere, effect.length, effect.token)
        event = self._disk.perform(other)
        return Loaded(effect.file, effect.token, event.data) if isinstance(event, Loaded) else None

    def _length(self, effect: Read) -> int:
        return min(effect.length, len(self._disk.inode(effect.file).data) - effect.position)


_STORED = (
    "full",
    "eio-write",
    "eio-sync",
    "eio-read",
    "latent",
    "rot",
    "misdirect-write",
    "misdirect-read",
    "lost-write",
    "lies",
)
"""The kinds of disk faults that change the result of an operation, and not only its timing."""


def _ignore(file: str) -> None:
    del file
