"""The schema ids in a registry's topic, which this broker reads on demand from the topic's leader.

A round asks for the end offset, and then reads up to it. A new leader gives no end offset before its high watermark
has caught up, so a round sees the schemas that were registered before it began.
"""

import json
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from hashlib import blake2b
from typing import Final

from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.fetch_response import FetchResponse
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.errors import CorruptRecord, ErrorCode, code_of
from rafka.core.events import PeerEvent, Unanswered
from rafka.core.log.log import Log
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.partitions import Partitions
from rafka.core.record.batch import HEADER_BYTES, Header, size_at
from rafka.core.record.compression import Codecs
from rafka.core.record.reader import rows_of
from rafka.core.script import Script, run
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now, Uuid

FETCH_BYTES: Final = 256 << 10
UNPACKED_BYTES_MAX: Final = 2 << 20
"""The limit on one decompressed batch, and on the batches of one turn."""
_LATEST: Final = -1
_EARLIEST: Final = -2


@mutable(repr=False)
class SchemaIdReader:
    """Reads the registered schema ids from one registry topic, in rounds that are numbered from 1."""

    brokers: BrokerClient
    partitions: Partitions
    codecs: Codecs
    topic: str
    topic_id: Uuid
    on_ended: Callable[[], None]
    """Called at the end of each round."""
    ids: Counter[int] = field(factory=Counter)
    """The registered ids, each with the number of schema versions that use it."""
    begun: int = 0
    """The number of the last round that has begun. `ended` and `succeeded` are numbers of rounds too."""
    ended: int = 0
    succeeded: int = 0
    failure: str = ""
    """The cause of the last failed round."""
    begun_at: MonoNs = MonoNs(0)
    _versions: dict[bytes, int] = field(factory=dict)
    """The id of each version, by a digest of its subject and number."""
    _offset: int = -1
    """The next offset to read; -1 while the start of the log is unknown."""
    _epoch: int = -1
    """The leader epoch in which the log was read. Another leader may have other records at the same offsets."""
    _end: int = 0
    """The end offset up to which the current round reads."""
    _is_wanted: bool = False
    """Whether another round is to begin when the current one ends."""

    def refresh(self, now: Now) -> int:
        """Ask for a round that begins after this call, and return its number."""
        if self.begun > self.ended:
            self._is_wanted = True
            return self.begun + 1
        self.begun += 1
        self.begun_at = now.mono
        self._is_wanted = False
        self._list_offset()
        return self.begun

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take the response to a ListOffsets or Fetch, or its failure."""
        if isinstance(event, Unanswered):
            self._finish(event.reason, now)
        elif isinstance(event.body, ListOffsetsResponse):
            self._listed(event.body, now)
        else:
            assert isinstance(event.body, FetchResponse)
            self._fetched(event.body, now)

    def _leader(self) -> tuple[int, int]:
        """Return the leader and the leader epoch of the topic's first partition; (-1, -1) if the topic is gone."""
        topic = self.brokers.image.topic(self.topic)
        if topic is None or topic.topic_id != self.topic_id or not topic.partitions:
            return -1, -1
        return topic.partitions[0].leader, topic.partitions[0].leader_epoch

    def _list_offset(self) -> None:
        leader, epoch = self._leader()
        if epoch != self._epoch:
            self._offset, self._epoch = -1, epoch
        time = _EARLIEST if self._offset < 0 else _LATEST
        requested = ListOffsetsPartition(partition_index=0, current_leader_epoch=epoch, timestamp=time)
        topics = [ListOffsetsTopic(name=self.topic, partitions=[requested])]
        self.brokers.send(self, leader, ListOffsetsRequest(replica_id=-1, topics=topics))

    def _listed(self, response: ListOffsetsResponse, now: Now) -> None:
        listed = next((partition for topic in response.topics for partition in topic.partitions), None)
        if listed is None or listed.error_code or listed.offset < 0:
            self._finish("no offset" if listed is None else code_of(listed.error_code).name, now)
        elif self._offset < 0:
            self._offset = listed.offset
            self._list_offset()
        elif listed.offset < self._offset:
            self._offset = -1
            self._finish("the log was truncated", now)
        else:
            self._end = listed.offset
            self._read_on(ErrorCode.NONE, now)

    def _read_on(self, code: ErrorCode, now: Now) -> None:
        """Read the next batches, or end the round if `code` is an error or the end offset is reached."""
        leader, epoch = self._leader()
        if code or self._offset >= self._end:
            self._finish(code.name if code else "", now)
        elif leader != self.brokers.image.node_id:
            requested = FetchPartition(
                partition=0,
                current_leader_epoch=epoch,
                fetch_offset=self._offset,
                partition_max_bytes=FETCH_BYTES,
            )
            topics = [FetchTopic(topic=self.topic, topic_id=self.topic_id, partitions=[requested])]
            self.brokers.send(self, leader, FetchRequest(max_bytes=FETCH_BYTES, topics=topics))
        elif (partition := self.partitions.find(self.topic, 0)) is not None:
            # The local log is read directly, because a local Fetch would return ranges of files and not their bytes.
            run(self._read_log(partition.log), self.brokers.out, self._read_on)
        else:
            self._finish("the log is not open", now)

    def _read_log(self, log: Log) -> Script[ErrorCode]:
        scan = yield from log.scan_batches(self._offset, self._end)
        if isinstance(scan, ErrorCode):
            return scan
        if scan.end_offset <= self._offset:
            return ErrorCode.OFFSET_NOT_AVAILABLE
        for scanned in scan.batches:
            batch = yield from log.read_batch_at(scanned.last_offset)
            if isinstance(batch, ErrorCode):
                return batch
            if batch is not None:
                self._apply_batch(batch)
        self._offset = scan.end_offset
        return ErrorCode.NONE

    def _fetched(self, response: FetchResponse, now: Now) -> None:
        fetched = next((partition for topic in response.responses for partition in topic.partitions), None)
        code = code_of(response.error_code if fetched is None else fetched.error_code)
        before = self._offset
        if code is ErrorCode.OFFSET_OUT_OF_RANGE:
            self._offset = -1
        elif fetched is not None and isinstance(fetched.records, bytes | bytearray | memoryview):
            data, room = memoryview(fetched.records), UNPACKED_BYTES_MAX
            while (
                room > 0
                and len(data) >= HEADER_BYTES
                and HEADER_BYTES <= (size := size_at(data, 0)[1]) <= len(data)
            ):
                room -= self._apply_batch(data[:size])
                data = data[size:]
        self._read_on(code if code or self._offset > before else ErrorCode.OFFSET_NOT_AVAILABLE, now)

    def _apply_batch(self, batch: memoryview) -> int:
        """Apply a batch, and return the number of bytes that it took. As in a registry, bad records are skipped."""
        header = Header(batch)
        self._offset = max(self._offset, header.last_offset + 1)
        with suppress(CorruptRecord):
            for key, value, _, _, _ in rows_of(batch, self.codecs, UNPACKED_BYTES_MAX):
                if key is not None and b"SCHEMA" in key:
                    self._apply(_fields(key), _fields(value) if value else None)
        return UNPACKED_BYTES_MAX if header.codec else len(batch)

    def _apply(self, key: dict[str, object], value: dict[str, object] | None) -> None:
        """Apply one record of the registry, which registers a schema version or, without a value, deletes it."""
        subject, version = key.get("subject"), key.get("version")
        if key.get("keytype") != "SCHEMA" or not isinstance(subject, str) or not isinstance(version, int):
            return
        new_id = None if value is None else value.get("id")
        if value is not None and not isinstance(new_id, int):
            return
        version_digest = blake2b(ascii((subject, version)).encode(), digest_size=16).digest()
        if (old_id := self._versions.pop(version_digest, None)) is not None:
            self.ids[old_id] -= 1
            if not self.ids[old_id]:
                del self.ids[old_id]
        if isinstance(new_id, int):
            self._versions[version_digest] = new_id
            self.ids[new_id] += 1

    def _finish(self, failure: str, now: Now) -> None:
        """End the round. `failure` is empty if it has succeeded. Only the first failure in a row is logged."""
        if not failure:
            self.succeeded = self.begun
        else:
            if self.succeeded == self.ended:
                self.brokers.out.note("warning", "cannot read schema ids", topic=self.topic, reason=failure)
            self.failure = failure
        self.ended = self.begun
        if self._is_wanted:
            self.refresh(now)
        self.on_ended()


def _fields(data: bytes) -> dict[str, object]:
    try:
        parsed = json.loads(data)
    except (ValueError, RecursionError):
        return {}
    return parsed if isinstance(parsed, dict) else {}
