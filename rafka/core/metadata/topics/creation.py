"""Plans a new topic: validation, replica placement and topic id.

A plan holds all data of the response, so the response can be built before the records are applied.

Source: `ReplicationControlManager.createTopic` and `validateManualPartitionAssignment` of Kafka 4.4, for the
order of the checks and the error messages.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from rafka.core.api.create_topics_request import CreatableReplicaAssignment, CreatableTopic
from rafka.core.config.combinations import TopicOperation
from rafka.core.config.quorum import BROKER, DEFAULT_REPLICAS
from rafka.core.config.racks import LEADER_RACK
from rafka.core.config.remote.tiering import is_diskless
from rafka.core.config.resolve import topic_value
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.restoring import RESTORE_MARK, restore_mark_in
from rafka.core.config.security.topic_bounds import PARTITIONS, REPLICAS
from rafka.core.config.topic import TOPIC_SETTINGS, kinds_in
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.message.base import replaced
from rafka.core.metadata.bootstrap_records import MIN_ISR
from rafka.core.metadata.configs.racks import in_rack, refusal_of_racks
from rafka.core.metadata.configs.topic_bounds import bounded_default, refusal_of_count
from rafka.core.metadata.configs.topic_configs import checked
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.nodes.directories import directory_for_new
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.metadata.tenants.limits import reserve_partitions
from rafka.core.metadata.topics.kinds import refusal_of_combination
from rafka.core.metadata.topics.names import BROKERS_TOPICS, CLUSTER_METADATA, unified, wrong_with
from rafka.core.metadata.topics.placement import place
from rafka.core.shape import evolve, value
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.partition_record import PartitionRecord
from rafka.core.stored.topic_record import TopicRecord
from rafka.core.tenant.names import owned_topic_id, prefix_of, tenant_id
from rafka.core.types import ReplicaIds, Uuid

PARTITIONS_MAX = 10_000
"""How many partitions one request may create."""
USE_DEFAULT = -1
SAFE_REPLICAS: Final = 3
SAFE_MIN_ISR: Final = "2"
"""With these, an acknowledged record is on two disks, and writes go on while one broker is down."""


@value
class TopicPlan:
    """A validated topic that is about to be created."""

    topic: TopicImage
    configs: Mapping[str, str]
    """The topic's overrides, in canonical form."""
    marks: tuple[Message, ...] = ()
    """Further records that belong to the topic, such as the origin of a fork."""

    def records(self) -> list[Message]:
        """Return its records: the topic, its settings, its partitions."""
        topic = self.topic
        records: list[Message] = [TopicRecord(name=topic.name, topic_id=topic.topic_id)]
        records += (
            ConfigRecord(resource_type=TOPIC, resource_name=topic.name, name=name, value=self.configs[name])
            for name in TOPIC_SETTINGS
            if name in self.configs
        )
        records += self.marks
        records += (partition_record(topic.topic_id, partition) for partition in topic.partitions)
        return records


