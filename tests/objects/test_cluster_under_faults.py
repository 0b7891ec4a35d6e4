"""Clusters of three real nodes keep topics and a backup in an S3 server, while nodes, disks and the store fail."""

import json
import os
import time
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from tests.cli.command import output_of
from tests.clients.support import PATIENCE, until
from tests.io.brokers import Ballast
from tests.objects.servers import store_settings
from tests.objects.tiered_records import QUICK, SMALL, TIERED
from tests.process.cluster import NODES, ProcessCluster

TOPICS = {"ordinary": [], "tiered": TIERED, "diskless": ["--config=diskless.enable=true"]}
PARTITIONS = 3
SETTINGS = {name: str(text) for name, text in (QUICK | SMALL).items() if name != "listeners"} | {
    "leader.imbalance.check.interval.seconds": "2"
}
pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]


def store_in(s3, prefix):
    return store_settings(
        f"s3://lake/{prefix}", s3.settings["endpoint"], secret_key=s3.settings["secret_key"]
    )


def create_topics(cluster, topics):
    for topic in topics:
        output_of(
            "topic", "create", topic, "--partitions", str(PARTITIONS), *TOPICS[topic], "-b", cluster.bootstrap
        )
        cluster.await_topic(topic, PARTITIONS)


def verify_backup(cluster, store):
    output_of("backup", "status", "--wait", str(3 * PATIENCE), "-b", cluster.bootstrap)
    output_of("backup", "disable", "-b", cluster.bootstrap)
    options = [f"--set={name}={text}" for name, text in store.items() if name != "remote.storage.url"]
    assert "is whole" in output_of("backup", "verify", "--store", store["remote.storage.url"], *options)


def end_transaction(end):
    def has_ended():
        try:
            end(10)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise
            return False
        return True

    until(has_ended, "the transaction ends", 3 * PATIENCE)


def places_of(topics):
    return [(topic, index) for topic in topics for index in range(PARTITIONS)]


class Writer:
    """Writes the same transactions to every partition of some topics. `committed` has the acknowledged values."""

    def __init__(self, cluster, topics):
        self.committed = []
        self._cluster, self._places = cluster, places_of(topics)
        # By default, librdkafka waits a minute for each answer of a frozen broker.
        timeouts = {"transaction.timeout.ms": 600_000, "socket.timeout.ms": 5000, "request.timeout.ms": 4000}
        self._producer = Producer(
            {"bootstrap.servers": cluster.bootstrap, "transactional.id": "writer"} | timeouts
        )
        self._producer.init_transactions(3 * PATIENCE)

    def transact(self, values, *, commits=True, meanwhile=()):
        """The cluster's commands run while the values are on their way."""
        producer = self._producer
        producer.begin_transaction()
        for value in values:
            for topic, index in self._places:
                producer.produce(topic, value, partition=index)
        for command in meanwhile:
            self._cluster(*command.split())
        assert producer.flush(3 * PATIENCE) == 0
        end_transaction(producer.commit_transaction if commits else producer.abort_transaction)
        self.committed.extend(values if commits else ())


def committed_values(cluster, places, last=b"last"):
    """Read each partition, up to a value that is known to be its last."""
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "judge"})
    consumer.assign([TopicPartition(*place, 0) for place in places])
    found = {place: [] for place in places}

    def has_read_the_last():
        for message in consumer.consume(1000, 0.2):
            if not message.error():
                found[message.topic(), message.partition()].append(message.value())
        return all(values[-1:] == [last] for values in found.values())

    with closing(consumer):
        until(has_read_the_last, "all partitions are read", 3 * PATIENCE)
    return found


def are_tiered(cluster):
    return not list(cluster.directory.glob(f"node-*/tiered-[0-9]/{0:020d}.log"))


def test_no_transaction_is_lost_doubled_or_torn(s3, tmp_path):
    store, places = store_in(s3, "under-faults"), places_of(TOPICS)
    with ProcessCluster(tmp_path / "nodes", SETTINGS | store) as cluster:
        create_topics(cluster, TOPICS)
        output_of("backup", "enable", "--every", "2s", "-b", cluster.bootstrap)
        writer = Writer(cluster, TOPICS)
        kill_all = [f"kill {node}" for node in range(1, NODES + 1)]
        faults = [[], ["kill 1"], ["up"], ["pause 2"], ["resume 2"], [*kill_all, "up"], ["restart 3"]]
        for number, commands in enumerate(faults):
            writer.transact([b"%d.%d" % (number, count) for count in range(50)], meanwhile=commands)
            writer.transact([b"aborted"], commits=False)
        writer.transact([b"last"])

        def are_spread():
            return all(len(cluster.leads(node, "diskless")) == 1 for node in range(1, NODES + 1))

        until(lambda: are_tiered(cluster), "the first records have left the disks")
        until(are_spread, "each node leads a diskless partition again")
        assert committed_values(cluster, places) == dict.fromkeys(places, writer.committed)
        verify_backup(cluster, store)


