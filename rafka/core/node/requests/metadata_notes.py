"""The log lines about a decision of the controller: changes of topics, settings, leaders and in-sync replicas.

The lines are derived from the decision's records, so no way of making a change can be forgotten. They are built while
the image still has the old state, and logged once the records are committed. Only the active controller logs them.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from rafka.core.api import APIS
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.resource_types import BROKER, CLIENT_METRICS, GROUP, TOPIC
from rafka.core.config.security.secret import HIDDEN
from rafka.core.events import Requested
from rafka.core.grouping import grouped
from rafka.core.message import Message
from rafka.core.metadata.image import FENCE, UNCHANGED_LEADER, UNFENCE, Image
from rafka.core.note_limit import LimitedNote
from rafka.core.stored.broker_registration_change_record import BrokerRegistrationChangeRecord
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.core.stored.partition_record import PartitionRecord
from rafka.core.stored.remove_topic_record import RemoveTopicRecord
from rafka.core.stored.topic_record import TopicRecord
from rafka.core.tenant.image import TENANT
from rafka.core.types import uuid_text

_RESOURCE_KINDS: Final = {
    TOPIC: "topic",
    BROKER: "broker",
    GROUP: "group",
    CLIENT_METRICS: "subscription",
    TENANT: "tenant",
}
_AUTOMATIC_APIS: Final = ("Metadata", "FindCoordinator")
"""The requests that create a missing topic as a side effect."""
_CONFIG_APIS: Final = ("AlterConfigs", "IncrementalAlterConfigs")
_PARTITION_REASONS: Final = {
    "AlterPartition": "the leader reported that a replica has fallen behind or caught up",
    "AlterPartitionReassignments": "a reassignment",
    "AssignReplicasToDirs": "a replica went offline or came back",
    "BrokerHeartbeat": "a broker reported the state of its logs",
    "BrokerRegistration": "a broker restarted",
    "ElectLeaders": "an election was requested",
    "UnregisterBroker": "a broker was unregistered",
    "": "the controller's periodic check for preferred leaders, missing leaders and lost brokers",
}
"""Why leaders or in-sync replicas change, by the request, unless the decision changes the state of a broker."""


class MetadataNotes:
    """Describes the records of one decision. `request` is None if the controller has decided on its own."""

    def __init__(
        self, image: Image, records: Sequence[Message], request: tuple[Requested, ClientIdentity] | None
    ) -> None:
        self._image = image
        self._records: dict[type, list[Any]] = grouped((type(record), record) for record in records)
        self._api = ""
        self._source = "controller"
        self._author: dict[str, object] = {"by": "controller"}
        if request is not None:
            event, client = request
            self._api = APIS[event.api_key].name
            self._source = client.log_source
            self._author = client.log_fields()

    def build(self) -> list[LimitedNote]:
        """Return the lines."""
        return [*self._created(), *self._deleted(), *self._settings(), *self._partition_changes()]

    def _of(self, record_class: type) -> list[Any]:
        return self._records.get(record_class, [])

    def _authored(self, name: str, fields: dict[str, object]) -> LimitedNote:
        return LimitedNote(name, self._source, fields | self._author)

    def _created(self) -> Iterator[LimitedNote]:
        """Describe the new topics, and the new partitions of existing topics."""
        new_names = {record.topic_id: record.name for record in self._of(TopicRecord)}
        partitions_by_topic = grouped((record.topic_id, record) for record in self._of(PartitionRecord))
        for topic_id, partitions in partitions_by_topic.items():
            count = partitions[-1].partition_id + 1
            if topic_id in new_names:
                fields = {
                    "topic": new_names[topic_id],
                    "id": uuid_text(topic_id),
                    "partitions": count,
                    "replicas": len(partitions[0].replicas),
                    "automatic": self._api in _AUTOMATIC_APIS,
                }
                yield self._authored("topic created", fields)
            elif (topic := self._image.topic_by_id(topic_id)) is not None and count > len(topic.partitions):
                fields = {"topic": topic.name, "from": len(topic.partitions), "to": count}
                yield self._authored("topic grown", fields)

    def _deleted(self) -> Iterator[LimitedNote]:
        for record in self._of(RemoveTopicRecord):
            if (topic := self._image.topic_by_id(record.topic_id)) is not None:
                yield self._authored("topic deleted", {"topic": topic.name, "id": uuid_text(topic.topic_id)})

    def _settings(self) -> Iterator[LimitedNote]:
        """Describe the changed settings. A value is shown only if it is known to be no secret."""
        if not self._of(ConfigRecord):
            return
        from rafka.core.node.routing.summary import PUBLIC_SETTINGS

        configs = self._image.configs()
        for record in self._of(ConfigRecord):
            is_public = record.name in PUBLIC_SETTINGS
            # The controller also keeps its own bookkeeping in ConfigRecords, under names that no table lists.
            if record.resource_type not in _RESOURCE_KINDS or not (is_public or self._api in _CONFIG_APIS):
                continue
            old_value = configs[record.resource_type].get(record.resource_name, {}).get(record.name)
            fields: dict[str, object] = {
                _RESOURCE_KINDS[record.resource_type]: record.resource_name or "all",
                "setting": record.name,
                "from": _shown(old_value, is_public=is_public),
                "to": _shown(record.value, is_public=is_public),
            }
            yield self._authored("setting changed", fields)

    def _partition_changes(self) -> Iterator[LimitedNote]:
        """Describe changes of leaders and in-sync replicas. A topic's partitions with the same change share a line."""
        indexes_by_change: dict[tuple[str, str, int, int, tuple[int, ...], tuple[int, ...]], list[int]] = {}
        for record in self._of(PartitionChangeRecord):
            topic = self._image.topic_by_id(record.topic_id)
            if topic is None or record.partition_id >= len(topic.partitions):
                continue
            old = topic.partitions[record.partition_id]
            leader = old.leader if record.leader == UNCHANGED_LEADER else record.leader
            isr = old.isr if record.isr is None else record.isr
            if leader != old.leader or set(isr) != set(old.isr):
                name = "in-sync replicas changed" if leader == old.leader else "leader changed"
                change = (name, topic.name, old.leader, leader, tuple(old.isr), tuple(isr))
                indexes_by_change.setdefault(change, []).append(record.partition_id)
        reason = self._partition_reason()
        for (name, topic_name, old_leader, leader, old_isr, new_isr), indexes in indexes_by_change.items():
            fields: dict[str, object] = {
                "topic": topic_name,
                "partitions": _listed(indexes),
                "leader": leader if leader == old_leader else f"{old_leader}->{leader}",
                "isr": f"{_listed(old_isr)}->{_listed(new_isr)}",
                "reason": reason,
            }
            if self._api in ("ElectLeaders", "AlterPartitionReassignments", "UnregisterBroker"):
                fields |= self._author
            yield LimitedNote(name, topic_name, fields)

    def _partition_reason(self) -> str:
        for record in self._of(BrokerRegistrationChangeRecord):
            if record.fenced == FENCE:
                why = "has stopped" if self._api else "no longer answers"
                return f"broker {record.broker_id} {why}, and is fenced"
            if record.fenced == UNFENCE:
                return f"broker {record.broker_id} is back"
            if record.in_controlled_shutdown:
                return f"broker {record.broker_id} is shutting down"
        return _PARTITION_REASONS.get(self._api, f"a request {self._api}")


def _shown(setting_value: str | None, *, is_public: bool) -> str:
    if setting_value is None:
        return "(default)"
    return setting_value if is_public else HIDDEN


def _listed(numbers: Sequence[int]) -> str:
    return ",".join(map(str, numbers)) or "none"