def plan_topic(wanted: CreatableTopic, context: ControllerContext) -> TopicPlan | Refusal:
    """Check one topic of a CreateTopics, and plan it."""
    refusal = refusal_of_name(wanted.name, context.image) or _refusal_of_case(wanted.name, context)
    if refusal is not None:
        return refusal
    nulls = [config.name for config in wanted.configs if config.value is None]
    if nulls:
        return Refusal(
            ErrorCode.INVALID_CONFIG, f"Null value not supported for topic configs: {','.join(nulls)}"
        )
    requested = {config.name: config.value for config in wanted.configs if config.value is not None}
    marks: tuple[Message, ...] = ()
    # Origins are the topics that this topic's data is derived from. It inherits their encryption key.
    if wanted.origins:
        from rafka.core.metadata.topics.origins import inherited_settings, origin_records

        marks = tuple(origin_records(wanted, context.image))
        requested = {**inherited_settings(wanted, context.image), **requested}
    configs = checked(wanted.name, requested, context)
    if isinstance(configs, Refusal):
        return configs
    assigned_counts = (len(assignment.broker_ids) for assignment in wanted.assignments)
    is_replicated = max([wanted.replication_factor, *assigned_counts]) > 1
    # A diskless topic, whose records the object store keeps, has only one replica.
    if is_replicated and (refusal := refusal_of_combination(kinds_in(configs), TopicOperation.ADD_REPLICA)):
        return refusal
    if is_diskless(configs) and not wanted.assignments and wanted.replication_factor == USE_DEFAULT:
        wanted = replaced(wanted, replication_factor=1)
    placed = _manual(wanted, context.image) if wanted.assignments else _automatic(wanted, context)
    if isinstance(placed, Refusal):
        return placed
    if not wanted.assignments and wanted.replication_factor == USE_DEFAULT:
        configs = default_durability(wanted.name, len(placed[0]), context) | configs
    # Registries and connectors keep their state in one compacted partition, so the minimum count does not apply.
    is_state = len(placed) == 1 and "compact" in configs.get("cleanup.policy", "")
    # An operator may bound the numbers of partitions and replicas, and a tenant's partitions are limited in total.
    if refusal := (
        (None if is_state else refusal_of_count(wanted.name, PARTITIONS, len(placed), context.image))
        or refusal_of_count(wanted.name, REPLICAS, len(placed[0]), context.image)
        or refusal_of_racks(placed, configs, context.image)
        or reserve_partitions(wanted.name, len(placed), context)
    ):
        return refusal
    partitions = new_partitions(0, placed, configs, context)
    # A topic that is restored from a backup with its offsets continues the original's leader epochs and ids.
    if (restore := restore_mark_in(configs.get(RESTORE_MARK))) and restore.keeps_offsets:
        from rafka.core.metadata.topics.restores import continued_history

        partitions = [evolve(partition, leader_epoch=restore.first_epoch) for partition in partitions]
        marks += continued_history(wanted.name, restore, context.image)
    if context.ignores_case:
        context.topic_spellings[wanted.name.lower()] = wanted.name
    return TopicPlan(TopicImage(wanted.name, _new_topic_id(wanted.name, context), partitions), configs, marks)


