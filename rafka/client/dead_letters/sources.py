"""Restores the failed record that a dead letter stands for, from the letter or from the source topic."""

from rafka.client.dead_letters.letters import (
    CONNECT_PREFIX,
    SHARE_PREFIX,
    VIEW_FORMAT,
    WITHHELD_NOTE,
    DeadLetter,
    LetterContent,
    LetterOrigin,
)
from rafka.client.dead_letters.share_groups import setting_of
from rafka.client.errors import check
from rafka.client.network.topology import Topology, metadata_request
from rafka.client.offsets import TopicPartition
from rafka.client.reports.records import fetch_batches
from rafka.client.script import Steps, call
from rafka.core.api.metadata_response import MetadataResponse, MetadataResponseTopic
from rafka.core.config.resource_types import TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.record.builder import Record
from rafka.core.record.compression import Codecs
from rafka.core.record.reader import RecordRow
from rafka.core.types import Uuid, uuid_text

NO_ORIGIN = "has no headers that name its origin"
LOST_HEADERS = "was sent without its record's headers, which only the deleted record had"
FUTURE_TIMESTAMP_LIMIT = "message.timestamp.after.max.ms"


def redrive_refusal(letter: DeadLetter) -> str | None:
    """Return why a letter of this kind is never redriven, as a phrase that follows "the letter"; otherwise None."""
    if letter.convention == VIEW_FORMAT:
        return (
            "is from a view, which would fail on the record again, and count it twice once corrected: "
            "use CREATE OR REPLACE to read the topic anew"
        )
    if letter.content is LetterContent.INTERMEDIATE:
        return (
            "is from a later step of a topology, so the steps that have succeeded would count or write its record "
            "twice: if they are safe to repeat, produce the record yourself"
        )
    return NO_ORIGIN if letter.origin is None else None


class SourceRecords:
    """A reader of the records that letters stand for. It caches metadata, so each attempt needs a new reader."""

    def __init__(self, topology: Topology, codecs: Codecs) -> None:
        self._topology = topology
        self._codecs = codecs
        self._topics: dict[str, MetadataResponseTopic] = {}
        self._batch: dict[tuple[TopicPartition, int], RecordRow] = {}
        self.lacking_headers: set[tuple[int, int]] = set()
        """The ids of the letters for which `failed_record` has had to leave out the headers."""

    def failed_record(self, letter: DeadLetter) -> Steps[Record | str]:
        """Return the key, value and headers of a letter's record, or a phrase that says why they are lost."""
        origin = letter.origin
        if origin is None:
            return NO_ORIGIN
        topic = yield from self._topic(origin.topic)
        if origin.partition >= len(topic.partitions):
            return f"came from {origin.topic_partition}, which no longer exists"
        known_ids = [uuid_text(Uuid(topic_id)).encode() for topic_id in (topic.topic_id, *topic.earlier_ids)]
        if dict(letter.headers).get(f"{origin.prefix}topic.id") not in (None, *known_ids):
            return f"came from an earlier topic with the name {origin.topic}"
        is_copy = letter.content is LetterContent.COPY
        # A share group's copy lacks the record's headers.
        if not is_copy or letter.convention == SHARE_PREFIX:
            original = yield from self.record_at(origin)
            if (
                original is not None
                and _may_stand_for(letter, original)
                and not (yield from _is_newer_than_letter(original, letter))
            ):
                return Record(original.key, original.value, original.headers)
        if not is_copy:
            return "holds no copy of its record, which is deleted"
        if letter.convention == SHARE_PREFIX:
            self.lacking_headers.add(letter.id)
        headers = tuple(header for header in letter.headers if not header[0].startswith(origin.prefix))
        return Record(letter.key, letter.value, headers)

    def record_at(self, origin: LetterOrigin) -> Steps[Record | None]:
        """Return the record at a position. Its batch is kept, since the next letter is usually of the same one."""
        partition = origin.topic_partition
        if (partition, origin.offset) not in self._batch:
            batches = yield from fetch_batches(self._topology, partition, origin.offset, 1)
            rows = batches[0].rows(self._codecs, 0, batches[0].header.last_offset + 1) if batches else []
            self._batch = {(partition, row[4]): row for row in rows}
        row = self._batch.get((partition, origin.offset))
        return None if row is None else Record(*row)

    def _topic(self, name: str) -> Steps[MetadataResponseTopic]:
        if name not in self._topics:
            request = metadata_request([name])
            request.with_history = True  # a mirrored or undeleted topic has had other ids
            response = yield from call(request, MetadataResponse)
            check(response.error_code, "the metadata")
            self._topology.learn(response)
            (topic,) = response.topics
            if topic.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                check(topic.error_code, name)
            self._topics[name] = topic
        return self._topics[name]


def _is_newer_than_letter(record: Record, letter: DeadLetter) -> Steps[bool]:
    """Whether a record was certainly appended after a share group's letter, and so belongs to a recreated topic.

    Kafka's letters name no topic id, but have the broker's time. A record's timestamp can be ahead of that time as
    far as its topic allows.
    """
    lead_ms = (record.timestamp or 0) - letter.timestamp
    if letter.convention != SHARE_PREFIX or letter.content is LetterContent.COPY or lead_ms <= 0:
        return False
    assert letter.origin is not None
    limits = yield from setting_of(TOPIC, [letter.origin.topic], FUTURE_TIMESTAMP_LIMIT)
    limit_text = limits.get(letter.origin.topic, "")
    return limit_text.isdecimal() and lead_ms > int(limit_text)


def _may_stand_for(letter: DeadLetter, original: Record) -> bool:
    """Whether a letter fits the record at its origin. If the topic was created again, another record is there."""
    if timestamp := dict(letter.headers).get(CONNECT_PREFIX + WITHHELD_NOTE):
        return timestamp == str(original.timestamp).encode()
    pairs = (original.key, letter.key), (original.value, letter.value)
    if letter.content is LetterContent.COPY:
        return all(whole == copy for whole, copy in pairs)
    if letter.content is LetterContent.TRUNCATED:
        return all((whole or b"").startswith(part or b"") for whole, part in pairs)
    return True
