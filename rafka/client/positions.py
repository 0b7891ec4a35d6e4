"""Positions that stay meaningful after a restore or a failover, and the function by which a consumer resumes from one.

An offset alone does not say which log it points into. A topic id does not either: a mirror's copy has the same records
under another id, and a restored topic has the same id although it has lost its newest records. So a position has:

- The *history id* of its topic. All copies that mirrors make of a topic share it. A topic that is deleted and created
  again gets a new one. Rafka reports it in Metadata; on other brokers the topic id serves.
- The leader epoch of the last record that was processed. Mirrors keep the epochs of their source, and restores and
  failovers skip to new ones. So OffsetForLeaderEpoch shows where the log was cut, even after producers have written
  past the old offset (KIP-320).

`resume_from` is the decision, and `look_up_resumptions` is the script that collects the facts for it. Pipelines and
stream applications store ids in a shortened form, so ids are compared as `Identity` values.

A *mirror* copies topics from another cluster, and a *failover* makes the copies writable. A *drill* is a practice
failover, which is undone by truncating the records that were written during it.
"""

from collections.abc import Callable, Iterable, Mapping
from enum import Enum, auto
from typing import Final, NamedTuple, TypeAlias

from rafka.client.batches.reader import EpochQuery, epoch_request
from rafka.client.errors import BrokerError, ClientError, Unanswered, Unsupported, check
from rafka.client.network.topology import Topology, metadata_request
from rafka.client.offsets import LATEST, Position, TopicPartition, ask_leaders
from rafka.client.script import RequestStep, Steps, call
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.api.offset_for_leader_epoch_response import OffsetForLeaderEpochResponse
from rafka.core.errors import ErrorCode

Identity: TypeAlias = bytes | str | int | None
"""A topic id in the form in which a consumer stores it. A false value, such as 0 or "", stands for an unknown id."""
FAILOVER_LEAP: Final = 500
"""A gap in the leader epochs that elections do not explain. A failover skips twice as many epochs."""


class TopicAncestry(NamedTuple):
    """A topic's id, and the ids of the topics in other clusters whose records it continues."""

    topic_id: bytes
    """All zeros on a cluster that has no topic ids."""
    earlier_ids: tuple[bytes, ...] = ()
    """Empty unless a mirror has written the topic. The first is the history id."""
    is_mirrored: bool = False
    """Whether a mirror is still writing the topic, so that missing records may yet arrive."""
    failover_epoch: int = 0
    """The first leader epoch after the topic's last failover in this cluster, or 0. A promotion does not count."""
    first_undone_epoch: int = 0
    """The leader epoch from which the cluster remembers the topic's undone failovers, or 0 if it remembers none."""

    @property
    def history_id(self) -> bytes:
        """The id that all copies of the topic share."""
        return self.earlier_ids[0] if self.earlier_ids else self.topic_id

    def has_failed_over_since(self, leader_epoch: int) -> bool:
        """Return whether the topic has failed over to this cluster after a leader epoch; False for an unknown epoch."""
        return 0 <= leader_epoch < self.failover_epoch

    def may_have_forgotten_drill(self, leader_epoch: int) -> bool:
        """Whether a leader epoch may belong to an undone drill or failover whose first offset is not recorded."""
        is_recorded = 0 < self.first_undone_epoch <= leader_epoch
        is_after_last_failover = 0 < self.failover_epoch <= leader_epoch
        return bool(self.earlier_ids) and not (is_recorded or is_after_last_failover)

    def identities(self, shorten: Callable[[bytes], Identity]) -> set[Identity]:
        """Return all ids under which the topic's records are known, in a consumer's stored form."""
        return {shorten(topic_id) for topic_id in (self.topic_id, *self.earlier_ids)}


class StoredPosition(NamedTuple):
    """How far a consumer has processed a partition. A stored one may lack the history id and the leader epoch."""

    offset: int
    """The next offset to read."""
    topic: Identity = None
    """The id of the topic from which the consumer read."""
    history: Identity = None
    """That topic's history id."""
    leader_epoch: int = -1
    """The leader epoch of the record before `offset`, or a later epoch in which that record existed; -1 if unknown."""


