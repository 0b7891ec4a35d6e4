"""The plan of `rafka balance`, as it is shown for confirmation."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence

import click

from rafka.balance.layout import PlanBroker, PlanPartition
from rafka.balance.planner import Move, busiest_bytes, plan
from rafka.balance.reassignments import ClusterPlacement, Place, copied_bytes, standing
from rafka.balance.replica_removal import check_in_sync, check_least, trim
from rafka.balance.throttle import rate_of
from rafka.cli.network.missing_topics import no_such_topic
from rafka.cli.terminal.output import show_table
from rafka.client.blocking import Admin
from rafka.client.reports.durability import min_in_sync
from rafka.core.errors import RafkaError
from rafka.core.metadata.topics.names import OTHER_INTERNAL
from rafka.core.shape import value
from rafka.formats.units import size_text, time_text

SHOWN = 20
"""The number of moves that are listed."""
USUAL_RATE = 30_000_000
"""The default throttle in bytes/s per broker and direction: a quarter of a gigabit network.

With four brokers on two cores and one disk, the median write latency was unchanged and the 99th percentile tripled. At
50 MB/s the median was five times as high.
"""
PARTITION_S = 0.03
"""The time per nearly empty partition in a large plan."""


@value
class BalanceOptions:
    """The goals besides an even load.

    drained: brokers to empty; replicas_min, replicas_max: bounds on the replication factor, None for no bound; topics:
    the topics to which the bounds apply, by default all.
    """

    drained: Collection[int] = ()
    replicas_min: int = 1
    replicas_max: int | None = None
    topics: Collection[str] = ()


@value
class BalanceProposal:
    """New moves, and ongoing ones that stay unchanged. rate: bytes/s per broker; 0: no limit.

    standing: the placement at planning time; done_bytes: the bytes already copied.
    """

    standing: ClusterPlacement
    moves: list[Move]
    begun: dict[Place, Move]
    rate: int
    done_bytes: int

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to do."""
        return not (self.moves or self.begun or self.standing.misled)

    @property
    def everything(self) -> list[Move]:
        """The new and the ongoing moves."""
        return [*self.moves, *self.begun.values()]

    @property
    def copied_bytes(self) -> int:
        """The total bytes that all moves copy."""
        return sum(one.copied_bytes for one in self.everything)

    @property
    def seconds(self) -> float | None:
        """The estimated remaining time; None without a throttle."""
        if not self.rate:
            return None
        left = 1 - self.done_bytes / max(self.copied_bytes, 1)
        copying_s = left * busiest_bytes(self.everything) / self.rate
        return round(copying_s + PARTITION_S * len(self.everything), 1)

    def kept_by_absent(self) -> dict[int, int]:
        """Return the number of replicas that remain on each offline broker that keeps any."""
        after = {(one.topic, one.index): one.after for one in self.moves}
        kept = {one.node_id: 0 for one in self.standing.absent}
        for one in self.standing.partitions:
            for node in after.get((one.topic, one.index), one.replicas):
                if node in kept:
                    kept[node] += 1
        return {node: count for node, count in kept.items() if count}

    def as_json(self) -> dict[str, object]:
        """Return the proposal as JSON shows it."""
        return {
            "moves": [
                {
                    "topic": one.topic,
                    "partition": one.index,
                    "from": list(one.before),
                    "to": list(one.after),
                    "size_bytes": one.size_bytes,
                }
                for one in self.moves
            ],
            "under_way": len(self.begun),
            "copied_bytes": self.copied_bytes,
            "bytes_per_second": self.rate or None,
            "seconds": self.seconds,
        }


def propose(admin: Admin, options: BalanceOptions, rate: int | None) -> BalanceProposal:
    """Read the placement and make a plan. rate: None for the current throttle, or the default. Raises RafkaError."""
    found = admin.perform(standing, "looking at the cluster")
    moves = _moves(admin, found, options)
    planned = {(one.topic, one.index) for one in moves}
    begun = {place: one for place, one in found.moving.items() if place not in planned}
    if rate is None:
        kept = admin.perform(lambda _: rate_of(), "looking at the throttle") if found.moving else USUAL_RATE
        rate = kept or 0
    return BalanceProposal(
        standing=found,
        moves=moves,
        begun=begun,
        rate=rate,
        done_bytes=copied_bytes(begun.values(), found.sizes),
    )


def _moves(admin: Admin, found: ClusterPlacement, options: BalanceOptions) -> list[Move]:
    """Return the moves, including removals of replicas. Raises RafkaError if the goals cannot be met."""
    brokers = [*found.brokers, *found.absent]
    movable = _movable(found, options)
    most = options.replicas_max
    crowded = [one for one in movable if _has_too_many(one, options)]
    if most is None or not crowded:
        return _planned(brokers, movable, options, found.unfit)
    topics = sorted({one.topic for one in crowded})
    least = admin.perform(lambda _: min_in_sync(topics), "looking at topics")
    check_least(topics, most, least)
    fewer = {(one.topic, one.index): one for one in trim(brokers, crowded, most, options.drained, found)}
    left = [fewer.get((one.topic, one.index), one) for one in movable]
    planned = _planned(brokers, left, options, found.unfit)
    after = {place: one.replicas for place, one in fewer.items()}
    after |= {(one.topic, one.index): one.after for one in planned}
    moves = [
        Move(one.topic, one.index, one.replicas, after[one.topic, one.index], one.size_bytes)
        for one in sorted(movable, key=lambda one: (one.topic, one.index))
        if after.get((one.topic, one.index), one.replicas) != one.replicas
    ]
    check_in_sync(moves, found.in_sync, least)
    return moves


