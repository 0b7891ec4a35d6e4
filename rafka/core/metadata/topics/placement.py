"""Places the replicas of new partitions, striped over racks and over the brokers of each rack.

Racks form a circular list, as do the brokers of each rack. A partition takes the next broker of one rack
after another; the next partition starts one rack and one broker further. This spreads leaders and replicas
evenly, and each partition over as many racks as possible. The lists start at random positions and are
shuffled once every broker has led, so the same brokers are not always paired.

Fenced brokers come last in their rack and are never the first replica, which must lead. Cordoned brokers and
brokers in controlled shutdown get no replicas. A broker that has finished shutting down counts as fenced,
since it may return.

Source: `StripedReplicaPlacer` of Kafka 4.4; KIP-36, KIP-1066. Kafka restarts its round numbers after a
shuffle, which skips a rack last used in a round of the same number; here they are unique. Kafka also counts a
stopped broker as shutting down until it restarts.
"""

from typing import TypeVar

from rafka.core.errors import ErrorCode
from rafka.core.machine import Entropy
from rafka.core.metadata.decision import Refusal
from rafka.core.metadata.image import Image
from rafka.core.types import ReplicaIds

T = TypeVar("T")
_NONE = -1


def place(count: int, replication_factor: int, image: Image, entropy: Entropy) -> list[ReplicaIds] | Refusal:
    """Choose the brokers of `count` new partitions. `replication_factor` must be at least 1."""
    stripes = _RackList(image, entropy)
    if stripes.active == 0:
        return Refusal(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            "All brokers are currently fenced, or have all their log directories cordoned.",
        )
    if replication_factor > stripes.size:
        return Refusal(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"The target replication factor of {replication_factor} cannot be reached because only {stripes.size} "
            "broker(s) are registered or some brokers have all their log directories cordoned.",
        )
    if stripes.size == 1:
        return [stripes.next(1)] * count
    return [stripes.next(replication_factor) for _ in range(count)]


class _BrokerList:
    """A circular list of brokers. Each round starts one position further and yields every broker once."""

    __slots__ = ("_given", "_round", "_start", "brokers")

    def __init__(self, brokers: list[int]) -> None:
        self.brokers = sorted(brokers)
        self._start = self._given = self._round = 0

    def begin(self, entropy: Entropy) -> None:
        self._start = _below(len(self.brokers), entropy)

    def next(self, number: int) -> int:
        """Return the next broker of the round with this number; -1 if the round is exhausted. A round places one
        partition.
        """
        size = len(self.brokers)
        if size and self._round != number:
            self._round, self._given, self._start = number, 0, (self._start + 1) % size
        if self._given >= size:
            return _NONE
        self._given += 1
        return self.brokers[(self._start + self._given - 1) % size]


class _Rack:
    """The brokers of one rack."""

    __slots__ = ("active", "fenced")

    def __init__(self, active: list[int], fenced: list[int]) -> None:
        self.active, self.fenced = _BrokerList(active), _BrokerList(fenced)

    def next(self, number: int) -> int:
        node_id = self.active.next(number)
        return self.fenced.next(number) if node_id == _NONE else node_id


class _RackList:
    """A circular list of all racks, which yields the replicas of one partition after another.

    `size` is the number of brokers that may get replicas, and `active` is how many of those are not fenced.
    """

    def __init__(self, image: Image, entropy: Entropy) -> None:
        self._entropy = entropy
        self._racks = [
            _Rack(active, fenced) for active, fenced in image.node_fact("racks for placement", _racks)
        ]
        self.active = sum(len(rack.active.brokers) for rack in self._racks)
        self.size = self.active + sum(len(rack.fenced.brokers) for rack in self._racks)
        for rack in self._racks:
            rack.fenced.begin(entropy)
            rack.active.begin(entropy)
        self._start = _below(len(self._racks), entropy)
        self._round = self._since_shuffle = 0

    def next(self, replication_factor: int) -> ReplicaIds:
        """Return the replicas of the next partition, the leader first."""
        assert 0 < replication_factor <= self.size
        if self.active > 1 and self._since_shuffle == self.active:  # every active broker has led once
            self._shuffle()
        leader_rack = self._start
        while (first := self._racks[leader_rack].active.next(self._round)) == _NONE:
            leader_rack = (leader_rack + 1) % len(self._racks)
        replicas = [first]
        position, skip = self._start, leader_rack  # the first pass skips the leader's rack
        while len(replicas) < replication_factor:
            if position == skip:
                skip = _NONE
            elif (node_id := self._racks[position].next(self._round)) != _NONE:
                replicas.append(node_id)
            position = (position + 1) % len(self._racks)
        self._round += 1
        self._since_shuffle += 1
        self._start = (self._start + 1) % len(self._racks)
        return tuple(replicas)

    def _shuffle(self) -> None:
        self._since_shuffle = 0
        _shuffle(self._racks, self._entropy)
        for rack in self._racks:
            _shuffle(rack.active.brokers, self._entropy)
            _shuffle(rack.fenced.brokers, self._entropy)


def _racks(image: Image) -> list[tuple[list[int], list[int]]]:
    """Return the active and the fenced brokers that may get replicas, for each rack in the order of their names."""
    racks: dict[str, tuple[list[int], list[int]]] = {}
    for broker in image.brokers.values():
        is_leaving = broker.in_controlled_shutdown and not broker.fenced
        if is_leaving or image.is_cordoned(broker.node_id):
            continue
        # The leading space keeps a rack with an empty name apart from the brokers without a rack.
        active, fenced = racks.setdefault("" if broker.rack is None else f" {broker.rack}", ([], []))
        (fenced if broker.fenced else active).append(broker.node_id)
    return [racks[name] for name in sorted(racks)]


def _below(bound: int, entropy: Entropy) -> int:
    """Draw a number below `bound`, without consuming entropy if there is only one choice."""
    return entropy.below(bound) if bound > 1 else 0


def _shuffle(items: list[T], entropy: Entropy) -> None:
    for last in range(len(items) - 1, 0, -1):
        other = entropy.below(last + 1)
        items[last], items[other] = items[other], items[last]
