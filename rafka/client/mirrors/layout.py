"""The shape and the load of a mirror's two clusters, for a rehearsal in the simulator."""

from collections.abc import Sequence

from rafka.client.errors import ClientError, check
from rafka.client.mirrors.failover import chosen, need_source
from rafka.client.mirrors.procedure import MirrorProcedure, MirrorSide, Patience, at, offsets_of
from rafka.client.mirrors.status import MirrorStatus, has_mirrors
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.script import Steps
from rafka.core.config.remote.mirror import TOPIC_PREFIX
from rafka.core.config.topic import MIRRORING
from rafka.core.shape import value


@value
class MirrorLayout:
    """By the source's names. rates: offsets a second in each partition. lag: the offsets that the mirror lacks now.

    irreversible: why `reverse` would refuse; empty if it would not.
    """

    source_brokers: int
    target_brokers: int
    source_replicas: dict[str, int]
    target_replicas: int
    rates: dict[TopicPartition, float]
    lag: dict[str, int]
    irreversible: str = ""


def layout_of(status: MirrorStatus, topics: Sequence[str], sample_ms: int) -> MirrorProcedure[MirrorLayout]:
    """Describe the named topics of a mirror, or all, and watch their source for a while. It changes nothing."""
    prefix = status.settings.get(TOPIC_PREFIX, "")
    followed = {one.name.removeprefix(prefix): one for one in chosen(status, topics, MIRRORING)}
    if not followed:
        raise ClientError(f"the mirror {status.name} follows no such topic, so there is nothing to fail over")
    yield from need_source(status)
    target_brokers, own = yield from at(MirrorSide.TARGET, _sizes, [one.name for one in followed.values()])
    source_brokers, theirs = yield from at(MirrorSide.SOURCE, _sizes, list(followed))
    before = yield from at(MirrorSide.SOURCE, offsets_of, followed)
    yield Patience("measuring the writes at the source", sample_ms)
    after = yield from at(MirrorSide.SOURCE, offsets_of, followed)
    rates = {
        place: max(end - before.get(place, end), 0) * 1000 / sample_ms for place, end in sorted(after.items())
    }
    own_ends = yield from at(MirrorSide.TARGET, offsets_of, [one.name for one in followed.values()])
    lag = dict.fromkeys(followed, 0)
    for place, end in after.items():
        lag[place.topic] += max(
            end - own_ends.get(TopicPartition(prefix + place.topic, place.partition), 0), 0
        )
    irreversible = "the mirror has a prefix" if prefix else ""
    if not (yield from at(MirrorSide.SOURCE, lambda _: has_mirrors())):
        irreversible = "the source cannot have mirrors"
    return MirrorLayout(
        source_brokers,
        target_brokers,
        theirs,
        min(max(own.values()), target_brokers),
        rates,
        lag,
        irreversible,
    )


def _sizes(topology: Topology, topics: list[str]) -> Steps[tuple[int, dict[str, int]]]:
    """Return the number of brokers, and of each topic's replicas."""
    answer = yield from fetch_metadata(topics, topology)
    for one in answer.topics:
        check(one.error_code, one.name or "")
    return len(answer.brokers), {
        one.name or "": len(one.partitions[0].replica_nodes) for one in answer.topics
    }
