"""The part of `test_every_client.py` that runs in every CI: fewer clients and histories, on three nodes of Rafka alone."""

import pytest

from tests.matrix.aged import histories, producing
from tests.matrix.aged.agents import named
from tests.matrix.aged.readings import plan, read_all, write_on
from tests.matrix.aged.sites import rafka_cluster
from tests.matrix.support import MARKS

pytestmark = MARKS
SEED = 1
HISTORIES = [
    histories.Compacted,
    histories.Changelog,
    histories.Idle,
    histories.OnceCompacted,
    histories.Trimmed,
]
CLIENTS = named("java", "confluent-kafka", "franz-go", "sarama", "kafka-go", "kafkajs")
OWN_FAULTS = {"kafka-go": {"marker as a record", "aborted record"}, "kafkajs": {"aborted record"}}
"""What these clients get wrong in logs with transactions. `test_every_client.py` shows that they do so on Kafka too."""
each_client = pytest.mark.parametrize("client", [client.as_parameter() for client in CLIENTS])


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with rafka_cluster(tmp_path_factory.mktemp("rafka")) as site:
        histories.age(site, SEED, HISTORIES)
        yield site


def unexpected(client, problems):
    own_faults = OWN_FAULTS.get(client.name, set())
    return {reading: found for reading, found in problems.items() if found.keys() - own_faults}


@each_client
def test_a_client_reads(site, client):
    readings = plan(site.logs.values(), SEED, starts_per_log=2)
    assert unexpected(client, read_all(client, site, readings)) == {}


@each_client
def test_a_client_writes_on(site, client):
    assert unexpected(client, write_on(client, site)) == {}


@each_client
def test_an_expired_producer_sends_again(site, client):
    assert producing.send_around(client, site, producing.expiry) == {}