class Continuity(Enum):
    """How a partition's log relates to the log that a position was taken from."""

    INTACT = auto()
    """It has the records up to the position."""
    CUT = auto()
    """It diverges below the position: records that were processed no longer exist."""
    REPLACED = auto()
    """It belongs to another topic of the same name."""
    BEHIND = auto()
    """It has not reached the position yet, so nothing tells whether or where the two diverge.

    A mirror is lagging, or the broker's metadata is stale, or this is the cluster that a failover has left behind.
    """
    UNVERIFIED = auto()
    """It is of the same history as far as is known, but without leader epochs a cut would not show."""
    DISCARDED = auto()
    """It has no record of the failover after which the position was taken, so it may diverge anywhere below.

    A drill was undone, and this cluster does not remember where the drill began. Otherwise the log counts as CUT.
    """


class Resumption(NamedTuple):
    """Where a consumer goes on, and why there."""

    continuity: Continuity
    position: Position | None
    """None if the stored position is of no use: the topic was REPLACED, or its log is BEHIND."""
    lost: range = range(0)
    """The offsets that the consumer had processed and that no longer exist. Other records may have them now."""
    has_moved: bool = False
    """Whether the position was taken from another cluster's copy of the topic."""
    may_diverge_earlier: bool = False
    """Whether records before `position` may differ from the processed ones too, because a drill was undone."""


class ResumptionFacts(NamedTuple):
    """What a cluster says about the partition into which a position points."""

    history: TopicAncestry
    leader_epoch: int
    """The epoch of the current leader; -1 if the cluster does not tell."""
    epoch_end: Position | None = None
    """The largest epoch in the log up to the position's, and its end offset. None if unknown or not asked for."""
    mirrored_end: int | None = None
    """The offset up to which a mirror has copied the partition, if a mirror is still writing it."""


def resume_from(
    stored: StoredPosition, facts: ResumptionFacts, shorten: Callable[[bytes], Identity]
) -> Resumption:
    """Decide where a consumer goes on. `shorten` turns a topic id into the form that the position has.

    The caller still compares the result with the partition's first and last offsets.
    """
    own_identity = shorten(facts.history.topic_id)
    has_moved = bool(stored.topic) and any(facts.history.topic_id) and stored.topic != own_identity
    # Another topic id is fine if the topic is a copy of the one that was read.
    if has_moved and facts.history.identities(shorten).isdisjoint((stored.topic, stored.history)):
        return Resumption(Continuity.REPLACED, None)
    if stored.offset == 0:
        return Resumption(Continuity.INTACT, Position(0), has_moved=has_moved)
    if 0 <= facts.leader_epoch < stored.leader_epoch:
        return Resumption(Continuity.BEHIND, None, has_moved=has_moved)
    end = facts.epoch_end
    if end is not None and end.offset < stored.offset:
        if facts.mirrored_end is not None and facts.mirrored_end <= end.offset:
            # No later epoch has begun in the copy, so the rest of this one may still come.
            return Resumption(Continuity.BEHIND, None, has_moved=has_moved)
        may_diverge_earlier = (
            end.offset > 0
            and lacks_failover(stored, end)
            and facts.history.may_have_forgotten_drill(stored.leader_epoch)
        )
        return Resumption(
            Continuity.CUT, end, range(end.offset, stored.offset), has_moved, may_diverge_earlier
        )
    if end is not None and lacks_failover(stored, end):
        return Resumption(
            Continuity.DISCARDED, Position(stored.offset, end.leader_epoch), has_moved=has_moved
        )
    # A leader never truncates its own epoch. But the epoch of a mirror's leader is not that of the records.
    is_current_epoch = 0 <= stored.leader_epoch == facts.leader_epoch and not facts.history.is_mirrored
    if end is not None or is_current_epoch:
        return Resumption(
            Continuity.INTACT, Position(stored.offset, stored.leader_epoch), has_moved=has_moved
        )
    return Resumption(Continuity.UNVERIFIED, Position(stored.offset), has_moved=has_moved)


def lacks_failover(stored: StoredPosition, epoch_end: Position) -> bool:
    """Whether a position was taken after a failover of which the log has no records."""
    return stored.leader_epoch - epoch_end.leader_epoch >= FAILOVER_LEAP


def loss_message(partition: TopicPartition, lost: range) -> str:
    """Return the sentence by which a consumer reports that a cut has removed offsets which it had processed."""
    return (
        f"offsets {lost.start} to {lost.stop - 1} of {partition} were processed, but no longer exist after a restore,"
        f" a failover or an unclean election: going on at offset {lost.start}"
    )


