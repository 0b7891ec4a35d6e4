"""Fills the data directory of one node of a new cluster from a restore point.

Each node does this by itself, and all compute the same metadata. The first voters get the metadata as a snapshot.
The directory is marked as a restored copy, so the first controller skips the producer ids and leader epochs of the
original cluster (`quorum/restore_records.py`). The store is only read.

The segments of tiered topics are not downloaded. The new cluster borrows them: it reads them from the backup, and
copies them into its own tier while it runs.

A cut is a partition's range of offsets in the restore point. Its records below `stored_end` are in segments, which
are objects in the format of tiered storage, and its `tail` is the rest.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from rafka.core.backup.catalogue import Catalogue
from rafka.core.backup.erasures import SavedErasures, newest_erasures
from rafka.core.backup.first_lists import list_batches, topic_records
from rafka.core.backup.log_files import LogFiles
from rafka.core.backup.metadata import image_of, make_tiered, restored_image
from rafka.core.backup.names import PointId
from rafka.core.backup.points import PointState, read_state
from rafka.core.backup.replay import plan_replay, replay
from rafka.core.backup.rows import Cut, LogKey
from rafka.core.backup.segments import ExtentsByLog, read_extents
from rafka.core.config.remote.tiering import is_tiered
from rafka.core.config.resolve import Layers, log_config
from rafka.core.log.tiered.reads import whole_log_config
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.erasures import erasure_records
from rafka.core.metadata.topics.extents_home import home_record
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.node.partitions import directory_of
from rafka.core.node.quorum.config import DIRECTORY
from rafka.core.node.quorum.image_snapshot import encode_image
from rafka.core.node.quorum.restored_copy import RESTORED
from rafka.core.raft.messages import SnapshotId
from rafka.core.raft.storage.files import snapshot_file
from rafka.core.raft.voters import VoterSet
from rafka.core.record.batch import Batch
from rafka.core.script import Script
from rafka.core.shape import value

FIRST_SNAPSHOT: Final = SnapshotId(1, 1)


@value
class RestoredLogs:
    """A summary of the logs that were restored on one node."""

    partitions: int
    size_bytes: int
    aborted: int
    """The open transactions that were aborted. A transaction counts once for each of its partitions."""
    first_segment_ms: dict[LogKey, int]
    """The largest timestamp in each partition's first segment, or -1 if there is none."""


