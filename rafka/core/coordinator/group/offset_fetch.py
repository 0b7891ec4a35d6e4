"""OffsetFetch: one group up to version 7, many from 8 on (KIP-709), topics by id from 10 on.

A partition without a committed offset, or of an unknown group, gets offset -1 and no error. A null topic list means
all topics of the group. With require_stable, the request reaches this module only after the commits in progress
have ended, and a partition with an offset in an open transaction gets UNSTABLE_OFFSET_COMMIT.

Repeated groups and partitions are answered once. An offset with its metadata can be a thousand times as large as
the entry that asks for it, so repetitions could make a huge response.

A topic may be deleted while the group has no coordinator. Its offsets do not apply to a new topic of the same name.
"""

from rafka.core.api.offset_fetch_request import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from rafka.core.api.offset_fetch_response import (
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
)
from rafka.core.coordinator.group.offsets import CommittedOffsets
from rafka.core.coordinator.group.settings import Topics
from rafka.core.errors import ErrorCode
from rafka.core.stored.offset_commit_value import OffsetCommitValue
from rafka.core.types import ZERO_UUID, Uuid


def fetch(
    request: OffsetFetchRequest, version: int, offsets: CommittedOffsets, topics: Topics
) -> OffsetFetchResponse:
    """Answer an OffsetFetch from the committed offsets."""
    if version >= 8:
        groups = [
            _group(asked, version, offsets, topics, request.require_stable)
            for asked in distinct_groups(request)
        ]
        return OffsetFetchResponse(groups=groups)
    asked = (
        [
            OffsetFetchRequestTopics(name=topic.name, partition_indexes=topic.partition_indexes)
            for topic in request.topics
        ]
        if request.topics is not None
        else None
    )
    group = _group(
        OffsetFetchRequestGroup(group_id=request.group_id, topics=asked),
        version,
        offsets,
        topics,
        request.require_stable,
    )
    return OffsetFetchResponse(topics=[_old_topic(topic) for topic in group.topics])


def distinct_groups(request: OffsetFetchRequest) -> list[OffsetFetchRequestGroup]:
    """Return a request's entries, at most two for a group: one for all its topics, and one for the named ones."""
    entries: dict[tuple[str, bool], OffsetFetchRequestGroup] = {}
    for asked in request.groups:
        key = asked.group_id, asked.topics is None
        if key not in entries:
            entries[key] = OffsetFetchRequestGroup(
                group_id=asked.group_id,
                member_id=asked.member_id,
                member_epoch=asked.member_epoch,
                with_placed=asked.with_placed,
                topics=None if asked.topics is None else list(asked.topics),
            )
        elif (topics := entries[key].topics) is not None:
            topics += asked.topics or ()
    return list(entries.values())


def _group(
    asked: OffsetFetchRequestGroup,
    version: int,
    offsets: CommittedOffsets,
    topics: Topics,
    require_stable: bool,
) -> OffsetFetchResponseGroup:
    wanted = _all_topics(asked.group_id, offsets, topics) if asked.topics is None else asked.topics
    answers = []
    answered: dict[str | Uuid, set[int]] = {}
    for topic in wanted:
        by_id = version >= 10 and asked.topics is not None
        name = topics.name_of(topic.topic_id) if by_id else topic.name
        topic_id = topic.topic_id if by_id else (topics.id_of(topic.name) or ZERO_UUID)
        if version >= 10 and not by_id and topic_id == ZERO_UUID:
            continue  # a deleted topic has no id for the response
        code = ErrorCode.UNKNOWN_TOPIC_ID if name is None else ErrorCode.NONE
        answered_indexes = answered.setdefault(topic.topic_id if by_id else topic.name, set())
        indexes = [index for index in dict.fromkeys(topic.partition_indexes) if index not in answered_indexes]
        answered_indexes.update(indexes)
        rows = []
        for index in indexes:
            if require_stable and offsets.pending.has(asked.group_id, (name or "", index)):
                rows.append(_partition(index, None, ErrorCode.UNSTABLE_OFFSET_COMMIT))
            else:
                committed = committed_in_topic(asked.group_id, name or "", index, offsets, topics)
                rows.append(_partition(index, committed, code))
                if asked.with_placed and committed is not None:
                    rows[-1].is_placed = committed.is_placed
        answers.append(
            OffsetFetchResponseTopics(
                name="" if version >= 10 else topic.name,
                topic_id=topic_id if version >= 10 else ZERO_UUID,
                partitions=rows,
            )
        )
    return OffsetFetchResponseGroup(group_id=asked.group_id, topics=answers)


def committed_in_topic(
    group_id: str, topic: str, index: int, offsets: CommittedOffsets, topics: Topics
) -> OffsetCommitValue | None:
    """Return a partition's committed offset, unless it belongs to an earlier topic of the same name."""
    committed = offsets.find(group_id, (topic, index))
    topic_id = topics.id_of(topic)
    if committed is None or topic_id is None or committed.topic_id in (ZERO_UUID, topic_id):
        return committed
    return None


def _all_topics(group_id: str, offsets: CommittedOffsets, topics: Topics) -> list[OffsetFetchRequestTopics]:
    indexes_by_topic: dict[str, list[int]] = {}
    for topic, index in offsets.of.get(group_id, {}):
        if committed_in_topic(group_id, topic, index, offsets, topics) is not None:
            indexes_by_topic.setdefault(topic, []).append(index)
    return [
        OffsetFetchRequestTopics(name=name, partition_indexes=indexes)
        for name, indexes in indexes_by_topic.items()
    ]


def _partition(
    index: int, committed: OffsetCommitValue | None, code: ErrorCode
) -> OffsetFetchResponsePartitions:
    if committed is None or code is not ErrorCode.NONE:
        return OffsetFetchResponsePartitions(partition_index=index, committed_offset=-1, error_code=code)
    return OffsetFetchResponsePartitions(
        partition_index=index,
        committed_offset=committed.offset,
        committed_leader_epoch=committed.leader_epoch,
        metadata=committed.metadata,
    )


def _old_topic(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic:
    """Convert a topic's result to the form of versions up to 7."""
    rows = [
        OffsetFetchResponsePartition(
            partition_index=row.partition_index,
            committed_offset=row.committed_offset,
            committed_leader_epoch=row.committed_leader_epoch,
            metadata=row.metadata,
            error_code=row.error_code,
        )
        for row in topic.partitions
    ]
    return OffsetFetchResponseTopic(name=topic.name, partitions=rows)
