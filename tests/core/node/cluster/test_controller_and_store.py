"""A node that is only a controller never uses the object store, even if it has the brokers' settings."""

import pytest

from rafka.core.api.create_topics_request import CreatableTopicConfig
from rafka.core.config.resource_types import BROKER
from rafka.core.effects import StoreEffect
from rafka.sim.clients import requests
from tests.core.node.fleet import Fleet, Machine
from tests.core.node.requests.topics import creating

STORE = {"remote_storage_url": "file:///store"}


def create_diskless_topic(broker):
    request = creating("t")
    request.topics[0].configs = [CreatableTopicConfig(name="diskless.enable", value="true")]
    return broker.answer(request).topics[0]


def enable_backup(broker):
    return broker.answer(requests.alter_configs(BROKER, "", {"backup.enable": "true"})).responses[0]


@pytest.mark.parametrize("begin_to_use_store", [create_diskless_topic, enable_backup])
def test_only_brokers_send_requests_to_the_store(monkeypatch, begin_to_use_store):
    store_users = set()
    perform = Machine.perform

    def perform_or_record(host, effect):
        if isinstance(effect, StoreEffect):
            store_users.add(host.id)
        else:
            perform(host, effect)

    monkeypatch.setattr(Machine, "perform", perform_or_record)
    fleet = Fleet(1)
    fleet.found(1, "controller", **STORE)
    brokers = [fleet.add(node_id, "broker", **STORE) for node_id in (11, 12, 13)]
    fleet.serve()
    fleet.wait(500)
    result = begin_to_use_store(brokers[0])
    assert result.error_code == 0, result.error_message
    fleet.wait(3_000)
    assert store_users == {11, 12, 13}