def test_disks_that_fill_while_the_store_is_away_are_freed_and_lose_nothing(s3, tmp_path):
    store, places, disk_mebibytes = store_in(s3, "full-disks"), places_of(["tiered"]), 100
    acknowledged = {place: [] for place in places}
    padding = os.urandom(200_000)

    def offer(value):
        """Send a value to each partition once, and return whether all have acknowledged it."""
        errors = []

        def note(error, message):
            errors.append(error)
            if error is None:
                acknowledged[message.topic(), message.partition()].append(value)

        for topic, index in places:
            producer.produce(topic, value, partition=index, on_delivery=note)
        assert producer.flush(3 * PATIENCE) == 0
        return not any(errors)

    with ExitStack() as stack:
        for node in range(1, NODES + 1):
            disk = stack.enter_context(closing(Ballast(tmp_path / f"node-{node}", mebibytes=disk_mebibytes)))
            if not disk.is_mounted:
                pytest.skip("needs the right to mount a tmpfs")
        cluster = stack.enter_context(ProcessCluster(tmp_path, SETTINGS | store))
        create_topics(cluster, ["tiered"])
        output_of("backup", "enable", "--every", "2s", "-b", cluster.bootstrap)
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "retries": 0, "linger.ms": 0})
        until(lambda: offer(b"first"), "the topic takes records")

        s3.kill()
        try:
            twice_the_disk = range(2 * (disk_mebibytes << 20) // (len(padding) * PARTITIONS))
            assert not all(offer(b"%d " % number + padding) for number in twice_the_disk)
            cluster("kill", "1")
            cluster("up")
        finally:
            s3.start()

        until(lambda: are_tiered(cluster), "the disks are freed", 3 * PATIENCE)
        until(lambda: offer(b"last"), "the topic takes records again", 3 * PATIENCE)
        # A record that was not acknowledged may be stored too.
        for place, values in committed_values(cluster, places).items():
            assert len(acknowledged[place]) > 50
            stored = iter(values)
            assert all(value in stored for value in acknowledged[place]), place
        verify_backup(cluster, store)


def has_point_since(cluster, since_s):
    described = json.loads(output_of("mirror", "describe", "dr", "--json", "-b", cluster.bootstrap))
    age_s = described["point_age_seconds"]
    return age_s is not None and age_s < time.monotonic() - since_s


def test_a_mirror_under_faults_fails_over_and_back_with_whole_transactions(s3, tmp_path):
    topics = ["ordinary", "tiered"]
    places = places_of(topics)
    with (
        ProcessCluster(tmp_path / "east", SETTINGS | store_in(s3, "east")) as east,
        ProcessCluster(tmp_path / "west", SETTINGS | store_in(s3, "west")) as west,
    ):
        create_topics(east, topics)
        at_east = Writer(east, topics)
        output_of("mirror", "create", "dr", "--from", east.bootstrap, "-b", west.bootstrap)
        faults = [
            (east, "kill 1"),
            (west, "kill 2"),
            (east, "up"),
            (west, "up"),
            (west, "pause 3"),
            (west, "resume 3"),
        ]
        for number, (cluster, command) in enumerate(faults):
            cluster(*command.split())
            at_east.transact([b"%d.%d" % (number, count) for count in range(50)])
            at_east.transact([b"aborted"], commits=False)
        written_s = time.monotonic()
        committed_values(west, places, at_east.committed[-1])
        until(lambda: are_tiered(west), "the copy is in its own store", 3 * PATIENCE)
        until(lambda: has_point_since(west, written_s), "the mirror has a consistent point", 3 * PATIENCE)
        output_of("mirror", "pause", "dr", "-b", west.bootstrap)
        at_east.transact([b"never copied"])
        east("down")

        output_of("mirror", "failover", "dr", "--consistent", "-b", west.bootstrap)
        at_west = Writer(west, topics)
        at_west.transact([b"at west"])
        survivors = committed_values(west, places, b"at west")
        *copied, _ = survivors[places[0]]
        assert survivors == {place: [*copied, b"at west"] for place in places}
        assert copied == at_east.committed[: len(copied)]
        assert copied
        assert len(copied) % 50 == 0, "no transaction is torn"

        east("up")
        output_of("mirror", "reverse", "dr", "--from", west.bootstrap, "-b", east.bootstrap)
        output_of("mirror", "promote", "dr", "-b", east.bootstrap)
        Writer(east, topics).transact([b"last"])
        assert committed_values(east, places) == {place: [*copied, b"at west", b"last"] for place in places}
        for topic in topics:
            saved = output_of(
                "consume", f"{topic}.unmirrored", "--from-beginning", "--to-end", "-b", east.bootstrap
            )
            assert saved.count("never copied") == PARTITIONS
