"""Measures the lag of the groups that this broker coordinates, for its metrics.

At an interval, the monitor asks the leader of each partition about the committed offsets. Each leader has one
request at a time, so a slow leader delays only its own partitions. A failed measurement removes the earlier one, so
that the lag is unknown instead of stale. Only a broker that serves metrics has a monitor.
"""

from typing import Final

from rafka.core.api.describe_lag_response import DescribeLagResponse
from rafka.core.config.observability import LAG_INTERVAL_ROW, number_of
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import bind
from rafka.core.metadata.capabilities import OWN_REQUESTS
from rafka.core.metadata.image import NO_LEADER, Image
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS, SHARE_GROUP_STATE
from rafka.core.node import channels
from rafka.core.node.context import NodeContext
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.lag.messages import OFFSETS_MAX, OffsetLag, ReadOffset, lag_request, lags_in
from rafka.core.node.lag.reader import LagReader, OffsetLags
from rafka.core.sweep import Sweep
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now, Token

_OFFSET_NS: Final = 1_000
"""The estimated CPU time of finding the leader to ask about one offset."""

GroupOffset = tuple[str, ReadOffset]
"""A group id, with the topic, the partition index and the offset up to which the group has read."""


def committed_offsets(coordinators: Coordinators) -> list[GroupOffset]:
    """List the commits of the groups and the start offsets of the share groups on this broker."""
    groups, shares = coordinators.find(CONSUMER_OFFSETS), coordinators.find(SHARE_GROUP_STATE)
    commits = [
        (group, (topic, index, value.offset))
        for shard in (groups.shards.values() if groups else ())
        for group, committed in shard.offsets.of.items()
        for (topic, index), value in committed.items()
    ]
    return commits + [
        (group, (topic.name, index, state.start_offset))
        for shard in (shares.shards.values() if shares else ())
        for (group, topic_id, index), state in shard.states.items()
        if (topic := coordinators.image.topic_by_id(topic_id)) is not None
    ]


def partition_at(image: Image, read_offset: ReadOffset) -> PartitionImage | None:
    """Return the partition of an offset; None if the partition does not exist, or the offset is negative."""
    name, index, offset = read_offset
    topic = image.topic(name)
    if topic is None or not 0 <= index < len(topic.partitions) or offset < 0:
        return None
    return topic.partitions[index]


class LagMonitor:
    """The lag of the groups that one broker coordinates."""

    def __init__(self, node: NodeContext, reader: LagReader) -> None:
        self.coordinators = node.coordinators
        self.reader = reader
        self.interval_ms = int(number_of(LAG_INTERVAL_ROW, node.settings.given))
        self.lags: dict[tuple[str, str, int], OffsetLag] = {}
        """The latest measurements, by group, topic and partition."""
        self._queues: dict[int, list[GroupOffset]] = {}
        """The groups and offsets that are left to measure, by leader. The last OFFSETS_MAX are being measured."""
        self._asked: dict[Token, int] = {}
        """The leader to which each unanswered request has gone."""
        self._listing: Sweep[GroupOffset] = Sweep(node.out, "lag monitor", self._list, self._ask_leaders)
        """Calls `_list` for each offset, over several turns of the event loop, and then `_ask_leaders`."""
        self._listed: dict[int, list[GroupOffset]] = {}
        """The queues of the next round, as far as they are listed."""
        self._outdated: dict[tuple[str, str, int], OffsetLag] = {}
        """The measurements whose offsets the listing has not met yet."""

    def on_begin(self, now: Now) -> None:
        """Schedule the first round."""
        self._schedule(now)

    def _schedule(self, now: Now) -> None:
        """Start the next round after the interval."""
        self.coordinators.out.alarms.set(self._start_round, MonoNs(now.mono + self.interval_ms * MS))

    def on_end(self, _now: Now) -> None:
        """Start no more measurements."""
        self.coordinators.out.alarms.clear(self._start_round)
        self._listing.cancel()
        for queue in self._queues.values():
            queue.clear()

    def use(self, reader: LagReader) -> None:
        """Work with a new instance of the reader."""
        self.reader = reader

    def _start_round(self, now: Now) -> None:
        self._outdated = dict(self.lags)
        self._listing.begin(committed_offsets(self.coordinators), now)

    def _list(self, committed: GroupOffset, _now: Now) -> int:
        """Queue one committed offset for its partition's leader. Return the estimated CPU time."""
        group, offset = committed
        partition = partition_at(self.coordinators.image, offset)
        if partition is not None and partition.leader != NO_LEADER:
            self._listed.setdefault(partition.leader, []).append(committed)
            self._outdated.pop((group, offset[0], offset[1]), None)
        return _OFFSET_NS

    def _ask_leaders(self, now: Now) -> None:
        """Drop the measurements of offsets that are gone, and ask each leader that has finished the last round."""
        self._schedule(now)
        for key in self._outdated:
            self.lags.pop(key, None)
        queues, self._listed = self._listed, {}
        self._outdated = {}
        for leader, queue in queues.items():
            if leader not in self._queues:
                self._queues[leader] = queue
                self._ask(leader, now)

    def _ask(self, leader: int, now: Now) -> None:
        offsets = list(dict.fromkeys(offset for _, offset in self._queues[leader][-OFFSETS_MAX:]))
        brokers = self.coordinators.brokers
        if leader == brokers.image.node_id:
            self.reader.read(offsets, bind(self._measured, leader), now)
            return
        registered = brokers.image.brokers.get(leader)
        if registered is None or not OWN_REQUESTS.is_in(registered.features):
            self._store(self._queues.pop(leader), {})  # Apache Kafka would close the connection
            return
        self._asked[brokers.send(self, leader, lag_request(offsets), channels.LAG)] = leader

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take a leader's response. Without one, all its remaining offsets are unknown."""
        leader = self._asked.pop(event.token)
        response = event.body if isinstance(event, Answered) else None
        if isinstance(response, DescribeLagResponse):
            self._measured(leader, lags_in(response), now)
        else:
            self._store(self._queues.pop(leader), {})

    def _measured(self, leader: int, lags: OffsetLags, now: Now) -> None:
        queue = self._queues[leader]
        self._store(queue[-OFFSETS_MAX:], lags)
        del queue[-OFFSETS_MAX:]
        if queue:
            # Continue in a later turn of the node, so that many offsets do not delay other work.
            self.coordinators.out.alarms.set(bind(self._ask, leader), MonoNs(now.mono + MS))
        else:
            del self._queues[leader]

    def _store(self, asked: list[GroupOffset], lags: OffsetLags) -> None:
        for group, offset in asked:
            if offset in lags:
                self.lags[group, offset[0], offset[1]] = lags[offset]
            else:
                self.lags.pop((group, offset[0], offset[1]), None)