@value
class Restoration:
    """A planned restore: a restore point, and the metadata of the cluster that is made from it."""

    point: PointId
    state: PointState
    image: Image
    borrowing: list[Cut]
    """The partitions whose segments stay in the store."""
    borrower: bytes
    """The id of this node's data directory; empty if the cluster cannot borrow segments."""
    made_tiered: list[str]
    """The topics whose tiering was switched on so that they can borrow."""

    def metadata_files(self, voters: VoterSet) -> dict[str, bytes]:
        """Return the files of one of the first voters, by name. `voters` is empty for a cluster of a single node."""
        time_ms = self.point.time_ms
        if self.borrowing and not voters:
            # The home is the id of the new cluster's own folder in the store.
            self.image.apply(home_record(self.borrower))
        snapshot = encode_image(
            self.image, FIRST_SNAPSHOT.epoch, voters, contained_ms=time_ms, wall_ms=time_ms
        )
        return {snapshot_file(DIRECTORY, FIRST_SNAPSHOT): snapshot, RESTORED: b""}

    def write_logs(self, node_id: int, on_progress: Callable[[int, int], None]) -> Script[RestoredLogs]:
        """Download a broker's replicas. Raises BackupError and StorageError.

        `on_progress` is called with the bytes written so far and the total.
        """
        cuts = {cut.key: cut for cut in self.state.cuts}
        cuts |= {cut.key: cut.tail for cut in self.borrowing}  # only their tails are downloaded
        logs = {key: log for key, cut in cuts.items() if (log := self._files(cut, node_id)) is not None}
        plan = yield from plan_replay(self.point, [log_files.cut for log_files in logs.values()])
        done_bytes = 0

        def take(key: LogKey, batches: list[Batch]) -> Script[None]:
            nonlocal done_bytes
            yield from logs[key].append(batches)
            done_bytes += sum(len(view) for view, _ in batches)
            on_progress(done_bytes, plan.size_bytes)

        used = [log_files for log_files in logs.values() if log_files.cut.end_offset]
        for log in used:
            yield from log.begin()
        yield from replay(plan, take)
        for log in used:
            yield from log.end(self.point.time_ms)
        times = {key: log.first_segment_ms for key, log in logs.items()}
        if self.borrowing:
            lists = yield from self._write_lists(node_id)
            times.update({key: extents.at(0).max_timestamp for key, extents in lists.items()})
        return RestoredLogs(len(logs), plan.size_bytes, sum(log_files.aborted for log_files in used), times)

    def expired_topics(
        self, first_segment_ms: Mapping[LogKey, int], static: Mapping[str, str], wall_ms: int
    ) -> list[str]:
        """Return the topics of which a node that starts with these settings deletes records at once, for their age."""
        image = self.image
        expired = set()
        layers = Layers({}, image.layers().all_brokers, static)
        configs = {
            topic.topic_id: log_config(image.own_config(name), layers) for name, topic in image.topics.items()
        }
        for (topic_id, _), time_ms in first_segment_ms.items():
            config = whole_log_config(configs[topic_id])
            if config.cleanup_delete and time_ms >= 0 and 0 <= config.retention_ms < wall_ms - time_ms:
                expired.add(image.topics_by_id[topic_id].name)
        return sorted(expired)

    def _files(self, cut: Cut, node_id: int) -> LogFiles | None:
        """Return the writer of a partition's log, or None if the node has no replica of it."""
        topic = self.image.topics_by_id[cut.topic_id]
        if node_id not in topic.partitions[cut.partition].replicas:
            return None
        segment_bytes = self.image.log_config(topic.name).segment_bytes
        return LogFiles(directory_of(topic.name, cut.partition), cut, segment_bytes)

    def _write_lists(self, node_id: int) -> Script[ExtentsByLog]:
        """Write the node's replica of `__remote_extents`, if it has one, and return the borrowed extents that it
        lists.

        That internal topic says which object holds which offsets (an extent) of each tiered partition.
        """
        log = self._files(Cut(self.image.topics[REMOTE_EXTENTS].topic_id, 0, 0, 0, 0, 0), node_id)
        if log is None:
            return {}
        lists = yield from read_extents(self.point, self.borrowing)
        yield from log.begin()
        for batch in list_batches(self.borrowing, lists, self.point.time_ms):
            yield from log.append([batch])
        yield from log.end(self.point.time_ms)
        return lists


def plan_restoration(
    catalogue: Catalogue,
    point: PointId,
    brokers: Sequence[int],
    *,
    borrower: bytes = b"",
    as_tiered: Callable[[str], bool] = lambda _: False,
    saved: Sequence[SavedErasures] = (),
) -> Script[Restoration]:
    """Plan the restore of a cluster with these brokers. Raises BackupError.

    `borrower` is the id of this node's directory if the new cluster will have access to the backup's store. If it
    is empty, everything is downloaded. `as_tiered` says whether a topic with segments should become tiered, so that
    it can borrow them. `saved` are lists of erasures from outside the backup.
    """
    state = yield from read_state(point)
    old = image_of(state.metadata)
    image = restored_image(old, state.cuts, brokers)
    borrowable = [cut for cut in state.cuts if borrower and cut.start_offset < cut.stored_end]
    names = {cut.topic_id: image.topics_by_id[cut.topic_id].name for cut in borrowable}
    # `make_tiered` changes the image, and returns whether it has switched tiering on.
    made_tiered = [name for name in sorted(names.values()) if as_tiered(name) and make_tiered(image, name)]
    borrowing = [cut for cut in borrowable if is_tiered(image.own_config(names[cut.topic_id]))]
    # Create `__remote_extents`, which will list the borrowed segments.
    for record in topic_records(old, point, brokers) if borrowing else ():
        image.apply(record)
    # An erasure is an order to remove a key's records. Those after the restore point apply too, or the records return.
    topics = [topic.topic_id for topic in image.topics.values() if topic.name != REMOTE_EXTENTS]
    for topic_id, erasures in (yield from newest_erasures(catalogue, point, topics, saved)).items():
        for record in erasure_records(image, image.topics_by_id[topic_id], erasures):
            image.apply(record)
    return Restoration(point, state, image, borrowing, borrower, made_tiered)
