"""One log and its journal, over a disk whose operations a test can delay or fail."""

from rafka.core.config import LogConfig
from rafka.core.effects import Note, Sync, Write
from rafka.core.log.journal.journal import Journal
from rafka.core.log.journal.queue import WRITE_BYTES_MAX
from rafka.core.log.log import Log
from rafka.core.machine import Outbox
from rafka.core.record.batch import split
from rafka.core.record.builder import build_batch
from rafka.core.script import run
from rafka.core.types import ZERO_UUID, Now
from rafka.sim.world.disk import SimDisk
from tests.core.metadata.world import Chance

LARGE = bytes(WRITE_BYTES_MAX)
"""A value whose batch bypasses the journal."""

# A kind of operation is the class of an effect, and a part of its file's path.
SEGMENT_WRITE = (Write, ".log")
SEGMENT_SYNC = (Sync, ".log")
FRAME_SYNC = (Sync, "journal/")


def of_kind(effects, kind):
    return [effect for effect in effects if isinstance(effect, kind[0]) and kind[1] in effect.file]


class JournalledLog:
    """A log with two durable records by default, of which the second is synced only in the journal."""

    def __init__(self, *, records=2, file_bytes=1 << 20, writes_behind=False, **configs):
        self.out, self.disk, self.now = Outbox(), SimDisk(), Now(1, 1000)
        self.journal = Journal(self.out, Chance(), file_bytes)
        self.journal.queue.writes_behind = writes_behind
        self.log = Log("t-0", self.out, LogConfig(**configs), (ZERO_UUID, 0))
        self.pending = []
        self.issued = []
        self.moves = 0
        """How often the log has reported a change."""
        run(self.log.recover(), self.out, lambda *_: self.journal.begin())
        self.run()
        self.log.journal = self.journal.queue
        for _ in range(records):
            self.write()
        self.issued.clear()
        self.moves = 0

    def append(self, value=b"small"):
        self.log.append(split(memoryview(build_batch([value], timestamp=self.now.wall))), 0, self.now)

    def write(self, value=b"small", delaying=None):
        self.append(value)
        self.run(delaying)

    def turn(self):
        while self.out.moved:
            moved = self.out.moved.pop(0)
            if moved is self.log:
                self.moves += 1
            else:
                moved.deliver(self.now)
        for alarm in self.out.alarms.pop_due(self.now.mono):
            alarm(self.now)
        self.log.flush(self.now)
        self.journal.flush(self.now)
        effects = self.journal.queue.behind.in_order(self.out.drain(), self.now)
        self.issued += effects
        self.pending += [effect for effect in effects if not isinstance(effect, Note)]

    def complete(self, effect, errno=0):
        self.pending.remove(effect)
        event = self.disk.fail_now(effect, errno, 0.5) if errno else self.disk.perform(effect)
        self.out.route(event, self.now)

    def run(self, delaying=None):
        """Take turns until only operations of the delayed kind are left in `pending`."""
        for _ in range(1000):
            self.turn()
            delayed = of_kind(self.pending, delaying) if delaying else []
            ready = [effect for effect in self.pending if effect not in delayed]
            if not ready and not self.out.moved:
                return
            for effect in ready:
                self.complete(effect)
        raise AssertionError("the log does not come to rest")

    def fail_write(self, errno):
        self.write(delaying=SEGMENT_WRITE)
        self.complete(*self.pending, errno)

    def wait(self, duration_ns):
        self.now = Now(self.now.mono + duration_ns, self.now.wall)
        self.run()

    def journal_has(self, value):
        files = self.disk.files.items()
        return any(value in inode.data for name, inode in files if name.startswith("journal/"))
