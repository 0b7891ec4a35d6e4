"""Apache Kafka gives the results that the option `like_kafka` of the test broker imitates."""

from contextlib import closing

import pytest

from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.testing.like_kafka.settings import KAFKA_SETTINGS
from tests.jvm.apache import kafka
from tests.jvm.differential.harness import Wire
from tests.jvm.support import MARKS
from tests.testing.kafka_cases import QUICK_CASES, SETTINGS, SLOW_CASES, expected, results

pytestmark = [*MARKS, pytest.mark.long]
OF_ONE_NODE = {
    f"{topic}.{name}": "1"
    for topic in ("transaction.state.log", "share.coordinator.state.topic")
    for name in ("replication.factor", "min.isr")
}
ONLY_IN_RAFKA = {"flush", "record.validation", "batch.unpack.max.bytes", "broker.replacement.delay.ms"}
NOT_COMPARABLE = {
    "quota.window.size.seconds",  # Rafka has one window, and Kafka several
    "offsets.topic.num.partitions",  # `kafka` sets it
}


def test_kafka_has_the_expected_results_and_defaults(java, tmp_path):
    settings = SETTINGS | OF_ONE_NODE | {"log.cleaner.enable": "true"}
    lines = "".join(f"{name}={text}\n" for name, text in settings.items())
    cases = QUICK_CASES | SLOW_CASES
    with kafka(tmp_path, settings=lines) as address, closing(Wire(address)) as wire:
        broker = DescribeConfigsResource(resource_type=4, resource_name="1", configuration_keys=None)
        configs = wire.ask(DescribeConfigsRequest(resources=[broker])).results[0].configs
        actual = results(wire, cases)
    assert actual == expected(cases, of_kafka=True)
    defaults = {config.name: config.value for config in configs}
    names = KAFKA_SETTINGS.keys() - ONLY_IN_RAFKA - NOT_COMPARABLE
    assert {name: defaults.get(name) for name in names} == {name: KAFKA_SETTINGS[name] for name in names}