def discard_message(partition: TopicPartition, stored: StoredPosition) -> str:
    """Return the sentence by which a consumer reports a position that is DISCARDED."""
    return (
        f"{partition} was read up to offset {stored.offset} in leader epoch {stored.leader_epoch}, of which the log has"
        " no records: if that was in a drill, the records that have replaced the drill's are being skipped"
    )


def behind_message(partition: TopicPartition, stored: StoredPosition) -> str:
    """Return the sentence that explains why a consumer cannot go on in a log that is BEHIND."""
    return (
        f"{partition} was read up to offset {stored.offset} in leader epoch {stored.leader_epoch}, which this cluster"
        " has not reached: wait for its mirror, or, if the topic has failed over, use the other cluster"
    )


def histories_in(response: MetadataResponse) -> dict[str, TopicAncestry]:
    """Return the history of each existing topic in the response to a request with `with_history`."""
    return {
        topic.name: TopicAncestry(
            bytes(topic.topic_id),
            tuple(map(bytes, topic.earlier_ids)),
            topic.is_mirrored,
            topic.failover_epoch,
            topic.first_undone_epoch,
        )
        for topic in response.topics
        if topic.name and not topic.error_code
    }


def look_up_histories(topology: Topology, names: Iterable[str]) -> Steps[dict[str, TopicAncestry]]:
    """Return the histories of those topics that exist and may be described, and update the topology."""
    request = metadata_request(names)
    request.with_history = True
    response = yield from call(request, MetadataResponse)
    check(response.error_code, "the metadata")
    topology.learn(response)
    return histories_in(response)


def look_up_resumptions(
    topology: Topology,
    histories: Mapping[str, TopicAncestry],
    positions: Mapping[TopicPartition, StoredPosition],
    shorten: Callable[[bytes], Identity],
) -> Steps[dict[TopicPartition, Resumption]]:
    """Make one attempt to find where each position goes on. The topology must know the topics. Raises ClientError."""
    facts = {
        partition: ResumptionFacts(histories[partition.topic], topology.epoch(*partition))
        for partition in positions
    }
    queries = [
        EpochQuery(partition, Position(stored.offset, stored.leader_epoch), facts[partition].leader_epoch)
        for partition, stored in positions.items()
        if stored.leader_epoch >= 0
        and resume_from(stored, facts[partition], shorten).continuity is Continuity.UNVERIFIED
    ]
    # The ends of mirrored logs are read first. Read later, they could have grown past the end of the same epoch.
    mirrored = {query.place: LATEST for query in queries if histories[query.place.topic].is_mirrored}
    mirrored_ends, errors = yield from ask_leaders(topology, mirrored)
    if errors:
        raise errors[0]
    for partition, listed in mirrored_ends.items():
        facts[partition] = facts[partition]._replace(mirrored_end=listed.offset)
    for partition, end in (yield from _epoch_ends(topology, queries)).items():
        facts[partition] = facts[partition]._replace(epoch_end=end)
    return {
        partition: resume_from(stored, facts[partition], shorten) for partition, stored in positions.items()
    }


def _epoch_ends(topology: Topology, queries: list[EpochQuery]) -> Steps[dict[TopicPartition, Position]]:
    """Ask the leaders where epochs end. A partition whose leader cannot tell is left out."""
    by_leader: dict[int, list[EpochQuery]] = {}
    for query in queries:
        if (leader := topology.leader(*query.place)) < 0:
            raise BrokerError(ErrorCode.LEADER_NOT_AVAILABLE, str(query.place))
        by_leader.setdefault(leader, []).append(query)
    requests = [RequestStep(epoch_request(asked), leader) for leader, asked in by_leader.items()]
    replies = (yield requests) if requests else []
    ends = {}
    for asked, reply in zip(by_leader.values(), replies, strict=True):
        if isinstance(reply, Unsupported):
            continue
        if isinstance(reply, ClientError):
            raise reply
        assert isinstance(reply, OffsetForLeaderEpochResponse)
        results = {(topic.topic, end.partition): end for topic in reply.topics for end in topic.partitions}
        for query in asked:
            if (result := results.get(query.place)) is None:
                raise Unanswered(f"the leader of {query.place} did not say where its epochs end")
            check(result.error_code, str(query.place), resource=query.place.topic)
            if result.end_offset >= 0:
                ends[query.place] = Position(result.end_offset, result.leader_epoch)
    return ends
