"""Committed offsets: validation of commits, storage, deletion and expiry.

Deciding a commit only produces records. `CommittedOffsets.fold` applies them once they are committed to the log.

An offset expires `offsets.retention.minutes` after its group became empty (KIP-211). The period starts at the
commit instead if the group never had members (manual assignment), or if the topic is not consumed by a stable
classic group or by a modern group (one of the types in `modern/`). The offsets of Rafka's own pipelines, views and
stream applications never expire, because these would then write their output a second time.

Sources: KIP-211, KIP-496 (OffsetDelete), KIP-709 (many groups); Kafka's OffsetMetadataManager.
"""

from collections.abc import Collection
from typing import TYPE_CHECKING, Final, TypeVar

from rafka.core.api.offset_commit_request import OffsetCommitRequest, OffsetCommitRequestPartition
from rafka.core.api.offset_commit_response import (
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from rafka.core.api.offset_delete_request import OffsetDeleteRequest
from rafka.core.api.offset_delete_response import (
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)
from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group import notes
from rafka.core.coordinator.group.classic import Group, GroupState
from rafka.core.coordinator.group.pending_offsets import OffsetKey, PendingOffsets
from rafka.core.coordinator.group.rebalance import GroupUpdate
from rafka.core.coordinator.group.records import commit_rows, offset_row
from rafka.core.coordinator.group.settings import GroupSettings, Topics
from rafka.core.coordinator.shard import ShardRecord
from rafka.core.errors import ErrorCode
from rafka.core.record.marker import TransactionMarker
from rafka.core.shape import field, mutable
from rafka.core.stored.offset_commit_value import OffsetCommitValue
from rafka.core.types import PROGRAM_METADATA_KEY, Uuid

if TYPE_CHECKING:
    from rafka.core.coordinator.group.modern.group import ModernGroup

FOREVER: Final = (1 << 63) - 1
"""The largest timestamp that can be stored."""

OFFSET_BYTES_MAX: Final = 16 << 20
"""The maximum size of one commit's records. Each record repeats the group id, so they can dwarf the request."""
_PROGRAM_METADATA: Final = f'{{"{PROGRAM_METADATA_KEY}":'
_RECORD_OVERHEAD: Final = 50
UNKNOWN: Final = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID)

Verdicts = list[tuple[int, ErrorCode]]
"""Partition indexes of one topic, each with its error code."""
_Accepted = dict[tuple[str, Uuid], dict[int, OffsetCommitRequestPartition]]
"""The offsets to store, by the name and id of their topic and by partition index."""
K = TypeVar("K")


@mutable
class CommittedOffsets:
    """The committed offsets of one shard: group id to (topic, partition) to the record's value."""

    of: dict[str, dict[OffsetKey, OffsetCommitValue]] = field(factory=dict)
    pending: PendingOffsets = field(factory=PendingOffsets)

    def fold(self, group_id: str, key: OffsetKey, committed: OffsetCommitValue | None) -> None:
        """Apply one record that is not part of a transaction."""
        if self.pending.has(group_id, key):
            # A tombstone drops the offsets of open transactions too. A later plain commit only outranks them.
            if committed is None:
                self.pending.remove(group_id, key)
            else:
                self.pending.supersede(group_id, key)
        if committed is not None:
            self.of.setdefault(group_id, {})[key] = committed
            return
        group_offsets = self.of.get(group_id, {})
        group_offsets.pop(key, None)
        if not group_offsets:
            self.of.pop(group_id, None)

    def end_transaction(self, marker: TransactionMarker) -> None:
        """Apply a marker."""
        for group_id, key, committed in self.pending.end(marker):
            self.of.setdefault(group_id, {})[key] = committed

    def partitions_of(self, group_id: str) -> list[OffsetKey]:
        """Return the partitions for which a group has a committed or pending offset."""
        return list(dict.fromkeys([*self.of.get(group_id, ()), *self.pending.of.get(group_id, ())]))

    def find(self, group_id: str, key: OffsetKey) -> OffsetCommitValue | None:
        """Return the committed offset of a partition."""
        return self.of.get(group_id, {}).get(key)