def refusal_of_name(name: str, image: Image) -> Refusal | None:
    """Refuse a topic name that is taken, invalid or colliding."""
    if name in image.topics:
        return Refusal(ErrorCode.TOPIC_ALREADY_EXISTS, f"Topic '{name}' already exists.")
    problem = wrong_with(name)
    if problem is not None:
        return Refusal(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
    # As in Kafka, names collide if they differ only in "." and "_".
    key = unified(name)
    if key is not None and key in image.colliding:
        return _collides(name, image.colliding[key][0])
    return None


def _refusal_of_case(name: str, context: ControllerContext) -> Refusal | None:
    """Refuse a name that would share its directories with another topic, on a disk that ignores case."""
    if not context.ignores_case:
        return None
    spellings = context.topic_spellings
    if not spellings:
        spellings.update(
            (known.lower(), known) for known in (CLUSTER_METADATA, *BROKERS_TOPICS, *context.image.topics)
        )
    other = spellings.get(name.lower(), name)
    return None if other == name else _collides(name, f"{other}, because the broker's disk ignores case")


def check_collision(planned: dict[str, str], plan: TopicPlan | Refusal) -> TopicPlan | Refusal:
    """Refuse a plan whose name collides with that of another topic of the same request.

    `planned` has the request's earlier names, keyed by their `unified` form. The plan's name is added to it.
    """
    key = unified(plan.topic.name) if isinstance(plan, TopicPlan) else None
    if key is None or isinstance(plan, Refusal):
        return plan
    name = plan.topic.name
    first = planned.setdefault(key, name)
    return plan if first == name else _collides(name, first)


def _collides(name: str, other: str) -> Refusal:
    return Refusal(ErrorCode.INVALID_TOPIC_EXCEPTION, f"Topic '{name}' collides with existing topic: {other}")


def refusal_of_replicas(
    replicas: Sequence[int], expected: int | None, image: Image, kept: Sequence[int] = ()
) -> Refusal | None:
    """Validate a partition's manual replica assignment.

    `expected` is the replication factor of the other partitions. `kept` has the current replicas, which may stay
    even on a cordoned or unregistered broker.
    """
    seen: list[int] = sorted(replicas)
    if not seen:
        return _bad_assignment("The manual partition assignment includes an empty replica list.")
    for rank, node_id in enumerate(seen):
        if node_id not in image.brokers and node_id not in kept:
            return _bad_assignment(
                f"The manual partition assignment includes broker {node_id}, but no such broker is registered."
            )
        if image.is_cordoned(node_id) and node_id not in kept:
            return _bad_assignment(
                f"The manual partition assignment includes broker {node_id}, but all its log directories are "
                "cordoned."
            )
        if rank and seen[rank - 1] == node_id:
            return _bad_assignment(
                f"The manual partition assignment includes the broker {node_id} more than once."
            )
    if expected is not None and len(seen) != expected:
        return _bad_assignment(
            f"The manual partition assignment includes a partition with {len(seen)} replica(s), but this is not "
            f"consistent with previous partitions, which have {expected} replica(s)."
        )
    return None


def alive_of(replicas: Sequence[int], image: Image) -> ReplicaIds:
    """Return the replicas on active brokers: neither fenced nor shutting down."""
    return tuple(r for r in replicas if r in image.brokers and image.brokers[r].is_active)


def new_partitions(
    first: int, placed: Sequence[ReplicaIds], own: Mapping[str, str], context: ControllerContext
) -> list[PartitionImage]:
    """Return new partitions, numbered from `first`, for a topic with the overrides `own`.

    The active replicas form the ISR. The first of them leads, or the first that is in preferred.leader.rack.
    """
    image, distinct = context.image, dict.fromkeys(placed)
    isrs = {replicas: alive_of(replicas, image) for replicas in distinct}
    assert all(isrs.values()), "the caller has checked that a replica is active"
    rack = topic_value(TOPIC_SETTINGS[LEADER_RACK], own, image.layers())[0]
    directories = {
        replicas: tuple(directory_for_new(image.brokers.get(node_id)) for node_id in replicas)
        for replicas in distinct
    }
    return [
        PartitionImage(
            index=index,
            replicas=replicas,
            isr=isrs[replicas],
            removing_replicas=(),
            adding_replicas=(),
            leader=(in_rack(isrs[replicas], rack, image) or isrs[replicas])[0],
            leader_epoch=0,
            partition_epoch=0,
            directories=directories[replicas],
        )
        for index, replicas in enumerate(placed, first)
    ]


def partition_record(topic_id: Uuid, partition: PartitionImage) -> PartitionRecord:
    """Return the record that creates the partition."""
    return PartitionRecord(
        partition_id=partition.index,
        topic_id=topic_id,
        replicas=list(partition.replicas),
        isr=list(partition.isr),
        leader=partition.leader,
        leader_epoch=partition.leader_epoch,
        partition_epoch=partition.partition_epoch,
        directories=list(partition.directories),
    )


def _automatic(wanted: CreatableTopic, context: ControllerContext) -> list[ReplicaIds] | Refusal:
    factor, count = wanted.replication_factor, wanted.num_partitions
    if factor < USE_DEFAULT or factor == 0:
        return Refusal(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            "Replication factor must be larger than 0, or -1 to use the default value.",
        )
    if count < USE_DEFAULT or count == 0:
        return Refusal(
            ErrorCode.INVALID_PARTITIONS, "Number of partitions was set to an invalid non-positive value."
        )
    factor = default_factor(wanted.name, context) if factor == USE_DEFAULT else factor
    placed = place(partition_count(wanted, context), factor, context.image, context.entropy)
    if isinstance(placed, Refusal):
        return Refusal(placed.code, f"Unable to replicate the partition {factor} time(s): {placed.message}")
    return placed


def partition_count(wanted: CreatableTopic, context: ControllerContext) -> int:
    """Return how many partitions a topic of a request would have."""
    if wanted.assignments:
        return len(wanted.assignments)
    return (
        default_count(wanted.name, context) if wanted.num_partitions == USE_DEFAULT else wanted.num_partitions
    )


def default_count(name: str, context: ControllerContext) -> int:
    """Return the number of partitions of a topic whose client names none."""
    return bounded_default(name, PARTITIONS, context.settings.num_partitions, context.image)


def default_factor(name: str, context: ControllerContext) -> int:
    """Return the replication factor of a topic whose client names none."""
    factor = context.settings.default_replication_factor
    if DEFAULT_REPLICAS not in context.settings.given:
        factor = unset_factor(context)
    return bounded_default(name, REPLICAS, factor, context.image)


def unset_factor(context: ControllerContext) -> int:
    """Return the default of default.replication.factor. Brokers count even if they are down, or still awaited."""
    image, settings = context.image, context.settings
    count = len(image.brokers)
    if BROKER in settings.membership.roles:
        # The other voters are probably brokers too, unless the offsets topic is set up for fewer.
        count = max(count, min(len(context.voters), settings.offsets_topic_replication_factor))
    return max(1, min(SAFE_REPLICAS, count - sum(map(image.is_cordoned, image.brokers))))


def default_durability(name: str, factor: int, context: ControllerContext) -> dict[str, str]:
    """Return the settings that go with a replication factor that neither a client nor the operator has chosen."""
    given = context.settings.given
    if factor < SAFE_REPLICAS or DEFAULT_REPLICAS in given or MIN_ISR in given:
        return {}
    # A cluster stores its minimum when it is formed, so a stored 1 does not show that anybody has chosen it.
    if topic_value(TOPIC_SETTINGS[MIN_ISR], {}, context.image.layers())[0] != "1":
        return {}
    settings = {MIN_ISR: SAFE_MIN_ISR}
    return {} if isinstance(checked(name, settings, context), Refusal) else settings


def _manual(wanted: CreatableTopic, image: Image) -> list[ReplicaIds] | Refusal:
    for field, number in (
        ("replication factor", wanted.replication_factor),
        ("numPartitions", wanted.num_partitions),
    ):
        if number != USE_DEFAULT:
            return Refusal(
                ErrorCode.INVALID_REQUEST,
                f"A manual partition assignment was specified, but {field} was not set to -1.",
            )
    placed: dict[int, ReplicaIds] = {}
    for assignment in wanted.assignments:
        refusal = _refusal_of_assignment(assignment, placed, image)
        if refusal is not None:
            return refusal
        placed[assignment.partition_index] = tuple(assignment.broker_ids)
    if any(index not in placed for index in range(len(placed))):
        return _bad_assignment("partitions should be a consecutive 0-based integer sequence")
    return [placed[index] for index in range(len(placed))]


def _refusal_of_assignment(
    assignment: CreatableReplicaAssignment, placed: Mapping[int, ReplicaIds], image: Image
) -> Refusal | None:
    index = assignment.partition_index
    if index in placed:
        return _bad_assignment(f"Found multiple manual partition assignments for partition {index}")
    expected = next((len(replicas) for replicas in placed.values()), None)
    refusal = refusal_of_replicas(assignment.broker_ids, expected, image)
    return refusal or refusal_of_fenced(assignment.broker_ids, index, image)


def refusal_of_fenced(replicas: Sequence[int], index: int, image: Image) -> Refusal | None:
    """Refuse an assignment without an active broker to lead it."""
    if alive_of(replicas, image):
        return None
    return _bad_assignment(
        f"All brokers specified in the manual partition assignment for partition {index} are fenced or in "
        "controlled shutdown."
    )


def _bad_assignment(message: str) -> Refusal:
    return Refusal(ErrorCode.INVALID_REPLICA_ASSIGNMENT, message)


def _new_topic_id(name: str, context: ControllerContext) -> Uuid:
    """Draw an id as Kafka does: a random UUID (version 4), never one that is taken. A tenant's is marked."""
    while True:
        drawn = bytearray(context.entropy.bytes(16))
        drawn[6] = drawn[6] & 0x0F | 0x40  # the version
        drawn[8] = drawn[8] & 0x3F | 0x80  # the variant
        topic_id = Uuid(bytes(drawn))
        if prefix := prefix_of(name):
            topic_id = owned_topic_id(topic_id, tenant_id(prefix))
        if topic_id not in context.image.topics_by_id:
            return topic_id
