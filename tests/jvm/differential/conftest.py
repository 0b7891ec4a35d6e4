"""The Apache Kafka that Rafka is compared with. RAFKA_TEST_KAFKA names a running one."""

import os

import pytest

from tests.jvm.apache import kafka

SETTINGS = "group.initial.rebalance.delay.ms=0\n" + "".join(
    f"{topic}.{name}=1\n"
    for topic in ("transaction.state.log", "share.coordinator.state.topic")
    for name in ("num.partitions", "replication.factor", "min.isr")
)


@pytest.fixture(scope="package")
def apache(java, tmp_path_factory):
    if running := os.environ.get("RAFKA_TEST_KAFKA"):
        yield running
        return
    with kafka(tmp_path_factory.mktemp("apache"), settings=SETTINGS) as address:
        yield address
