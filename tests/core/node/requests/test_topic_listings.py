"""A listing of very many partitions takes many turns, and is the same as one that takes a single turn."""

import pytest

from rafka.core.api.delete_topics_request import DeleteTopicsRequest
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.node.requests import topic_listings
from tests.core.node.world import World

NAMES = [f"topic-{number}" for number in range(40)]
ALL = MetadataRequest(topics=None)


@pytest.fixture
def world():
    world = World()
    for name in NAMES:
        world.create(name, partitions=2)
    return world


def divide(monkeypatch):
    monkeypatch.setattr(topic_listings, "UNDIVIDED_PARTITIONS_MAX", 3)
    monkeypatch.setattr(topic_listings, "PARTITIONS_A_STEP", 2)


def turns(world, count):
    for _ in range(count):
        world.turn()


def test_a_divided_listing_equals_the_whole_in_every_version(world, monkeypatch):
    requests = [(MetadataRequest(topics=[]), 0), *((ALL, version) for version in range(1, 14))]
    requests.append((MetadataRequest(topics=None, include_topic_authorized_operations=True), 12))
    expected = [world.connect().ask(request, version) for request, version in requests]
    assert all(len(response.topics) == len(NAMES) for response in expected)
    divide(monkeypatch)
    assert [world.connect().ask(request, version) for request, version in requests] == expected


def test_others_are_served_meanwhile_and_a_deleted_topic_is_left_out(world, monkeypatch):
    divide(monkeypatch)
    lister, other = world.connect(), world.connect()
    lister.send(ALL, 12)
    turns(world, 2)
    other.send(MetadataRequest(topics=[MetadataRequestTopic(name=NAMES[0])]), 12)
    other.send(DeleteTopicsRequest(topic_names=[NAMES[-1]], timeout_ms=1000), 5)
    turns(world, 15)
    assert len(other.answers()) == 2
    assert not lister.answers()
    world.run()
    (listing,) = lister.answers().values()
    assert [topic.name for topic in listing.topics] == NAMES[:-1]
    assert NAMES[-1] not in world.node.image.topics, "the listing has not created it again"


@pytest.mark.parametrize("closed", range(3))
def test_a_client_that_hangs_up_does_not_disturb_the_other_listings(world, monkeypatch, closed):
    divide(monkeypatch)
    clients = [world.connect() for _ in range(3)]
    for client in clients:
        client.send(ALL, 12)
    turns(world, 5)
    clients.pop(closed).close()
    world.run()
    for client in clients:
        (listing,) = client.answers().values()
        assert [topic.name for topic in listing.topics] == NAMES
