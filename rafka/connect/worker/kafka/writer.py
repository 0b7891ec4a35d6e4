"""The producer with which a task writes its records and its dead letters."""

import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from itertools import chain
from math import inf
from typing import NamedTuple

from rafka.client.compaction import expiry_text, look_up_cleanup
from rafka.client.dead_letters.topics import ensure_lasting_topic
from rafka.client.errors import BrokerError, ClientError, NotAuthorized, NotThere
from rafka.client.offsets import LATEST, TopicPartition
from rafka.client.producer.batches import BatchDelivery
from rafka.client.protections import look_up_protections, plain_outputs
from rafka.connect.cluster import ConnectCluster, ensure_topic
from rafka.connect.column_loops import size_of_columns
from rafka.connect.errors import FatalError
from rafka.connect.records import EncodedColumns, EncodedRecord
from rafka.connect.runs import encoded_columns
from rafka.connect.worker.retention import time_bounds
from rafka.connect.worker.task import LETTER_BYTES_MAX, ConnectTask
from rafka.core.errors import ErrorCode

TOPICS_MAX = 1000
"""A route by a field with endless values would otherwise fill the cluster with topics."""
OVERHEAD_BYTES = 40_000
"""Room for a batch's header and a dead letter's headers."""
HEAD_BYTES = 80
"""A batch's header, and one record's length, time and offset."""
MESSAGE_BYTES = "max.message.bytes"
DEFAULT_MESSAGE_BYTES = 1 << 20
"""A topic accepts this much with the default `max.message.bytes`."""
CHUNK_RECORDS, CHUNK_BYTES = 5000, 4 << 20
"""What is handed to the producer at once."""
BUFFER_BYTES = 16 << 20
DELIVERY_TIMEOUT_MS = 45_000
LIMIT_KEPT_S = 5.0
REFUSED_SETTING = (ErrorCode.POLICY_VIOLATION, ErrorCode.INVALID_CONFIG)


class TopicLimits(NamedTuple):
    """A topic's partition count, and the limits on the records that it accepts."""

    partitions: int
    record_bytes: int
    """The largest total size of a record's key, value and headers."""
    needs_keys: bool
    """Whether the topic is compacted, and so refuses records without a key."""
    past_ms: float = inf
    """How far a record's timestamp may lie in the past."""
    future_ms: float = inf
    """How far a record's timestamp may lie in the future."""