def refusal_of_commit(group: Group | None, request: OffsetCommitRequest, version: int) -> ErrorCode:
    """Check that the sender is a member of the current generation, or commits for a group without members."""
    generation = request.generation_id_or_member_epoch
    member_id = request.member_id
    if group is None:
        # A consumer with manual assignment may create the group. A member of an unknown group may not.
        unknown = ErrorCode.GROUP_ID_NOT_FOUND if version >= 9 else ErrorCode.ILLEGAL_GENERATION
        return ErrorCode.NONE if generation < 0 else unknown
    if generation < 0 and group.state is GroupState.EMPTY:
        return ErrorCode.NONE
    if generation < 0 and member_id == "" and request.group_instance_id is None:
        return ErrorCode.UNKNOWN_MEMBER_ID
    code = group.validate(member_id, request.group_instance_id)
    if code is not ErrorCode.NONE:
        return code
    if generation != group.generation:
        return ErrorCode.ILLEGAL_GENERATION
    return ErrorCode.REBALANCE_IN_PROGRESS if group.state is GroupState.COMPLETING else ErrorCode.NONE


def commit(
    request: OffsetCommitRequest,
    version: int,
    refusal: ErrorCode,
    topics: Topics,
    settings: GroupSettings,
    update: GroupUpdate,
) -> OffsetCommitResponse:
    """Decide every partition of a commit. `refusal` is the error for all partitions that exist, or NONE."""
    decided = []
    accepted: _Accepted = {}
    size = 0
    overhead = len(request.group_id.encode(errors="surrogatepass")) + _RECORD_OVERHEAD
    for topic in request.topics:
        name = topics.name_of(topic.topic_id) if version >= 10 else topic.name
        topic_id = topic.topic_id if version >= 10 else topics.id_of(topic.name)
        if name is None or topic_id is None:
            code = ErrorCode.UNKNOWN_TOPIC_ID if name is None else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            verdicts = [(partition.partition_index, code) for partition in topic.partitions]
        else:
            partitions = accepted.setdefault((name, topic_id), {})
            verdicts = _verdicts(topic.partitions, topics.count_of(name), refusal, settings, partitions)
        decided.append(((topic.name, topic.topic_id), verdicts))
    for (name, _), partitions in accepted.items():
        size += len(partitions) * (overhead + len(name))
        size += sum(
            len(partition.committed_metadata)
            for partition in partitions.values()
            if partition.committed_metadata
        )
    outcome = ErrorCode.INVALID_COMMIT_OFFSET_SIZE if size > OFFSET_BYTES_MAX else ErrorCode.NONE
    if not outcome:
        update.rows += _rows(request, accepted, update.now.wall)
    answers = []
    for (name, topic_id), verdicts in _in_response_order(decided):
        rows = [
            OffsetCommitResponsePartition(partition_index=partition_index, error_code=code or outcome)
            for partition_index, code in verdicts
        ]
        answers.append(OffsetCommitResponseTopic(name=name, topic_id=topic_id, partitions=rows))
    return OffsetCommitResponse(topics=answers)


def _verdicts(
    partitions: list[OffsetCommitRequestPartition],
    count: int,
    refusal: ErrorCode,
    settings: GroupSettings,
    accepted: dict[int, OffsetCommitRequestPartition],
) -> Verdicts:
    """Decide the offsets of a topic that has `count` partitions, and add the valid ones to `accepted`."""
    verdicts: Verdicts = []
    for partition in partitions:
        index = partition.partition_index
        metadata = partition.committed_metadata
        code = refusal
        length = _java_length(metadata) if metadata else 0
        if not 0 <= index < count:
            code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        elif not code and length > settings.offset_metadata_max_bytes:
            code = ErrorCode.OFFSET_METADATA_TOO_LARGE
        elif not code:
            accepted[index] = partition
        verdicts.append((index, code))
    return verdicts


def _java_length(text: str) -> int:
    """Count UTF-16 code units, which Kafka compares with offset.metadata.max.bytes despite the name."""
    return len(text) if text.isascii() else len(text.encode("utf-16-le", "surrogatepass")) // 2


def _in_response_order(decided: list[tuple[K, Verdicts]]) -> list[tuple[K, Verdicts]]:
    """Order topics as Kafka does: unknown partitions first and each topic once, or as requested if all exist."""
    merged: dict[K, Verdicts] = {}
    for topic, verdicts in decided:
        if unknown := [verdict for verdict in verdicts if verdict[1] in UNKNOWN]:
            merged.setdefault(topic, []).extend(unknown)
    if not merged:
        return decided
    for topic, verdicts in decided:
        merged.setdefault(topic, []).extend(verdict for verdict in verdicts if verdict[1] not in UNKNOWN)
    return list(merged.items())


