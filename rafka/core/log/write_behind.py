"""Collects the small appends of a busy node in memory, and writes them to their segments in larger pieces.

A system call for each batch costs several times as much as the same bytes in pieces of 64 KiB. The batches can wait,
because the journal makes them durable and puts them back after a crash. A segment's buffer is written when it reaches
PIECE_BYTES or AGE_NS, and when all buffers together near BUDGET_BYTES.

The rest of the core may treat buffered batches as written, because all effects of a turn pass through `in_order`:

    a Read                  gets the buffered part of its range added to its result
    any other operation     on the file waits until the batches that it depends on are written

Only a response does not pass here. `Log.sendable` replaces the buffered part of its slices with bytes. A listing
shows the size of the file alone, so a log discards its buffer before its directory is recovered again or deleted.

If a buffer cannot be written, it stays readable, and the operations that waited for it fail. A checkpoint then syncs
the segment soon, which tries again and takes the log offline if the error persists.
"""

from itertools import islice
from typing import Final, cast, get_args

from rafka.core.effects import (
    Effect,
    HashBatches,
    PutObject,
    Read,
    ReadDirect,
    Rename,
    Unlink,
    Write,
)
from rafka.core.events import DiskEvent, Failed, Loaded
from rafka.core.log.segment import Segment
from rafka.core.log.write_buffer import BufferOwner, FileOperation, WriteBuffer
from rafka.core.machine import Outbox
from rafka.core.shape import evolve, field, mutable, value
from rafka.core.time_units import MS, SECOND
from rafka.core.types import NO_ANSWER, File, FileSlice, MonoNs, Now, Token
from rafka.speedups import hot

PIECE_BYTES: Final = 64 << 10
LONE_PIECE_BYTES: Final = 256 << 10
"""The size of a piece while only one log is buffered, so that memory is plentiful."""
BUDGET_BYTES: Final = 16 << 20
HEADROOM_BYTES: Final = 2 << 20
"""The part of the budget that is kept free for the batches that arrive while the oldest buffers are being written."""
AGE_NS: Final = 2 * SECOND
SLACK_NS: Final = 20 * MS
"""Buffers that reach their age within this time are written in the same turn."""
FILES_A_TURN: Final = 16
"""The most buffers that one turn writes because of their age or size. Evenly loaded logs are all due together."""
_FILE_OPERATIONS: Final = frozenset(get_args(FileOperation))


