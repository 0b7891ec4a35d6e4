"""Builds a request of any API and version from its schema, with a chosen share of invalid fields.

A valid field takes its value from `_VALID`, or else the schema's default; an invalid one takes a boundary value, a
null, an odd name, or a repeated element. A new API needs no code here.

Requests only name the prober's own topics and group, and node ids that do not exist. A well-formed order to delete
the workload's data, remove a voter or start a far-off epoch would be obeyed, and is no fault of the broker.
"""

from collections.abc import Mapping
from typing import Any, Final

from rafka.core.api import Api
from rafka.core.message import Message
from rafka.core.message.field import Field, fields_of
from rafka.core.metadata.features import LEVEL_MAX, METADATA_FEATURE
from rafka.core.metadata.topics.names import CLUSTER_METADATA
from rafka.core.node.quorum.config import METADATA_TOPIC_ID
from rafka.core.record.builder import Record, build_batch
from rafka.core.types import ZERO_UUID
from rafka.sim.random_streams import RandomStream

NAME: Final = "probe"
"""The prober's topic and group."""
SCRATCH: Final = "probe-scratch"
"""The topic that it creates and deletes."""
WAIT_MS: Final = 100
LONGEST: Final = "x" * 32_767

_VALID: Final[dict[str, Any]] = {
    # By "Api.field", "Struct.field" or "field", in this order.
    **dict.fromkeys(("name", "topic", "resource_name", "Cursor.topic_name"), NAME),
    **dict.fromkeys(("group_id", "key", "protocol_type", "protocol_name", "host"), NAME),
    **dict.fromkeys(("client_software_name", "client_software_version"), NAME),
    **dict.fromkeys(("DescribeGroups.groups", "groups_names", "coordinator_keys"), (NAME,)),
    **dict.fromkeys(("topic_name", "FetchSnapshot.name"), CLUSTER_METADATA),
    **dict.fromkeys(("CreatableTopic.name", "DeleteTopics.name", "CreatePartitions.name"), SCRATCH),
    **dict.fromkeys(("CreatableTopicConfig.name", "AlterableConfig.name"), "retention.ms"),
    **dict.fromkeys(("DeleteTopics.topic_id", "Metadata.topic_id"), ZERO_UUID),
    **dict.fromkeys(("CreateTopics.assignments", "forgotten_topics_data", "resource_types"), ()),
    **dict.fromkeys(("states_filter", "types_filter", "state_filters"), ()),
    **dict.fromkeys(
        ("cluster_id", "transactional_id", "configuration_keys", "CreatePartitions.assignments"), None
    ),
    **dict.fromkeys(("num_partitions", "replication_factor"), 1),
    **dict.fromkeys(("replicas", "broker_ids"), (1,)),
    **dict.fromkeys(("active_tasks", "standby_tasks", "warmup_tasks", "source_topic_regex"), ()),
    **dict.fromkeys(("state_changelog_topics", "repartition_source_topics", "copartition_groups"), ()),
    **{
        f"StreamsGroup{api}.{field}": "streams"
        for api in ("Heartbeat", "TopologyDescriptionUpdate")
        for field in ("group_id", "member_id")
    },
    "StreamsGroupDescribe.group_ids": ("streams",),
    **{
        f"{kind}GroupHeartbeat.{field}": kind
        for kind in ("Consumer", "Share")
        for field in ("group_id", "member_id")
    },
    **{f"{kind}GroupDescribe.group_ids": (kind,) for kind in ("Consumer", "Share")},
    **{f"{verb}ShareGroupOffsets.group_id": "queue" for verb in ("Alter", "Describe", "Delete")},
    **{f"{verb}ShareGroupOffsets.topic_name": NAME for verb in ("Alter", "Describe", "Delete")},
    **{
        f"Share{verb}.{field}": "queue"
        for verb in ("Fetch", "Acknowledge")
        for field in ("group_id", "member_id")
    },
    **dict.fromkeys(("ConsumerGroupHeartbeat.topic_partitions", "acknowledgement_batches"), ()),
    **dict.fromkeys(("ShareAcknowledge.share_session_epoch", "max_records", "batch_size"), 1),
    **{f"{verb}ShareGroupState.leader_epoch": 0 for verb in ("Read", "Write")},
    "subscribed_topic_names": (NAME,),
    "transaction_timeout_ms": 1000,
    "Subtopology.source_topics": (NAME,),
    "PushTelemetry.client_instance_id": b"prober-instance!",
    "AlterReplicaLogDir.path": "/sim",
    "topic_names": (SCRATCH,),
    "count": 2,
    "deletions": (),
    "iterations": 4096,
    **dict.fromkeys(("salt", "salted_password"), b"probe"),
    "AlterUserScramCredentials.mechanism": 1,
    **{f"{verb}User.principal": f"User:{NAME}" for verb in ("Revoke", "Describe")},
    "value": "86400000",
    "resource_type": 2,
    "entity_type": "user",
    "entity_name": NAME,
    "OpData.key": "producer_byte_rate",
    "OpData.value": 1e12,
    "partition_max_bytes": 1000,
    "feature": METADATA_FEATURE,
    "max_version_level": LEVEL_MAX,
    "records": bytes(build_batch([Record(b"key", b"value")], timestamp=1)),
}
_CONFINED: Final[dict[str, tuple[int, ...]]] = {
    # Fields that must stay harmless or brief. The first value is the valid one.
    **dict.fromkeys(("broker_id", "controller_id", "leader_id"), (1000, -1)),
    **dict.fromkeys(
        ("timeout_ms", "max_wait_ms", "session_timeout_ms", "rebalance_timeout_ms"), (WAIT_MS, 0, -1)
    ),
    **dict.fromkeys(("replica_epoch", "leader_epoch", "current_leader_epoch"), (-1, 0, -2)),
    "replica_id": (-1, -2, 1000),
    "voter_id": (2000, -1),  # no replica id, so it never catches up and is never added
    "election_type": (0, -1, 7),  # never unclean
    "acks": (1, -1, 7),  # 0 has no response
}
_INVALID: Final[dict[str, tuple[object, ...]]] = {
    **{f"int{bits}": (-1, 0, 1, 2, 4, -(1 << bits - 1), (1 << bits - 1) - 1) for bits in (8, 16, 32, 64)},
    "uint16": (0, 65_535),
    "bool": (False, True),
    "float64": (-1.0, float("inf"), float("nan")),
    "string": ("", "..", "1", "a/\0é漢🐈", SCRATCH, CLUSTER_METADATA, LONGEST),
    "uuid": (ZERO_UUID, METADATA_TOPIC_ID, b"\xff" * 16),
    "bytes": (b"", b"\0", bytes(20), b"\xff" * 200),
    "records": (b"", bytes(61), _VALID["records"][:-1], _VALID["records"] * 2),
}


