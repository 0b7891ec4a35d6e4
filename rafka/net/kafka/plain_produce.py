"""Recognises *plain* produces, those for partitions of one topic, by their repeated prefix.

`core/plain_produce.py` describes their form inside the node. Apart from the correlation id, the bytes before the
partitions are the same in each request of a producer to a topic. They are looked up in a cache instead of being
decoded, and the response is a template with a few numbers for each partition. A prefix is cached only if the general
codec has decoded its request and encodes it to the same bytes. Its meaning does not depend on the bytes after it, so
a match is always correct.

      size i32 | api key i16, version i16 | correlation id i32 | client id, …, topic | partitions
                                                                 └─── the prefix ───┘
"""

from struct import Struct
from struct import error as StructError  # noqa: N812  # an exception by its usual spelling

from rafka.core.api import response_header_version
from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api.produce_response import TopicProduceResponse
from rafka.core.message import Message, encode
from rafka.core.plain_produce import (
    PLAIN_FROM,
    PLAIN_PARTITIONS_MAX,
    PRODUCE,
    PlainBatch,
    PlainHead,
    PlainProduce,
)
from rafka.net.kafka.produce import ERRORS_FROM, FLEXIBLE_FROM, IDS_FROM, array_length, name_or_id
from rafka.net.kafka.produce_partitions import split_partitions
from rafka.speedups import hot

CLIENT_ID_AT = 8
"""The position after the correlation id in a request header."""
FORMS_MAX = 4096
"""The number of cached prefixes, each of at most PREFIX_BYTES_MAX. A full cache is cleared."""
PREFIX_BYTES_MAX = 512

_ONE_BYTE_LENGTHS = 0x7F
"""A shorter string has a compact length of one byte."""

_short = Struct(">h").unpack_from
_answer_head = Struct(">ii").pack
_numbers = Struct(">ihqqq").pack
"""A partition's index, error code, base offset, log append time and log start offset."""


@hot
class ProduceTemplate:
    """The decoded fields and the response template of one prefix."""

    __slots__ = ("_after_numbers", "_after_one", "_before_one", "_opening", "head")

    def __init__(self, head: PlainHead) -> None:
        self.head = head
        version = head.api_version
        # A response header of version 1 has one byte more than version 0: an empty tagged section.
        tags = bytes(response_header_version(PRODUCE, version))
        topic = name_or_id(version, TopicProduceResponse(name=head.topic, topic_id=head.topic_id))
        self._opening = tags + array_length(version, 1) + topic
        # Each partition ends with no record errors and a null message, and the response with no throttle time. In a
        # flexible version, an empty tagged section follows each partition, the topic and the response.
        if version >= FLEXIBLE_FROM:
            self._after_numbers, ending = b"\1\0\0", bytes(6)
        else:
            self._after_numbers = b"\0\0\0\0\xff\xff" if version >= ERRORS_FROM else b""
            ending = bytes(4)
        self._before_one = self._opening + array_length(version, 1)
        """All that precedes the numbers of a single partition; `_after_one` is all that follows the last numbers."""
        self._after_one = self._after_numbers + ending

    @hot
    def answer(self, correlation_id: int, produce: PlainProduce) -> bytes:
        """Return the response frame for a request whose batches are all committed."""
        if len(produce.results) == 1:
            index, base_offset, log_append_time_ms, log_start_offset = produce.results[0]
            numbers = _numbers(index, 0, base_offset, log_append_time_ms, log_start_offset)
            body = self._before_one + numbers + self._after_one
            return _answer_head(4 + len(body), correlation_id) + body
        partitions = self._after_numbers.join(
            [_numbers(index, 0, offset, time_ms, start) for index, offset, time_ms, start in produce.results]
        )
        count = array_length(self.head.api_version, len(produce.results))
        body = self._opening + count + partitions + self._after_one
        return _answer_head(4 + len(body), correlation_id) + body


