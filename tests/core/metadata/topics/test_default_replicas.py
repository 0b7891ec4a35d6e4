"""The replicas and the minimum ISR of a topic for which nobody has chosen them."""

import pytest

from rafka.core.api.create_topics_request import CreateTopicsRequest
from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.config.resource_types import BROKER
from rafka.sim.clients import requests
from rafka.sim.world.cluster import cluster
from tests.core.metadata.cluster import ControllerWithBrokers
from tests.mirrors.pair import SETTINGS, Site, sites

AUTOMATIC = MetadataRequest(topics=[MetadataRequestTopic(name="t")])


def creation(settings=None, replicas=-1):
    return CreateTopicsRequest(topics=[requests.new_topic("t", settings, replicas=replicas)], timeout_ms=1000)


def durability(image):
    return len(image.topics["t"].partitions[0].replicas), image.log_config("t").min_insync_replicas


@pytest.mark.parametrize("ask", [creation(), AUTOMATIC])
@pytest.mark.parametrize(("brokers", "expected"), [(1, (1, 1)), (2, (2, 1)), (3, (3, 2)), (5, (3, 2))])
def test_a_topic_gets_up_to_three_replicas(ask, brokers, expected):
    controller = ControllerWithBrokers(range(1, brokers + 1))
    controller.ask(ask)
    assert durability(controller.image) == expected


@pytest.mark.parametrize("settings", [{}, {"default.replication.factor": "1"}])
@pytest.mark.parametrize("brokers", [1, 2, 5])
def test_the_described_factor_is_the_one_that_a_topic_gets(brokers, settings):
    controller = ControllerWithBrokers(range(1, brokers + 1), **settings)
    controller.ask(creation())
    resource = DescribeConfigsResource(
        resource_type=BROKER,
        resource_name=str(controller.controller.node_id),
        configuration_keys=["default.replication.factor"],
    )
    (entry,) = controller.ask(DescribeConfigsRequest(resources=[resource])).results[0].configs
    assert int(entry.value) == durability(controller.image)[0]


def test_an_automatic_topic_is_the_same_if_another_node_was_asked():
    asked, active = ControllerWithBrokers([1, 2, 3]), ControllerWithBrokers([1, 2, 3])
    asked.controller.resign(1)
    asked.ask(AUTOMATIC)
    active.ask(*asked.controller.wanted)
    assert durability(active.image) == (3, 2)


def test_a_broker_that_is_down_counts():
    controller = ControllerWithBrokers([1, 2, 3])
    controller.fence(3)
    controller.ask(creation())
    assert durability(controller.image) == (3, 2)


@pytest.mark.parametrize(
    ("settings", "ask", "expected"),
    [
        ({"default.replication.factor": "1"}, creation(), (1, 1)),
        ({"default.replication.factor": "3"}, creation(), (3, 1)),
        ({"min.insync.replicas": "1"}, creation(), (3, 1)),
        ({}, creation({"min.insync.replicas": "1"}), (3, 1)),
        ({}, creation(replicas=1), (1, 1)),
        ({}, creation(replicas=3), (3, 1)),
    ],
)
def test_a_choice_wins(settings, ask, expected):
    controller = ControllerWithBrokers([1, 2, 3], **settings)
    controller.ask(ask)
    assert durability(controller.image) == expected


@pytest.mark.parametrize(
    ("change", "expected"),
    [({"min.insync.replicas": "3"}, (3, 3)), ({"topic.ceilings": "min.insync.replicas:1"}, (3, 1))],
)
def test_the_clusters_dynamic_settings_win(change, expected):
    controller = ControllerWithBrokers([1, 2, 3], level=30)
    assert not controller.ask(requests.alter_configs(BROKER, "", change)).responses[0].error_code
    controller.ask(creation())
    assert durability(controller.image) == expected


def test_a_new_cluster_creates_no_topic_until_its_voters_have_registered_as_brokers():
    controller = ControllerWithBrokers([1], **{"offsets.topic.replication.factor": "3"})
    controller.controller.voters = (1, 2, 3)
    controller.ask(creation())
    assert not controller.image.topics
    for node_id in (2, 3):
        controller.register(node_id)
    controller.ask(creation())
    assert durability(controller.image) == (3, 2)


def test_a_mirrors_copy_gets_them_too():
    (east,) = sites(1)
    east.world.add_cluster("west", cluster(["west-1", "west-2", "west-3"], SETTINGS, "west-cluster"))
    west = Site(east.world, "west")
    west.serve()
    east.admin("create_topic", "t")
    east.write("t", b"a")
    west.follow(east)
    west.has("t", 1)
    assert durability(west.nodes()[0].image) == (3, 2)
