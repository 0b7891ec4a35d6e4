"""A node does not start without a protection that Kafka has stored in the metadata at run time."""

import pytest

from rafka.core.config.resource_types import BROKER
from rafka.core.stored.config_record import ConfigRecord
from tests.core.node.world import World

CLIENT_AUTH = "listener.name.ssl.ssl.client.auth"


def world_with_stored(name, text):
    world = World(listeners="SSL://127.0.0.1:9092")
    record = ConfigRecord(resource_type=BROKER, resource_name="1", name=name, value=text)
    world.node.control.propose([record], world.now)
    world.run()
    return world


def test_a_stored_demand_must_be_copied_into_the_file():
    world = world_with_stored(CLIENT_AUTH, "required")
    with pytest.raises(AssertionError, match="cannot start"):
        world.restart()
    (refusal,) = world.lines("cannot start")
    assert f"set {CLIENT_AUTH}=required in the node's file" in refusal["reason"]
    world.pairs[CLIENT_AUTH] = "required"
    world.restart()


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("listener.name.ssl.ssl.keystore.location", "/new"),
        ("listener.name.ssl.ssl.truststore.location", "${a:b}"),
    ],
)
def test_a_setting_that_admits_nobody_or_cannot_be_compared_is_only_named(name, text):
    world = world_with_stored(name, text)
    world.restart()
    assert name in world.lines("setting")[0]["what"]