def _rows(request: OffsetCommitRequest, accepted: _Accepted, wall_ms: int) -> list[ShardRecord]:
    rows: list[ShardRecord] = []
    for (name, topic_id), partitions in accepted.items():
        if partitions and request.retention_time_ms == -1:
            rows += commit_rows(request.group_id, name, topic_id, partitions.values(), wall_ms)
            continue
        # The client has asked for its own retention. The record version with an expiry has neither leader epoch
        # nor topic id.
        for index, partition in partitions.items():
            committed = OffsetCommitValue(
                offset=partition.committed_offset,
                metadata=partition.committed_metadata or "",
                commit_timestamp=wall_ms,
                expire_timestamp=min(wall_ms + request.retention_time_ms, FOREVER),
            )
            rows.append(offset_row(request.group_id, name, index, committed))
    return rows


def delete(
    request: OffsetDeleteRequest,
    group: "Group | ModernGroup | None",
    offsets: CommittedOffsets,
    topics: Topics,
    client: ClientIdentity,
    update: GroupUpdate,
) -> OffsetDeleteResponse:
    """Decide an OffsetDelete (KIP-496). Offsets of a topic that the group consumes are kept."""
    if group is None or not (isinstance(group, Group) or group.commits_offsets):
        return OffsetDeleteResponse(error_code=ErrorCode.GROUP_ID_NOT_FOUND)
    subscribed = [] if group.state is GroupState.EMPTY else group.subscribed_topics()
    if subscribed is None:
        return OffsetDeleteResponse(error_code=ErrorCode.NON_EMPTY_GROUP)
    decided = []
    to_delete: dict[OffsetKey, None] = {}
    for topic in request.topics:
        verdicts: Verdicts = []
        for partition in topic.partitions:
            index = partition.partition_index
            code = ErrorCode.NONE
            # The log may hold offsets of partitions that do not exist. They must remain deletable.
            is_stored = offsets.find(request.group_id, (topic.name, index)) is not None
            if not is_stored and not 0 <= index < topics.count_of(topic.name):
                code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            elif topic.name in subscribed:
                code = ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
            elif is_stored or offsets.pending.has(request.group_id, (topic.name, index)):
                to_delete[topic.name, index] = None
            verdicts.append((index, code))
        decided.append((topic.name, verdicts))
    update.rows += [offset_row(request.group_id, *key, None) for key in to_delete]
    if to_delete:
        topic_names = dict.fromkeys(name for name, _ in to_delete)
        update.notes.append(notes.offsets_deleted(request.group_id, topic_names, client))
    answers = []
    for name, verdicts in _in_response_order(decided):
        rows = [
            OffsetDeleteResponsePartition(partition_index=partition_index, error_code=code)
            for partition_index, code in verdicts
        ]
        answers.append(OffsetDeleteResponseTopic(name=name, partitions=rows))
    return OffsetDeleteResponse(topics=answers)


def all_tombstones(group_id: str, offsets: CommittedOffsets) -> list[ShardRecord]:
    """Return the records that remove every offset of a group."""
    return [offset_row(group_id, topic, index, None) for topic, index in offsets.partitions_of(group_id)]


def expired(
    group: "Group | ModernGroup", offsets: CommittedOffsets, settings: GroupSettings, wall_ms: int
) -> list[OffsetKey]:
    """Return the partitions whose offsets have expired (KIP-211)."""
    # `empty_since` stays -1 where the retention counts from each offset's commit. Nothing expires during a
    # rebalance, or if the subscriptions cannot be read.
    subscribed: Collection[str] = []
    empty_since = -1
    if not isinstance(group, Group):
        subscribed = group.subscribed_topics()
    elif group.state is GroupState.STABLE:
        consumed = group.subscribed_topics()
        if consumed is None:
            return []
        subscribed = consumed
    elif group.state is not GroupState.EMPTY:
        return []
    elif group.protocol_type is not None:
        empty_since = group.state_timestamp
    retention_ms = settings.offsets_retention_minutes * 60_000
    due = []
    for key, committed in offsets.of.get(group.group_id, {}).items():
        since = committed.commit_timestamp if empty_since == -1 else empty_since
        expires_at = since + retention_ms if committed.expire_timestamp == -1 else committed.expire_timestamp
        if (
            key[0] not in subscribed
            and expires_at <= wall_ms
            and not committed.metadata.startswith(_PROGRAM_METADATA)
            and not offsets.pending.has(group.group_id, key)
        ):
            due.append(key)
    return due
