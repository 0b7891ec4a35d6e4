"""The flight recorder: records all input of a broker's logic, so that a run can be replayed exactly.

That logic is a machine, an object without I/O. In each turn of the event loop it takes events and returns effects.
A replay therefore needs only the events, the time and the random draws. Each effect is stored as a checksum.
`rafka.core.recording.format` defines the format. Entries are buffered, and written at the end of a turn when the
buffer is full or `FLUSH_NS` old, or when the machine raises or stops. A killed process loses the buffer. Nothing is
synced: the page cache outlives the process, and a power loss only shortens the recording.

At most `bytes_max` are kept. A segment is an eighth of that, and the oldest are deleted. A new segment begins with
a snapshot of the machine (the "frozen" machine), so it can be replayed without earlier ones. A machine cannot be
frozen while it runs a script (a generator); the segment then keeps growing, displacing all others if necessary. At
three quarters of `bytes_max` the recording pauses until the machine can be frozen.

A recording that holds secrets is encrypted. If they appear in a plain one, its segments are deleted, and it
continues encrypted from the next frozen machine.

A recording error never stops the broker: it ends the recording, with a log entry.
"""

from collections.abc import Callable, Mapping
from struct import Struct, pack
from typing import Literal

import attrs

from rafka.core.config.settings import Settings
from rafka.core.effects import Effect, Fill, Note, Stop
from rafka.core.errors import ConfigError
from rafka.core.events import Disconnected, Event, Filled, Received
from rafka.core.machine import Entropy, Machine
from rafka.core.node.node import NodeIdentity
from rafka.core.recording.digest import digests
from rafka.core.recording.format import (
    ANSWERS,
    BELOW,
    BLOCK,
    BYTES,
    DATA,
    DRAWN,
    ENDED,
    FILLED,
    FROZEN,
    NUMBER_DATA,
    RAISED,
    RECEIVED,
    TURN,
    TURN_HEAD,
    RecordingHeader,
    event_bytes,
    header_bytes,
)
from rafka.core.recording.frozen import FreezeError, freeze
from rafka.core.types import Buffer, ConnId, MonoNs, Now, WallMs
from rafka.io.clock import now as read_clock
from rafka.io.entropy import SystemEntropy
from rafka.io.recording_files import (
    BUFFER_BYTES,
    BlockBuffer,
    SegmentFiles,
    SegmentWriter,
    new_buffer,
    unusable,
)
from rafka.io.recording_schedule import OVERRUN, SegmentSchedule
from rafka.io.recording_secrets import SecretDetector, key_path, load_key, needs_encryption, replayed_secrets

ENCRYPTED = "recording encrypted"
FLUSH_NS = 50_000_000
TURNS = [Struct(f"<BqqI{count}I") for count in range(256)]
"""The layout of a turn entry, by its number of effects."""
_number_data = NUMBER_DATA.pack
_RecorderState = Literal["recording", "full", "restarting", "ended"]
"""In two states, entries are discarded until the machine can be frozen: "full" if the segment has no more space, and
"restarting" between the deletion of the plain segments and the first encrypted one.
"""


class RecordedEntropy:
    """An `Entropy` that records every draw."""

    __slots__ = ("_entropy", "_put")

    def __init__(self, entropy: Entropy, put: Callable[[bytes], None]) -> None:
        self._entropy = entropy
        self._put = put

    def below(self, bound: int) -> int:
        """Draw an int in [0, bound)."""
        drawn = self._entropy.below(bound)
        self._put(DRAWN.pack(BELOW, bound, drawn))
        return drawn

    def bytes(self, count: int) -> bytes:
        """Draw `count` random bytes."""
        drawn = self._entropy.bytes(count)
        self._put(DATA.pack(BYTES, count) + drawn)
        return drawn


def _discard(entry: Buffer) -> int:
    """Discard an entry after the recording has ended."""
    return len(entry)


