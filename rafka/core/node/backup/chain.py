"""Adds restore points to one chain: cut the cluster, have the leaders copy what is new, and store the point.

What was copied for an attempt that fails is kept for the next, so a full copy of many hours survives any number of
elections. Its first attempt is seldom a restore point: retention and compaction have moved on meanwhile.
The pieces of a tiered partition begin behind its extents, which `chain_segments.py` copies.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from rafka.core.api.back_up_logs_request import BackUpLogsRequest
from rafka.core.backup.inventory import Inventory
from rafka.core.backup.names import ChainId, PointId
from rafka.core.backup.points import PointState, encode_point
from rafka.core.backup.reads import BackupError, DamagedBackup, ensure_stored
from rafka.core.backup.rows import (
    OUTDATED,
    CopiedPiece,
    CopyProgress,
    Cut,
    LogKey,
    piece_rows,
    pieces_in,
    wanted_rows,
)
from rafka.core.backup.segments import ExtentsByLog
from rafka.core.effects import GetObject, PutObject
from rafka.core.events import PeerEvent, Unanswered
from rafka.core.node import channels
from rafka.core.node.backup.chain_segments import ChainSegments
from rafka.core.node.backup.round import ClusterCut, Round, response_or_reason
from rafka.core.node.backup.steps import BackupStep
from rafka.core.node.context import NodeContext
from rafka.core.script import Script, run
from rafka.core.types import Now, Token

BUNDLES_AT_ONCE: Final = 4
"""For each broker that one bundle has not been enough for."""
PARTITIONS_MAX: Final = 5_000
"""In one request."""


class ChainWriter:
    """on_attempt: takes the writer after each attempt. point: the last one stored. problem: of the last attempt.

    is_orphaned: the store no longer has `point`, so nothing can build on it.
    """

    def __init__(
        self,
        node: NodeContext,
        cluster_id: str,
        chain: ChainId,
        spare: ExtentsByLog,
        on_attempt: Callable[["ChainWriter", Now], None],
    ) -> None:
        self.node = node
        self.cluster_id = cluster_id
        self.chain = chain
        self.on_attempt = on_attempt
        self.point: PointId | None = None
        self.progress: dict[LogKey, CopyProgress] = {}
        self.problem = ""
        self.is_orphaned = False
        self.inventory = Inventory()
        self._segments = ChainSegments(node.brokers, chain, self._segments_changed, spare)
        self._session = self._pieces_bytes = 0
        self._pieces = bytearray()
        """The rows of those since `point`."""
        self._round: Round | None = None
        self._queues: dict[int, deque[Cut]] = {}
        """By leader: the partitions that are behind their cut, and in no request."""
        self._asked: dict[Token, tuple[int, list[Cut]]] = {}
        self._cut: ClusterCut | None = None
        self._obstacle = ""
        """Why the present attempt will give no restore point."""
        self._is_stopped = False

    @property
    def copied_bytes(self) -> int:
        """The size of the records that it has uploaded."""
        return self._pieces_bytes + self._segments.copied_bytes

    def resume(self, point: PointId, cuts: list[Cut]) -> None:
        """Go on from a stored point."""
        self.point = point
        self.progress = {
            one.key: CopyProgress(one.tail.start_offset, one.end_offset, one.last_epoch) for one in cuts
        }
        self._segments.resume(cuts)

    def attempt(self, now: Now) -> None:
        """Try to add a point. The last attempt must have ended."""
        self._session = self._session or 1 + self.node.entropy.below(1 << 62)
        self._obstacle, self._round = "", Round(self.node.brokers, self._session, self._was_cut)
        self._round.begin(now)

    def stop(self) -> None:
        """Begin nothing more, and report nothing."""
        self._is_stopped, self._asked = True, {}
        self._segments.stop()
        if self._round is not None:
            self._round.cancel()

    def _end(self, problem: str, now: Now) -> None:
        self._round = self._cut = None
        self.problem = problem
        if not self._is_stopped:
            self.on_attempt(self, now)

    # ---- the copy ------------------------------------------------------------------------------------

    def _was_cut(self, result: ClusterCut | str, now: Now) -> None:
        if isinstance(result, str):
            self._end(result, now)
            return
        self._cut, self._queues = result, {}
        self.progress = {
            cut.key: _continued(None if self._segments.has_shrunk(cut) else self.progress.get(cut.key), cut)
            for cut, _ in result.cuts
        }
        self._segments.follow(result.cuts, self.progress, now)
        for cut, leader in result.cuts:
            if self.progress[cut.key].end_offset < cut.end_offset:
                self._queues.setdefault(leader, deque()).append(cut)
        for leader in self._queues:
            self._ask(leader, 1)
        self._conclude(now)

    def _ask(self, leader: int, at_once: int) -> None:
        queue = self._queues[leader]
        for room in range(at_once - sum(one[0] == leader for one in self._asked.values()), 0, -1):
            cuts = [queue.popleft() for _ in range(min(-(-len(queue) // room), PARTITIONS_MAX))]
            if cuts:
                rows = wanted_rows((one, self.progress[one.key]) for one in cuts)
                request = BackUpLogsRequest(
                    step=BackupStep.COPY, session=self._session, chain=self.chain.text, rows=rows
                )
                self._asked[self.node.brokers.send(self, leader, request, channels.BACKUP_COPIES)] = (
                    leader,
                    cuts,
                )

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take a leader's pieces, and ask it for the next."""
        if event.token not in self._asked:
            return
        leader, cuts = self._asked.pop(event.token)
        response, queue = response_or_reason(event, leader), self._queues[leader]
        if isinstance(response, str):
            self._obstacle = response
            queue.clear()
            if isinstance(event, Unanswered):  # it may yet be served, and must not vouch for a later one
                self._session = 1 + self.node.entropy.below(1 << 62)
        else:
            pieces = pieces_in(response.rows)
            queue += [cut for cut, piece in zip(cuts, pieces, strict=False) if self._take(cut, piece)]
            queue += cuts[len(pieces) :]
            self._ask(leader, BUNDLES_AT_ONCE)
        self._conclude(now)

    def _take(self, cut: Cut, piece: CopiedPiece) -> bool:
        """Return whether more of the partition is to be copied for this cut."""
        before = self.progress.pop(cut.key)
        if piece.end_offset != OUTDATED:
            least_end = max(before.least_end, piece.least_end)
            self.progress[cut.key] = CopyProgress(
                before.start_offset, piece.end_offset, piece.last_epoch, least_end
            )
            self._pieces += piece_rows([piece] if piece.size_bytes else [])
            self._pieces_bytes += piece.size_bytes
            if piece.end_offset < cut.end_offset and piece.size_bytes:
                return True
            if least_end <= cut.end_offset:
                return False
        topic = self.node.image.topic_by_id(cut.topic_id)
        name = "a partition" if topic is None else f"{topic.name}-{cut.partition}"
        self._obstacle = self._obstacle or f"records of {name} were removed before they were copied"
        return False

    def _segments_changed(self, obstacle: str, now: Now) -> None:
        if self._cut is not None:
            self._obstacle = self._obstacle or obstacle
            self._conclude(now)

    # ---- the point -----------------------------------------------------------------------------------

    def _conclude(self, now: Now) -> None:
        if self._asked or self._cut is None or (self._segments.awaited and not self._obstacle):
            return
        if self._obstacle:
            self._end(self._obstacle, now)
            return
        number = 0 if self.point is None else self.point.number + 1
        point = PointId(self.chain, number, self._cut.time_ms, self.node.entropy.below(1 << 32))
        whole, self._cut = self._cut, None
        run(self._store(point, whole), self.node.out, self._end)

    def _store(self, point: PointId, whole: ClusterCut) -> Script[str]:
        """A put that fails may land later. That point is right too, and the next one does not build on it."""
        cuts = [
            self._segments.completed(
                cut._replace(
                    start_offset=max(cut.start_offset, copied.start_offset), last_epoch=copied.last_epoch
                )
            )
            for cut, _ in whole.cuts
            for copied in (self.progress[cut.key],)
        ]
        state = PointState(self.cluster_id, cuts, whole.metadata)
        segments, taken = self._segments.rows, len(self._segments.rows)
        parts = encode_point(point, self.point, bytes(self._pieces), segments, state)
        try:
            if self.point is not None:
                ensure_stored((yield GetObject(self.point.name, 0, 1)))
            ensure_stored((yield PutObject(point.name, parts)))
        except BackupError as error:
            self.is_orphaned = self.point is not None and isinstance(error, DamagedBackup)
            return str(error)
        self.point, self._pieces = point, bytearray()
        self._segments.rows, self._segments.spare = self._segments.rows[taken:], {}
        return ""


def _continued(copied: CopyProgress | None, cut: Cut) -> CopyProgress:
    """Return what is copied of a partition; nothing if retention or the extents have passed it, or the log differs."""
    if (
        copied is not None
        and max(cut.start_offset, copied.start_offset, cut.stored_end - 1) < copied.end_offset
    ):
        has_diverged = copied.end_offset == cut.end_offset and cut.last_epoch not in (-1, copied.last_epoch)
        if max(copied.end_offset, copied.least_end) <= cut.end_offset and not has_diverged:
            return copied
    return CopyProgress(cut.tail.start_offset, cut.tail.start_offset)