class RequestBuilder:
    """Builds requests of one API version.

    `known` holds valid values that the broker has assigned, by field name. `invalid_share` is the probability that
    a field gets an invalid value.
    """

    def __init__(
        self, api: Api, version: int, known: Mapping[str, object], chance: RandomStream, invalid_share: float
    ) -> None:
        self._api = api
        self._version = version
        self._valid = {**_VALID, **known}
        self._chance = chance
        self._invalid_share = invalid_share

    def build(self, cls: type[Message] | None = None) -> Message:
        """Return a request, or one of its structs."""
        cls = cls or self._api.request
        message = cls()
        for field in fields_of(cls, self._version):
            # With these tags of Rafka's, a DescribeProducers would not describe producers.
            if field.present and not field.name.startswith(("history_", "proof_")):
                is_invalid = self._chance.happens(self._invalid_share)
                content = self._invalid_value(field) if is_invalid else self._valid_value(field, message)
                setattr(message, field.name, content)
        return message

    def _valid_value(self, field: Field, owner: Message) -> object:
        if field.name in _CONFINED and f"{self._api.name}.{field.name}" not in _VALID:
            return _CONFINED[field.name][0]
        for key in (f"{self._api.name}.{field.name}", f"{type(owner).__name__}.{field.name}", field.name):
            if key in self._valid and (field.nullable or self._valid[key] is not None):
                content = self._valid[key]
                return list(content) if isinstance(content, tuple) else content
        if field.struct is not None:
            return [self.build(field.struct)] if field.is_array else self.build(field.struct)
        return [0] if field.kind == "[]int32" else getattr(owner, field.name)

    def _invalid_value(self, field: Field) -> object:
        if field.nullable and self._chance.happens(0.25):
            return None
        if not field.is_array:
            return self._invalid_element(field)
        elements = [self._invalid_element(field) for _ in range(self._chance.below(3))]
        return elements * self._chance.one_of(1, 2)  # perhaps with each element twice

    def _invalid_element(self, field: Field) -> object:
        if field.struct is not None:
            return self.build(field.struct)
        return self._chance.one_of(*_CONFINED.get(field.name) or _INVALID[field.kind.removeprefix("[]")])
