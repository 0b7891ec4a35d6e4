"""The Metadata request: describes brokers, topics, partitions and their leaders.

A request for a missing topic may create it. The response then waits for the records to be committed, and shows the
new topic.

Rafka's own clients can ask for two more things. `with_history` adds the ids that a mirrored topic has had in other
clusters, and the leader epochs of its failovers. `with_protections` adds a topic's *origins*, the topics that its
data is derived from, its cleanup policy, and whether it is encrypted or preserved by a legal hold.

Source: `KafkaApis.handleTopicMetadataRequest` and `KRaftMetadataCache` of Kafka 4.4; KIP-516 (topic ids).
"""

from collections.abc import Hashable
from typing import Final

from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.metadata_response import (
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from rafka.core.config.resolve import topic_defaults
from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.core.config.topic import MIRROR_STATE, STOPPED, is_preserved
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.authorized_operations import ON_CLUSTER, ON_TOPIC
from rafka.core.metadata.decision import INT32_MIN, ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.image import NO_LEADER, Image, TopicImage
from rafka.core.metadata.nodes.addresses import addresses, controller_id, endpoint_of
from rafka.core.metadata.nodes.directories import is_online
from rafka.core.metadata.partition_image import PartitionImage
from rafka.core.metadata.topics.auto_creation import absent, plan_automatic
from rafka.core.metadata.topics.creation import PARTITIONS_MAX, TopicPlan, check_collision
from rafka.core.metadata.topics.histories import earlier_ids, failover_epoch
from rafka.core.metadata.topics.names import is_internal
from rafka.core.types import ZERO_UUID, Uuid

LISTENERS_FROM: Final = 6
"""The first Metadata version whose clients understand LISTENER_NOT_FOUND."""

_Firsts = dict[Hashable, MetadataResponsePartition]
"""A cache for one response: the first described partition for each combination of leader, replicas, ISR and
directories.

Later partitions with the same combination share its lists.
"""


def metadata(request: MetadataRequest, context: ControllerContext) -> ControllerResult:
    """Answer a Metadata."""
    records: list[Message] = []
    topics = _chosen(request, context, records)
    if request.include_topic_authorized_operations:
        for topic in topics:
            if topic.error_code == ErrorCode.NONE:
                topic.topic_authorized_operations = ON_TOPIC
    if request.with_history:
        for topic in topics:
            if topic.name and topic.error_code == ErrorCode.NONE:
                topic.earlier_ids = earlier_ids(context.image, topic.name)
                topic.failover_epoch = failover_epoch(context.image, topic.name)
                _add_mirror_history(topic, context.image)
                topic.is_mirrored = context.image.own_config(topic.name).get(MIRROR_STATE, STOPPED) != STOPPED
    if request.with_protections:
        _add_protections(topics, context.image)
    brokers = [
        MetadataResponseBroker(node_id=node.node_id, host=node.host, port=node.port, rack=node.rack)
        for node in addresses(context)
    ]
    response = MetadataResponse(
        brokers=brokers,
        cluster_id=context.cluster_id,
        controller_id=controller_id(context),
        topics=topics,
        cluster_authorized_operations=(
            ON_CLUSTER if request.include_cluster_authorized_operations else INT32_MIN
        ),
    )
    return ControllerResult(response, records)


def asks_for_all(request: MetadataRequest, version: int) -> bool:
    """Whether a request asks for all topics."""
    return request.topics is None or (not request.topics and version == 0)


def _chosen(
    request: MetadataRequest, context: ControllerContext, records: list[Message]
) -> list[MetadataResponseTopic]:
    """Return the requested topics, and add the records of automatically created topics to `records`."""
    topics = request.topics or []
    firsts: _Firsts = {}
    if asks_for_all(request, context.version):
        prefix = context.client.tenant
        existing = context.image.topics.values()
        return [_known(topic, context, firsts) for topic in existing if topic.name.startswith(prefix)]
    if 10 <= context.version < 12 and any(t.name is None or t.topic_id != ZERO_UUID for t in topics):
        return [_unusable(topic) for topic in topics]
    ids = dict.fromkeys([topic.topic_id for topic in topics if topic.topic_id != ZERO_UUID])
    if ids:  # names are then ignored
        return [_by_id(topic_id, context, firsts) for topic_id in ids]
    may_create = request.allow_auto_topic_creation and context.settings.auto_create_topics_enable
    planned: dict[str, str] = {}
    return [
        _known(context.image.topics[name], context, firsts)
        if name in context.image.topics
        else _missing(name, context, records if may_create else None, planned)
        for name in dict.fromkeys([topic.name for topic in topics])
    ]


def _by_id(topic_id: Uuid, context: ControllerContext, firsts: _Firsts) -> MetadataResponseTopic:
    topic = context.image.topic_by_id(topic_id)
    if topic is not None:
        return _known(topic, context, firsts)
    return MetadataResponseTopic(
        error_code=ErrorCode.UNKNOWN_TOPIC_ID, name=None if context.version >= 12 else "", topic_id=topic_id
    )


def _missing(
    name: str | None, context: ControllerContext, records: list[Message] | None, planned: dict[str, str]
) -> MetadataResponseTopic:
    """Describe a missing topic, and create it if `records` is given.

    A name of None is invalid, but clients send it. `creation.check_collision` explains `planned`.
    """
    if name is None:
        return MetadataResponseTopic(error_code=ErrorCode.UNKNOWN_TOPIC_ID, name=None)
    plan: TopicPlan | Refusal = absent(name)
    if records is not None and len(records) < PARTITIONS_MAX:
        plan = check_collision(planned, plan_automatic(name, context))
    if isinstance(plan, TopicPlan) and records is not None:
        records += plan.records()
        return _known(plan.topic, context, {})
    assert isinstance(plan, Refusal)
    return MetadataResponseTopic(error_code=plan.code, name=name, is_internal=is_internal(name))


def _unusable(topic: MetadataRequestTopic) -> MetadataResponseTopic:
    """Refuse a topic in versions 10 and 11, which can encode null names and topic ids but support neither."""
    return MetadataResponseTopic(
        error_code=ErrorCode.INVALID_REQUEST, name=topic.name or "", topic_id=topic.topic_id
    )


def _known(topic: TopicImage, context: ControllerContext, firsts: _Firsts) -> MetadataResponseTopic:
    """Describe an existing topic.

    Partitions are left out for a session of Rafka's native protocol, which reads the leaders from the image itself.
    """
    described = []
    for partition in () if context.client.listener.is_native else topic.partitions:
        state = partition.leader, partition.replicas, partition.isr, partition.directories
        if (alike := firsts.get(state)) is None:
            described.append(firsts.setdefault(state, _partition(partition, context)))
            continue
        described.append(
            MetadataResponsePartition(
                error_code=alike.error_code,
                partition_index=partition.index,
                leader_id=alike.leader_id,
                leader_epoch=partition.leader_epoch,
                replica_nodes=alike.replica_nodes,
                isr_nodes=alike.isr_nodes,
                offline_replicas=alike.offline_replicas,
            )
        )
    return MetadataResponseTopic(
        name=topic.name, topic_id=topic.topic_id, is_internal=is_internal(topic.name), partitions=described
    )


def _partition(partition: PartitionImage, context: ControllerContext) -> MetadataResponsePartition:
    leader, error = partition.leader, ErrorCode.NONE
    replicas, isr = list(partition.replicas), list(partition.isr)
    if context.version == 0:  # these clients expect every replica in the broker list
        replicas = [node_id for node_id in replicas if is_advertised(node_id, context)]
        isr = [node_id for node_id in isr if is_advertised(node_id, context)]
        if len(replicas) < len(partition.replicas):
            error = ErrorCode.REPLICA_NOT_AVAILABLE
    if not is_advertised(leader, context):
        is_elsewhere = _is_alive(leader, context) and context.version >= LISTENERS_FROM
        error = ErrorCode.LISTENER_NOT_FOUND if is_elsewhere else ErrorCode.LEADER_NOT_AVAILABLE
        leader = NO_LEADER
    return MetadataResponsePartition(
        error_code=error,
        partition_index=partition.index,
        leader_id=leader,
        leader_epoch=partition.leader_epoch,
        replica_nodes=replicas,
        isr_nodes=isr,
        offline_replicas=offline_replicas(partition, context),
    )


def _is_alive(node_id: int, context: ControllerContext) -> bool:
    broker = context.image.brokers.get(node_id)
    return broker is not None and not broker.fenced


def is_advertised(node_id: int, context: ControllerContext) -> bool:
    """Whether a broker is advertised to the client: it is unfenced and has the client's listener."""
    broker = context.image.brokers.get(node_id)
    if broker is None or broker.fenced:
        return False
    return node_id == context.node_id or endpoint_of(broker, context) is not None


def offline_replicas(partition: PartitionImage, context: ControllerContext) -> list[int]:
    """Return the replicas whose broker is not advertised or whose directory has failed."""
    brokers = context.image.brokers
    return [
        replica
        for replica in partition.replicas
        if not is_advertised(replica, context)
        or not is_online(partition.directory_of(replica), brokers[replica])
    ]


def _add_protections(topics: list[MetadataResponseTopic], image: Image) -> None:
    from rafka.core.metadata.topics.origins import origins_of

    default_policy, _ = topic_defaults(image.layers())["cleanup.policy"]
    for topic in topics:
        if topic.name and topic.error_code == ErrorCode.NONE:
            overrides = image.own_config(topic.name)
            topic.origins = origins_of(image, topic.name)
            topic.is_encrypted = bool(overrides.get(ENCRYPTION_KEY))
            topic.is_preserved = is_preserved(overrides)
            # An empty policy neither deletes nor compacts, but an empty field would mean that it is not reported.
            topic.cleanup_policy = overrides.get("cleanup.policy", default_policy) or "none"


def _add_mirror_history(topic: MetadataResponseTopic, image: Image) -> None:
    """Describe a topic's promotions and undone failovers. An idle broker does not import the mirrors."""
    from rafka.core.metadata.mirrors.discards import discarded_epochs
    from rafka.core.metadata.mirrors.promotions import frozen_for, promotion_epoch

    name = topic.name or ""
    topic.promotion_epoch = promotion_epoch(image, name)
    topic.frozen_for = frozen_for(image, name)
    if undone := discarded_epochs(image, name, 0):
        topic.first_undone_epoch = undone[0].first_epoch
