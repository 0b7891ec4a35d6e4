"""The source `mirror`, which copies another Kafka or Rafka cluster: records, topic settings, offsets and schemas.

An "original" is a topic of the source cluster, and its "copy" is the topic in the pipeline's own (target) cluster.
The mirror writes the records itself (see `copies.py`). The positions that the worker commits hold the mirror's
producer id, and a checkpoint for each partition. Both are committed before the first record that depends on them is
written.

A checkpoint (`checkpoints.py`) has the topic ids of the original (`source`) and of the `copy`, the original's `next`
offset to read, and the copy's `end` offset.

Either cluster may have been restored or failed over. A topic's "history" has the ids that it had before, and a "cut" is
the offset from which its records were lost. A "resumption" says whether a checkpoint is still in the original's log.
A "drill" is a trial failover, whose records are discarded when it ends. `has_moved` says that a broker's built-in
mirror has carried the topic to another cluster, where it has a new id.
"""

import time
from collections import deque
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING, Any

from rafka.client.batches.produce import new_identity
from rafka.client.batches.reader import ConsumerBatch
from rafka.client.blocking import Admin, Consumer
from rafka.client.errors import (
    AuthenticationFailed,
    BrokerError,
    ClientError,
    CommitFailed,
    LogTruncated,
    NotAuthorized,
    NotThere,
    TimedOut,
    Unsupported,
    is_retriable,
)
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition
from rafka.client.positions import (
    Continuity,
    Resumption,
    StoredPosition,
    TopicAncestry,
    behind_message,
    discard_message,
)
from rafka.connect import (
    ConnectorContext,
    ConnectRecord,
    FatalError,
    RecordOrigin,
    RetriableError,
    SourceBatch,
    SourceConnector,
    SourcePositions,
    UnexplainedError,
)
from rafka.connect.cluster import ConnectCluster
from rafka.connect.column_loops import size_of
from rafka.connect.connectors.mirror.checkpoints import (
    checkpoint_position,
    look_up_checkpoints,
    require_histories,
)
from rafka.connect.connectors.mirror.copies import CopyWriter, PartitionCopy
from rafka.connect.connectors.mirror.settings import MirrorSettings, matches
from rafka.connect.connectors.mirror.topics import MirroredTopic, conform, create_copy
from rafka.connect.pipeline.topics import NAME_RULE, TOPIC_NAME
from rafka.connect.worker.kafka.positions_topic import stored_positions
from rafka.core.errors import ErrorCode

if TYPE_CHECKING:
    from rafka.connect.connectors.mirror.schemas import SchemaMirror

POLL_RECORDS, POLL_BYTES = 20_000, 16 << 20
"""Batches are unpacked until they have this much."""
CHECK_S = 1.0
PRODUCER = "/producer"
"""The position that holds the producer id. Those of partitions are named "topic/number"."""
GROUP_IN_USE = (
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.ILLEGAL_GENERATION,
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.NON_EMPTY_GROUP,
)


@contextmanager
def _on_the_source() -> Iterator[None]:
    """Translate the client errors of a block, with a message that names the source cluster as the one that failed."""
    try:
        yield
    except (AuthenticationFailed, NotAuthorized, Unsupported) as error:
        raise FatalError(f"the source cluster refuses: {error}") from error
    except LogTruncated as error:
        raise FatalError(
            f"the source cluster has lost records of {error.topic} that were copied: delete the copy, or exclude it"
        ) from error
    except ClientError as error:
        is_unexplained = type(error) is ClientError or (
            isinstance(error, BrokerError) and not is_retriable(error)
        )
        raise (UnexplainedError if is_unexplained else RetriableError)(
            f"the source cluster: {error}"
        ) from error


def _position_name(topic_partition: TopicPartition) -> str:
    """Return the name under which a partition's checkpoint is stored among the positions."""
    return f"{topic_partition.topic}/{topic_partition.partition}"


