"""The coordinator's side of lag: at an interval, asks the leader of each partition about its committed offsets.

Each leader has one request at a time, so a slow one delays only its own partitions. A failed measurement removes the
earlier one: the lag is then unknown instead of stale. Only a broker that serves metrics has a monitor.
"""

from collections.abc import Iterator
from typing import Final

from rafka.core.api.describe_configs_response import DescribeConfigsResponse
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import bind
from rafka.core.metadata.image import NO_LEADER, TopicImage
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS, SHARE_GROUP_STATE
from rafka.core.node import channels
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.lag.messages import OFFSETS_MAX, OffsetLag, ReadOffset, lag_request, lags_in
from rafka.core.node.lag.reader import LagReader, OffsetLags
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now, Token

_MS: Final = 1_000_000


def committed_offsets(coordinators: Coordinators) -> Iterator[tuple[str, ReadOffset, int]]:
    """Yield the group, the offset and the partition's leader for each commit or start offset on this broker."""
    for group, topic, index, offset in _stored_offsets(coordinators):
        if topic is not None and 0 <= index < len(topic.partitions) and offset >= 0:
            yield group, (topic.name, index, offset), topic.partitions[index].leader


def _stored_offsets(coordinators: Coordinators) -> Iterator[tuple[str, TopicImage | None, int, int]]:
    image = coordinators.image
    groups, shares = coordinators.find(CONSUMER_OFFSETS), coordinators.find(SHARE_GROUP_STATE)
    for shard in groups.shards.values() if groups else ():
        for group, committed in shard.offsets.of.items():
            for (name, index), value in committed.items():
                yield group, image.topic(name), index, value.offset
    for shard in shares.shards.values() if shares else ():
        for (group, topic_id, index), state in shard.states.items():
            yield group, image.topic_by_id(topic_id), index, state.start_offset


@mutable(repr=False)
class LagMonitor:
    """The lag of the groups that one broker coordinates."""

    coordinators: Coordinators
    reader: LagReader
    interval_ms: int
    lags: dict[tuple[str, str, int], OffsetLag] = field(factory=dict)
    """The latest measurements, by group, topic and partition."""
    _queues: dict[int, list[tuple[str, ReadOffset]]] = field(factory=dict)
    """The groups and offsets that are left to measure, by leader. The last OFFSETS_MAX are being measured."""
    _asked: dict[Token, int] = field(factory=dict)

    def schedule(self, now: Now) -> None:
        """Start the next round after the interval."""
        self.coordinators.out.alarms.set(self._start_round, MonoNs(now.mono + self.interval_ms * _MS))

    def end(self) -> None:
        """Start no more measurements."""
        self.coordinators.out.alarms.clear(self._start_round)
        for queue in self._queues.values():
            queue.clear()

    def _start_round(self, now: Now) -> None:
        self.schedule(now)
        before, self.lags = self.lags, {}
        queues: dict[int, list[tuple[str, ReadOffset]]] = {}
        for group, offset, leader in committed_offsets(self.coordinators):
            if leader != NO_LEADER:
                queues.setdefault(leader, []).append((group, offset))
                if (key := (group, offset[0], offset[1])) in before:
                    self.lags[key] = before[key]
        for leader, queue in queues.items():
            if leader not in self._queues:
                self._queues[leader] = queue
                self._ask(leader, now)

    def _ask(self, leader: int, now: Now) -> None:
        offsets = list(dict.fromkeys(offset for _, offset in self._queues[leader][-OFFSETS_MAX:]))
        brokers = self.coordinators.brokers
        if leader == brokers.image.node_id:
            self.reader.read(offsets, bind(self._measured, leader), now)
        else:
            self._asked[brokers.send(self, leader, lag_request(offsets), channels.LAG)] = leader

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take a leader's response. Without one, all its remaining offsets are unknown."""
        leader = self._asked.pop(event.token)
        if isinstance(event, Answered) and isinstance(event.body, DescribeConfigsResponse):
            self._measured(leader, lags_in(event.body), now)
        else:
            self._store(self._queues.pop(leader), {})

    def _measured(self, leader: int, lags: OffsetLags, now: Now) -> None:
        queue = self._queues[leader]
        self._store(queue[-OFFSETS_MAX:], lags)
        del queue[-OFFSETS_MAX:]
        if queue:  # in another turn, so that many offsets do not make one long
            self.coordinators.out.alarms.set(bind(self._ask, leader), MonoNs(now.mono + _MS))
        else:
            del self._queues[leader]

    def _store(self, asked: list[tuple[str, ReadOffset]], lags: OffsetLags) -> None:
        for group, offset in asked:
            if offset in lags:
                self.lags[group, offset[0], offset[1]] = lags[offset]
            else:
                self.lags.pop((group, offset[0], offset[1]), None)
