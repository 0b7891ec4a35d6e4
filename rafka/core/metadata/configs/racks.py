"""Keeps the replicas of every partition in as many racks as min.insync.racks asks for.

min.insync.racks is Rafka's counterpart of min.insync.replicas: an acks=all write needs in-sync replicas in that
many racks. A partition whose replicas lie in too few racks would refuse every such write. No request may therefore
create such a partition: not by placing replicas, not by raising the setting, and not by removing its limit.

The limit is a cluster-wide cap on min.insync.racks, which lets writes continue while a rack is lost.
`automatic_limit` maintains it.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from rafka.core.config.racks import MIN_RACKS, RACK_LIMIT, limited
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.decision import Refusal
from rafka.core.metadata.image import NO_LEADER, Image, TopicImage
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.core.types import ReplicaIds


def racks_of(nodes: Iterable[int], image: Image) -> set[str]:
    """Return the racks of some brokers. One that is unregistered or has no broker.rack adds none."""
    return {rack for node_id in nodes if node_id in image.brokers and (rack := image.brokers[node_id].rack)}


def in_rack(nodes: ReplicaIds, rack: str, image: Image) -> ReplicaIds:
    """Return the brokers of one rack, in their order; none for the empty name."""
    return tuple(node_id for node_id in nodes if rack in racks_of((node_id,), image)) if rack else ()


def spans(nodes: Iterable[int], min_racks: int, replica_count: int, image: Image) -> bool:
    """Whether brokers are in enough racks. A partition never needs more racks than it has replicas."""
    needed = min(min_racks, replica_count)
    return needed <= 1 or len(racks_of(nodes, image)) >= needed


def refusal_of_racks(placed: Iterable[Sequence[int]], own: Mapping[str, str], image: Image) -> Refusal | None:
    """Refuse lists of replicas that are in too few racks for a topic with the overrides `own`."""
    needed = _needed(own, _cluster(image))
    for replicas in placed if needed > 1 else ():
        if not spans(replicas, needed, len(replicas), image):
            return Refusal(ErrorCode.INVALID_REPLICA_ASSIGNMENT, _too_few(replicas, needed, image))
    return None


def with_racks(
    resource: tuple[int, str], after: Mapping[str, str], records: list[Message], image: Image
) -> list[Message] | Refusal:
    """Return `records` plus the partition changes that follow if they change how many racks topics need.

    `after` is the new overrides of the resource. The change is refused if a partition is in too few racks for it.
    """
    resource_type, name = resource
    if not any(
        isinstance(record, ConfigRecord) and record.name in (MIN_RACKS, RACK_LIMIT) for record in records
    ):
        return records
    needs = (
        [(image.topics[name], _needed(after, _cluster(image)))]
        if resource_type == TOPIC
        else _needs(after, image)
    )
    for topic, needed in _raised(needs, image):
        for partition in topic.partitions:
            # A reassignment may be cancelled or may complete, and both outcomes need enough racks.
            for leaving in (partition.adding_replicas, partition.removing_replicas):
                replicas = [node for node in partition.replicas if node not in leaving]
                if not spans(replicas, needed, len(replicas), image):
                    message = f"{topic.name}-{partition.index}: {_too_few(replicas, needed, image)}"
                    return Refusal(
                        ErrorCode.INVALID_CONFIG, f"{message} `rafka balance` spreads replicas over racks."
                    )
    return [*records, *_consequences(needs, image)]


def automatic_limit(image: Image) -> list[Message]:
    """Return the records that limit min.insync.racks to the racks that run, if they are due.

    The limit falls at once. It rises when no partition with a leader would have to refuse writes for it.
    """
    cluster = _cluster(image)
    running = racks_of((broker.node_id for broker in image.brokers.values() if not broker.fenced), image)
    after = {name: text for name, text in cluster.items() if name != RACK_LIMIT}
    if running != racks_of(image.brokers, image):
        after[RACK_LIMIT] = str(len(running))
    if not running or after.get(RACK_LIMIT) == cluster.get(RACK_LIMIT):
        return []
    needs = _needs(after, image)
    for topic, needed in _raised(needs, image):
        for partition in topic.partitions:
            count = len(partition.replicas) - len(partition.adding_replicas)
            if partition.leader != NO_LEADER and not spans(partition.isr, needed, count, image):
                return []
    limit = ConfigRecord(resource_type=BROKER, resource_name="", name=RACK_LIMIT, value=after.get(RACK_LIMIT))
    return [limit, *_consequences(needs, image)]


def new_epochs(topic: TopicImage, before: int) -> Iterator[Message]:
    """Yield a record that raises the partition epoch of each partition with more than `before` replicas.

    This is needed when min.insync.replicas or min.insync.racks rises above `before`. A leader that has not heard of
    the change could otherwise shrink its ISR and go on committing, while the replicas that left count as eligible
    leaders.
    """
    for partition in topic.partitions:
        if len(partition.replicas) > before:
            yield PartitionChangeRecord(partition_id=partition.index, topic_id=topic.topic_id)


def _cluster(image: Image) -> Mapping[str, str]:
    """Return the cluster-wide dynamic settings."""
    return image.broker_configs.get("", {})


def _needed(own: Mapping[str, str], cluster: Mapping[str, str]) -> int:
    """Return a topic's effective min.insync.racks, given its overrides `own` and the cluster-wide settings."""
    return limited(int(own.get(MIN_RACKS) or cluster.get(MIN_RACKS, "1")), cluster)


