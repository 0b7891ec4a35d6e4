"""The log lines about deleted groups, and about offsets that were reset, deleted or have expired.

They become part of a decision, and are logged only once its records are committed.
"""

from collections.abc import Collection, Mapping

from rafka.core.client_identity import ClientIdentity
from rafka.core.coordinator.group.pending_offsets import OffsetKey
from rafka.core.grouping import grouped
from rafka.core.note_limit import LimitedNote


def group_deleted(group_id: str, client: ClientIdentity) -> LimitedNote:
    """Return the line about a DeleteGroups."""
    return LimitedNote("group deleted", client.log_source, {"group": group_id, **client.log_fields()})


def group_expired(group_id: str) -> LimitedNote:
    """Return the line about a group that the periodic check has removed."""
    return LimitedNote(
        "group expired", group_id, {"group": group_id, "reason": "it has no members and no offsets"}
    )


def offsets_reset(
    group_id: str, topic: str, moves: Mapping[int, tuple[int | None, int]], client: ClientIdentity
) -> LimitedNote:
    """Return the line about a reset in one topic. `moves` has each partition's old offset, if known, and new one."""
    offsets = ",".join(
        f"{index}:{new}" if old is None else f"{index}:{old}->{new}" for index, (old, new) in moves.items()
    )
    fields = {"group": group_id, "topic": topic, "offsets": offsets, **client.log_fields()}
    return LimitedNote("offsets reset", client.log_source, fields)


def offsets_deleted(group_id: str, topics: Collection[str], client: ClientIdentity) -> LimitedNote:
    """Return the line about a request that has deleted a group's offsets in some topics."""
    fields = {"group": group_id, "topics": ",".join(topics), **client.log_fields()}
    return LimitedNote("offsets deleted", client.log_source, fields)


def offsets_expired(group_id: str, partitions: Collection[OffsetKey], reason: str) -> LimitedNote:
    """Return the line about offsets that the coordinator has removed on its own."""
    topics = ",".join(grouped(partitions))
    fields = {"group": group_id, "topics": topics, "partitions": len(partitions), "reason": reason}
    return LimitedNote("offsets expired", group_id, fields)