@hot
class PrefixCache:
    """The cached prefixes of one version of Produce."""

    __slots__ = ("_forms", "_version")

    def __init__(self, version: int) -> None:
        assert version >= PLAIN_FROM
        self._version = version
        self._forms: dict[bytes, ProduceTemplate] = {}

    @hot
    def read(self, frame: memoryview, id_length: int) -> tuple[ProduceTemplate, list[PlainBatch]] | None:
        """Return a request's template and batches if its prefix is cached. `id_length` is that of the client id.

        The end of the prefix is computed from unchecked lengths. A wrong length only causes a cache miss. The first
        attempt assumes that there is no transactional id.
        """
        cached = self._read(frame, id_length)
        if cached is None and (length := self._transactional_id_length(frame, id_length)) > 0:
            return self._read(frame, id_length + length)
        return cached

    def _transactional_id_length(self, frame: memoryview, id_length: int) -> int:
        # The transactional id follows the header: 10 bytes, the client id and, if flexible, a tagged section.
        try:
            if self._version < FLEXIBLE_FROM:
                return int(_short(frame, id_length + 10)[0])
            return frame[id_length + 11] - 1
        except (StructError, IndexError):
            return -1

    @hot
    def _read(self, frame: memoryview, id_bytes: int) -> tuple[ProduceTemplate, list[PlainBatch]] | None:
        """Like `read`, given the length of the client id and the transactional id together."""
        version = self._version
        try:
            if version < FLEXIBLE_FROM:
                # Not counting the two ids, the topic name's length is at byte 22, and the name at byte 24.
                end = id_bytes + 24 + _short(frame, id_bytes + 22)[0]
            else:
                # Here the topic is at byte 19: a 16-byte id, or a name whose first byte is its length plus one.
                end = id_bytes + 19 + (16 if version >= IDS_FROM else frame[id_bytes + 19])
        except (StructError, IndexError):
            return None
        template = self._forms.get(bytes(frame[CLIENT_ID_AT:end])) if 0 <= end <= len(frame) else None
        if template is None:
            return None
        batches = split_partitions(frame, end, version >= FLEXIBLE_FROM, PLAIN_PARTITIONS_MAX)
        return None if batches is None else (template, batches)

    def learn(self, frame: memoryview, position: int, client_id: str | None, body: Message) -> bool:
        """Cache the prefix of a request that the general codec has decoded; return whether the request is plain.

        `position` is where its body begins in the frame.
        """
        version = self._version
        head = _head(version, client_id, body)
        if head is None or client_id is None:
            return False
        is_flexible = version >= FLEXIBLE_FROM
        if position != CLIENT_ID_AT + 2 + len(client_id.encode()) + is_flexible:  # tags are not plain
            return False
        name_bytes = 16 if version >= IDS_FROM else len(head.topic.encode())
        id_bytes = len((head.transactional_id or "").encode())
        end = position + id_bytes + name_bytes + _bytes_around_names(version)
        if end > PREFIX_BYTES_MAX or max(id_bytes, name_bytes) >= _ONE_BYTE_LENGTHS:
            return False
        if encode(body, version) != frame[position:]:
            return False
        if len(self._forms) >= FORMS_MAX:
            self._forms.clear()
        self._forms[bytes(frame[CLIENT_ID_AT:end])] = ProduceTemplate(head)
        return True


def _bytes_around_names(version: int) -> int:
    """Return the bytes before the partitions in a plain request's body, without the transactional id and the topic."""
    if version < FLEXIBLE_FROM:
        return 14  # transactional id 2, acks 2, timeout 4, topics 4, name's length 2
    # Transactional id 1, acks 2, timeout 4, topics 1, name's length 1 (not with a topic id).
    return 8 if version >= IDS_FROM else 9


def _head(version: int, client_id: str | None, body: Message) -> PlainHead | None:
    """Return a request's fields other than its partitions; None if it is not plain."""
    if not isinstance(body, ProduceRequest) or body.acks not in (1, -1) or len(body.topic_data) != 1:
        return None
    topic = body.topic_data[0]
    partitions = topic.partition_data
    if not 0 < len(partitions) <= PLAIN_PARTITIONS_MAX:
        return None
    if any(data.records is None or data.expected_offset != -1 for data in partitions):
        return None
    return PlainHead(
        version,
        client_id,
        body.acks,
        body.timeout_ms,
        topic.name,
        topic.topic_id,
        transactional_id=body.transactional_id,
    )