def _needs(cluster: Mapping[str, str], image: Image) -> list[tuple[TopicImage, int]]:
    """Return each topic with the racks that it would need under other settings of the cluster."""
    return [(topic, _needed(image.own_config(name), cluster)) for name, topic in image.topics.items()]


def _raised(needs: Iterable[tuple[TopicImage, int]], image: Image) -> list[tuple[TopicImage, int]]:
    """Return the topics that would need more racks than they do now."""
    return [(topic, count) for topic, count in needs if count > image.log_config(topic.name).min_insync_racks]


def _consequences(needs: list[tuple[TopicImage, int]], image: Image) -> Iterator[Message]:
    """Yield the records that ensure that every eligible leader replica (ELR) still has all committed records."""
    for topic, needed in needs:
        config = image.log_config(topic.name)
        if needed > config.min_insync_racks:
            yield from new_epochs(topic, config.min_insync_racks)
        for partition in topic.partitions if needed < config.min_insync_racks else ():
            count = len(partition.replicas) - len(partition.adding_replicas)
            is_enough = len(partition.isr) >= min(config.min_insync_replicas, count)
            if partition.elr and is_enough and spans(partition.isr, needed, count, image):
                yield _demoted(topic, partition)


def _demoted(topic: TopicImage, partition: PartitionImage) -> PartitionChangeRecord:
    """Move a partition's ELR to its last known ELR, because its ISR suffices under the lower minimum.

    The ISR may then commit records that the ELR lacks. The members are not dropped altogether, because the ISR may
    consist of a lost rack that is not fenced yet. In that case its leader never confirms the ISR, and the former
    ELR members can still be elected.
    """
    former = (*partition.elr, *partition.last_known_elr)
    return PartitionChangeRecord(
        partition_id=partition.index,
        topic_id=topic.topic_id,
        eligible_leader_replicas=[],
        last_known_elr=[node_id for node_id in partition.replicas if node_id in former],
    )


def _too_few(replicas: Sequence[int], needed: int, image: Image) -> str:
    racks = ", ".join(sorted(racks_of(replicas, image)))
    where = f"only in {racks}" if racks else "in no rack (broker.rack)"
    return f"The replicas {', '.join(map(str, replicas))} are {where}, and {MIN_RACKS} is {needed}."
