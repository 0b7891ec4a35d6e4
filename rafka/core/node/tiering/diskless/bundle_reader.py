"""Reads bundles from the object store for the diskless logs that are being rebuilt (see `replay.py`).

A bundle is an object with one *piece* of each of many partitions. Pieces are read in *rounds* for all partitions
together, so that a bundle costs one request however many of these partitions it has. A round has three steps:

    begin      chooses the bundles, and requests the needed part of each
    _got       counts the answers, until all have come
    _append    checks the pieces and appends them to their logs, spread over several turns of the event loop
"""

from collections.abc import Callable
from typing import Final

from rafka.core.effects import GetObject
from rafka.core.events import DiskEvent, Failed, Loaded
from rafka.core.node.context import NodeContext
from rafka.core.node.script_pool import ScriptPool
from rafka.core.node.tiering.diskless.replay import TailReplay
from rafka.core.record.crc32c import crc32c
from rafka.core.script import Script
from rafka.core.shape import field, mutable
from rafka.core.store.bundles import BundleId, BundleKey, BundlePiece
from rafka.core.store.failures import StoreFailure
from rafka.core.sweep import Sweep
from rafka.core.types import MonoNs, Now

GETS_MAX: Final = 32
"""The most requests to the object store in flight. It is also the number of bundles in a short round."""
ROUND_BUNDLES: Final = 256
ROUND_PIECES: Final = 32_000
ROUND_BYTES: Final = 64 << 20
"""With the two numbers above, the limits of one round."""
BATCH_NS: Final = 10_000
"""The estimated CPU time of appending one batch, besides a nanosecond for each byte."""


@mutable(repr=False)
class _Span:
    """The part of a bundle that a round reads."""

    name: str
    start: int
    end: int
    answer: DiskEvent | None = None


@mutable(repr=False)
class BundleReader:
    """Reads bundles for all of a node's replays, and appends their pieces. It runs one round at a time."""

    node: NodeContext
    on_idle: Callable[[Now], None]
    """Called after each round."""
    _spans: dict[BundleKey, _Span] = field(factory=dict)
    """What the round reads of each of its bundles; empty between rounds."""
    _wanted: dict[TailReplay, int] = field(factory=dict)
    """For each replay, how many of its next pieces the round has."""
    _done_bytes: int = 0
    """How many bytes of the current piece have been appended."""
    _unanswered: int = 0
    """The number of the round's requests to the object store that have not ended."""
    _appends: Sweep[int] = field(init=False)
    """Spreads the round's appends over several turns of the event loop."""

    def __attrs_post_init__(self) -> None:
        self._appends = Sweep(self.node.out, "diskless topics", self._append, self._appended)

    @property
    def is_idle(self) -> bool:
        """Whether no round is under way."""
        return not self._spans

    def begin(self, replays: list[TailReplay], *, are_all: bool) -> None:
        """Begin a round with the oldest bundles that any replay needs, so that a late replay catches up with the
        others.

        A long round saves writes to the logs. But it is used only if these replays are all that need pieces
        (`are_all`) and none has failed, because much of it would otherwise be read again.
        """
        bundles_max = ROUND_BUNDLES if are_all and not any(replay.problem for replay in replays) else GETS_MAX
        # By bundle: the replays whose next piece is in it, each with the index of that piece.
        waiting: dict[BundleKey, list[tuple[TailReplay, int]]] = {}
        for replay in replays:
            waiting.setdefault(replay.pieces[0].bundle, []).append((replay, 0))
        size_bytes = pieces = 0
        while (
            waiting and len(self._spans) < bundles_max and pieces < ROUND_PIECES and size_bytes < ROUND_BYTES
        ):
            for replay, index in waiting.pop(min(waiting)):
                size_bytes += self._include(replay, replay.pieces[index])
                pieces += 1
                if index + 1 < len(replay.pieces):
                    waiting.setdefault(replay.pieces[index + 1].bundle, []).append((replay, index + 1))
        self._unanswered = len(self._spans)
        ScriptPool(self.node.out, GETS_MAX).add_each(map(_get, self._spans.values()), self._got)

    def _include(self, replay: TailReplay, piece: BundlePiece) -> int:
        """Add a replay's next piece to the round; return by how much the round has grown."""
        assert replay.tail is not None
        span = self._spans.get(piece.bundle)
        if span is None:
            name = BundleId(replay.tail.home, *piece.bundle).name
            span = self._spans[piece.bundle] = _Span(name, piece.position, piece.position)
        before = span.end - span.start
        span.start = min(span.start, piece.position)
        span.end = max(span.end, piece.position + piece.size_bytes)
        self._wanted[replay] = self._wanted.get(replay, 0) + 1
        replay.is_busy = True
        return span.end - span.start - before

    def _got(self, _result: None, now: Now) -> None:
        self._unanswered -= 1
        if not self._unanswered:
            self._appended(now)

    def _appended(self, now: Now) -> None:
        """Go on appending in the next turn, or end the round if no piece is left."""
        if self._wanted:
            self.node.out.alarms.set(self._continue, MonoNs(0))
        else:
            self._spans = {}
            self.on_idle(now)

    def _continue(self, now: Now) -> None:
        """Begin a sweep with one step for each piece. A large piece takes several steps, and so further sweeps."""
        self._appends.begin(range(sum(self._wanted.values())), now)

    def _append(self, _step: int, now: Now) -> int:
        """Append the next part of a piece, and return the estimated CPU time in nanoseconds."""
        replay = next(iter(self._wanted), None)
        if replay is None:
            return 0
        data = self._checked(replay, now) if replay.is_current else None
        size_bytes, count = (0, 0) if data is None else replay.append(data[self._done_bytes :], now)
        self._done_bytes += size_bytes
        if data is not None and self._done_bytes == len(data):
            replay.pieces.popleft()
            self._wanted[replay] -= 1
            self._done_bytes = 0
        if not size_bytes or not self._wanted[replay]:
            del self._wanted[replay]
            self._done_bytes = 0
            replay.is_busy = False
            replay.on_changed(replay.partition)
        return size_bytes + BATCH_NS * count

    def _checked(self, replay: TailReplay, now: Now) -> memoryview | None:
        """Return the bytes of a replay's first piece, or fail the replay."""
        piece = replay.pieces[0]
        span = self._spans[piece.bundle]
        if isinstance(span.answer, Loaded):
            data = memoryview(span.answer.data)[piece.position - span.start :][: piece.size_bytes]
            if self._done_bytes or (len(data) == piece.size_bytes and crc32c(data) == piece.crc):
                return data
            offsets = f"{piece.start_offset} to {piece.end_offset - 1}"
            replay.failed(f"object damaged: {span.name}: the offsets {offsets} fail their CRC", now)
            return None
        assert isinstance(span.answer, Failed)
        if span.answer.errno == StoreFailure.NOT_FOUND:
            # The bundle may have been deleted because its records are in an extent by now.
            replay.begin_anew(f"object missing: {span.name}", now)
        else:
            replay.failed(span.answer.text, now)
        return None


def _get(span: _Span) -> Script[None]:
    span.answer = yield GetObject(span.name, span.start, span.end - span.start)
