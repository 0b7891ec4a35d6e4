"""Two brokers and a separate controller: limits span the brokers, and the controller expires a tenant."""

from rafka.core.api.create_topics_request import CreatableReplicaAssignment
from rafka.core.api_rules import API_KEYS
from rafka.core.errors import ErrorCode
from rafka.core.events import Connected, Requested
from rafka.sim.tenants.client import creation, produce_request
from rafka.sim.tenants.listeners import PORTS, tenant_change, with_tenant_listeners
from tests.core.node.fleet import CLIENTS, Fleet
from tests.core.tenant.tenant_world import build


def test_storage_on_one_broker_counts_on_the_other():
    fleet, brokers, ids = Fleet(1), [], []
    fleet.found(1, "controller")
    for number in (2, 3):
        pairs = with_tenant_listeners({"listeners": f"PLAINTEXT://host{number}:{CLIENTS}"}, f"host{number}")
        brokers.append(fleet.add(number, "broker", **pairs, offsets_topic_replication_factor="2"))
    fleet.serve()
    brokers[0].answer(tenant_change("alpha", {"id": "new", "max.storage.bytes": 1000, "ttl.ms": 15_000}))
    fleet.wait(1000)
    for broker in brokers:
        request = creation(f"on-{broker.id}", -1)
        request.topics[0].assignments = [CreatableReplicaAssignment(broker_ids=[broker.id])]
        ids.append(broker.answer(request, PORTS["alpha"]).topics[0].topic_id)

    def produce(index, size):
        fleet.wait(2000)
        response = brokers[index].answer(produce_request(ids[index], bytes(size)), PORTS["alpha"])
        return response.responses[0].partition_responses[0].error_code

    assert [produce(1, 10), produce(0, 1000), produce(1, 10)] == [0, 0, ErrorCode.POLICY_VIOLATION]
    fleet.until(lambda: all(list(one.image.topics) == ["__tenant_usage"] for one in brokers))
    assert all(one.node.partitions.find("__tenant_usage", 0).log.log_end_offset for one in brokers)


def test_a_starting_broker_does_not_take_a_tenants_user_for_an_operator():
    fleet = Fleet(1)
    controller = fleet.found(1)
    fleet.serve()
    controller.answer(tenant_change("alpha", {"id": "new", "users": "User:ann"}))
    broker, conn = fleet.add(2, "broker"), 1000
    assert not broker.image.tenant_configs
    broker.origins[conn] = None
    broker.node.handle(
        Connected(conn, "127.0.0.1:5", "host2", CLIENTS, "PLAINTEXT", principal="User:ann"), broker.now
    )
    broker.node.handle(
        Requested(conn, 1, API_KEYS["DescribeQuorum"], 2, "", build("DescribeQuorum")), broker.now
    )
    fleet.until(lambda: conn in broker.answers)
    assert broker.answers[conn].error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED
