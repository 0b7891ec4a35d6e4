"""Feature levels: required support, upgrades, downgrades, and the effects of ELR."""

import pytest

from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.controller_registration_request import ControllerRegistrationRequest, Listener
from rafka.core.api.controller_registration_request import Feature as ControllerFeature
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.api.unregister_controller_request import UnregisterControllerRequest
from rafka.core.api.update_features_request import FeatureUpdateKey, UpdateFeaturesRequest
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.metadata.features import (
    COORDINATOR_LEVELS,
    ELR_FEATURE,
    GROUP_FEATURE,
    KRAFT_FEATURE,
    METADATA_FEATURE,
)
from rafka.core.metadata.partition_image import RECOVERED
from rafka.core.stored.config_record import ConfigRecord
from tests.core.metadata.cluster import CONTROLLER, ControllerWithBrokers
from tests.core.metadata.partition_requests import alter
from tests.core.metadata.world import NOW, StandaloneController

UPGRADE, SAFE, UNSAFE = 1, 2, 3


def update(cluster, *updates, version=2, **fields):
    keys = [
        FeatureUpdateKey(feature=name, max_version_level=level, upgrade_type=way)
        for name, level, way in updates
    ]
    response = cluster.ask(UpdateFeaturesRequest(feature_updates=keys, **fields), version)
    return response.error_code, response.error_message


def test_a_level_goes_up_when_all_nodes_support_it():
    cluster = ControllerWithBrokers([1, 2])
    assert update(cluster, (METADATA_FEATURE, 30, UPGRADE), (ELR_FEATURE, 1, UPGRADE)) == (0, None)
    assert cluster.image.features == {METADATA_FEATURE: 30, ELR_FEATURE: 1}


def test_validating_changes_nothing():
    cluster = ControllerWithBrokers([1])
    assert update(cluster, (METADATA_FEATURE, 30, UPGRADE), validate_only=True) == (0, None)
    assert cluster.image.features == {METADATA_FEATURE: 25}


@pytest.mark.parametrize("version", [0, 1])
def test_old_versions_name_every_feature_in_the_answer(version):
    cluster = ControllerWithBrokers([1])
    key = FeatureUpdateKey(feature=ELR_FEATURE, max_version_level=1)
    response = cluster.ask(UpdateFeaturesRequest(feature_updates=[key]), version)
    assert [(r.feature, r.error_code) for r in response.results] == [(ELR_FEATURE, 0)]


@pytest.mark.parametrize(
    ("name", "level", "way", "why"),
    [
        (METADATA_FEATURE, 34, UPGRADE, "Local controller 9 only supports versions 25-33"),
        (METADATA_FEATURE, 24, SAFE, "Local controller 9 only supports versions 25-33"),
        (METADATA_FEATURE, 25, UPGRADE, "without setting the upgrade type"),
        (METADATA_FEATURE, 33, SAFE, "Can't downgrade to a newer version."),
        (METADATA_FEATURE, 25, SAFE, "because it might delete metadata information."),
        (METADATA_FEATURE, 25, UNSAFE, "Unsafe metadata downgrade is not supported"),
        (ELR_FEATURE, 2, UPGRADE, "only supports versions 0-1"),
        (ELR_FEATURE, -1, UPGRADE, "cannot be less than 0"),
        (ELR_FEATURE, 1, 9, "does not support the given upgrade type"),
        ("share.version", 3, UPGRADE, "only supports versions 0-2"),
        ("other.version", 1, UPGRADE, "Local controller 9 does not support this feature."),
    ],
)
def test_one_invalid_update_fails_the_whole_request(name, level, way, why):
    cluster = ControllerWithBrokers([1], level=30)
    code, message = update(cluster, (ELR_FEATURE, 1, UPGRADE), (name, level, way))
    assert code == ErrorCode.INVALID_UPDATE_VERSION
    assert message.startswith("The update failed for all features since the following feature had an error")
    assert why in message
    assert cluster.image.features == {METADATA_FEATURE: 30}