def _planned(
    brokers: Sequence[PlanBroker],
    partitions: Sequence[PlanPartition],
    options: BalanceOptions,
    unfit: Collection[int],
) -> list[Move]:
    """Plan the moves. Topics that some brokers cannot host get a separate plan without those brokers."""
    topics = OTHER_INTERNAL if unfit else ()
    special = [one for one in partitions if one.topic in topics]
    usual = [one for one in partitions if one.topic not in topics]
    able = [
        PlanBroker(one.node_id, one.rack, is_open=one.is_open and one.node_id not in unfit) for one in brokers
    ]
    moves: list[Move] = []
    for among, some in ((brokers, usual), (able, special)):
        moves += plan(among, some, options.drained, replicas_min=options.replicas_min, topics=options.topics)
    return sorted(moves, key=lambda one: (one.topic, one.index))


def _movable(found: ClusterPlacement, options: BalanceOptions) -> list[PlanPartition]:
    """Return the partitions with a leader. Raises RafkaError if the options name something missing or stuck."""
    known = {one.node_id for one in (*found.brokers, *found.absent)}
    known = known.union(*(one.replicas for one in found.partitions))
    for node in options.drained:
        if node not in known:
            raise RafkaError(f"there is no broker {node}, and no replica on it")
    there = {one.topic for one in found.partitions}
    for topic in options.topics:
        if topic not in there:
            raise no_such_topic(topic, there)
    movable = []
    for one in found.partitions:
        if found.leaders.get((one.topic, one.index), -1) >= 0:
            movable.append(one)
        elif not set(options.drained).isdisjoint(one.replicas) or _has_too_many(one, options):
            raise RafkaError(
                f"{one.topic}-{one.index} has no leader now, so its replicas have to stay where they are: "
                f"first start its brokers, {_nodes(one.replicas)}"
            )
    return movable


def _has_too_many(one: PlanPartition, options: BalanceOptions) -> bool:
    is_meant = not options.topics or one.topic in options.topics
    return is_meant and options.replicas_max is not None and len(one.replicas) > options.replicas_max


def show_proposal(found: BalanceProposal) -> None:
    """Print the change for each broker, the moves and their cost."""
    for node, count in found.kept_by_absent().items():
        click.echo(
            f"broker {node} is down, and keeps its {count} replicas: --drain {node} gives them to others"
        )
    if found.is_empty:
        click.echo("nothing to do: replicas, bytes and leaders are even")
        return
    if found.moves:
        show_brokers(found)
        rows = [
            (f"{one.topic}-{one.index}", _nodes(one.before), _nodes(one.after), size_text(one.copied_bytes))
            for one in found.moves[:SHOWN]
        ]
        show_table(["partition", "from", "to", "to copy"], rows)
        if len(found.moves) > SHOWN:
            click.echo(f"and {len(found.moves) - SHOWN} more: --json shows all")
    told = [f"{len(found.moves)} partitions to move"] * bool(found.moves)
    told += [f"{len(found.begun)} moves under way"] * bool(found.begun)
    misled = found.standing.misled
    told += [f"{misled} preferred leaders to elect"] * bool(misled)
    told += [f"{size_text(found.copied_bytes - found.done_bytes)} to copy"]
    if found.seconds:
        told += [f"about {time_text(found.seconds)} at {size_text(found.rate)}/s for each broker"]
    elif found.copied_bytes:
        told += ["without a throttle"]
    click.echo(", ".join(told))


def show_brokers(found: BalanceProposal) -> None:
    """Print each broker's current and planned load."""
    after = {(one.topic, one.index): one.after for one in found.moves}
    partitions = found.standing.partitions
    now = _loads((one.replicas, one.size_bytes) for one in partitions)
    then = _loads((after.get((one.topic, one.index), one.replicas), one.size_bytes) for one in partitions)
    nodes = sorted({one.node_id for one in found.standing.brokers} | set(now))
    rows = [(node, *map(_change, _texts(now[node]), _texts(then[node]))) for node in nodes]
    show_table(["broker", "replicas", "leaders", "size"], rows)


def _loads(replicas: Iterable[tuple[tuple[int, ...], int]]) -> dict[int, list[int]]:
    """Return each broker's number of replicas, number of preferred leaderships, and bytes."""
    loads: dict[int, list[int]] = defaultdict(lambda: [0, 0, 0])
    for nodes, size_bytes in replicas:
        for node in nodes:
            for column, more in enumerate((1, node == nodes[0], size_bytes)):
                loads[node][column] += more
    return loads


def _texts(load: list[int]) -> tuple[str, str, str]:
    return str(load[0]), str(load[1]), size_text(load[2])


def _change(now: str, then: str) -> str:
    return now if now == then else f"{now} -> {then}"


def _nodes(replicas: Iterable[int]) -> str:
    return ",".join(map(str, replicas))
