"""What a client does correctly on Apache Kafka, it does on Rafka, whatever the logs have been through.

Both get the same seeded histories on three nodes. Rafka also serves these from a single broker, from the files of
the previous release and of Kafka, and from copies. The acknowledgements say what is right. Where a client gets
something else from Rafka, it must make the same mistake on Kafka. The variable AGED_SEED replaces the round's seed.
"""

import os
from contextlib import contextmanager
from copy import deepcopy
from functools import cache, partial

import pytest

from tests.cli.command import in_process
from tests.cli.process import running
from tests.clients.support import until
from tests.matrix.aged.agents import CLIENTS, JAVA, named
from tests.matrix.aged.histories import Compacted, Diskless, OpenTransaction, age
from tests.matrix.aged.producing import EVENTS, nothing, send_around, send_to_new_topic
from tests.matrix.aged.readings import BEGINNING, FETCH_SIZES, Reading, plan, read_all, write_on
from tests.matrix.aged.sites import (
    RAFKA_SETTINGS,
    Site,
    kafka_cluster,
    rafka_broker,
    rafka_cluster,
    serve,
    with_store,
)
from tests.matrix.support import MARKS, needs
from tests.releases import PREVIOUS, source_of
from tests.suites import ROUND

pytestmark = [*MARKS, needs(*JAVA), pytest.mark.long]
SEED = int(os.environ.get("AGED_SEED", ROUND))
TRANSACTION_FAULTS = {"aborted record", "marker as a record"}
"""The only problems of a consumer that Kafka can excuse. kafka-go and KafkaJS also stall there, but must not on Rafka."""
ATTEMPTS_ON_KAFKA = 3
"""A producer's mistake can depend on timing, and on its partitioner's random numbers."""
each_client = pytest.mark.parametrize("client", [client.as_parameter() for client in CLIENTS])


@pytest.fixture(scope="module")
def kafka(tmp_path_factory):
    """Nobody writes to its aged logs, so a reading always finds the same."""
    with kafka_cluster(tmp_path_factory.mktemp("kafka"), 3) as site:
        age(site, SEED)
        yield site


@pytest.fixture(scope="module")
def cluster_directory(tmp_path_factory):
    return tmp_path_factory.mktemp("cluster")


@pytest.fixture(scope="module")
def cluster(cluster_directory):
    with rafka_cluster(cluster_directory) as site:
        age(site, SEED)
        yield site


@contextmanager
def three_nodes(request, directory):
    yield request.getfixturevalue("cluster")


@contextmanager
def single_broker(request, directory):
    """A broker as `make run` starts it, which only looks for upkeep more often."""
    with rafka_broker(directory, RAFKA_SETTINGS) as broker, Site(serve(broker)) as site:
        age(site, SEED)
        yield site


@contextmanager
def upgraded(request, directory):
    source = source_of(PREVIOUS, request.getfixturevalue("tmp_path_factory").getbasetemp())
    with rafka_broker(directory, with_store(directory / "store")) as broker:
        with Site(serve(broker, source), has_store=True) as released:
            age(released, SEED)
        broker.stop()
        with Site(serve(broker)) as site:
            site.logs = released.logs
            yield site


@contextmanager
def taken_over(request, directory):
    with kafka_cluster(directory, 1) as origin:
        age(origin, SEED)
    config = directory / "1" / "server.properties"
    with (
        running(config.with_name("data"), "--config", config, listen=None) as node,
        Site(node.bootstrap) as site,
    ):
        site.logs = origin.logs
        yield site


def copied_logs(origin):
    """Return the logs that a copy must have. A copy that takes over would abort the open transaction."""
    return {topic: deepcopy(log) for topic, log in origin.logs.items() if topic != OpenTransaction.topic}


def note_new_ends(site):
    """A copy that takes over may append a marker, which no consumer may get."""
    for log in site.logs.values():
        end = site.end_of(log.topic)
        assert end in (log.end, log.end + 1), log.topic
        log.end = end


@contextmanager
def mirrored(last_command, request, directory):
    origin = request.getfixturevalue("cluster")
    with rafka_broker(directory, with_store(directory / "store")) as broker, Site(serve(broker)) as site:
        site.logs = copied_logs(origin)
        site.run("mirror", "create", "copy", "--from", origin.bootstrap, "--topic", "|".join(site.logs))
        until(lambda: site.logs.keys() <= set(site.admin.list_topics()), "the topics are created")
        until(lambda: all(site.end_of(log.topic) == log.end for log in site.logs.values()), "all is copied")
        if last_command:
            site.run("mirror", *last_command.split(), "copy")
            note_new_ends(site)
        yield site