def test_metadata_version_goes_down_where_no_record_is_lost():
    cluster = ControllerWithBrokers([1], level=31)
    assert update(cluster, (METADATA_FEATURE, 30, SAFE))[0] == 0
    assert update(cluster, (METADATA_FEATURE, 29, SAFE))[0] == ErrorCode.INVALID_UPDATE_VERSION


def test_even_a_fenced_broker_blocks_a_level_that_it_lacks():
    cluster = ControllerWithBrokers([1])
    from rafka.core.api.broker_registration_request import Feature

    old = [
        Feature(name=METADATA_FEATURE, min_supported_version=7, max_supported_version=29),
        Feature(name=ELR_FEATURE, min_supported_version=0, max_supported_version=1),
    ]
    cluster.register(2, features=old)
    assert update(cluster, (METADATA_FEATURE, 29, UPGRADE))[0] == 0
    code, message = update(cluster, (METADATA_FEATURE, 30, UPGRADE))
    assert code == ErrorCode.INVALID_UPDATE_VERSION
    assert "Broker 2 only supports versions 7-29" in message


def test_level_0_switches_a_feature_off():
    cluster = ControllerWithBrokers([1, 2, 3], elr=True)
    cluster.topic("t", [1, 2, 3], min_insync_replicas="3")
    alter(cluster, [1, 2])
    assert cluster.partition("t").elr == (3,)
    assert update(cluster, (ELR_FEATURE, 0, SAFE)) == (0, None)
    assert ELR_FEATURE not in cluster.image.features
    assert cluster.partition("t").elr == ()


def test_without_the_elr_the_last_leader_waits_in_the_isr():
    cluster = ControllerWithBrokers([1, 2], elr=True, compares=False)
    cluster.topic("t", [1, 2], min_insync_replicas="2")
    cluster.fence(1)
    cluster.fence(2)
    assert (cluster.partition("t").isr, sorted(cluster.partition("t").elr)) == ((), [1, 2])
    update(cluster, (ELR_FEATURE, 0, SAFE))
    assert (cluster.partition("t").isr, cluster.partition("t").elr) == ((2,), ())
    cluster.heartbeat(1)
    assert cluster.partition("t").leader == -1
    cluster.heartbeat(2)
    assert cluster.partition("t").leader == 2


def test_the_last_isr_member_from_before_the_elr_leads_again_after_a_crash():
    cluster = ControllerWithBrokers([1, 2], compares=False)
    cluster.topic("t", [2, 1])
    cluster.fence(2)
    cluster.fence(1)
    assert (cluster.partition("t").isr, cluster.partition("t").leader) == ((1,), -1)
    update(cluster, (ELR_FEATURE, 1, UPGRADE))
    cluster.register(2)
    cluster.heartbeat(2)
    cluster.register(1)
    assert cluster.partition("t").leader == -1
    cluster.heartbeat(1)
    assert (cluster.partition("t").isr, cluster.partition("t").leader) == ((1,), 1)


# ---- the minimum of in-sync replicas, with the ELR ---------------------------------------------


def set_min_isr(cluster, kind, name, value):
    step = AlterableConfig(
        name="min.insync.replicas", config_operation=0 if value else 1, value=value or None
    )
    resource = AlterConfigsResource(resource_type=kind, resource_name=name, configs=[step])
    (answer,) = cluster.ask(IncrementalAlterConfigsRequest(resources=[resource])).responses
    return answer.error_code


def test_switching_the_elr_on_makes_the_minimum_the_clusters():
    cluster = ControllerWithBrokers([1, 2], **{"min.insync.replicas": "2"})
    cluster.image.apply(
        ConfigRecord(resource_type=BROKER, resource_name="1", name="min.insync.replicas", value="1")
    )
    update(cluster, (ELR_FEATURE, 1, UPGRADE))
    assert cluster.image.broker_configs == {"": {"min.insync.replicas": "2"}}


