"""Implements the IDLE command of Rafka's native text protocol for a share group.

IDLE pushes records to the client for as long as the client grants credit (`idle.py`). Each IDLE for a share group
is a share session (KIP-932) with one partition. The client names the records that it acknowledges by their hashes,
which this module maps back to offsets.

A new request of the session ends its waiting fetch, so acknowledgements never wait for records.

The cursor decodes fetched batches in steps. Each of its `entries` is a record, or a `Vanished` range of offsets that
has none. The connection's feed keeps the credit, and calls `push` and `wanted`.
"""

from collections import deque
from typing import Final

from rafka.core.api import share_acknowledge_request, share_fetch_request
from rafka.core.api.fetch_response import PartitionData
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.api.share_acknowledge_request import (
    AcknowledgePartition,
    AcknowledgeTopic,
    ShareAcknowledgeRequest,
)
from rafka.core.api.share_acknowledge_response import ShareAcknowledgeResponse
from rafka.core.api.share_fetch_request import FetchPartition, FetchTopic, ShareFetchRequest
from rafka.core.api.share_fetch_response import AcquiredRecords, ShareFetchResponse
from rafka.core.config.setting import INT32_MAX
from rafka.core.errors import ErrorCode
from rafka.core.machine import bind
from rafka.core.node.services import services_of
from rafka.core.node.share.handler import RECORD_LIMIT
from rafka.core.node.share.leader import SharePartitionLeader
from rafka.core.share.acknowledgements import GAP, RENEW
from rafka.core.share.session import CLOSING_EPOCH, OPENING_EPOCH
from rafka.core.share.state import ACQUIRED
from rafka.core.types import ZERO_UUID, Uuid, uuid_text
from rafka.net.native.arguments import HashedPosition, PartitionName
from rafka.net.native.commands.command import NativeCommand, metadata_of
from rafka.net.native.cursor import FETCH_BYTES, RecordCursor, Vanished, cost_of, entry_line, hash_of
from rafka.net.native.feed import WAIT_MS
from rafka.net.native.refusals import Refused, check, only

ACQUIRED_MAX: Final = 500
HELD_MAX: Final = 10_000
"""The most pushed records that are remembered.

No share partition has more records in flight, so no record is forgotten while it is locked.
"""


