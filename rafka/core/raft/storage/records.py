"""The metadata log's batches, and its snapshots, in the bytes that Kafka stores and sends.

A batch of the Raft machine is one record batch: data as the state machine wrote it, or control records, of
which the machine reads two: LeaderChangeMessage and VotersRecord. A read's batch is one NoOpRecord. The
machine's own batches are encoded on first use and cached, so every replica stores the same bytes.

A snapshot is batches, end to end, with offsets that begin at 0: control records SnapshotHeader, KRaftVersion
and Voters in the first, then data, then SnapshotFooter. It is complete if header and footer exist and all
CRCs match. Source: KIP-595, KIP-630, KIP-853; Kafka's `RecordsSnapshotWriter`, `ControlRecord`,
`MemoryRecordsBuilder`.
"""

from collections.abc import Iterable, Sequence
from typing import TypeVar

from rafka.core.errors import CorruptRecord, RemoteProtocolError
from rafka.core.message import Message, decode, encode
from rafka.core.raft.batch import DATA, LEADER_CHANGE, NO_OP, VOTERS, LeaderChange, RaftBatch
from rafka.core.raft.voters import NO_VOTERS, ReplicaKey, VoterEndpoint, VoterSet
from rafka.core.raft.voters import Voter as VoterOf
from rafka.core.record import control
from rafka.core.record.batch import Batch as Whole
from rafka.core.record.batch import Header, split
from rafka.core.record.builder import Record, build_batch, records_of
from rafka.core.record.control import control_record, control_type
from rafka.core.shape import value
from rafka.core.stored.k_raft_version_record import KRaftVersionRecord
from rafka.core.stored.leader_change_message import LeaderChangeMessage
from rafka.core.stored.leader_change_message import Voter as Elector
from rafka.core.stored.snapshot_footer_record import SnapshotFooterRecord
from rafka.core.stored.snapshot_header_record import SnapshotHeaderRecord
from rafka.core.stored.voters_record import Endpoint as StoredEndpoint
from rafka.core.stored.voters_record import KRaftVersionFeature, Voter, VotersRecord
from rafka.core.types import Buffer, Uuid

M = TypeVar("M", bound=Message)
KRAFT_VERSION = 1
"""The level at which voters have directory ids and can change (KIP-853)."""
NO_OP_VALUE = b"\x01\x14\x00\x00"
"""A NoOpRecord as a metadata record: frame version 1, type 20, version 0, no tagged fields."""
_NO_OP_BATCH_BYTES = len(build_batch([Record(None, NO_OP_VALUE)], timestamp=0))
"""The size of a batch with a single NoOpRecord."""
SNAPSHOT_BATCH_BYTES = 1 << 20
"""A snapshot batch ends with the record that reaches this size."""


# ---- batches ---------------------------------------------------------------------------------------


def build_data(values: Sequence[bytes], base_offset: int, epoch: int, wall_ms: int) -> RaftBatch:
    """Make a batch of the state machine's records, with its bytes."""
    data = build_batch(values, timestamp=wall_ms, base_offset=base_offset, leader_epoch=epoch)
    return with_data(RaftBatch(base_offset, base_offset + len(values), epoch, DATA, None), data)


def with_data(batch: RaftBatch, data: Buffer) -> RaftBatch:
    """Attach its encoding to a batch."""
    batch.data = data  # type: ignore[misc]  # set once, when the batch is encoded or decoded
    return batch


def encoded(batch: RaftBatch, wall_ms: int) -> Buffer:
    """Return a batch's bytes, encoding a batch of the Raft machine on first use."""
    if batch.data is None:
        assert batch.kind != DATA, "a data batch is proposed with its bytes"
        with_data(batch, _own_bytes(batch, wall_ms))
    assert batch.data is not None
    return batch.data


def _own_bytes(batch: RaftBatch, wall_ms: int) -> bytearray:
    if batch.kind == NO_OP:
        record = Record(None, NO_OP_VALUE)
    elif batch.kind == LEADER_CHANGE:
        record = _control(control.LEADER_CHANGE, _leader_change(batch.content), 0)
    else:
        record = _control(control.KRAFT_VOTERS, voters_record(batch.content), 0)
    return build_batch(
        [record],
        timestamp=wall_ms,
        base_offset=batch.base_offset,
        leader_epoch=batch.epoch,
        control=batch.kind != NO_OP,
    )


