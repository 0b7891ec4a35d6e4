"""Between an upgrade and its finalization the controller keeps the way back to the previous release open."""

import pytest

from rafka.client.capabilities import is_rafka, may_store
from rafka.client.errors import Unsupported
from rafka.core.api.api_versions_response import ApiVersionsResponse, SupportedFeatureKey
from rafka.core.api.controller_registration_request import ControllerRegistrationRequest, Feature
from rafka.core.api.describe_upgrade_request import DescribeUpgradeRequest
from rafka.core.api.update_features_request import FeatureUpdateKey, UpdateFeaturesRequest
from rafka.core.errors import ErrorCode
from rafka.core.machine import Decision
from rafka.core.metadata import capabilities
from rafka.core.metadata.capabilities import CAPABILITIES, Capability
from rafka.core.metadata.features import (
    ADVERTISED_FEATURES,
    COORDINATOR_LEVELS,
    RELEASE,
    RELEASE_FEATURE,
    is_unfinalized,
    versions_request,
)
from rafka.core.metadata.nodes import upgrades
from rafka.core.metadata.nodes.releases import previous_release, release_level
from rafka.core.migrations import raised_level_records
from rafka.core.stored.config_record import ConfigRecord
from tests.core.metadata.cluster import ControllerWithBrokers
from tests.core.metadata.node_releases import (
    KAFKA,
    PREVIOUS,
    SWITCHES,
    TOO_OLD,
    add_controller,
    register,
    switch,
)
from tests.core.metadata.world import NOW, StandaloneController
from tests.core.node.topic_steps import alter

NEW_FORMAT = Capability("new formats", RELEASE, is_on_topic=lambda own: own.get("retention.ms") == "7")
WAY_ON = "upgrade the cluster to 0.5.0 first, or stop all its nodes and start them with 0.6.0"


@pytest.fixture(autouse=True)
def new_format(monkeypatch):
    for module in (capabilities, upgrades):
        monkeypatch.setattr(module, "CAPABILITIES", (*CAPABILITIES, NEW_FORMAT))


def take_over(cluster):
    """Do what a controller does when it becomes active, and return the level of `rafka.release`."""
    cluster.commit(cluster.controller.upgrade(is_sole=False))
    cluster.commit(Decision(raised_level_records(cluster.image, cluster.settings), []))
    return release_level(cluster.image)


def mixed(old=PREVIOUS, **settings):
    """Return a cluster whose new controller has taken over from controller 7."""
    cluster = ControllerWithBrokers([1], **settings)
    cluster.topic("t", [1])
    add_controller(cluster, 7, old)
    take_over(cluster)
    return cluster


def upgraded(old=PREVIOUS):
    cluster = mixed(old)
    add_controller(cluster, 7, ADVERTISED_FEATURES)
    return cluster


def finalize(cluster, level=RELEASE, feature=RELEASE_FEATURE, **fields):
    update = FeatureUpdateKey(feature=feature, max_version_level=level)
    return cluster.ask(UpdateFeaturesRequest(feature_updates=[update], **fields)).error_message


def described(cluster):
    return cluster.ask(DescribeUpgradeRequest())


def versions_of(features):
    listed = [
        SupportedFeatureKey(name=name, min_version=low, max_version=high)
        for name, (low, high) in features.items()
    ]
    return ApiVersionsResponse(supported_features=listed)


def client_may_store(versions):
    script = may_store(NEW_FORMAT)
    next(script)
    with pytest.raises(StopIteration) as end:
        script.send(versions)
    return end.value.value


@pytest.mark.parametrize(("release", "old"), [*TOO_OLD.items(), (500, PREVIOUS), (0, KAFKA)])
def test_the_way_back_leads_to_the_previous_release_and_outlasts_the_next_leader(release, old):
    assert {one.node_id: one.release for one in described(mixed(old)).nodes}[7] == release
    cluster, expected = upgraded(old), 500 if release else 0
    assert take_over(cluster) == expected
    assert described(cluster).previous_release == previous_release(cluster.replayed()) == expected


def test_api_versions_tells_the_level():
    cluster = upgraded()
    assert is_unfinalized(cluster.ask(versions_request()))
    finalize(cluster)
    assert not is_unfinalized(cluster.ask(versions_request()))


def test_a_new_cluster_withholds_nothing():
    cluster = ControllerWithBrokers([1])
    cluster.topic("t", [1])
    assert take_over(cluster) == 0
    assert alter(cluster, retention_ms="7") is None
    assert (described(cluster).previous_release, described(cluster).withheld) == (0, [])


def test_what_would_close_the_way_back_waits_for_finalize():
    assert alter(mixed(), retention_ms="7") == (
        "Node 7 runs a version that ignores new formats: upgrade it to Rafka 0.6.0, or unregister it."
    )
    cluster = upgraded()
    assert described(cluster).withheld == [
        "tiered copies in mirrors",
        "checks of a failover after a rewind",
        "new formats",
    ]
    assert finalize(cluster, validate_only=True) is None
    assert alter(cluster, retention_ms="7") == (
        "The cluster can still go back to Rafka 0.5.0, which lacks new formats: run `rafka upgrade finalize` first."
    )
    assert finalize(cluster) is None
    assert alter(cluster, retention_ms="7") is None
    assert (described(cluster).previous_release, RELEASE_FEATURE in cluster.image.features) == (0, False)


