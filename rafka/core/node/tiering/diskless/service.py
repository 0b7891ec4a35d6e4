"""The service for diskless topics on one node.

A diskless topic is a tiered topic with one replica, whose local log is only a cache. The broker that the metadata
names as leader first rebuilds the log from the object store (`replay.py`), and then leads. Records are committed
once they are in a bundle, an object that many partitions share (`writer.py`). From time to time the partition's
archiver uploads the same records again as an extent, an object of the partition's own, so that the bundles can be
deleted.

`partition.stored` tracks a leader's commits, and is set only while its rebuilt log is valid. After that field has
changed, `policy.takeover_changed` makes the replica manager begin or end the leadership. An erasure is the removal
of a key's records. It `is_stored` once no object has them any more, so it must wait for the deletion of bundles.

The idea and the names of the settings come from KIP-1150.
"""

from typing import Final

from rafka.core.backoff import Backoff
from rafka.core.config.quorum import BROKER
from rafka.core.config.remote.store import STORE_URL
from rafka.core.config.remote.tiering import (
    BUNDLE_BYTES,
    COMMIT_INTERVAL,
    TAIL_BYTES,
    TAIL_INTERVAL,
    is_diskless,
)
from rafka.core.machine import bind
from rafka.core.node.context import NodeContext
from rafka.core.node.supervisor import SupervisedVisit
from rafka.core.node.tiering.client import ExtentClient
from rafka.core.node.tiering.diskless.bundle_reader import BundleReader
from rafka.core.node.tiering.diskless.replay import TailReplay
from rafka.core.node.tiering.diskless.writer import BundleWriter
from rafka.core.node.tiering.service import VISIT_NS, TieringService
from rafka.core.node.validation.takeovers import Takeovers
from rafka.core.replication.leader import STALLED_NS, StoreCommits
from rafka.core.replication.partition import Partition
from rafka.core.store.bundles import BundlePiece
from rafka.core.sweep import Sweep
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Uuid

EARLY_UPLOAD_NS: Final = 1_000 * MS
"""The time from a new erasure to the next upload of extents. Each later pause doubles, up to the usual interval."""


