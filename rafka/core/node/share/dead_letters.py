"""Writes a record to the group's dead-letter topic for each offset that was rejected or ran out of deliveries.

The offsets stay in the state ARCHIVING until their records are committed, so the next leader repeats an interrupted
write. A topic that is unavailable, missing, ruled out by the settings or refuses the letters is retried without limit.
Only when the group names no topic any more are the offsets archived without letters.
Keys and values of an encrypted topic are copied only to an encrypted one.

Source: KIP-1191; Kafka's `ShareGroupDLQStateManager`.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig
from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.core.config.security.topic_bounds import broken_bound
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.machine import Alarm, bind
from rafka.core.metadata.configs.group_configs import group_config
from rafka.core.metadata.configs.topic_bounds import topic_bounds
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.names import wrong_with
from rafka.core.node.share.context import ShareContext
from rafka.core.node.topic_writer import TopicWriter
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.record.builder import Record
from rafka.core.record.reader import rows_of
from rafka.core.replication.partition import Partition
from rafka.core.script import run
from rafka.core.shape import field, mutable
from rafka.core.share.in_flight import ENDLESS
from rafka.core.share.partition import SharePartition
from rafka.core.tenant.names import prefix_of, visible_name
from rafka.core.types import Now, uuid_text

TOPIC_ENABLED: Final = "errors.deadletterqueue.group.enable"
SOURCE_BYTES_MAX: Final = 16 << 20
"""Keys and values are not copied from a batch that decompresses to more."""
_LETTERS_MAX: Final = 500
_RECORD_OVERHEAD: Final = 64
"""An upper bound on the bytes of a letter's lengths and deltas."""
_REJECTED: Final = "Offset rejected by client."
_EXHAUSTED: Final = "Offset delivery count exceeded the threshold."

_Originals = Mapping[int, tuple[bytes | None, bytes | None]]
"""Key and value by offset."""


@mutable(repr=False)
class DeadLetterWriter(TopicWriter):
    """Writes the dead letters of one share partition, one batch at a time.

    A dead letter is the record in the dead-letter topic that stands for one offset of the source partition.
    The base class produces a batch. It then calls `_written` after a success, or else `_resume` after a backoff.
    """

    WARNING = "dead letters not written"

    context: ShareContext
    group_id: str
    source: Partition
    share: SharePartition
    on_progress: Alarm
    """Called when the writer can write the next batch."""
    is_busy: bool = False
    _offsets: list[int] = field(factory=list)
    """The offsets whose letters are in flight."""
    _warned_of: str = ""

    def advance(self, now: Now) -> None:
        """Begin to write the next letters, if there are any."""
        if self.is_busy or not (ranges := self.share.dead_letters()):
            return
        image = self.context.image
        if not group_config(image, self.group_id).errors_deadletterqueue_topic_name:
            for offset_range in ranges:
                self.context.counters.dropped_dead_letters += offset_range.size
                self.share.archive(offset_range.first_offset, offset_range.last_offset)
            return
        self.is_busy = True
        if reason := _misconfiguration(image, self.group_id):
            self._request.retry(reason, now)
            return
        first = ranges[0].first_offset
        if group_config(image, self.group_id).errors_deadletterqueue_copy_record_enable:
            run(self.source.log.read_batch_at(first), self.context.out, bind(self._copy, first))
        else:
            self._produce(range(first, ENDLESS), {}, now)

    def _written(self, now: Now, /) -> None:
        self.context.counters.dead_letters += len(self._offsets)
        for offset in self._offsets:
            self.share.archive(offset, offset)
        self._resume(now)

    def _copy(self, first: int, batch: memoryview | ErrorCode | None, now: Now) -> None:
        """Write the letters for the offsets of one source batch."""
        if self._request.is_stopped:
            return
        is_unreadable = batch is ErrorCode.KAFKA_STORAGE_ERROR or self.source.log.is_offline
        if is_unreadable:
            self._request.retry("the records cannot be read", now)
        elif reason := _misconfiguration(self.context.image, self.group_id):
            self._request.retry(reason, now)
        elif isinstance(batch, memoryview):
            try:
                rows = rows_of(batch, self.context.codecs, SOURCE_BYTES_MAX)
            except CorruptRecord:
                rows = []  # the letters still name the records
            originals = {offset: (key, value) for key, value, _, _, offset in rows}
            self._produce(range(first, Header(batch).last_offset + 1), originals, now)
        else:
            # The original is gone, so the letters have only headers. That holds for all offsets below the log's start.
            self._produce(range(first, max(first + 1, self.source.log.earliest_offset)), {}, now)

    def _produce(self, offsets: range, originals: _Originals, now: Now) -> None:
        image = self.context.image
        name = prefix_of(self.group_id) + group_config(image, self.group_id).errors_deadletterqueue_topic_name
        topic = self.find_topic(_topic_to_create(name, self.source.topic, image))
        if topic is None:
            return
        config = image.log_config(name)
        if originals and self.source.log.config.encryption_key_ids and not config.encryption_key_ids:
            self._warn("dead letters without keys and values", f"{name} needs {ENCRYPTION_KEY}")
            originals = {}
        room = min(config.max_message_bytes, config.segment_bytes) - HEADER_BYTES
        letters: list[Record] = []
        for letter in self._letters(offsets, originals, room):
            room -= _size_of(letter)
            if letters and (room < 0 or len(letters) == _LETTERS_MAX):
                break
            letters.append(letter)
        self._offsets = [letter.offset for letter in letters]
        self.produce(topic, self.source.index % len(topic.partitions), letters, now)

    def _letters(self, offsets: range, originals: _Originals, bytes_max: int) -> Iterator[Record]:
        """Yield the letters that are due among some offsets. One that would be too large has only its headers."""
        for offset_range in self.share.dead_letters():
            for offset in range(
                max(offset_range.first_offset, offsets.start), min(offset_range.last_offset + 1, offsets.stop)
            ):
                fields = {
                    "topic": self.source.topic.removeprefix(prefix_of(self.group_id)),
                    "partition": self.source.index,
                    "offset": offset,
                    "group": visible_name(self.group_id),
                    "delivery.count": offset_range.delivery_count,
                    "message": _REJECTED if offset_range.is_rejected else _EXHAUSTED,
                }
                headers = tuple((f"__dlq.errors.{name}", str(text).encode()) for name, text in fields.items())
                key, value = originals.get(offset, (None, None))
                letter = Record(key, value, headers, offset=offset)
                if (key is None and value is None) or _size_of(letter) > bytes_max:
                    # A redrive must read the record from the source topic, which may have been created again by then.
                    topic_id = "__dlq.errors.topic.id", uuid_text(self.source.topic_id).encode()
                    letter = Record(None, None, (*headers, topic_id), offset=offset)
                yield letter

    def _warn(self, message: str, reason: str) -> None:
        if reason != self._warned_of:
            self._warned_of = reason
            self.context.out.note("warning", message, group=self.group_id, reason=reason)

    def _details(self) -> dict[str, str | int]:
        return {"group": self.group_id}

    def _resume(self, now: Now) -> None:
        self.is_busy = False
        self.on_progress(now)


