"""The consumer of a task that reads topics.

It is a static member of the group `connect-<pipeline>`, so a restarted worker takes over at once, and its predecessor
is fenced. `SinkInput` (`../ports.py`) describes `poll`, `commit`, `commit_skipped` and `lag`.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from rafka.client.batches.reader import ConsumerBatch
from rafka.client.blocking import Consumer
from rafka.client.errors import ClientError, CommitFailed
from rafka.client.offsets import TopicPartition
from rafka.connect.cluster import ConnectCluster
from rafka.connect.column_loops import size_of
from rafka.connect.connector import ConnectorContext
from rafka.connect.errors import RetriableError
from rafka.connect.records import RecordOrigin
from rafka.connect.worker.continuity import InputContinuity, TaskContinuity
from rafka.connect.worker.kafka.input_topics import InputTopics
from rafka.connect.worker.kafka.seeking import AssignmentSeeker
from rafka.connect.worker.kafka.whole_transactions import UnfinishedTransactions
from rafka.connect.worker.ports import OffsetLookup
from rafka.connect.worker.retention import with_own_time
from rafka.connect.worker.task import ConnectTask

STEP_RECORDS = 250
"""What is taken from the consumer at once. The sizes of records are only known afterwards."""
ASSUMED_RECORD_BYTES = 4 << 20
"""Until the first records arrive they are assumed to be large, so that few are taken."""
FETCH_WAIT_MS = 200
HEARTBEAT_MS = 1000
"""A sink learns this soon that another instance wants a share of its partitions."""
METADATA_AGE_MS = 10_000
"""A sink learns this soon that a topic has more partitions."""


class GroupMember:
    """A consumer in the pipeline's group, with the state of its assignment. `instance` is its `group.instance.id`."""

    def __init__(
        self,
        cluster: ConnectCluster,
        task: ConnectTask,
        instance: str,
        topics: InputTopics,
        context: ConnectorContext,
        checks: TaskContinuity,
        input_checks: InputContinuity,
        look_up_sink_offsets: OffsetLookup,
    ) -> None:
        assert task.reads is not None
        self._task = task
        self._topics = topics
        self._look_up_sink_offsets = look_up_sink_offsets
        self._checks = checks
        """Looks for lost output. Its `settle` stores the findings of all checks, and must precede each commit."""
        self._input_checks = input_checks
        """Looks for missed input, with the help of metadata that it adds to the committed offsets."""
        self._seeker = AssignmentSeeker(cluster, task, topics, context, checks, self._input_checks)
        self._is_assigned = False
        """Whether the consumer has an assignment, of which all partitions exist."""
        self._rebalance_count = 0
        """Counts the rebalance callbacks, so that `poll` can discard records from before a rebalance."""
        self._no_commit_until: dict[TopicPartition, int] = {}
        """Where reading began, or what is committed. `commit_skipped` commits only positions beyond these."""
        self._awaited_ends: dict[TopicPartition, int] = {}
        """Where the partitions of other instances ended when this one had first read all of its own."""
        self._mean_record_bytes = ASSUMED_RECORD_BYTES
        """The mean size of the last records, by which `poll` estimates how many more fit into its limit."""
        self._keeps_transactions = getattr(task.connector, "keeps_transactions", False)
        self._unfinished = UnfinishedTransactions()
        self.consumer = cluster.consumer(
            *task.reads.topic,
            group_id=f"connect-{task.pipeline}",
            group_instance_id=instance,
            auto_offset_reset="none",  # after the error, the restarted task reports the gap
            max_poll_records=1,  # so that only one response is buffered for each partition
            fetch_max_bytes=8 << 20,
            fetch_max_wait_ms=FETCH_WAIT_MS,
            heartbeat_interval_ms=HEARTBEAT_MS,
            metadata_max_age_ms=METADATA_AGE_MS,
            on_assign=self._on_assign,
            on_revoke=self._on_revoke,
            on_lost=self._on_revoke,
        )
        # A sink stores the leader epoch with each of its offsets, and gets it from the ledger.
        context.ledger.epoch_before = self.consumer.leader_epoch_before
        self.consumer.machine.commit_with(self._input_checks.metadata)

    def _existing_partitions(self, consumer: Consumer) -> set[TopicPartition]:
        return {partition for topic in self._topics.histories for partition in consumer.partitions_for(topic)}

    def _on_assign(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        self._rebalance_count += 1
        self._unfinished.clear()
        # A static member first gets its old assignment. If the topic has since been recreated with fewer
        # partitions, some of them no longer exist.
        existing = self._existing_partitions(consumer)
        for partition in set(partitions) - existing:
            consumer.seek(partition, 0)  # a partition without a position would make the poll raise NoOffset
        self._is_assigned = existing.issuperset(partitions)
        partitions = [partition for partition in partitions if partition in existing]
        sink_offsets = self._look_up_sink_offsets(partitions)
        self._no_commit_until.update(self._seeker.seek(consumer, partitions, sink_offsets))

    def _on_revoke(self, _consumer: Consumer, _partitions: list[TopicPartition]) -> None:
        self._rebalance_count += 1
        self._is_assigned = False
        self._unfinished.clear()
        self._look_up_sink_offsets([])  # makes the sink drop the records that it has not written yet

    def poll(self, timeout_s: float, records_max: int, bytes_max: int) -> list[RecordOrigin]:
        polled: list[RecordOrigin] = []
        polled_bytes = 0
        rebalance_count = self._rebalance_count
        while True:
            fitting_records = max(1, (bytes_max - polled_bytes) // self._mean_record_bytes)
            step_records = min(STEP_RECORDS, records_max - len(polled), fitting_records)
            records = self.consumer.poll(0 if polled else timeout_s, step_records)
            if self._rebalance_count != rebalance_count:
                # A rebalance has moved the consumer back to the stored offsets, so the earlier records would be
                # duplicates.
                polled = []
                polled_bytes = 0
                rebalance_count = self._rebalance_count
            if records:
                step_bytes = size_of(records)
                polled += records
                polled_bytes += step_bytes
                self._mean_record_bytes = step_bytes // len(records) + 1
            if not records or len(polled) >= records_max or polled_bytes >= bytes_max:
                self._topics.check_cached_ids(self.consumer.machine.cluster.topology)
                if self._keeps_transactions and records_max:
                    polled = self._unfinished.whole(
                        polled, partial(self._is_followed, has_more=bool(records))
                    )
                # The pipeline's own source may have replaced timestamps, to protect the records from retention.
                return list(map(with_own_time, polled)) if self._task.is_linked else polled

    def _is_followed(self, partition: TopicPartition, offset: int, *, has_more: bool) -> bool:
        """Whether a record may come at an offset. Only a copy of a view that has no markers can end without a gap."""
        if self.consumer.position(partition) > offset:
            return False
        return has_more or self._topics.high_watermarks([partition])[partition] > offset

    def _written_position(self, partition: TopicPartition) -> int:
        """Return the offset up to which `poll` has returned a partition's records."""
        held = self._unfinished.held.get(partition)
        return held[0].offset if held else self.consumer.position(partition)

    def poll_batches(self, timeout_s: float) -> list[ConsumerBatch]:
        batches = self.consumer.poll_batches(timeout_s)
        self._topics.check_cached_ids(self.consumer.machine.cluster.topology)
        return batches

    def commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        self._input_checks.note_records(offsets)
        self._commit(offsets)

    def commit_skipped(self) -> None:
        partitions = self.consumer.assignment() if self._is_assigned else []
        positions = {partition: self._written_position(partition) for partition in partitions}
        advanced = {
            partition: offset
            for partition, offset in positions.items()
            if offset > self._no_commit_until.get(partition, offset)
        }
        if advanced:
            with suppress(CommitFailed):  # the partitions' next owner will do it
                self._commit(advanced)

    def _commit(self, offsets: Mapping[TopicPartition, int]) -> None:
        self._checks.settle()
        self.consumer.commit(offsets)
        self._no_commit_until.update(offsets)

    def lag(self) -> int | None:
        """Return the lag. Since this is called regularly, it also runs the periodic checks for lost records."""
        if not self._is_assigned:
            return None
        ends = self._topics.high_watermarks(self.consumer.assignment())
        positions = {partition: self._written_position(partition) for partition in ends}
        if self._checks.check_if_due():
            self._input_checks.check_tombstones(positions)
        return sum(max(0, end - positions[partition]) for partition, end in ends.items())

    def awaits_other_instances(self) -> bool:
        others = self._existing_partitions(self.consumer).difference(self.consumer.assignment())
        if new := others - self._awaited_ends.keys():
            self._awaited_ends |= self._topics.high_watermarks(sorted(new))
        ends = {partition: self._awaited_ends[partition] for partition in others}
        return bool(ends) and self._seeker.has_unread(self.consumer, ends)

    def close(self) -> None:
        # Close the consumer as if after an error, so that no revoke callback reaches the sink, which is closed.
        with suppress(ClientError):
            self.consumer.__exit__(RetriableError, RetriableError(), None)