class DisklessService:
    """Takes over the diskless partitions that this node is to lead. It is created with the first diskless topic."""

    def __init__(self, node: NodeContext, tiering: TieringService) -> None:
        settings = node.settings
        out = node.out
        self._node = node
        self._tiering = tiering
        self._interval_ns = settings.number(TAIL_INTERVAL) * MS
        self._early_pause_ns = 0
        """The time between two uploads of extents while an erasure has shortened it, and otherwise 0."""
        self._erasure_counts: dict[Uuid, int] = {}
        """By topic id, the number of erasures for which the uploads were brought forward."""
        self._client = ExtentClient(node.brokers)
        self.writer = BundleWriter(
            out,
            ExtentClient(node.brokers),  # its commits wait behind no other request
            node.entropy,
            settings.number(COMMIT_INTERVAL) * MS,
            settings.number(BUNDLE_BYTES),
            self._stored,
            self._refused,
            node.supervisor,
            self._store_refusal,
        )
        self._reader = BundleReader(node, self._read_next)
        self.replays: dict[Partition, TailReplay] = {}
        backlog = node.produces.backlog
        wait_ns = settings.broker_session_timeout_ms * MS // 2
        self._takeovers = backlog.validator.takeovers = Takeovers(out.alarms, wait_ns, backlog.wake)
        """Makes produces wait for the partitions whose logs are being rebuilt, instead of refusing them."""
        self._tail_bytes: dict[Partition, int] = {}
        """For each partition that this broker leads: the bytes put into bundles since it last asked for an extent."""
        self._changed: dict[Partition, None] = {}
        self._changes = Sweep(
            out,
            "diskless topics",
            SupervisedVisit(node.supervisor, "diskless", self._visit),
            self._changes_visited,
        )
        self._uploads = Sweep(
            out,
            "diskless topics",
            SupervisedVisit(node.supervisor, "diskless", self._upload),
            self._schedule_uploads,
        )
        self._is_serving = False

    def wait_ns(self, now: Now) -> int:
        """Return the longest time that a partition has been waiting for its log, or for a bundle."""
        replays = (replay.began_at for replay in self.replays.values())
        bundles = (
            partition.stored.waiting_ns for partition in self._tail_bytes if partition.stored is not None
        )
        return now.mono - min([now.mono, *replays, *bundles])

    def problem(self, partition: Partition, now: Now) -> str:
        """Return why a partition has taken no records for some time; "" if it is healthy."""
        replay = self.replays.get(partition)
        stored = partition.stored
        if replay is not None and (replay.is_failing or now.mono > replay.began_at + STALLED_NS):
            return f"it is offline until its log is rebuilt: {replay.problem or 'that is still under way'}"
        if stored is not None and (stored.is_failing or stored.is_stalled(now)):
            fate = "are refused" if stored.is_stalled(now) else "wait"
            reason = self.writer.problem or "the store or __remote_extents does not answer"
            return f"writes {fate}, since no bundle is stored: {reason}"
        return ""

    def _store_refusal(self) -> str:
        return self._tiering.store_check.refusal()

    # ---- hooks ---------------------------------------------------------------------------------------

    def on_begin(self, now: Now) -> None:
        """Take over the partitions that the metadata gives to this broker."""
        if BROKER not in self._node.settings.membership.roles:
            return  # a node that is only a controller has no client for the store
        self._is_serving = STORE_URL in self._node.settings.given
        for partition in self._node.partitions:
            self.on_leadership(partition)
        self._schedule_uploads(now)
        self._notice_erasures(list(self._node.image.erasures), now)

    def on_end(self, _now: Now) -> None:
        """Stop all work."""
        self._is_serving = False
        self.writer.stop()
        self._uploads.cancel()
        while self.replays:
            self.replays.popitem()[1].close()

    def on_metadata(self, topics: list[str], now: Now) -> None:
        """Send the requests that have waited for `__remote_extents`, and look for new erasures."""
        self._client.send()
        for topic in self._node.image.changes.deleted:
            self._erasure_counts.pop(topic.topic_id, None)
        self._notice_erasures(topics, now)

    def on_leadership(self, partition: Partition) -> None:
        """Look at a partition soon."""
        if partition.log.config.is_diskless:
            self._changed[partition] = None
            self._node.out.alarms.set(self._changes_visited, MonoNs(0))

    def on_log_moved(self, partition: Partition) -> None:
        """Put new records into the next bundle."""
        stored = partition.stored
        log = partition.log
        if stored is None or log.is_offline or log.is_damaged:
            self.on_leadership(partition)
        elif stored.end_offset < log.durable_offset:
            self.writer.add(partition, self._node.router.stages.now)

    # ---- failures (`supervisor.py`) ------------------------------------------------------------------

    def abandon_partition(self, partition: Partition, now: Now) -> None:
        """Stop leading or rebuilding a partition. Its waiting appends fail, and their outcome is unknown."""
        if partition in self.replays:
            self.replays.pop(partition).close()
        partition.stored = None
        self._tail_bytes.pop(partition, None)
        self._takeovers.give_up(partition)
        self._client.send()
        # The failure may have come from a hook, in the middle of a change of roles.
        self._node.out.alarms.set(bind(partition.policy.takeover_changed, partition.log), now.mono)
        # Other replays may have waited for this one.
        self._node.out.alarms.set(self._changes_visited, MonoNs(0))

    def retry_partition(self, partition: Partition, _now: Now) -> None:
        """Rebuild the partition's log from the store."""
        self.on_leadership(partition)

    def abandon_all(self, now: Now) -> None:
        """Stop leading all diskless partitions, because no bundles are written any more."""
        for partition in self._node.partitions:
            if partition.log.config.is_diskless:
                self.abandon_partition(partition, now)

    def use(self, tiering: TieringService) -> None:
        """Work with a new instance of the tiering service."""
        self._tiering = tiering

    # ---- taking over ---------------------------------------------------------------------------------

    def _changes_visited(self, now: Now) -> None:
        if self._changed and self._changes.is_idle:
            changed = self._changed
            self._changed = {}
            self._changes.begin(changed, now)
        else:
            self._read_next(now)

    def _visit(self, partition: Partition, now: Now) -> int:
        """Start, advance or end the rebuilding of a partition's log. Return the estimated CPU time in nanoseconds."""
        node = self._node
        log = partition.log
        replay = self.replays.get(partition)
        is_here = node.partitions.of_log(log) is partition
        if not is_here or log.is_offline or log.is_damaged:
            partition.stored = None
        if partition.stored is None:
            self._tail_bytes.pop(partition, None)
            if is_here and partition.following is None:
                partition.policy.takeover_changed(partition.log, now)
        replay = self._renewed_replay(partition, replay, now)
        if replay is not None and replay.is_current:
            self._advance_replay(replay, now)
        is_replay_healthy = replay is not None and not replay.problem and replay.is_current
        if partition.stored is None and not is_replay_healthy:
            self._takeovers.give_up(partition)
        return VISIT_NS

    def _renewed_replay(self, partition: Partition, replay: TailReplay | None, now: Now) -> TailReplay | None:
        """Return the replay that is to rebuild a partition's log, or None if it needs none.

        The present `replay` is kept while it `is_current`: it has the partition's leader epoch, and the log is sound.
        """
        needs_replay = partition.stored is None and self._is_serving and self._is_named(partition)
        if replay is not None:
            if needs_replay and replay.is_current:
                return replay
            self.replays.pop(partition).close()
        if not needs_replay:
            return None
        return TailReplay(
            self._node, self._client, partition, partition.leader_epoch, now.mono, self.on_leadership
        )

    def _advance_replay(self, replay: TailReplay, now: Now) -> None:
        partition = replay.partition
        if partition not in self.replays:
            self._takeovers.begin(partition, now)
        self.replays[partition] = replay
        is_complete = replay.advance(now)
        if is_complete:
            self._lead(self.replays.pop(partition), now)

    def _is_named(self, partition: Partition) -> bool:
        """Return whether the metadata makes this broker the leader, in the epoch that the partition has."""
        image = self._node.image
        topic = image.topic_by_id(partition.topic_id)
        if topic is None or self._node.is_opening(partition):
            return False
        state = topic.partitions[partition.index]
        return (state.leader, state.leader_epoch) == (image.node_id, partition.leader_epoch)

    def _read_next(self, now: Now) -> None:
        """Begin the next round of reading bundles, unless a log is still being written.

        The newest replays are checked first, because they are the last to finish writing.
        """
        if self._reader.is_idle and not any(replay.is_writing for replay in reversed(self.replays.values())):
            ready = [replay for replay in self.replays.values() if replay.wants_pieces(now)]
            # A piece is one partition's part of a bundle. A replay without `tail` has yet to learn which it needs.
            unread = sum(replay.tail is None or bool(replay.pieces) for replay in self.replays.values())
            self._reader.begin(ready, are_all=len(ready) == unread)

    def _lead(self, replay: TailReplay, now: Now) -> None:
        """Begin to lead a partition whose log has been rebuilt."""
        partition = replay.partition
        assert replay.tail is not None
        self.writer.learn(replay.tail)
        # A request that needs proof that this broker still leads gets it from the next bundle's commit.
        on_doubt = bind(self.writer.add, partition)
        partition.stored = StoreCommits(replay.leader_epoch, partition.log.log_end_offset, on_doubt)
        self._tail_bytes[partition] = partition.log.size_bytes
        partition.policy.takeover_changed(partition.log, now)
        self._takeovers.wake()
        erasures = partition.log.config.erasures
        if erasures is not None and not erasures.is_stored(partition.index):
            self.writer.add(partition, now)  # the erasure waits for a commit in this leader epoch
            self._upload_early(now)

    def _refused(self, piece: BundlePiece) -> None:
        """Have a log rebuilt because it does not match the store.

        Either another leader has opened the list, or a bundle from before the last rebuild was committed after all.
        """
        partition = (self._node.partitions.by_id(Uuid(piece.topic_id)) or {}).get(piece.partition)
        if partition is not None and partition.leader_epoch == piece.leader_epoch:
            partition.stored = None
            if partition in self.replays:
                self.replays.pop(partition).close()
            self.on_leadership(partition)

    # ---- extents -------------------------------------------------------------------------------------

    def _stored(self, partition: Partition, size_bytes: int, now: Now) -> None:
        """Count a committed piece. Once a partition has TAIL_BYTES in bundles, have them uploaded as an extent."""
        self._tail_bytes[partition] += size_bytes
        if self._tail_bytes[partition] >= TAIL_BYTES:
            self._node.out.alarms.set(bind(self._upload_now, partition), now.mono)

    def _schedule_uploads(self, now: Now) -> None:
        if self._is_serving:
            pause_ns = self._early_pause_ns or self._interval_ns
            self._node.out.alarms.set(self._upload_all, MonoNs(now.mono + pause_ns))

    def _notice_erasures(self, topics: list[str], now: Now) -> None:
        """Upload early if one of these topics is diskless, and has a new erasure that is not complete."""
        image = self._node.image
        for name in topics:
            topic = image.topic(name)
            erasures = image.erasures.get(name)
            if topic is None or erasures is None or not is_diskless(image.own_config(name)):
                continue
            is_new = len(erasures.entries) != self._erasure_counts.get(topic.topic_id)
            self._erasure_counts[topic.topic_id] = len(erasures.entries)
            if is_new and not all(erasures.is_stored(partition.index) for partition in topic.partitions):
                self._upload_early(now)

    def _upload_early(self, now: Now) -> None:
        """Bring the uploads of all partitions forward, since any of them may share a bundle with erased records."""
        first_pause_ns = min(EARLY_UPLOAD_NS, self._interval_ns)
        # Each of a series of erasures would postpone the upload, if it began the first pause again.
        if self._early_pause_ns != first_pause_ns:
            self._early_pause_ns = first_pause_ns
            self._schedule_uploads(now)

    def _upload_all(self, now: Now) -> None:
        if self._early_pause_ns:
            longer_ns = Backoff(EARLY_UPLOAD_NS, self._interval_ns).after(self._early_pause_ns)
            self._early_pause_ns = longer_ns if longer_ns < self._interval_ns else 0
        self._uploads.begin(self._tail_bytes, now)

    def _upload_now(self, partition: Partition, now: Now) -> None:
        self._node.supervisor.call("diskless", partition, self._upload, partition, now)

    def _upload(self, partition: Partition, now: Now) -> int:
        archiver = self._tiering.archivers.get(partition)
        if archiver is not None and partition in self._tail_bytes:
            self._tail_bytes[partition] = 0
            archiver.upload(partition.high_watermark, now)
        return VISIT_NS