def test_with_the_elr_the_minimum_is_no_brokers_and_always_set():
    cluster = ControllerWithBrokers([1, 2])
    update(cluster, (ELR_FEATURE, 1, UPGRADE))
    assert set_min_isr(cluster, BROKER, "1", "2") == ErrorCode.INVALID_CONFIG
    assert set_min_isr(cluster, BROKER, "", "") == ErrorCode.INVALID_CONFIG
    assert set_min_isr(cluster, BROKER, "", "2") == 0


@pytest.mark.parametrize(("kind", "name"), [(TOPIC, "t"), (BROKER, "")])
def test_a_new_minimum_clears_the_elr(kind, name):
    cluster = ControllerWithBrokers([1, 2, 3], elr=True)
    cluster.topic("t", [1, 2, 3])
    cluster.topic("u", [1, 2, 3], min_insync_replicas="3")
    assert set_min_isr(cluster, kind, name, "3") == 0
    for topic in "tu":
        alter(cluster, [1, 2], topic=topic)
    epoch = cluster.partition("t").partition_epoch
    assert set_min_isr(cluster, kind, name, "2") == 0
    assert cluster.partition("t").partition_epoch == epoch + 1, "as Kafka's controllers and brokers count"
    assert set_min_isr(cluster, kind, name, "3") == 0
    assert cluster.partition("t").partition_epoch == epoch + 2, "no replica was eligible"
    assert cluster.partition("t").elr == ()
    assert cluster.partition("u").elr == (3,), "its own minimum has not changed"


@pytest.mark.parametrize("has_crashed", [False, True])
@pytest.mark.parametrize(("before", "after"), ["22", "23", "32"])
def test_a_partition_that_is_under_the_new_minimum_keeps_its_elr(before, after, has_crashed):
    cluster = ControllerWithBrokers([1, 2, 3], elr=True)
    cluster.topic("t", [1, 2, 3])
    assert set_min_isr(cluster, BROKER, "", before) == 0
    alter(cluster, [1])
    if has_crashed:
        cluster.fence(3)
        cluster.register(3)
    assert set_min_isr(cluster, TOPIC, "t", after) == 0
    partition = cluster.partition("t")
    assert (partition.elr, partition.last_known_elr) == (((2,), (3,)) if has_crashed else ((2, 3), ()))


@pytest.mark.parametrize(("kind", "name"), [(TOPIC, "t"), (BROKER, "")])
def test_a_new_minimum_keeps_the_elr_of_leaderless_partitions(kind, name):
    cluster = ControllerWithBrokers([1, 2, 3], elr=True)
    cluster.topic("t", [1, 2], **({"min_insync_replicas": "2"} if kind == TOPIC else {}))
    if kind == BROKER:
        assert set_min_isr(cluster, BROKER, "", "2") == 0
    cluster.fence(1)
    cluster.fence(2)
    assert set_min_isr(cluster, kind, name, "1") == 0
    assert sorted(cluster.partition("t").elr) == [1, 2], "nothing is committed without a leader"
    cluster.heartbeat(2)
    partition = cluster.partition("t")
    assert (partition.leader, partition.isr, partition.leader_recovery_state) == (2, (2,), RECOVERED)
    assert partition.elr == (), "one is enough now: what it commits, 1 does not have"


def test_a_new_minimum_keeps_the_last_known_leader():
    cluster = ControllerWithBrokers([1, 2], elr=True, compares=False)
    cluster.topic("t", [1, 2], min_insync_replicas="2")
    cluster.fence(2)
    cluster.fence(1)
    for node_id in (1, 2):
        cluster.register(node_id)  # after a crash
    assert (cluster.partition("t").elr, cluster.partition("t").last_known_elr) == ((), (1,))
    assert set_min_isr(cluster, TOPIC, "t", "1") == 0
    cluster.heartbeat(1)
    assert cluster.partition("t").leader == 1


# ---- controllers -------------------------------------------------------------------------------


def register(cluster, node_id, low=7, high=33):
    request = ControllerRegistrationRequest(
        controller_id=node_id,
        listeners=[Listener(name="CONTROLLER", host=f"c{node_id}", port=node_id)],
        features=[
            ControllerFeature(name=METADATA_FEATURE, min_supported_version=low, max_supported_version=high)
        ],
    )
    assert cluster.ask(request).error_code == 0


