"""Authorization between nodes: forwarding, a controller that is starting, and a broker that falls behind."""

import pytest

from rafka.client.security.acls import creation, deletion
from rafka.core.api.envelope_request import EnvelopeRequest
from rafka.core.api.fetch_request import FetchRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Ask
from rafka.core.errors import ErrorCode
from rafka.core.metadata.capabilities import Capability, lacks_required
from rafka.core.node.cluster import envelope_sender
from rafka.core.security.acl.model import AclPermission
from tests.core.coordinator.group.streams.thread import stateful
from tests.core.node.fleet import Fleet, Machine
from tests.core.node.quorum_nodes import CONTROLLERS, creates
from tests.core.node.security.acl_cases import (
    NODES,
    acl,
    ask_as,
    connect_as_node,
    coordinator_lookups,
    denials,
    request_of,
)

CREATE = acl("alice", "Topic.Create", host="10.0.0.0/8")


@pytest.fixture
def hosts(monkeypatch):
    monkeypatch.setattr(Machine, "connect", connect_as_node)
    fleet = Fleet(1)
    controller, broker = fleet.found(1, "controller", **NODES), fleet.add(2, "broker", **NODES)
    fleet.serve()
    assert not broker.answer(creation(CREATE)).results[0].error_code
    return controller, broker


@pytest.mark.parametrize(
    ("user", "peer", "is_allowed"),
    [("alice", "10.1.1.1", True), ("alice", "11.1.1.1", False), ("bob", "10.1.1.1", False)],
)
def test_a_forwarded_request_has_the_rights_of_its_client(hosts, user, peer, is_allowed):
    controller, broker = hosts
    assert bool(denials(ask_as(broker, user, creates("t"), peer=peer))) != is_allowed
    assert ("t" in controller.image.topics) == is_allowed


STAFF = acl("", "Topic.Create")._replace(principal="Group:staff")
INTERNS = STAFF._replace(principal="Group:interns", permission=AclPermission.DENY)


def make_kafka(monkeypatch):
    monkeypatch.setattr(Capability, "is_in", lambda *_: False)


@pytest.mark.parametrize(
    ("user", "groups", "is_allowed"),
    [
        ("bob", ("Group:staff",), True),
        ("bob", ("Group:interns", "Group:staff"), False),
        ("bob", None, False),
        ("alice", (), True),
        ("alice", ("Group:interns",), False),
        ("alice", None, False),
    ],
)
def test_a_forwarded_request_has_the_rights_of_its_clients_groups(hosts, user, groups, is_allowed):
    controller, broker = hosts
    broker.answer(creation(STAFF, INTERNS))
    assert bool(denials(ask_as(broker, user, creates("t"), peer="10.1.1.1", groups=groups))) != is_allowed
    assert ("t" in controller.image.topics) == is_allowed


@pytest.mark.pure
def test_an_acl_for_a_group_is_refused_while_a_node_would_ignore_it(hosts, monkeypatch):
    make_kafka(monkeypatch)
    results = hosts[1].answer(creation(INTERNS, acl("bob", "Topic.Create"))).results
    assert [one.error_code for one in results] == [ErrorCode.UNSUPPORTED_VERSION, ErrorCode.NONE]


def test_a_denial_for_a_group_keeps_apache_kafka_out(hosts):
    controller, broker = hosts
    broker.answer(creation(STAFF))
    assert not lacks_required({}, controller.image)
    broker.answer(creation(INTERNS))
    assert lacks_required({}, controller.image)
    assert not lacks_required(controller.image.brokers[2].features, controller.image)


@pytest.mark.pure
def test_a_broker_applies_a_groups_denial_itself_if_the_controller_may_not(hosts, monkeypatch):
    controller, broker = hosts
    broker.answer(creation(INTERNS._replace(name="t")))
    broker.cluster.until(lambda: "Group:interns" in broker.image.acls.by_principal)
    make_kafka(monkeypatch)
    monkeypatch.setattr(envelope_sender, "ClientIdentity", lambda *fields, **_: ClientIdentity(*fields))
    for name in ("t", "u"):
        ask_as(broker, "alice", creates(name), peer="10.1.1.1", groups=("Group:interns",))
    assert {"t", "u"} & set(controller.image.topics) == {"u"}


@pytest.mark.parametrize("principal", [None, b"", b"\0\0\x05Us", b"\0\x01\x05User\x02a\0\0"])
def test_an_envelope_needs_a_principal(hosts, principal):
    response = hosts[0].answer(
        EnvelopeRequest(request_principal=principal, client_host_address=bytes(4)), CONTROLLERS
    )
    assert response.error_code == ErrorCode.PRINCIPAL_DESERIALIZATION_FAILURE


def test_a_broker_creates_internal_topics_with_its_own_rights(hosts):
    controller, broker = hosts
    broker.answer(creates("in"))
    broker.cluster.until(lambda: not broker.answer(next(coordinator_lookups())).coordinators[0].error_code)
    count = len(controller.image.topics)
    assert not broker.answer(request_of("StreamsGroupHeartbeat", 0, None, topology=stateful("in"))).error_code
    broker.cluster.until(lambda: len(controller.image.topics) > count)


def test_a_controller_without_metadata_serves_only_super_users():
    host = Fleet(1).add(2, "controller", **NODES, allow_everyone_if_no_acl_found="true")
    vote = request_of("Vote", 2, None)
    assert ask_as(host, "node", vote, port=CONTROLLERS).error_code == 0
    assert ask_as(host, "alice", vote, port=CONTROLLERS).error_code == ErrorCode.UNKNOWN_SERVER_ERROR
    assert "super.users" in dict(host.notes)["access denied"]["reason"]


def test_a_broker_that_sends_heartbeats_but_misses_a_withdrawal_is_fenced(hosts):
    controller, broker = hosts
    fleet, perform, held = broker.cluster, broker.perform, []
    broker.perform = lambda one: (
        held.append if isinstance(one, Ask) and isinstance(one.request, FetchRequest) else perform
    )(one)
    broker.node.member.lifecycle.controllers = controller.node.quorum
    bound_ms = 2 * controller.node.settings.broker_session_timeout_ms
    fleet.wait(bound_ms)
    assert not controller.image.brokers[2].fenced
    controller.answer(deletion(CREATE), CONTROLLERS)
    for _ in range(2):
        fleet.wait(bound_ms)
        assert controller.image.brokers[2].fenced
    del broker.perform
    for fetch in held:
        perform(fetch)
    fleet.until(lambda: not controller.image.brokers[2].fenced)
    assert not broker.image.acls.by_id


def test_a_broker_that_falls_behind_again_before_its_first_request_applies_the_acls(hosts):
    _, broker = hosts
    assert not broker.answer(creation(acl("alice", "Cluster.Describe"))).results[0].error_code
    broker.cluster.wait(1000)
    broker.cluster.apart.add(broker.id)
    broker.node.quorum.transport.leader_high_watermark += 1
    assert not broker.node.quorum.is_current
    codes = [
        ask_as(broker, one, request_of("DescribeLogDirs", 4, None)).error_code for one in ("alice", "bob")
    ]
    assert codes == [ErrorCode.NONE, ErrorCode.CLUSTER_AUTHORIZATION_FAILED]