class MirrorSource(SourceConnector):
    """Copies the selected topics of another cluster, and looks for changes there at each `refresh` interval."""

    settings: MirrorSettings
    writes_topics = True

    # Set by `check` or `open`. A dry run has no target cluster, and so neither `_target` nor `_writer`.
    _source: Admin
    _target: Admin
    _consumer: Consumer
    """Reads the originals."""
    _writer: CopyWriter
    _positions: dict[str, Any]
    """The producer id and the checkpoints, as they were last handed to the worker."""

    def __init__(self, settings: MirrorSettings, context: ConnectorContext) -> None:
        super().__init__(settings, context)
        self._resources = ExitStack()
        self._topics: dict[str, MirroredTopic] = {}
        self._conformed: dict[str, object] = {}
        """By topic, the partition count and settings of the original that its copy was last made to match."""
        self._copy_histories: dict[str, TopicAncestry] = {}
        """The ancestry of each copy, by its name in the target cluster."""
        self._copies: dict[TopicPartition, PartitionCopy] = {}
        """Each partition's copy, by the original's partition. The next refresh resumes those that are missing."""
        self._fetched: deque[ConsumerBatch] = deque()
        self._group_offsets: dict[str, dict[TopicPartition, int]] = {}
        """By group, the committed offsets in the source cluster that have already been copied."""
        self._schemas: SchemaMirror | None = None
        self._is_same_cluster = False
        """Whether the source is the pipeline's own cluster. Topics with the prefix are then taken for copies."""
        self._refresh_due = 0.0

    def check(self) -> None:
        self._connect()
        cluster = self.context.cluster
        try:
            if cluster is not None:
                self._connect_target()
        except TimedOut as error:
            self.context.log(f"the copies are not checked, since their cluster does not answer: {error}")
            cluster = None
        self._read_topics()
        if not self._topics:
            self.context.log("no topic of the source cluster is to be copied yet")
        with _on_the_source():
            if self.settings.groups:
                self._source.list_groups()
            with self.settings.cluster().consumer(
                auto_offset_reset="earliest", fetch_max_bytes=1
            ) as consumer:
                consumer.assign(self._source_partitions())
                if consumer.end_offsets(self._source_partitions()):
                    consumer.poll(CHECK_S, 1)  # it shows a missing right to read
        if cluster is not None:
            self._check_copies(cluster)
        if self._schemas is not None:
            self._schemas.check()

    def _check_copies(self, cluster: ConnectCluster) -> None:
        """Refuse a topic here that has records of anybody but this pipeline."""
        producer_id = -2  # which no batch has
        if f"connect-{self.context.pipeline}-offsets" in self._target.list_topics():
            producer_id = stored_positions(cluster, self._target, self.context).get(PRODUCER, producer_id)
        writer = CopyWriter(self._target, producer_id, self.settings.compression, self.context.stopping)
        for name in self._topics:
            with suppress(NotThere):
                copy = self._target.describe_topic(self.settings.prefix + name)
                for index in range(len(copy.partitions)):
                    writer.check_own(TopicPartition(copy.name, index))

    def open(self, positions: SourcePositions) -> None:
        self._connect()
        self._positions = dict(positions)
        self._consumer = self.settings.cluster().consumer(
            auto_offset_reset="earliest" if self.context.is_dry_run else "none",
            max_poll_records=1,  # so that only one response is buffered for each partition
            fetch_max_bytes=8 << 20,
        )
        self._resources.callback(self._consumer.close)
        if self.context.cluster is None:
            self._read_topics()
            self._consumer.assign(self._source_partitions())
            return
        self._connect_target()
        producer_id = positions.get(PRODUCER)
        if producer_id is None:
            producer_id, _ = self._target.perform(lambda _: new_identity(), "getting a producer id")
        self._writer = CopyWriter(self._target, producer_id, self.settings.compression, self.context.stopping)

    def _connect_target(self) -> None:
        assert self.context.cluster is not None
        self._target = self._resources.enter_context(self.context.cluster.admin())
        with _on_the_source():
            cluster_id = self._source.describe_cluster().cluster_id
        self._is_same_cluster = cluster_id == self._target.describe_cluster().cluster_id
        if self._is_same_cluster and not self.settings.prefix:
            raise FatalError("the source is the pipeline's own cluster: name another, or set a prefix")

    def _connect(self) -> None:
        self._source = self._resources.enter_context(self.settings.cluster().admin())
        if self.settings.schemas is not None:
            try:
                from rafka.connect.connectors.mirror.schemas import SchemaMirror
            except ImportError as error:
                from rafka.common.hosting.extras import missing_extra

                raise FatalError(f"schemas: {missing_extra(error, 'http')}") from error
            self._schemas = SchemaMirror(self.settings.schemas)
            self._resources.callback(self._schemas.close)

    def poll(self, timeout_s: float) -> SourceBatch | None:
        if self.context.cluster is None:
            return self._dry_run_batch(timeout_s)
        if not self._fetched and time.monotonic() >= self._refresh_due:  # a refresh may seek
            # New checkpoints go out in a batch of their own. The next poll, after their commit, does the refresh.
            if claims := self._claim():
                self._positions |= claims
                return SourceBatch(positions=claims)
            self._refresh()
            self._refresh_due = time.monotonic() + self.settings.refresh.total_seconds()
            return None  # lets the worker stop at a gap before anything behind it is copied
        records = self._read(timeout_s)
        return self._copy(records) if records else None

    def _read(self, timeout_s: float) -> list[RecordOrigin]:
        """Return the next records. The other batches stay packed, since they may be a thousand times as large."""
        records: list[RecordOrigin] = []
        size_bytes = 0
        with _on_the_source():
            if not self._fetched:
                self._fetched += self._consumer.poll_batches(timeout_s)
            while self._fetched and len(records) < POLL_RECORDS and size_bytes < POLL_BYTES:
                batch_records = self._fetched.popleft().records()
                records += batch_records
                size_bytes += size_of(batch_records)
        return records

    def _dry_run_batch(self, timeout_s: float) -> SourceBatch:
        """Return records for a dry run, which writes nothing."""
        prefix = self.settings.prefix
        return SourceBatch(
            [
                ConnectRecord(record.value, record.key, prefix + record.topic)
                for record in self._read(timeout_s)
            ]
        )

    def _copy(self, records: list[RecordOrigin]) -> SourceBatch:
        if self._schemas is not None:
            self._schemas.copy_for(records)
        reads: dict[TopicPartition, list[RecordOrigin]] = {}
        for record in records:
            reads.setdefault(TopicPartition(record.topic, record.partition), []).append(record)
        self._writer.append(
            [(self._copies[partition], partition_records) for partition, partition_records in reads.items()]
        )
        while self._writer.loosened:
            name, changes = self._writer.loosened.popitem()
            # The writer has relaxed this copy's settings for old records, so the next refresh compares them again.
            self._conformed.pop(name.removeprefix(self.settings.prefix), None)
            settings = ", ".join(f"{key}={value}" for key, value in changes.items())
            self.context.log(f"{name} has got {settings}, to take records that its original holds")
        moved = {}
        for partition in reads:
            copy = self._copies[partition]
            moved[_position_name(partition)] = self._positions[_position_name(partition)] | {
                "copy": self._copy_histories[copy.place.topic].topic_id.hex(),
                "next": copy.next,
                "end": copy.end,
                "epoch": [copy.next, self._consumer.leader_epoch_before(partition, copy.next)],
            }
        self._positions |= moved
        copies = frozenset(self.settings.prefix + partition.topic for partition in reads)
        return SourceBatch(positions=moved, written=len(records), written_topics=copies)

    def _read_topics(self) -> None:
        self._topics = {}
        with _on_the_source():
            for name in self._source.list_topics():
                is_copy = self._is_same_cluster and name.startswith(self.settings.prefix)
                if self.settings.wants(name) and not is_copy:
                    if not TOPIC_NAME.fullmatch(self.settings.prefix + name):
                        raise FatalError(f"the copy of {name} cannot have the prefix: {NAME_RULE}")
                    with suppress(NotThere):
                        described = self._source.describe_topic(name)
                        self._topics[name] = MirroredTopic(described, self._source.describe_configs(name))

    def _source_partitions(self) -> list[TopicPartition]:
        counts = {name: len(topic.description.partitions) for name, topic in self._topics.items()}
        return [TopicPartition(name, index) for name, count in counts.items() for index in range(count)]

    def _claim(self) -> dict[str, Any]:
        """Create the missing copies, and return the positions that must be committed before they are written."""
        claims: dict[str, Any] = {}
        if PRODUCER not in self._positions:
            claims[PRODUCER] = self._writer.producer_id
        self._read_topics()
        unverified: list[TopicPartition] = []
        for name, original in self._topics.items():
            copy_name = self.settings.prefix + name
            history = self._copy_history(copy_name, create_copy(self._target, copy_name, original).topic_id)
            ids = {"source": original.description.topic_id.hex(), "copy": history.topic_id.hex()}
            for index in range(len(original.description.partitions)):
                partition = TopicPartition(name, index)
                checkpoint = self._positions.get(_position_name(partition))
                if checkpoint is None or checkpoint["copy"] not in history.identities(bytes.hex):
                    # The copy is new, or was deleted and created again, so it starts from the beginning.
                    claims[_position_name(partition)] = ids | {"next": 0, "end": 0}
                    self._copies.pop(partition, None)
                    self._conformed.pop(name, None)
                    self._group_offsets.clear()
                elif checkpoint["source"] != ids["source"] or partition not in self._copies:
                    unverified.append(partition)
        return claims | self._verify(unverified)

    def _copy_history(self, copy_name: str, topic_id: bytes) -> TopicAncestry:
        """Return the history of a copy, which has earlier ids if a built-in mirror has moved it to this cluster."""
        history = self._copy_histories.get(copy_name)
        if history is None or history.topic_id != topic_id or history.is_mirrored:
            self._copy_histories |= self._target.perform(
                lambda cluster: require_histories(cluster.topology, {copy_name}), f"describing {copy_name}"
            )
            history = self._copy_histories[copy_name]
            if history.topic_id != topic_id:
                raise RetriableError(f"{copy_name} has changed unexpectedly")
        return history

    def _verify(self, partitions: list[TopicPartition]) -> dict[str, Any]:
        """Check that the originals still have the records that were copied, and return the checkpoints that change.

        A copy cannot go on after a cut: it has other records than its original at the offsets behind the cut.
        """
        if not partitions:
            return {}
        positions = {
            partition: checkpoint_position(self._positions[_position_name(partition)])
            for partition in partitions
        }
        with _on_the_source():
            histories, resumptions = self._source.perform(
                lambda cluster: look_up_checkpoints(cluster.topology, positions),
                "checking the copied positions",
            )
        changed = {}
        for partition, resumption in resumptions.items():
            name = partition.topic
            position = positions[partition]
            history = histories[name]
            self._check_continuity(partition, position, resumption)
            if resumption.has_moved:
                self._copies.pop(partition, None)
                if resumption.continuity is Continuity.UNVERIFIED and history.failover_epoch:
                    self.context.report_gap(
                        f"{partition} was copied up to offset {position.offset} without a leader epoch: if its"
                        " failover has cut the log before that offset, new records are being skipped"
                    )
            checkpoint = self._positions[_position_name(partition)]
            ids = {"source": history.topic_id.hex(), "history": history.history_id.hex()}
            if checkpoint | ids != checkpoint:
                changed[_position_name(partition)] = checkpoint | ids
        return changed

    def _check_continuity(
        self, partition: TopicPartition, position: StoredPosition, resumption: Resumption
    ) -> None:
        """Raise an error unless the original's log continues from the position up to which it was copied."""
        name = partition.topic
        copy_name = self.settings.prefix + name
        if resumption.continuity is Continuity.REPLACED:
            raise FatalError(f"{name} was made anew in the source cluster: delete {copy_name} here")
        if resumption.continuity is Continuity.BEHIND:
            raise RetriableError(f"the source cluster: {behind_message(partition, position)}")
        if lost := resumption.lost:
            raise FatalError(
                f"the source cluster has lost offsets {lost.start} to {lost.stop - 1} of {partition}, which were"
                f" copied: delete {copy_name} here, or exclude it"
            )
        if resumption.continuity is Continuity.DISCARDED:
            if not resumption.has_moved:
                raise FatalError(
                    f"the source cluster has undone the drill or failover in which {partition} was copied:"
                    f" delete {copy_name} here, or exclude it"
                )
            self.context.report_gap(discard_message(partition, position))

    def _refresh(self) -> None:
        """Bring the schemas, the topic settings and the groups' offsets up to date, and start reading new
        partitions.
        """
        partitions = self._source_partitions()
        self._copies = {
            partition: self._copies[partition] for partition in partitions if partition in self._copies
        }
        if self._schemas is not None:
            self._schemas.copy()
        new = [partition for partition in partitions if partition not in self._copies]
        with _on_the_source():
            firsts = self._source.list_offsets(dict.fromkeys(new, EARLIEST))
            ends = self._source.list_offsets(dict.fromkeys(new, LATEST))
        for name, original in self._topics.items():
            shape = len(original.description.partitions), original.configs
            if self._conformed.get(name) != shape:
                self._check_unused(name)
                conform(self._target, self.settings.prefix + name, original)
                self._conformed[name] = shape
        self._consumer.assign(partitions)
        for partition in new:
            offset = self._resume(partition, firsts[partition].offset, ends[partition].offset)
            position = checkpoint_position(self._positions[_position_name(partition)])
            self._consumer.seek(partition, offset, position.leader_epoch if offset == position.offset else -1)
        self._copy_groups()

    def _check_unused(self, name: str) -> None:
        """Refuse a topic that has another writer, before its settings are changed."""
        copy_name = self.settings.prefix + name
        for index in range(len(self._target.describe_topic(copy_name).partitions)):
            checkpoint = self._positions.get(_position_name(TopicPartition(name, index)), {"end": 0})
            if not checkpoint["end"]:
                self._writer.check_own(TopicPartition(copy_name, index))

    def _resume(self, topic_partition: TopicPartition, first: int, end: int) -> int:
        """Find where a partition's copy ends, and return the next offset to read."""
        original = self._topics[topic_partition.topic]
        checkpoint = self._positions[_position_name(topic_partition)]
        target = TopicPartition(self.settings.prefix + topic_partition.topic, topic_partition.partition)
        copy = PartitionCopy(target, original.batch_bytes_max, checkpoint["next"], checkpoint["end"])
        history = self._copy_histories[target.topic]
        copy.has_moved = bool(history.earlier_ids)
        copy.may_be_cut = history.failover_epoch > 0 and checkpoint["copy"] != history.topic_id.hex()
        self._writer.resume(copy, first, self.settings.pad_max if original.can_be_padded else 0)
        if copy.next > end:
            raise FatalError(
                f"{topic_partition} ends at offset {end} in the source cluster, but was copied up to {copy.next}:"
                f" delete {target.topic} here, or exclude it"
            )
        if copy.next < first and checkpoint["end"]:
            self.context.report_gap(
                f"offsets {copy.next} to {first - 1} of {topic_partition} were deleted before they were copied"
            )
        elif copy.next < first:
            self.context.log(
                f"{topic_partition} begins at offset {first} and its copy at {copy.end}: offsets are translated"
            )
        self._copies[topic_partition] = copy
        return max(copy.next, first)

    def _copy_groups(self) -> None:
        """Translate the committed offsets that have changed in the source cluster, and commit them in the target."""
        if not self.settings.groups:
            return
        with _on_the_source():
            groups = {
                listing.group_id: self._source.group_offsets(listing.group_id)
                for listing in self._source.list_groups()
                if listing.type.lower() != "share" and matches(self.settings.groups, listing.group_id)
            }
        self._group_offsets = {group: self._group_offsets.get(group, {}) for group in groups}
        for group, offsets in groups.items():
            done = self._group_offsets[group]
            moved = {
                partition: offset
                for partition, offset in offsets.items()
                if partition in self._copies and done.get(partition) != offset
            }
            if moved and self._advance_group(group, moved):
                # An offset beyond what is copied so far is translated again at the next refresh.
                done |= {
                    partition: offset
                    for partition, offset in moved.items()
                    if offset <= self._copies[partition].next
                }

    def _advance_group(self, group: str, offsets: Mapping[TopicPartition, int]) -> bool:
        """Move a group forward, never back; return False if that has to wait, as it has members here."""
        copies = ((self._copies[partition], offset) for partition, offset in offsets.items())
        wanted = {copy.place: self._writer.translate(copy, offset) for copy, offset in copies}
        try:
            present = self._target.group_offsets(group)
            ahead = {
                partition: offset
                for partition, offset in wanted.items()
                if offset > present.get(partition, -1)
            }
            if ahead:
                self._target.alter_group_offsets(group, ahead)
        except (CommitFailed, NotThere):  # the next refresh deals with a copy that was deleted
            return False
        except BrokerError as error:
            if error.code in GROUP_IN_USE or is_retriable(error):
                return False
            raise FatalError(
                f"the offsets of the group {group!r} cannot be copied: {error}."
                " Give this user Read on the group and the copies, or leave it out of `groups`"
            ) from error
        return True

    def lag(self) -> Mapping[str, int]:
        with _on_the_source():
            ends = self._consumer.end_offsets(self._copies)
            unfetched = sum(
                max(0, end - self._consumer.position(partition)) for partition, end in ends.items()
            )
            return {"records": unfetched + sum(batch.end - batch.start for batch in self._fetched)}

    def close(self) -> None:
        self._resources.close()