def test_every_controller_must_have_registered_and_know_the_level():
    cluster = ControllerWithBrokers([1])
    cluster.controller.voters = (CONTROLLER, 10)
    code, message = update(cluster, (METADATA_FEATURE, 30, UPGRADE))
    assert (code, "controller 10 has not registered" in message) == (ErrorCode.INVALID_UPDATE_VERSION, True)
    register(cluster, 10, high=29)
    assert "Controller 10 only supports versions 7-29" in update(cluster, (METADATA_FEATURE, 30, UPGRADE))[1]
    register(cluster, 10)
    assert update(cluster, (METADATA_FEATURE, 30, UPGRADE))[0] == 0


def test_the_level_of_the_quorum_is_reported_and_stays():
    cluster = ControllerWithBrokers([1])
    cluster.controller.voters = (CONTROLLER,)
    told = cluster.ask(ApiVersionsRequest(client_software_name="t", client_software_version="1"))
    levels = {one.name: one.max_version_level for one in told.finalized_features}
    assert levels[KRAFT_FEATURE] == 1
    assert update(cluster, (KRAFT_FEATURE, 1, UPGRADE)) == (0, None)
    assert "is of level 1 for good" in update(cluster, (KRAFT_FEATURE, 0, SAFE))[1]
    assert KRAFT_FEATURE not in cluster.image.features


def test_a_controller_listener_lists_controllers():  # KIP-919
    cluster = ControllerWithBrokers([1])
    for node_id in (11, 10):
        register(cluster, node_id)
    request = DescribeClusterRequest(endpoint_type=2)
    (reply,) = cluster.decide(request, on_controller_listener=True).replies
    assert reply.body.brokers == [], "Java would keep a list without the active controller for five minutes"
    register(cluster, CONTROLLER)
    (reply,) = cluster.decide(request, on_controller_listener=True).replies
    told = cluster.wire(reply.body, request)
    assert [(b.broker_id, b.host, b.port) for b in told.brokers] == [(n, f"c{n}", n) for n in (9, 10, 11)]
    assert (told.controller_id, told.endpoint_type) == (CONTROLLER, 2)
    (reply,) = cluster.decide(DescribeClusterRequest(endpoint_type=1), on_controller_listener=True).replies
    assert reply.body.error_code == ErrorCode.MISMATCHED_ENDPOINT_TYPE


@pytest.mark.parametrize(
    ("level", "kind"), [(25, "RegisterControllerRecord"), (33, "UnregisterControllerRecord")]
)
def test_a_controller_is_forgotten_by_a_record_that_the_level_has(level, kind):
    cluster = ControllerWithBrokers(level=level)
    register(cluster, 10)
    gone = UnregisterControllerRequest(controller_id=10)
    decision = cluster.decide(gone)
    assert [type(one).__name__ for one in decision.records] == [kind]
    cluster.commit(decision)
    assert cluster.image.controllers == cluster.replayed().controllers == {}
    assert cluster.ask(gone).error_code == ErrorCode.CONTROLLER_ID_NOT_REGISTERED
    register(cluster, 10)
    assert list(cluster.image.controllers) == [10]


def test_a_lone_node_raises_the_coordinator_features_unless_it_is_held_back():
    held = StandaloneController(features_auto_upgrade_enable="false")
    assert held.image.features == {METADATA_FEATURE: 25}
    assert not COORDINATOR_LEVELS.keys() & {one.name for one in held.controller.found().records}
    assert update(held, (GROUP_FEATURE, 1, UPGRADE)) == (0, None)
    held.commit(StandaloneController().new_controller(held.image).boot(NOW))
    assert held.image.features == {METADATA_FEATURE: 25} | COORDINATOR_LEVELS


def test_a_sole_voter_raises_nothing_while_another_node_is_registered():
    assert ControllerWithBrokers([1]).controller.upgrade(is_sole=True).records == []
    assert len(ControllerWithBrokers([]).controller.upgrade(is_sole=True).records) == len(COORDINATOR_LEVELS)
