"""Only a node gets UCX, and only where nobody could pose as one or expects encryption."""

import pytest

from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.config.security.authorization import STANDARD_AUTHORIZER
from rafka.core.config.security.listeners import BROKER_PEER, CONTROLLER_PEER
from rafka.core.effects import Upgrade
from rafka.core.events import Connected, Requested
from rafka.core.node.startup import Stage
from rafka.core.types import ConnId
from rafka.io.broker import serving
from tests.core.node.fleet import Fleet, Machine

NODE = "node-2-replica-0"
ON = {"inter.node.transport": "ucx", "inter.node.ucx.poll.us": "7"}
GUARDED = ON | {"authorizer.class.name": STANDARD_AUTHORIZER, "super.users": "User:node;User:ANONYMOUS"}
JAAS = 'PlainLoginModule required username="node" password="pw" user_node="pw";'
SASL = {
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "listener.name.internal.plain.sasl.jaas.config": JAAS,
}


def with_own_listener(protocol="PLAINTEXT"):
    return ON | {
        "listeners": "PLAINTEXT://host1:9092,CONTROLLER://host1:9093,INTERNAL://host1:9094",
        "listener.security.protocol.map": f"PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:{protocol}",
        "inter.broker.listener.name": "INTERNAL",
    }


def started(settings):
    fleet = Fleet(1)
    host = fleet.found(1, **settings)
    fleet.until(lambda: host.stage is Stage.SERVING)
    return host


@pytest.mark.parametrize(
    ("settings", "listener", "principal", "client_id", "is_granted"),
    [
        (ON, "CONTROLLER", "", "node-2-raft-fetch", True),
        ({}, "CONTROLLER", "", "node-2-raft-fetch", False),
        (ON, "PLAINTEXT", "", NODE, False),
        (with_own_listener(), "INTERNAL", "", NODE, True),
        (with_own_listener(), "INTERNAL", "", "rdkafka", False),
        (with_own_listener(), "PLAINTEXT", "", NODE, False),
        (with_own_listener("SSL"), "INTERNAL", "User:node", NODE, False),
        (with_own_listener("SASL_PLAINTEXT") | SASL, "INTERNAL", "", NODE, False),
        (with_own_listener("SASL_PLAINTEXT") | SASL, "INTERNAL", "User:node", NODE, True),
        (GUARDED, "PLAINTEXT", "User:node", NODE, True),
        (GUARDED, "PLAINTEXT", "User:alice", NODE, False),
        (GUARDED, "CONTROLLER", "User:alice", "node-2-raft-fetch", False),
    ],
)
def test_who_gets_ucx(monkeypatch, settings, listener, principal, client_id, is_granted):
    host, conn, upgrades, perform = started(settings), ConnId(1000), [], Machine.perform
    monkeypatch.setattr(
        Machine,
        "perform",
        lambda self, one: upgrades.append(one) if type(one) is Upgrade else perform(self, one),
    )
    request = ApiVersionsRequest(client_software_name="a", client_software_version="1", transport="ucx")
    host.node.handle(Connected(conn, "127.0.0.1:5", "127.0.0.1", 1, listener, principal), host.now)
    host.node.handle(Requested(conn, 1, 18, 3, client_id, request), host.now)
    host.run()
    response = host.answers[conn]
    assert response.error_code == 0
    assert (response.transport, upgrades) == (("ucx", [Upgrade(conn, 7)]) if is_granted else ("", []))


@pytest.mark.parametrize(
    ("settings", "why"),
    [
        (ON, "clients could pose as nodes"),
        (with_own_listener("SSL"), "not encrypt"),
        (with_own_listener(), None),
    ],
)
def test_a_broker_warns_if_its_replication_cannot_use_ucx(settings, why):
    said = [fields["why"] for name, fields in started(settings).notes if name == "replication stays on TCP"]
    assert [why in one for one in said] == ([True] if why else [])


@pytest.mark.parametrize(("protocol", "kinds"), [("PLAINTEXT", 2), ("SSL", 1)])
def test_a_node_asks_no_listener_with_tls(protocol, kinds):
    node = started(with_own_listener(protocol)).node
    peers = serving(node, node.settings).peers
    assert (peers.ucx_listeners, peers.ucx_poll_us) == ((BROKER_PEER, CONTROLLER_PEER)[-kinds:], 7)
