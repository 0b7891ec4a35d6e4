"""A capability and a node that lacks it exclude each other, whichever comes first."""

import pytest

from rafka.core.api.incremental_alter_configs_request import (
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.api.unregister_broker_request import UnregisterBrokerRequest
from rafka.core.api_rules import API_KEYS
from rafka.core.config.settings import Settings
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.metadata import capabilities
from rafka.core.metadata.capabilities import CAPABILITIES, Capability, forwarding_refusal
from rafka.core.metadata.configs.encryption import registered_features
from rafka.core.metadata.configs.protections import protection_gaps
from rafka.core.metadata.features import ADVERTISED_FEATURES, STORE_FEATURE
from rafka.core.tenant.image import TENANT
from tests.core.metadata.cluster import ControllerWithBrokers
from tests.core.metadata.node_releases import KAFKA, PREVIOUS, SWITCHES, add_controller, register, switch
from tests.core.node.topic_steps import alter

WITH_KEY = registered_features(Settings.from_pairs({"encryption.keys": f"k={'ab' * 32}"}))


@pytest.fixture
def cluster():
    cluster = ControllerWithBrokers()
    register(cluster, 1, WITH_KEY)
    cluster.heartbeat(1)
    cluster.topic("t", [1])
    return cluster


@pytest.mark.parametrize("node", [KAFKA, PREVIOUS], ids=["Kafka", "previous"])
@pytest.mark.parametrize("feature", SWITCHES)
def test_a_broker_without_a_capability_is_refused_in_both_directions(cluster, feature, node):
    is_able = node is PREVIOUS and feature != "encryption"
    assert register(cluster, 2, node) == 0
    if not is_able:
        assert switch(cluster, feature).startswith("Node 2 ")
        cluster.ask(UnregisterBrokerRequest(broker_id=2))
    assert switch(cluster, feature) is None
    assert register(cluster, 3, node) == (0 if is_able else ErrorCode.UNSUPPORTED_VERSION)
    assert register(cluster, 4, WITH_KEY) == 0
    if feature != "encryption":  # it cannot be turned off
        assert switch(cluster, feature, on=False) is None
        assert register(cluster, 5, node) == 0


@pytest.mark.parametrize("feature", SWITCHES)
def test_a_controller_without_a_capability_holds_it_up_or_is_reported(cluster, feature):
    add_controller(cluster, 7, KAFKA)
    assert switch(cluster, feature).startswith("Node 7 ")
    add_controller(cluster, 7, WITH_KEY)
    assert switch(cluster, feature) is None
    add_controller(cluster, 7, KAFKA)
    assert "ignored by node 7" in [one.values for one in protection_gaps(cluster.image, cluster.settings)]


def test_a_node_has_the_store_as_soon_as_its_broker_has_registered_with_it():
    cluster = ControllerWithBrokers()
    add_controller(cluster, 7, ADVERTISED_FEATURES)
    assert capabilities.node_without(capabilities.OBJECT_STORE, cluster.image) == 7
    register(cluster, 7, {**ADVERTISED_FEATURES, STORE_FEATURE: (0, 1)})
    assert capabilities.node_without(capabilities.OBJECT_STORE, cluster.image) is None


def test_a_new_topic_is_refused_too(cluster):
    register(cluster, 2, KAFKA)
    with pytest.raises(AssertionError, match="Node 2 runs a version that ignores checks of schema ids"):
        cluster.topic("new", [1], confluent_value_schema_validation="true")


def test_a_topic_that_has_a_capability_can_still_be_altered(cluster):
    switch(cluster, "receipts")
    add_controller(cluster, 7, KAFKA)
    assert alter(cluster, retention_ms="1000") is None


@pytest.mark.parametrize(
    ("node", "refused"), [(PREVIOUS, []), (KAFKA, ["RevokeUser", "IncrementalAlterConfigs"])]
)
def test_a_broker_answers_for_a_controller_that_would_not_understand(cluster, node, refused):
    add_controller(cluster, 7, node)
    tenant = IncrementalAlterConfigsRequest(resources=[AlterConfigsResource(resource_type=TENANT)])
    bodies = {"CreateAcls": None, "RevokeUser": None, "IncrementalAlterConfigs": tenant}
    requests = {name: Requested(1, 1, API_KEYS[name], 1, "", body) for name, body in bodies.items()}
    assert [name for name, one in requests.items() if forwarding_refusal(one, cluster.image, 7)] == refused


def test_every_row_is_in_the_table_and_this_version_has_it():
    assert [one for one in vars(capabilities).values() if isinstance(one, Capability)] == [
        *CAPABILITIES,
        capabilities.OWN_REQUESTS,
    ]
    assert [one for one in CAPABILITIES if not one.is_in(ADVERTISED_FEATURES)] == [
        capabilities.ENCRYPTION,
        capabilities.OBJECT_STORE,
    ]