class FlightRecorder:
    """Records one run of a machine. Create it, give `entropy` to the machine, then run `around(machine)`.

    `header` is the header of the first segment. `notes` receives log entries, for example when the recording ends
    early. The constructor raises OSError.
    """

    def __init__(
        self, files: SegmentFiles, header: RecordingHeader, entropy: Entropy, notes: Callable[[Note], None]
    ) -> None:
        self.entropy: Entropy = RecordedEntropy(entropy, self._put)
        self.turn_number = 0
        self._files = files
        self._header = header
        self._notes = notes
        self._machine: Machine
        """Set by `around`, which also binds its methods as `_handle`, `_tick` and `_drain`."""
        self._use_buffer(new_buffer())
        self._limit = min(BUFFER_BYTES * 3 // 4, files.segment_bytes // 2)
        """The buffer is flushed at this size."""
        self._lent: dict[ConnId, memoryview] = {}
        """The buffers that Fill effects have lent to the driver. Their contents are recorded when they are filled."""
        self._now = Now(MonoNs(0), WallMs(0))
        self._flush_at: MonoNs | None = None
        """When the buffer is due to be flushed; None if the timer has not been started since the last flush."""
        self._schedule = SegmentSchedule(files.segment_bytes)
        self._state: _RecorderState = "recording"
        self._detector: SecretDetector | None = None
        """Looks for secrets, as long as the recording is plain."""
        files.begin(1, header_bytes(header), OVERRUN * files.segment_bytes)
        self._writer = SegmentWriter(files)

    def _use_buffer(self, buffer: BlockBuffer) -> None:
        """Switch to another buffer."""
        self._buffer, self._tell = buffer, buffer.tell
        # `_tell` and `_write` are the buffer's methods, bound once because every event needs them.
        self._write: Callable[[Buffer], int] = buffer.write
        self._turn_end = 0
        """The buffer position after the last turn. If it is unchanged, no input has arrived since."""

    def around(self, machine: Machine, detector: SecretDetector | None = None) -> Machine:
        """Return the machine that the driver is to run."""
        self._detector = None if self._header.secrets else detector
        self._machine = machine
        self._handle, self._tick, self._drain = machine.handle, machine.tick, machine.drain
        return self

    # ---- the machine ---------------------------------------------------------------------------------

    def handle(self, event: Event, now: Now) -> None:
        """Record an event before the machine handles it, because the machine may modify received bytes."""
        if event.__class__ is Received:
            data = event.data
            write = self._write
            write(_number_data(RECEIVED, event.conn, len(data)))
            write(data)
        else:
            self._record_event(event)
        try:
            self._handle(event, now)
        except BaseException as error:
            self._raised(error, now)
            raise

    def _record_event(self, event: Event) -> None:
        """Record an event other than Received."""
        if self._state == "ended":  # lent buffers are no longer tracked
            return
        # The results of disk operations that consist only of a file and a token have a short encoding.
        code = ANSWERS.get(event.__class__)
        if code is not None:
            name = event.file.encode()  # type: ignore[union-attr]  # answers have both
            self._write(_number_data(code, event.token, len(name)) + name)  # type: ignore[union-attr]
            return
        if isinstance(event, Filled):
            buffer = self._lent.pop(event.conn)
            self._write(_number_data(FILLED, event.conn, len(buffer)))
            self._write(buffer)
        else:
            if isinstance(event, Disconnected):
                self._lent.pop(event.conn, None)
            self._write(event_bytes(event))
        if self._tell() >= self._limit:  # a turn may have many large Filled or Loaded events
            self._flush()
            # No buffer position is -1, so this turn does not count as one without input.
            self._turn_end = -1

    def tick(self, now: Now) -> None:
        """Tick the machine."""
        self._now = now
        try:
            self._tick(now)
        except BaseException as error:
            self._raised(error, now)
            raise

    def drain(self) -> list[Effect]:
        """End the turn: record its time and the checksums of its effects."""
        now = self._now
        try:
            effects = self._drain()
        except BaseException as error:
            self._raised(error, now)
            raise
        self.turn_number += 1
        if self._state == "ended":
            return effects
        special_effects: list[Effect] = []
        # A turn without input and effects does not start the timer of a flush.
        is_quiet = not effects and self._tell() == self._turn_end
        # This also fills `special_effects` with the effects that `_track_effects` must see.
        checksums = digests(effects, special_effects)
        count = len(checksums)
        if count < len(TURNS):
            self._write(TURNS[count].pack(TURN, now.mono, now.wall, count, *checksums))
        else:
            self._write(TURN_HEAD.pack(TURN, now.mono, now.wall, count) + pack(f"<{count}I", *checksums))
        self._turn_end = self._tell()
        if special_effects:
            self._track_effects(special_effects)
        flush_at = self._flush_at
        if not is_quiet or self._turn_end >= self._limit or (flush_at is not None and now.mono >= flush_at):
            self._flush_and_roll_if_due(now.mono)
        return effects

    def deadline(self) -> MonoNs | None:
        """Return the machine's deadline, or the next flush if that is earlier."""
        due = self._machine.deadline()
        flush_at = self._flush_at
        if flush_at is None or (due is not None and due < flush_at):
            return due
        return flush_at

    def close(self) -> None:
        """End the recording, if the machine has not."""
        self._end()
        self._files.close()

    # ---- buffering -----------------------------------------------------------------------------------

    def _track_effects(self, effects: list[Effect]) -> None:
        """Track the buffers lent by Fill, and end the recording at Stop."""
        for effect in effects:
            if isinstance(effect, Fill):
                self._lent[effect.conn] = effect.buffer
            elif isinstance(effect, Stop):
                self._end()

    def _flush_and_roll_if_due(self, mono: MonoNs) -> None:
        """Flush the buffer and roll the segment when they are due."""
        if self._state == "ended":
            return
        if self._turn_end >= self._limit:
            self._flush()
        elif self._flush_at is None:
            self._flush_at = MonoNs(mono + FLUSH_NS)
        elif mono >= self._flush_at:
            self._flush()
        if self._schedule.is_freeze_due(mono):
            self._roll()

    def _put(self, entry: bytes) -> None:
        """Append an entry to the current buffer."""
        self._write(entry)

    def _flush(self) -> None:
        """Hand the buffer to the writer, and switch to a free one."""
        self._flush_at = None
        if self._detector is not None and self._state != "ended" and self._detector.has_found():
            self._restart_encrypted(self._detector.key)
        buffered_bytes = self._tell()
        if self._state in ("full", "restarting"):
            # Discarded bytes count too, because the size triggers the next attempt to freeze.
            self._schedule.size_bytes += buffered_bytes
            self._buffer.seek(0)
            self._turn_end = 0
            return
        if not buffered_bytes or self._state == "ended":
            return
        if self._writer.failed is not None:
            self._disable()
            error = self._writer.failed
            why = error.strerror or str(error)
            self._notes(Note("error", "recording ended", {"turn": self.turn_number, "why": why}))
            return
        self._schedule.size_bytes += buffered_bytes + BLOCK.size
        self._use_buffer(self._writer.block(self._buffer))

    def _restart_encrypted(self, key: str) -> None:
        """Delete the plain segments, and pause until the machine can be frozen."""
        self._detector = None
        self._state = "restarting"
        self._schedule.freeze_at_once()
        self._writer.finish()
        try:
            self._files.discard_life()
            cipher = self._files.cipher = load_key(key)
        except (OSError, ConfigError) as error:
            self._disable()
            self._notes(Note("error", "recording ended", {"turn": self.turn_number, "why": str(error)}))
            return
        self._writer = SegmentWriter(self._files)
        self._header = attrs.evolve(self._header, secrets=cipher.encrypt_settings({}, SystemEntropy()))  # type: ignore[misc]
        why = "it held credentials or a signing key, so its plain files were deleted"
        self._notes(Note("warning", ENCRYPTED, {"key": key, "why": why}))

    def _disable(self) -> None:
        """Discard all further entries."""
        self._state = "ended"
        self._write = _discard
        self._lent.clear()

    def _raised(self, error: BaseException, now: Now) -> None:
        text = f"{type(error).__name__}: {error}".encode()[: self._limit]
        self._write(TURN_HEAD.pack(RAISED, now.mono, now.wall, len(text)) + text)
        self._finish()

    def _end(self) -> None:
        if self._state != "ended":
            self._write(bytes([ENDED]))
        self._finish()

    def _finish(self) -> None:
        """Flush, and wait for the writer to finish."""
        self._flush()
        self._disable()
        self._writer.finish()

    # ---- segments ------------------------------------------------------------------------------------

    def _roll(self) -> None:
        """Begin a new segment with the frozen machine; later, if it cannot be frozen now."""
        self._flush()
        if self._state == "ended":
            return
        began = read_clock().mono
        try:
            frozen = freeze(self._machine, self.entropy)
        except FreezeError as reason:
            self._schedule.freeze_failed(is_urgent=self._state == "restarting")
            if self._state == "recording" and self._schedule.size_bytes >= self._files.bytes_max * 3 // 4:
                self._state = "full"
                self._notes(
                    Note("warning", "recording paused", {"turn": self.turn_number, "why": str(reason)})
                )
            return
        self._state = "recording"
        reserved_bytes = self._schedule.begin_segment(len(frozen), began, read_clock().mono)
        header = self._header = attrs.evolve(  # type: ignore[misc]  # a value is an attrs class
            self._header,
            segment=self._header.segment + 1,
            turn=self.turn_number + 1,
            frozen=True,
            wall_ms=self._now.wall,
        )
        self._writer.begin(header.segment, header_bytes(header), reserved_bytes)
        self._write(_number_data(FROZEN, self.turn_number, len(frozen)))
        self._write(frozen)
        self._turn_end = self._tell()


def begin(
    directory: str,
    bytes_max: int,
    about: Mapping[str, str],
    settings: Settings,
    identity: NodeIdentity,
    entropy: Entropy,
    notes: Callable[[Note], None],
) -> FlightRecorder:
    """Start recording a new run. `about` holds the versions for the header. Raises RafkaError, RecordingVolumeFull."""
    files = SegmentFiles(directory, bytes_max)
    secrets = ""
    if needs_encryption(settings):
        try:
            files.cipher = load_key(key := key_path(settings, directory))
        except ConfigError:
            files.close()
            raise
        secrets = files.cipher.encrypt_settings(replayed_secrets(settings), SystemEntropy())
        notes(Note("info", ENCRYPTED, {"key": key}))
    header = RecordingHeader(
        rafka=about.get("rafka", ""),
        source=about.get("source", ""),
        python=about.get("python", ""),
        codecs=about.get("codecs", ""),
        life=files.life,
        segment=1,
        turn=1,
        frozen=False,
        wall_ms=read_clock().wall,
        settings=dict(settings.given),
        secrets=secrets,
        identity={
            "node_id": identity.node_id,
            "cluster_id": identity.cluster_id,
            "directory_id": identity.directory_id.hex(),
            "data_dir": identity.data_dir,
            "allows_journal": identity.allows_journal,
            "created_by": identity.created_by,
            **({"ignores_case": True} if identity.ignores_case else {}),
            **({} if identity.saved_clock is None else {"saved_clock": identity.saved_clock.hex()}),
        },
    )
    try:
        return FlightRecorder(files, header, entropy, notes)
    except OSError as error:
        files.close()
        raise unusable(directory, error) from error