def _misconfiguration(image: Image, group_id: str) -> str | None:
    config = group_config(image, group_id)
    name, prefix = config.errors_deadletterqueue_topic_name, config.errors_deadletterqueue_topic_name_prefix
    stored = prefix_of(group_id) + name
    if wrong_with(stored) is not None or name.startswith("__"):
        return "errors.deadletterqueue.topic.name is not the name of an ordinary topic"
    if not name.startswith(prefix):
        return f"{name} does not begin with errors.deadletterqueue.topic.name.prefix={prefix}"
    if image.topic(stored) is None:
        if config.errors_deadletterqueue_auto_create_topics_enable:
            return None
        return f"{name} does not exist; create it with {TOPIC_ENABLED}=true"
    return (
        None
        if image.own_config(stored).get(TOPIC_ENABLED) == "true"
        else f"{name} needs {TOPIC_ENABLED}=true"
    )


def _topic_to_create(name: str, origin: str, image: Image) -> CreatableTopic:
    configs = [
        CreatableTopicConfig(name=TOPIC_ENABLED, value="true"),
        CreatableTopicConfig(name="message.timestamp.type", value="CreateTime"),
    ]
    configs += [
        CreatableTopicConfig(name=setting, value="-1")
        for setting in ("retention.ms", "retention.bytes")
        if broken_bound(topic_bounds(name, image), setting, "-1") is None
    ]
    encryption_key = image.own_config(origin).get(ENCRYPTION_KEY)
    if encryption_key and not prefix_of(name):  # a tenant's topics inherit theirs
        configs.append(CreatableTopicConfig(name=ENCRYPTION_KEY, value=encryption_key))
    return CreatableTopic(
        name=name, num_partitions=-1, replication_factor=-1, configs=configs, origins=[origin]
    )


def _size_of(letter: Record) -> int:
    headers = sum(len(name) + len(text or b"") for name, text in letter.headers)
    return _RECORD_OVERHEAD + len(letter.key or b"") + len(letter.value or b"") + headers