@hot
@mutable(repr=False)
class WriteBehind:
    """The write buffers of a node's logs."""

    out: Outbox
    size_bytes: int = 0
    _writing_bytes: int = 0
    _buffers: dict[File, WriteBuffer] = field(factory=dict)
    """In the order in which they are due."""
    _ready: list[Effect] = field(factory=list)
    """The effects that may go to the driver at the end of this turn."""

    # ---- batches -------------------------------------------------------------------------------------

    @hot
    def can_take(self, buffer: WriteBuffer | None, segment: Segment, size_bytes: int) -> bool:
        """Return whether a batch for the end of a segment may be buffered, given its log's present buffer."""
        if buffer is not None and (buffer.has_failed or buffer.segment is not segment):
            return False
        return self.size_bytes + size_bytes <= BUDGET_BYTES

    @hot
    def begin(self, log: BufferOwner, segment: Segment, position: int, now: Now) -> WriteBuffer:
        """Return a new buffer for a segment whose file has all bytes before `position`."""
        if not self._buffers:
            self.out.alarms.set(self._write_aged, MonoNs(now.mono + AGE_NS))
        buffer = self._buffers[segment.file] = WriteBuffer(
            log, segment, position, position, now.mono + AGE_NS
        )
        return buffer

    @hot
    def add(self, buffer: WriteBuffer, position: int, batch: bytes, now: Now) -> None:
        """Add a batch at the end of a buffer."""
        is_full = position - buffer.start >= (PIECE_BYTES if len(self._buffers) > 1 else LONE_PIECE_BYTES)
        if is_full and len(self._ready) < FILES_A_TURN:
            self._write(buffer, now)  # without the new batch, for which consumers are about to ask
        assert position == buffer.end
        buffer.batches.append(batch)
        buffer.end += len(batch)
        self.size_bytes += len(batch)
        if self.size_bytes - self._writing_bytes > BUDGET_BYTES - HEADROOM_BYTES:
            self._write(next(iter(self._buffers.values())), now)

    def discard(self, buffer: WriteBuffer) -> None:
        """Forget a buffer whose batches the file has, or does not need. The operations that wait go ahead."""
        self._end_write(buffer)
        self.size_bytes -= buffer.end - buffer.start
        del self._buffers[buffer.segment.file]
        buffer.log.forget_buffer()
        self._ready += [effect for _, effect in buffer.waiting]
        buffer.waiting.clear()

    # ---- writes --------------------------------------------------------------------------------------

    def _write_aged(self, now: Now) -> None:
        for buffer in list(islice(self._buffers.values(), FILES_A_TURN)):
            if buffer.due_at <= now.mono + SLACK_NS:
                self._write(buffer, now)
        if oldest := next(iter(self._buffers.values()), None):
            self.out.alarms.set(self._write_aged, MonoNs(oldest.due_at))

    @hot
    def _write(self, buffer: WriteBuffer, now: Now) -> None:
        """Make a buffer the last that is due, and write its batches unless a Write is in flight."""
        file = buffer.segment.file
        buffer.due_at = now.mono + AGE_NS
        self._buffers[file] = self._buffers.pop(file)
        if buffer.token:
            return  # a second Write could succeed after the first has failed, and leave a hole
        buffer.token = self.out.token(self)
        buffer.writing_count = len(buffer.batches)
        buffer.writing_bytes = buffer.end - buffer.start
        self._writing_bytes += buffer.writing_bytes
        self._ready.append(Write(file, buffer.start, buffer.batches[:], buffer.token))

    @hot
    def completed(self, event: DiskEvent, now: Now) -> None:
        """Handle the answer to a buffer's Write."""
        buffer = self._buffers.get(event.file)
        if buffer is None or buffer.token != event.token:
            return  # its log has been closed
        if isinstance(event, Failed):
            self._on_failed(buffer, event, now)
            return
        buffer.segment.update_chain()
        del buffer.batches[: buffer.writing_count]
        buffer.start += buffer.writing_bytes
        buffer.has_failed = False
        self.size_bytes -= buffer.writing_bytes
        self._end_write(buffer)
        if buffer.waiting:
            self._release(buffer, now)
        if not buffer.batches:
            self.discard(buffer)
        buffer.log.completed(event, now)  # a recovery point may be due, or an acknowledgement under flush=os

    @hot
    def _end_write(self, buffer: WriteBuffer) -> None:
        self._writing_bytes -= buffer.writing_bytes
        buffer.writing_count = buffer.writing_bytes = 0
        buffer.token = NO_ANSWER

    def _on_failed(self, buffer: WriteBuffer, failure: Failed, now: Now) -> None:
        self._end_write(buffer)
        if not buffer.has_failed:
            buffer.has_failed = True
            self.out.note("error", "operation failed", op=failure.op, file=failure.file, text=failure.text)
            buffer.log.leave_journal()  # asks for the checkpoint
        while buffer.waiting:
            _, effect = buffer.waiting.pop(0)
            if isinstance(effect, Rename | Unlink):  # a segment must be removable from a full disk too
                self._ready.append(effect)
                self.discard(buffer)
            elif isinstance(effect, Read | ReadDirect):  # a failure would make intact data count as damaged
                self._read(buffer, Read(effect.file, effect.position, effect.length, effect.token))
            else:
                self.out.route(_failure_of(effect, failure), now)

    # ---- other operations on the same files ----------------------------------------------------------

    @hot
    def in_order(self, effects: list[Effect], now: Now) -> list[Effect]:
        """Return the effects to perform now, given those that the node has issued in this turn."""
        if not self._ready and not (effects and self._buffers):
            return effects
        for effect in effects:
            if type(effect) in _FILE_OPERATIONS:
                self._admit(cast("FileOperation", effect), now)
            else:
                self._ready.append(effect)
        ready, self._ready = self._ready, []
        return ready

    @hot
    def _admit(self, effect: FileOperation, now: Now) -> None:
        file = self._file_needed_by(effect) if isinstance(effect, PutObject) else effect.file
        buffer = None if file is None else self._buffers.get(file)
        if buffer is None:
            self._ready.append(effect)
        else:
            buffer.waiting.append((_needed_end(buffer, effect), effect))
            self._release(buffer, now)

    def _file_needed_by(self, upload: PutObject) -> File | None:
        """Return a file of which an upload needs buffered batches."""
        for piece in upload.pieces:
            if isinstance(piece, FileSlice):
                buffer = self._buffers.get(piece.file)
                if buffer is not None and piece.position + piece.length > buffer.start:
                    return piece.file
        return None

    def _release(self, buffer: WriteBuffer, now: Now) -> None:
        """Let the first operations go ahead as far as the file is ready for them, and write for the others."""
        while buffer.waiting and buffer.waiting[0][0] <= buffer.start:
            _, effect = buffer.waiting.pop(0)
            if isinstance(effect, Read):
                self._read(buffer, effect)
            elif isinstance(effect, PutObject):
                self._admit(effect, now)  # it may have slices of other logs too
            else:
                self._ready.append(effect)
        if buffer.waiting:
            self._write(buffer, now)

    def _read(self, buffer: WriteBuffer, read: Read) -> None:
        """Issue a Read for the part of its range that is in the file. Even an empty one makes its script take turns."""
        read_end = read.position + read.length
        if buffer.batches and read_end > buffer.start:
            stored_bytes = max(buffer.start - read.position, 0)
            buffered = buffer.read(read.position + stored_bytes, read_end)
            token = self.out.token(_SplitRead(self.out, read.token, stored_bytes, buffered))
            read = Read(read.file, read.position, stored_bytes, token)
        self._ready.append(read)

    def withheld_tokens(self) -> set[Token]:
        """Return the tokens of the operations that wait here, or that went to the driver under another token."""
        waiting = {effect.token for buffer in self._buffers.values() for _, effect in buffer.waiting}
        return waiting | {owner.token for owner in self.out.owners.values() if isinstance(owner, _SplitRead)}

    def check(self) -> None:
        """Assert the invariants."""
        buffers = self._buffers.values()
        assert self.size_bytes == sum(buffer.end - buffer.start for buffer in buffers) <= BUDGET_BYTES
        assert self._writing_bytes == sum(buffer.writing_bytes for buffer in buffers)
        assert all(buffer.token for buffer in buffers if buffer.waiting), "an operation waits for a Write"


@value
class _SplitRead:
    """A Read of which `stored_bytes` come from the file, and the rest from a buffer."""

    out: Outbox
    token: Token
    stored_bytes: int
    buffered: bytes

    def completed(self, event: DiskEvent, now: Now) -> None:
        if isinstance(event, Loaded) and len(event.data) == self.stored_bytes:
            event = Loaded(event.file, event.token, bytes(event.data) + self.buffered)
        self.out.route(evolve(event, token=self.token), now)


def _needed_end(buffer: WriteBuffer, effect: FileOperation) -> int:
    """Return the position up to which the file must be written before an operation."""
    if isinstance(effect, Read):
        return 0
    if isinstance(effect, ReadDirect | HashBatches):
        return min(effect.position + effect.length, buffer.end)
    return buffer.end


def _failure_of(effect: FileOperation, cause: Failed) -> Failed:
    """Return the answer to an operation whose batches could not be written."""
    if isinstance(effect, PutObject):
        return evolve(cause, file=File(effect.name), token=effect.token, op="put")
    op = "read" if isinstance(effect, HashBatches) else type(effect).__name__.lower()
    return evolve(cause, token=effect.token, op=op)