class TaskWriter:
    """A producer that creates the topics that it writes to, and an admin client. `stack` closes both.

    The task's `writes` has the settings of its output topics. It is None for a sink, which writes only dead letters.
    """

    def __init__(
        self, cluster: ConnectCluster, task: ConnectTask, stack: ExitStack, transactional_id: str | None
    ) -> None:
        self._task = task
        max_record = task.writes.max_record if task.writes else 0
        self._message_bytes = max(LETTER_BYTES_MAX, max_record) + OVERHEAD_BYTES
        """The `max.message.bytes` that the task's largest record or dead letter needs."""
        self._existing_topics: set[str] = set()
        """The topics that `create_topics` has found or created."""
        self._compacted_topics: set[str] = set()
        """Those of them that hold a table, and so refuse a record without a key."""
        self._table_topics: set[str] = set()
        """The topics that `create_table_topic` has found or created."""
        self._record_limits: dict[str, tuple[float, float]] = {}
        """The largest record that each topic takes, and until when that is trusted."""
        self.has_positions = False
        """Whether the pipeline has run before. The owner of the writer sets it."""
        self.admin = stack.enter_context(cluster.admin())
        self.producer = cluster.producer(
            transactional_id=transactional_id,
            max_request_size=self._message_bytes,
            buffer_memory=BUFFER_BYTES + self._message_bytes,
            batch_size=256 << 10,
            delivery_timeout_ms=DELIVERY_TIMEOUT_MS,
            allow_auto_create_topics=False,
            allow_loss=True,  # `retention.py` has judged the timestamps, and knows the input's retention too
        )
        stack.callback(self._close_producer)

    def _close_producer(self) -> None:
        with suppress(ClientError):
            self.producer.close()

    def fence(self) -> None:
        """Wait for the producer's epoch, which ends the transactions of its predecessors."""
        with self.producer.transaction():
            pass

    def raise_link_topic_limit(self) -> None:
        """Let the topic that links a source to a sink take a `max_record` that was raised after it was created."""
        if self._task.is_linked and self._task.writes and self._message_bytes > DEFAULT_MESSAGE_BYTES:
            topic = self._task.writes.topic
            configs = {MESSAGE_BYTES: str(self._message_bytes)}
            self._ensure_output(topic, 1, configs | self._task.topic_configs(has_keys=False))
            with suppress(BrokerError):  # a record that is too large then names the setting
                if int(self.admin.describe_configs(topic)[MESSAGE_BYTES].value or 0) < self._message_bytes:
                    self.admin.alter_configs(topic, configs)

    def _ensure_output(
        self, topic: str, partitions: int, configs: dict[str, str], origins: Sequence[str] = ()
    ) -> None:
        """Create an output topic, with the cluster's own limit on records if the cluster refuses a higher one."""
        try:
            ensure_topic(self.admin, topic, partitions, configs, origins)
        except BrokerError as error:
            if error.code not in REFUSED_SETTING or configs.pop(MESSAGE_BYTES, None) is None:
                raise
            ensure_topic(self.admin, topic, partitions, configs, origins)

    def record_bytes_max(self, topic: str) -> float:
        """Implements `SourceOutput.record_bytes_max`."""
        limit, expiry = self._record_limits.get(topic, (inf, 0.0))
        if time.monotonic() >= expiry:
            with suppress(NotAuthorized, NotThere):
                limit = float(self.admin.describe_configs(topic)[MESSAGE_BYTES].value or inf) - HEAD_BYTES
            self._record_limits[topic] = limit, time.monotonic() + LIMIT_KEPT_S
        return limit

    def create_topics(self, parts: Sequence[EncodedColumns]) -> None:
        """Create those of the records' topics that are missing. Raises FatalError if one does not suit its records."""
        new_topics = {part.topic for part in parts} - self._existing_topics
        if len(self._existing_topics) + len(new_topics) > TOPICS_MAX:
            raise FatalError(f"the pipeline would write to more than {TOPICS_MAX:,} topics: check its routes")
        if not (new_topics or self._compacted_topics):
            return
        keyless_topics = {part.topic for part in parts if None in part.keys}
        for topic in sorted(new_topics):
            self._create_topic(topic, has_keys=topic not in keyless_topics)
        if topic := min(keyless_topics & self._compacted_topics, default=""):
            raise FatalError(
                f"a record has no key, which the compacted topic {topic} needs: give its table a primary key, or run"
                f" `rafka topic config {topic} --set cleanup.policy=delete --set retention.ms=-1`"
            )

    def create_table_topic(self, topic: str) -> bool:
        """Create a keyed table's topic before its first record, and return whether that has worked.

        An obstacle must not stop the other tables. `create_topics` reports it if the table ever gets a row.
        """
        if topic in self._existing_topics:
            return True
        if len(self._table_topics) < TOPICS_MAX:
            with suppress(FatalError, BrokerError):
                self._create_topic(topic, has_keys=True)
                self._existing_topics.remove(topic)  # only topics with records count towards the limit
                self._table_topics.add(topic)
        return topic in self._table_topics

    def _create_topic(self, topic: str, *, has_keys: bool) -> None:
        task = self._task
        configs = {}
        if self._message_bytes > DEFAULT_MESSAGE_BYTES:
            configs[MESSAGE_BYTES] = str(self._message_bytes)
        origins = self._origins(topic)
        if task.writes is None or self._is_for_rejected(topic):
            create = partial(
                ensure_lasting_topic, name=topic, origins=origins, partitions=-1, settings=configs
            )
            self.admin.perform(lambda cluster: create(cluster.topology), f"creating topic {topic}")
        else:
            configs |= task.topic_configs(has_keys=has_keys or bool(task.writes.compact))
            self._ensure_output(topic, task.writes.partitions or -1, configs, origins)
            if task.keeps_rows and not task.is_linked:
                self._check_cleanup(topic)
        if origins:
            self._check_encryption(origins, topic)
        self._existing_topics.add(topic)

    def _check_encryption(self, origins: Sequence[str], topic: str) -> None:
        protections = self.admin.perform(
            lambda cluster: look_up_protections(cluster.topology, [*origins, topic]), f"describing {topic}"
        )
        for danger in plain_outputs(protections, origins, [topic]):
            raise FatalError(danger)

    def _check_cleanup(self, topic: str) -> None:
        """Refuse a topic in which the rows of a table would expire.

        A pipeline that is already writing goes on, since a stopped capture would fill its database's disk.
        `rafka health` then fails.
        """
        cleanup = self.admin.perform(lambda _: look_up_cleanup([topic]), f"describing {topic}").get(topic)
        if cleanup is None:
            return
        if cleanup.limits and not (self.has_positions and self._has_had_records(topic)):
            raise FatalError(
                f"{expiry_text(topic, cleanup)}, or let them expire with compact = false in [sink]"
            )
        if cleanup.is_compacted and self._task.writes and not self._task.writes.compact:
            self._compacted_topics.add(topic)  # with the setting, the encoder rejects such a record

    def _has_had_records(self, topic: str) -> bool:
        count = len(self.admin.describe_topic(topic).partitions)
        ends = self.admin.list_offsets({TopicPartition(topic, index): LATEST for index in range(count)})
        return any(end.offset for end in ends.values())

    def _is_for_rejected(self, topic: str) -> bool:
        # Without a dead-letter topic, a source saves a rejected message in `-rejected` if its server would drop it.
        return topic in (self._task.dead_letters, f"connect-{self._task.pipeline}-rejected")

    def _origins(self, topic: str) -> Sequence[str]:
        """Return the topics whose data a new topic will hold, and whose protections, such as encryption, it needs.

        These are the task's input topics. A source has none, but its dead letters hold data of its output topics.
        """
        task = self._task
        if task.reads:
            return task.reads.topic
        if task.writes and self._is_for_rejected(topic):
            return [task.writes.topic, *sorted(self._existing_topics)]
        return ()

    def limits(self, topic: str) -> TopicLimits:
        """Return the limits of an output topic, after creating it if it is missing."""
        settings = self._task.writes
        assert settings is not None
        if topic not in self._existing_topics:
            self._create_topic(topic, has_keys=False)
        record_bytes = int(settings.max_record)
        needs_keys = bool(settings.compact)
        past_ms = future_ms = inf
        with suppress(NotAuthorized):
            configs = self.admin.describe_configs(topic)
            record_bytes = min(record_bytes, int(configs[MESSAGE_BYTES].value or record_bytes) - HEAD_BYTES)
            needs_keys = "compact" in (configs["cleanup.policy"].value or "")
            past_ms, future_ms, _ = time_bounds({name: entry.value for name, entry in configs.items()})
        partition_count = len(self.admin.describe_topic(topic).partitions)
        return TopicLimits(partition_count, record_bytes, needs_keys, past_ms, future_ms)

    def write(self, records: Sequence[EncodedRecord]) -> None:
        """Write records outside a transaction, and wait for their acknowledgements."""
        parts = encoded_columns(records)
        self.create_topics(parts)
        deliveries = self.enqueue(parts)
        self.producer.flush()
        for delivery in deliveries:
            self.producer.confirmed(delivery)

    def enqueue(self, parts: Sequence[EncodedColumns]) -> list[BatchDelivery]:
        """Hand records to the producer, and return their deliveries."""
        deliveries = []
        now_ms = time.time_ns() // 1_000_000
        for topic, keys, values, headers, times, partition in chain.from_iterable(map(_chunks, parts)):
            has_timestamps = times.count(None) < len(times)
            delivery = self.producer.enqueue_batch(
                topic,
                values,
                keys=keys,
                headers=headers if any(headers) else None,
                partition=partition,
                timestamps=[now_ms if timestamp is None else timestamp for timestamp in times]
                if has_timestamps
                else now_ms,
            )
            deliveries.append(delivery)
        return deliveries


def _chunks(whole: EncodedColumns) -> Iterator[EncodedColumns]:
    """Halve records until each part is small enough to be handed to the producer at once."""
    topic, keys, values, headers, times, partition = whole
    count = len(keys)
    if count > CHUNK_RECORDS or (count > 1 and size_of_columns(keys, values, headers) > CHUNK_BYTES):
        for half in (slice(count // 2), slice(count // 2, count)):
            yield from _chunks(
                EncodedColumns(topic, keys[half], values[half], headers[half], times[half], partition)
            )
    else:
        yield whole


def write_dead_letters(cluster: ConnectCluster, task: ConnectTask, letters: Sequence[EncodedRecord]) -> None:
    """Write a task's dead letters from outside its worker."""
    with ExitStack() as stack:
        TaskWriter(cluster, task, stack, None).write(letters)