def decoded(view: Buffer, header: Header) -> RaftBatch:
    """Decode a validated batch. Raises CorruptRecord for a malformed control record."""
    kind = DATA
    content = None
    if header.is_control:
        kind, content = _read_control(view)
    elif header.size_bytes == _NO_OP_BATCH_BYTES and records_of(view)[0].value == NO_OP_VALUE:
        kind = NO_OP
    end_offset = header.last_offset + 1
    return with_data(RaftBatch(header.base_offset, end_offset, header.leader_epoch, kind, content), view)


def decoded_all(data: Buffer) -> tuple[RaftBatch, ...]:
    """Split received bytes into validated batches. Raises CorruptRecord.

    The batches are views of a copy, because they stay in memory until the next snapshot.
    """
    if not len(data):
        return ()
    return tuple(decoded(view, header) for view, header in split(memoryview(bytearray(data))))


def _read_control(view: Buffer) -> tuple[int, LeaderChange | VoterSet | None]:
    """Return kind and content of a control batch: its voter set, else its leader change, else NO_OP."""
    result: tuple[int, LeaderChange | VoterSet | None] = (NO_OP, None)
    for record_type, content in control_records(view):
        if record_type == control.KRAFT_VOTERS:
            return VOTERS, voter_set_of(_message(VotersRecord, content))
        if record_type == control.LEADER_CHANGE:
            message = _message(LeaderChangeMessage, content)
            voters = tuple(voter.voter_id for voter in message.voters)
            granting = tuple(voter.voter_id for voter in message.granting_voters)
            result = LEADER_CHANGE, LeaderChange(message.leader_id, voters, granting)
    return result


def control_records(view: Buffer) -> list[tuple[int, bytes]]:
    """Return type and value of each record of a control batch. Raises CorruptRecord."""
    return [(control_type(record.key), record.value or b"") for record in records_of(view)]


def _message(cls: type[M], content: bytes) -> M:
    """Read a control record's value: its first field, an int16, is the version it is written in."""
    version = int.from_bytes(content[:2], "big")
    try:
        return decode(cls, min(version, cls.VERSIONS[-1]), content)
    except RemoteProtocolError as error:
        raise CorruptRecord(0, f"{cls.__name__}: {error}") from error


def _control(kind: int, message: Message, version: int) -> Record:
    return control_record(kind, encode(message, version))


def _leader_change(change: LeaderChange) -> LeaderChangeMessage:
    """Return the message, in version 0: Kafka writes no other, and its tools read no other."""
    return LeaderChangeMessage(
        leader_id=change.leader_id,
        voters=[Elector(voter_id=voter_id) for voter_id in change.voters],
        granting_voters=[Elector(voter_id=voter_id) for voter_id in change.granting],
    )


# ---- voters ----------------------------------------------------------------------------------------


def voters_record(voters: VoterSet) -> VotersRecord:
    """Return a voter set as its record."""
    return VotersRecord(voters=[_stored_voter(voter) for voter in voters.voters.values()])


def _stored_voter(voter: VoterOf) -> Voter:
    return Voter(
        voter_id=voter.key.id,
        voter_directory_id=Uuid(voter.key.directory_id),
        endpoints=[StoredEndpoint(name=e.name, host=e.host, port=e.port) for e in voter.endpoints],
        k_raft_version_feature=KRaftVersionFeature(
            min_supported_version=voter.kraft_version_min, max_supported_version=voter.kraft_version_max
        ),
    )


def voter_set_of(record: VotersRecord) -> VoterSet:
    """Return the voter set of a record."""
    return VoterSet(
        VoterOf(
            ReplicaKey(voter.voter_id, voter.voter_directory_id),
            tuple(VoterEndpoint(e.name, e.host, e.port) for e in voter.endpoints),
            voter.k_raft_version_feature.min_supported_version,
            voter.k_raft_version_feature.max_supported_version,
        )
        for voter in record.voters
    )