@contextmanager
def restored(request, directory):
    origin, store = request.getfixturevalue("cluster"), request.getfixturevalue("cluster_directory") / "store"
    origin.run("backup", "enable", "--every", "1s")
    origin.run("backup", "status", "--wait", "120")
    origin.run("backup", "disable")
    done = in_process("restore", "--store", store, "--data-dir", directory / "data")
    assert done.returncode == 0, done.stdout + done.stderr
    with rafka_broker(directory, {"remote.storage.url": str(store)}) as broker, Site(serve(broker)) as site:
        site.logs = copied_logs(origin)
        note_new_ends(site)
        yield site


SITES = {
    "cluster": three_nodes,
    "single": single_broker,
    "upgraded": upgraded,
    "taken-over": taken_over,
    "restored": restored,  # before the promotion, which leaves the cluster's topics read-only
    "mirror": partial(mirrored, None),
    "promoted": partial(mirrored, "promote"),
    "failed-over": partial(mirrored, "failover --newest"),
}


@pytest.fixture(scope="module", params=SITES)
def site(request, tmp_path_factory):
    with SITES[request.param](request, tmp_path_factory.mktemp("site")) as site:
        yield site


@cache
def faults_on(kafka, client):
    """Return the mistakes that a client makes with transactions on Kafka, each with the fetch size."""
    problems = read_all(client, kafka, plan(kafka.logs.values(), SEED))
    faults = {(kind, reading.fetch_bytes) for reading, found in problems.items() for kind in found}
    return {(kind, fetch_bytes) for kind, fetch_bytes in faults if kind in TRANSACTION_FAULTS}


def assert_no_worse_than_on(kafka, client, problems):
    """Whether a client mishandles a transaction depends on where the responses end, so it need not be the same one."""
    worse = []
    for reading, found in problems.items():
        # A response from a diskless topic ends with its object, wherever that is, like one with a small fetch size.
        fetch_bytes = min(FETCH_SIZES) if reading.topic == Diskless.topic else reading.fetch_bytes
        if any((kind, fetch_bytes) not in faults_on(kafka, client) for kind in found):
            worse.append(f"{reading}: {found}")
    assert not worse, "\n".join(worse)


def test_both_have_acknowledged_the_same(kafka, cluster):
    """This runs first, before any client writes on."""
    for topic, log in cluster.logs.items():
        assert topic.startswith("erased") or log == kafka.logs[topic]


def test_the_judge_accepts_what_java_reads_from_kafka(kafka):
    assert read_all(*named("java"), kafka, plan(kafka.logs.values(), SEED)) == {}


@each_client
def test_a_client_reads(site, client, kafka, request):
    starts_per_log = None if request.node.callspec.params["site"] == "cluster" else 2
    problems = read_all(client, site, plan(site.logs.values(), SEED, starts_per_log))
    assert_no_worse_than_on(kafka, client, problems)


@each_client
def test_a_client_writes_on(site, client, kafka, request):
    if request.node.callspec.params["site"] != "mirror":  # which takes no writes
        assert_no_worse_than_on(kafka, client, write_on(client, site))


@each_client
@pytest.mark.parametrize("event", EVENTS)
def test_a_producer_sends_after(event, client, cluster, kafka):
    if problems := send_around(client, cluster, event):
        assert any(send_around(client, kafka, event) for _ in range(ATTEMPTS_ON_KAFKA)), problems


@each_client
def test_a_producer_sends_to_a_topic_that_its_request_creates(client, cluster, kafka):
    """Unlike Kafka, Rafka can return the topic in its first response."""
    assert not send_to_new_topic(client, cluster) or send_to_new_topic(client, kafka)


@each_client
def test_a_throttled_producer_stores_every_record_once(client, cluster):
    with cluster.throttled("producer_byte_rate", 2_000):
        assert send_around(client, cluster, nothing) == {}


@each_client
def test_a_throttled_consumer_gets_every_record(client, cluster):
    """Unlike Kafka, Rafka returns records with a throttled response, and allows no long burst."""
    reading = Reading(Compacted.topic, BEGINNING, "read_uncommitted", max(FETCH_SIZES))
    with cluster.throttled("consumer_byte_rate", 600_000):
        assert read_all(client, cluster, [reading]) == {}
