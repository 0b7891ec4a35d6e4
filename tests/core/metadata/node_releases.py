"""The features that nodes of each release advertise, and the requests that register such nodes."""

from rafka.core.api.broker_registration_request import Feature
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.metadata.features import RELEASE_FEATURE
from rafka.core.stored.register_controller_record import ControllerFeature, RegisterControllerRecord
from rafka.core.tenant.image import TENANT
from tests.core.node.topic_steps import alter

FIRST = {"metadata.version": (25, 33), "eligible.leader.replicas.version": (0, 1), "kraft.version": (0, 1)}
SECOND = FIRST | {
    "transaction.version": (0, 2),
    "group.version": (0, 1),
    "share.version": (0, 2),
    "streams.version": (0, 1),
}
KAFKA = SECOND | {"metadata.version": (7, 33)}
PREVIOUS = SECOND | {RELEASE_FEATURE: (0, 500)}
TOO_OLD = {100: FIRST, 101: SECOND} | {one: SECOND | {RELEASE_FEATURE: (0, one)} for one in (200, 300, 400)}
"""What Apache Kafka 4.4, the previous release and those before it register."""
SWITCHES = {
    "tenants": ("alpha", TENANT, "id", "new"),
    "receipts": ("t", TOPIC, "receipts", "on"),
    "schema checks": ("t", TOPIC, "confluent.key.schema.validation", "true"),
    "encryption": ("t", TOPIC, "encryption.key", "k"),
    "bounds": ("", BROKER, "topic.floors", "partitions:1"),
    "legal holds": ("t", TOPIC, "legal.hold", "no-erasure"),
    "retry backoffs": ("workers", 32, "share.retry.backoff.ms", "1000"),
}
"""The setting that switches a capability on."""


def pass_for_kafka(registration):
    """Make a registration in one node's image look like Apache Kafka's."""
    registration.features.clear()
    registration.features.update(KAFKA)


def register(cluster, node_id, features):
    listed = [
        Feature(name=name, min_supported_version=low, max_supported_version=high)
        for name, (low, high) in features.items()
    ]
    return cluster.register(node_id, features=listed).error_code


def add_controller(cluster, node_id, features):
    listed = [
        ControllerFeature(name=name, min_supported_version=low, max_supported_version=high)
        for name, (low, high) in features.items()
    ]
    cluster.image.apply(RegisterControllerRecord(controller_id=node_id, features=listed))


def switch(cluster, feature, *, on=True):
    name, kind, setting, text = SWITCHES[feature]
    return alter(cluster, name, kind, **{setting: text if on else None})