def test_a_client_stores_a_new_form_only_after_finalize_or_in_apache_kafka():
    cluster = upgraded()
    assert not client_may_store(versions_of(PREVIOUS))
    assert not client_may_store(cluster.ask(versions_request()))
    finalize(cluster)
    assert client_may_store(cluster.ask(versions_request()))
    assert client_may_store(versions_of(KAFKA))


@pytest.mark.parametrize("old", [*TOO_OLD.values(), PREVIOUS])
def test_a_registration_of_any_release_holds_up_nothing_that_the_previous_one_has(old):
    cluster = mixed(old)
    assert [feature for feature in SWITCHES if switch(cluster, feature)] == ["encryption"]  # it needs a key
    assert capabilities.compares_logs(cluster.image)
    assert finalize(cluster, 1, "group.version") is None


@pytest.mark.parametrize(
    ("release", "settings", "levels"),
    [(100, {}, COORDINATOR_LEVELS), (100, {"features_auto_upgrade_enable": "false"}, {}), (101, {}, {})],
)
def test_only_a_cluster_of_the_first_release_gets_the_features_that_it_lacked(release, settings, levels):
    features = mixed(TOO_OLD[release], **settings).image.features
    assert {name: features[name] for name in COORDINATOR_LEVELS if name in features} == levels


def test_finalize_needs_every_node_and_this_level():
    cluster = mixed()
    assert finalize(cluster).endswith("Node 7 runs Rafka 0.5.0: upgrade it, or unregister it.")
    add_controller(cluster, 7, ADVERTISED_FEATURES)
    assert "can only be raised to 600" in finalize(cluster, 400)
    assert finalize(cluster, 500) is None
    cluster.controller.voters = (7, 8, cluster.image.node_id)
    assert "Controller 8 has not registered" in finalize(cluster)
    assert described(cluster).previous_release == 500


def test_only_finalize_keeps_the_previous_release_out():
    cluster = upgraded()
    assert register(cluster, 2, PREVIOUS) == 0
    cluster.advance(60_000)
    assert register(cluster, 2, ADVERTISED_FEATURES) == 0
    assert finalize(cluster) is None
    assert register(cluster, 3, PREVIOUS) == ErrorCode.UNSUPPORTED_VERSION
    assert register(cluster, 4, KAFKA) == 0
    add_controller(cluster, 7, PREVIOUS)  # it cannot be kept out, and does not reopen the way
    assert take_over(cluster) == RELEASE
    assert "can only be raised to 600" in finalize(cluster, 500)


@pytest.mark.parametrize("old", TOO_OLD.values())
def test_a_node_that_is_too_old_cannot_register_even_in_a_new_cluster(old):
    cluster = ControllerWithBrokers([1])
    assert register(cluster, 2, old) == ErrorCode.UNSUPPORTED_VERSION
    listed = [
        Feature(name=name, min_supported_version=low, max_supported_version=high)
        for name, (low, high) in old.items()
    ]
    response = cluster.ask(ControllerRegistrationRequest(controller_id=7, features=listed))
    assert (response.error_code, 7 in cluster.image.controllers) == (ErrorCode.UNSUPPORTED_VERSION, False)
    assert response.error_message.endswith(WAY_ON)


@pytest.mark.parametrize("old", TOO_OLD.values())
def test_a_client_refuses_a_broker_that_is_too_old(old):
    assert (is_rafka(versions_of(PREVIOUS)), is_rafka(versions_of(KAFKA))) == (True, False)
    with pytest.raises(Unsupported, match=WAY_ON):
        is_rafka(versions_of(old))


def test_the_level_rises_only_once_no_broker_with_an_old_registration_may_run():
    cluster = ControllerWithBrokers([1, 2])
    cluster.broker(2).features.update(TOO_OLD[400])
    assert take_over(cluster) == 400
    assert cluster.heartbeat(2).error_code == ErrorCode.STALE_BROKER_EPOCH
    cluster.fence(2)
    assert take_over(cluster) == 500


def test_a_lone_broker_can_go_back_if_another_release_has_created_its_directory():
    world = StandaloneController()
    assert world.controller.boot(NOW).records == []
    world.controller.created_by = 500
    world.commit(world.controller.boot(NOW))
    assert (described(world).previous_release, world.controller.boot(NOW).records) == (500, [])
    assert finalize(world) is None
    assert (described(world).previous_release, world.controller.boot(NOW).records) == (0, [])


def test_a_level_that_is_no_number_counts_as_none():
    cluster = ControllerWithBrokers([1])
    cluster.commit(Decision([ConfigRecord(resource_type=110, name=RELEASE_FEATURE, value="x")], []))
    assert described(cluster).previous_release == 0