class ShareSubscription:
    """The `FeedSubscriber` (see `feed.py`) of an IDLE for a share group. Creating it opens the share session.

    __init__        asks for the topic's id and the partition's leader
    _described      opens the session, with a ShareFetch for no records
    _acquired_by    takes the response to each ShareFetch; the first makes the IDLE a standing command
    push, wanted    are called by the feed: they send the acquired records, and then the next ShareFetch

    `acknowledge` and `_acknowledged` are the steps of an ACK, NACK or EXTEND, which runs beside these.
    """

    def __init__(self, command: NativeCommand, partition: PartitionName, group: str) -> None:
        node = command.connection.node
        self._command = command
        self._partition = partition
        self._group = group
        self._member = uuid_text(Uuid(node.entropy.bytes(16)))
        self._topic_id = ZERO_UUID
        self._epoch = OPENING_EPOCH
        """The share session epoch of the next request."""
        self._cursor = RecordCursor(HashedPosition(0), node.codecs)
        self._acquired: deque[AcquiredRecords] = deque()
        """The ranges that are locked for the client, and not yet pushed."""
        self._gaps: list[share_fetch_request.AcknowledgementBatch] = []
        """The locked offsets that turned out to have no record."""
        self._held: dict[bytes, int] = {}
        """The offset of each pushed and unacknowledged record, by its hash. The share partition knows which are
        still locked.
        """
        command.ask(metadata_of([partition.topic]), self._described)

    @property
    def is_done(self) -> bool:
        """See `FeedSubscriber`."""
        return self._command.is_done

    @property
    def is_drained(self) -> bool:
        """Whether all acquired records have been pushed."""
        return not self._acquired

    def wanted(self, credit: int) -> None:
        """Fetch more records in the share session, instead of joining the connection's common Fetch."""
        self._fetch(min(credit, ACQUIRED_MAX))

    def fetched(self, _data: PartitionData) -> None:
        """See `FeedSubscriber`."""
        raise AssertionError("a share group has no part in the shared Fetch")

    def push(self, credit: int) -> int:
        """Send acquired records to the client until `credit` is used up, and return the credit used."""
        cursor, command, cost = self._cursor, self._command, 0
        if not cursor.entries:
            command.resume(self._step, None)
        while cursor.entries and self._acquired and cost < credit and not command.is_done:
            entry = cursor.entries.popleft()
            if isinstance(entry, Vanished):
                continue
            _, _, _, _, offset = entry
            delivery_count = self._move_past(offset)
            if delivery_count and not self._has_lost(offset):
                self._hold(hash_of(entry), offset)
                line = entry_line(command.tag.encode(), entry, b" %d" % delivery_count)
                command.connection.output.append(line)
                cost += cost_of(line)
        # All fetched records are pushed, so the remaining locked offsets have no record.
        if cursor.is_empty and self._acquired:
            self._move_past(self._acquired[-1].last_offset + 1)
        return cost

    def acknowledge(self, command: NativeCommand, hashes: list[bytes], kind: int) -> None:
        """Send an acknowledgement, and complete its command. Raises Refused."""
        for digest in hashes:
            if digest not in self._held or self._has_lost(self._held[digest]):
                raise Refused("NOTHELD", f"this IDLE holds no record with the hash {digest.hex()}")
        batches = [
            share_acknowledge_request.AcknowledgementBatch(
                first_offset=offset, last_offset=offset, acknowledge_types=[kind]
            )
            for offset in sorted({self._held[digest] for digest in hashes})
        ]
        part = AcknowledgePartition(partition_index=self._partition.number, acknowledgement_batches=batches)
        request = self._acknowledgement(self._next_epoch())
        request.topics = [AcknowledgeTopic(topic_id=self._topic_id, partitions=[part])]
        request.is_renew_ack = kind == RENEW
        # A released record may be pushed again before the response, so it is forgotten now.
        given_up = (
            ()
            if kind == RENEW
            else tuple((digest, self._held.pop(digest)) for digest in dict.fromkeys(hashes))
        )
        command.ask(request, bind(self._acknowledged, (command, given_up)))

    def close(self) -> None:
        """End the share session, which releases its records."""
        self._command.context.feed.remove(self)
        if self._epoch != OPENING_EPOCH:
            self._command.connection.tell(self._acknowledgement(CLOSING_EPOCH))

    def _described(self, response: MetadataResponse) -> None:
        leader = self._command.leader_of(self._partition, response)
        self._topic_id = response.topics[0].topic_id
        is_here = leader == self._command.connection.node.image.node_id
        if self._command.is_served(self._partition, 0 if is_here else ErrorCode.NOT_LEADER_OR_FOLLOWER):
            self._fetch(0)  # opens the session

    def _fetch(self, records_max: int) -> None:
        part = FetchPartition(partition_index=self._partition.number, acknowledgement_batches=self._gaps)
        self._gaps = []
        request = ShareFetchRequest(
            group_id=self._group,
            member_id=self._member,
            share_session_epoch=self._next_epoch(),
            max_wait_ms=WAIT_MS,
            min_bytes=1,
            max_bytes=FETCH_BYTES,
            max_records=records_max,
            batch_size=ACQUIRED_MAX,
            share_acquire_mode=RECORD_LIMIT,
            wants_all_committed=True,
            topics=[FetchTopic(topic_id=self._topic_id, partitions=[part])],
        )
        self._command.ask(request, bind(self._acquired_by, not records_max))

    def _acquired_by(self, is_first: bool, response: ShareFetchResponse) -> None:
        """Take the records of a ShareFetch. `is_first` means that the request has only opened the session."""
        command = self._command
        check(response.error_code, response.error_message)
        for data in (partition for topic in response.responses for partition in topic.partitions):
            if data.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise Refused(
                    "UNAVAILABLE", f"the group has not assigned {self._partition} to anybody yet: JOIN it"
                )
            if not command.is_served(self._partition, data.error_code, data.error_message):
                return
            if data.acquired_records:
                self._acquired.extend(data.acquired_records)
                start = HashedPosition(data.acquired_records[0].first_offset)
                self._cursor = RecordCursor(start, command.connection.node.codecs)
                self._cursor.load(data.records, None)
        if is_first:
            command.stand()  # from now on the command runs in the background
            command.data(b"READY NIL" + command.context.feed.hint)
        command.context.feed.add(self)

    def _step(self, _: None) -> None:
        # Decode past an unreadable batch, because the locked records behind it would otherwise count as gaps.
        self._cursor.step(passes_unreadable=True)

    def _move_past(self, offset: int) -> int:
        """Move past a record's offset, and return its number of deliveries; 0 if it is not locked for the client.

        Locked offsets before it have no record, and are acknowledged as gaps with the next fetch.
        """
        acquired = self._acquired
        while acquired and acquired[0].first_offset <= offset:
            first, last, deliveries = (
                acquired[0].first_offset,
                acquired[0].last_offset,
                acquired[0].delivery_count,
            )
            acquired.popleft()
            if first < offset:
                gap = share_fetch_request.AcknowledgementBatch(first_offset=first, acknowledge_types=[GAP])
                gap.last_offset = min(last, offset - 1)
                self._gaps.append(gap)
            if offset < last:
                acquired.appendleft(
                    AcquiredRecords(first_offset=offset + 1, last_offset=last, delivery_count=deliveries)
                )
            if offset <= last:
                return deliveries
        return 0

    def _has_lost(self, offset: int) -> bool:
        """Return whether this member's lock on a record has ended.

        This needs its own check, because Kafka's protocol lets anyone acknowledge a record that the group has
        finished.
        """
        connection = self._command.connection
        shares = services_of(connection.node)["shares"]
        key = (self._topic_id, self._partition.number)
        leader = None if shares is None else shares.manager.find(connection.client.tenant + self._group, key)
        if not isinstance(leader, SharePartitionLeader) or leader.share is None:
            return False
        ranges = leader.share.in_flight.overlapping(offset, offset)
        return not any(locked.state == ACQUIRED and locked.member_id == self._member for locked in ranges)

    def _hold(self, digest: bytes, offset: int) -> None:
        """Remember a pushed record as the newest, and forget the oldest beyond HELD_MAX."""
        self._held.pop(digest, None)
        self._held[digest] = offset
        if len(self._held) > HELD_MAX:
            del self._held[next(iter(self._held))]

    def _acknowledgement(self, epoch: int) -> ShareAcknowledgeRequest:
        return ShareAcknowledgeRequest(
            group_id=self._group, member_id=self._member, share_session_epoch=epoch
        )

    def _acknowledged(
        self, asked: tuple[NativeCommand, tuple[tuple[bytes, int], ...]], response: ShareAcknowledgeResponse
    ) -> None:
        """Complete an acknowledgement. If the partition has refused it, its records are remembered again."""
        command, given_up = asked
        check(response.error_code, response.error_message)
        result = only(only(response.responses).partitions)
        if result.error_code:
            for digest, offset in given_up:
                self._hold(digest, offset)
        if command.is_served(self._partition, result.error_code):
            command.complete()

    def _next_epoch(self) -> int:
        epoch, self._epoch = self._epoch, self._epoch % INT32_MAX + 1
        return epoch