# ---- snapshots -------------------------------------------------------------------------------------


@value
class ParsedSnapshot:
    """A complete snapshot, read from its bytes."""

    voters: VoterSet
    """Empty if the snapshot has no voter set."""
    batches: list[Whole]
    """Its validated data batches."""
    contained_ms: int
    """The timestamp of the last record that the snapshot covers."""


def snapshot_bytes(
    values: Iterable[bytes], epoch: int, voters: VoterSet, *, contained_ms: int, wall_ms: int
) -> bytes:
    """Encode a snapshot whose data records have the given values. `epoch` is the epoch of its id."""
    builder = SnapshotBuilder(epoch, voters, contained_ms=contained_ms, wall_ms=wall_ms)
    builder.add(values)
    return builder.finish()


class SnapshotBuilder:
    """Encodes a snapshot whose data records arrive a few at a time."""

    def __init__(self, epoch: int, voters: VoterSet, *, contained_ms: int, wall_ms: int) -> None:
        self._epoch = epoch
        self._wall_ms = wall_ms
        self._batches: list[bytearray] = []
        self._offset = 0
        self._pending: list[Record] = []
        """The data records that are in no batch yet."""
        self._pending_bytes = 0
        head = [
            _control(
                control.SNAPSHOT_HEADER, SnapshotHeaderRecord(last_contained_log_timestamp=contained_ms), 0
            )
        ]
        if len(voters):
            head.append(_control(control.KRAFT_VERSION, KRaftVersionRecord(k_raft_version=KRAFT_VERSION), 0))
            head.append(_control(control.KRAFT_VOTERS, voters_record(voters), 0))
        self._add_batch(head, is_control=True)

    def add(self, values: Iterable[bytes]) -> None:
        """Add data records with these values."""
        for record_value in values:
            self._pending.append(Record(None, record_value))
            self._pending_bytes += len(record_value)
            if self._pending_bytes >= SNAPSHOT_BATCH_BYTES:
                self._end_data_batch()

    def finish(self) -> bytes:
        """Add the footer, and return the whole snapshot."""
        self._end_data_batch()
        self._add_batch([_control(control.SNAPSHOT_FOOTER, SnapshotFooterRecord(), 0)], is_control=True)
        return b"".join(self._batches)

    def _end_data_batch(self) -> None:
        if self._pending:
            self._add_batch(self._pending, is_control=False)
            self._pending = []
            self._pending_bytes = 0

    def _add_batch(self, records: list[Record], *, is_control: bool) -> None:
        self._batches.append(
            build_batch(
                records,
                timestamp=self._wall_ms,
                base_offset=self._offset,
                leader_epoch=self._epoch,
                control=is_control,
            )
        )
        self._offset += len(records)


def read_snapshot(data: Buffer) -> ParsedSnapshot:
    """Validate and parse a snapshot. Raises CorruptRecord if it is torn, damaged or not a snapshot."""
    if not len(data):
        raise CorruptRecord(0, "an empty snapshot")
    wholes = split(memoryview(data))
    control_values: dict[int, bytes] = {}
    batches: list[Whole] = []
    last_type = -1
    for index, (view, header) in enumerate(wholes):
        if not header.is_control:
            batches.append((view, header))
            continue
        for last_type, content in control_records(view):
            if index == 0 and not control_values and last_type != control.SNAPSHOT_HEADER:
                raise CorruptRecord(0, "a snapshot without a header")
            control_values[last_type] = content
    if (
        control.SNAPSHOT_HEADER not in control_values
        or not wholes[-1][1].is_control
        or last_type != control.SNAPSHOT_FOOTER
    ):
        raise CorruptRecord(len(data), "a snapshot without an end")
    header_record = _message(SnapshotHeaderRecord, control_values[control.SNAPSHOT_HEADER])
    voters = NO_VOTERS
    if control.KRAFT_VOTERS in control_values:
        voters = voter_set_of(_message(VotersRecord, control_values[control.KRAFT_VOTERS]))
    return ParsedSnapshot(voters, batches, header_record.last_contained_log_timestamp)
