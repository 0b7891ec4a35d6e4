"""Recognises *plain* produces, those with one batch for one partition, by their repeated prefix.

`core/plain_produce.py` describes the fast path that they take. Apart from the correlation id, the bytes before the
batch are the same in each request of a producer to a partition. They are looked up in a cache instead of being
decoded, and the response is a template with three numbers to fill in. A prefix is cached only if the general codec
has decoded its request and encodes it to the same bytes. Its meaning does not depend on the bytes after it, so a
match is always correct.

      size i32 | api key i16, version i16 | correlation id i32 | client id, …, partition index | records
                                                                 └──────── the prefix ───────┘
"""

from struct import Struct
from struct import error as StructError  # noqa: N812  # an exception by its usual spelling

from rafka.core.api import response_header_version
from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api.produce_response import PartitionProduceResponse, ProduceResponse, TopicProduceResponse
from rafka.core.message import Message, encode
from rafka.core.plain_produce import PLAIN_FROM, PRODUCE, PlainHead, PlainProduce
from rafka.net.kafka.produce import FLEXIBLE_FROM, IDS_FROM, encode_response, records_before_tags

CLIENT_ID_AT = 8
"""The position after the correlation id in a request header."""
FORMS_MAX = 4096
"""The number of cached prefixes, each of at most PREFIX_BYTES_MAX. A full cache is cleared."""
PREFIX_BYTES_MAX = 512
_MARK = 0x5EED_0FF5_E700_0000
"""A placeholder that locates the offset in an encoded response."""

_ONE_BYTE_LENGTHS = 0x7F
"""A shorter string has a compact length of one byte."""

_short = Struct(">h").unpack_from
_int = Struct(">i").unpack_from
_answer_head = Struct(">ii").pack
_offsets = Struct(">qqq").pack


class ProduceTemplate:
    """The decoded fields and the response template of one prefix."""

    __slots__ = ("_middle", "_size", "_tail", "head")

    def __init__(self, head: PlainHead) -> None:
        self.head = head
        result = PartitionProduceResponse(index=head.index, base_offset=_MARK)
        topic = TopicProduceResponse(name=head.topic, topic_id=head.topic_id, partition_responses=[result])
        body = encode_response(head.api_version, ProduceResponse(responses=[topic]))[0]
        assert isinstance(body, bytes)
        offset_position = body.rindex(_MARK.to_bytes(8, "big"))
        # A response header of version 1 has one byte more than version 0: an empty tagged section.
        tags = bytes(response_header_version(PRODUCE, head.api_version))
        # Between the two parts lie three int64: base offset, log append time and log start offset.
        self._middle, self._tail = tags + body[:offset_position], body[offset_position + 24 :]
        self._size = 4 + len(tags) + len(body)

    def answer(self, correlation_id: int, produce: PlainProduce) -> bytes:
        """Return the response frame for a committed batch."""
        numbers = _offsets(produce.base_offset, produce.log_append_time_ms, produce.log_start_offset)
        return _answer_head(self._size, correlation_id) + self._middle + numbers + self._tail


class PrefixCache:
    """The cached prefixes of one version of Produce."""

    __slots__ = ("_forms", "_version")

    def __init__(self, version: int) -> None:
        assert version >= PLAIN_FROM
        self._version = version
        self._forms: dict[bytes, ProduceTemplate] = {}

    def read(self, frame: memoryview, id_length: int) -> tuple[ProduceTemplate, memoryview] | None:
        """Return a request's template and records if its prefix is cached. `id_length` is that of the client id.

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

    def _read(self, frame: memoryview, id_bytes: int) -> tuple[ProduceTemplate, memoryview] | None:
        """Like `read`, given the length of the client id and the transactional id together."""
        version = self._version
        records = None
        try:
            if version < FLEXIBLE_FROM:
                # Not counting the two ids, the topic name's length is at byte 22. It is followed by the name, the
                # partition count and the partition index, which end at byte 32 plus that length.
                end = id_bytes + _short(frame, id_bytes + 22)[0] + 32
                template = self._forms.get(bytes(frame[CLIENT_ID_AT:end]))
                if template is not None and _int(frame, end)[0] == len(frame) - end - 4:
                    records = frame[end + 4 :]
            else:
                # Here the topic begins at byte 19, with a 16-byte id or a compact name. 5 more bytes follow it.
                end = id_bytes + (40 if version >= IDS_FROM else frame[id_bytes + 19] + 24)
                template = self._forms.get(bytes(frame[CLIENT_ID_AT:end]))
                if template is not None:
                    records = records_before_tags(frame, end)
        except (StructError, IndexError):
            return None
        return None if template is None or records is None else (template, records)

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
    """Return the bytes before the records in a plain request's body, without the transactional id and the topic."""
    if version < FLEXIBLE_FROM:
        return 22  # transactional id 2, acks 2, timeout 4, topics 4, name's length 2; partitions 4, index 4
    # Transactional id 1, acks 2, timeout 4, topics 1, name's length 1 (not with a topic id); partitions 1, index 4.
    return 13 if version >= IDS_FROM else 14


def _head(version: int, client_id: str | None, body: Message) -> PlainHead | None:
    """Return a request's fields other than its batch; None if it is not plain."""
    if not isinstance(body, ProduceRequest) or body.acks not in (1, -1):
        return None
    if len(body.topic_data) != 1 or len(body.topic_data[0].partition_data) != 1:
        return None
    topic = body.topic_data[0]
    data = topic.partition_data[0]
    if data.records is None:
        return None
    return PlainHead(
        version,
        client_id,
        body.acks,
        body.timeout_ms,
        topic.name,
        topic.topic_id,
        data.index,
        transactional_id=body.transactional_id,
    )
