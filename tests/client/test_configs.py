"""The scripts that read and change settings: what becomes of a resource that the broker refuses."""

import pytest

from rafka.client.configs import alter_configs, config_values, setting_steps, skip_deleted, skip_refused
from rafka.client.errors import BrokerError, NotThere, check, check_exists
from rafka.core.config import sources
from rafka.core.config.resource_types import TOPIC
from tests.core.node.world import World

KEYS = ["retention.ms", "cleanup.policy"]


@pytest.fixture
def world():
    world = World()
    world.create("orders")
    return world


def perform(world, script):
    client, response = world.connect(), None
    try:
        while True:
            response = client.ask(script.send(response).request)
    except StopIteration as end:
        return end.value


def own_settings(world, *names, on_refusal=check):
    return perform(
        world, config_values(TOPIC, names, KEYS, on_refusal=on_refusal, source=sources.DYNAMIC_TOPIC)
    )


def change(world, changes, **options):
    steps = {(TOPIC, name): setting_steps(settings) for name, settings in changes.items()}
    perform(world, alter_configs(steps, **{"on_refusal": check} | options))


def test_a_setting_is_set_tried_and_deleted(world):
    change(world, {"orders": {"retention.ms": "5000"}})
    change(world, {"orders": {"retention.ms": "7000"}}, validate_only=True)
    assert own_settings(world, "orders") == {"orders": {"retention.ms": "5000"}}
    assert perform(world, config_values(TOPIC, ["orders"], KEYS, on_refusal=check)) == {
        "orders": {"retention.ms": "5000", "cleanup.policy": "delete"}
    }
    change(world, {"orders": {"retention.ms": None}})
    assert own_settings(world, "orders") == {"orders": {}}


@pytest.mark.parametrize("on_refusal", [skip_deleted, skip_refused])
def test_a_missing_topic_is_left_out_if_the_caller_says_so(world, on_refusal):
    change(world, {name: {"retention.ms": "5000"} for name in ("gone", "orders")}, on_refusal=on_refusal)
    assert own_settings(world, "gone", "orders", on_refusal=on_refusal) == {
        "orders": {"retention.ms": "5000"}
    }


@pytest.mark.parametrize(("on_refusal", "error"), [(check, BrokerError), (check_exists, NotThere)])
def test_a_missing_topic_is_an_error_if_the_caller_says_so(world, on_refusal, error):
    with pytest.raises(error, match="gone"):
        own_settings(world, "orders", "gone", on_refusal=on_refusal)


def test_skipping_deleted_topics_hides_no_other_error(world):
    with pytest.raises(BrokerError, match=r"retention\.ms"):
        change(world, {"orders": {"retention.ms": "soon"}}, on_refusal=skip_deleted)


def test_no_request_is_sent_for_no_resources():
    assert list(config_values(TOPIC, [], on_refusal=check)) == []
