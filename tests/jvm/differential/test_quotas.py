"""Apache Kafka and Rafka accept, list and enforce quotas alike, and Kafka's tools set and feel Rafka's."""

import re
from contextlib import closing

import pytest

from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.describe_client_quotas_request import ComponentData, DescribeClientQuotasRequest
from rafka.core.quota.entity import ANY, DEFAULT, EXACT, entity_of, entity_text
from rafka.testing import broker
from tests.clients.support import until
from tests.core.node.quota.quota_requests import INVALID, altering
from tests.jvm.differential.harness import Wire, compare
from tests.jvm.support import MARKS, tool

pytestmark = MARKS


@pytest.fixture
def own():
    with broker() as running:
        yield running.bootstrap


def listed(wire, *components, strict=False):
    filters = [ComponentData(entity_type=kind, match_type=how, match=name) for kind, how, name in components]
    response = wire.ask(DescribeClientQuotasRequest(components=filters, strict=strict))
    return response.error_code or {
        entity_text(entity_of((part.entity_type, part.entity_name) for part in entry.entity)): {
            one.key: one.value for one in entry.values
        }
        for entry in response.entries
    }


def alterations(wire, _random, name):
    user, client = {"user": name}, {"client-id": name}
    dry = altering(user, consumer_byte_rate=7)
    dry.validate_only = True
    valid = (
        dry,
        altering(user, producer_byte_rate=1 << 62, request_percentage=0.5, unknown=None),
        altering(user, request_percentage=None),
        altering(user | client, controller_mutation_rate=1.5),
        altering(user | {"client-id": None}, consumer_byte_rate=1),
        altering({"ip": "192.0.2.1"}, connection_creation_rate=3),
        altering(client),
        altering(client, producer_byte_rate=2),
    )
    for request in (*INVALID, *valid):
        yield repr(request), [one.error_code for one in wire.ask(request).entries]
    until(lambda: listed(wire, ("client-id", EXACT, name), strict=True), "the broker has the last quota")
    for strict in (False, True):
        yield listed(wire, ("ip", ANY, None), strict=strict)
        yield listed(wire, ("user", EXACT, name), strict=strict)
        for more in (("client-id", ANY, None), ("client-id", DEFAULT, None), ("ip", ANY, None)):
            yield more, strict, listed(wire, ("user", EXACT, name), more, strict=strict)


def mutations(wire, _random, name):
    def create(*suffixes):
        topics = [CreatableTopic(name=name + one, num_partitions=1, replication_factor=1) for one in suffixes]
        return other.ask(CreateTopicsRequest(topics=topics, validate_only=True))

    entity = {"client-id": "differential"}
    wire.ask(altering(entity, controller_mutation_rate=0.001))
    try:
        with closing(Wire(wire.address)) as other:
            until(lambda: create("a").throttle_time_ms, "the quota is spent")
        with closing(Wire(wire.address)) as other:
            response = create("b", "not a name")
    finally:
        wire.ask(altering(entity, controller_mutation_rate=None))
    yield sorted(one.error_code for one in response.topics), 0 < response.throttle_time_ms <= 989_001


@pytest.mark.parametrize("program", [alterations, mutations])
def test_both_brokers_answer_alike(program, apache, own):
    compare(program, 0, apache, own)


def test_kafka_configs_sets_a_quota_that_throttles_the_java_producer(java, own):
    configs = ["kafka.admin.ConfigCommand", "--bootstrap-server", own, "--entity-type", "users"]
    tool(*configs, "--entity-default", "--alter", "--add-config", "producer_byte_rate=1000")
    assert "producer_byte_rate=1000" in tool(*configs, "--describe")
    load = ["--topic", "t", "--num-records", "1", "--record-size", "900000", "--throughput", "-1"]
    printed = tool(
        "ProducerPerformance", *load, "--print-metrics", "--producer-props", f"bootstrap.servers={own}"
    )
    assert re.search(r"produce-throttle-time-max.*: [1-9]", printed)
