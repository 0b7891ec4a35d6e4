"""Three real nodes keep ordinary, tiered and diskless topics and a backup in an S3 server, while nodes are lost."""

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from tests.cli.command import output_of
from tests.clients.support import PATIENCE, until
from tests.objects.servers import store_settings
from tests.objects.tiered_records import QUICK, SMALL, TIERED
from tests.process.cluster import NODES, ProcessCluster

TOPICS = {"ordinary": [], "tiered": TIERED, "diskless": ["--config=diskless.enable=true"]}
PARTITIONS = 3
PLACES = [(topic, index) for topic in TOPICS for index in range(PARTITIONS)]
SETTINGS = {name: str(text) for name, text in (QUICK | SMALL).items() if name != "listeners"} | {
    "leader.imbalance.check.interval.seconds": "2"
}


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


def committed_values(bootstrap):
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "judge", "enable.partition.eof": True})
    consumer.assign([TopicPartition(*place, 0) for place in PLACES])
    found = {place: [] for place in PLACES}

    def has_read_the_last():
        for message in consumer.consume(1000, 0.2):
            if not message.error():
                found[message.topic(), message.partition()].append(message.value())
        return all(values[-1:] == [b"last"] for values in found.values())

    until(has_read_the_last, "all partitions are read", 3 * PATIENCE)
    consumer.close()
    return found


@pytest.mark.long
@pytest.mark.timeout(900)
def test_no_transaction_is_lost_doubled_or_torn(s3, tmp_path):
    endpoint, secret_key = s3.settings["endpoint"], s3.settings["secret_key"]
    store = store_settings("s3://lake/under-faults", endpoint, secret_key=secret_key)
    with ProcessCluster(tmp_path / "nodes", SETTINGS | store) as cluster:
        at = "-b", cluster.bootstrap
        for topic, options in TOPICS.items():
            output_of("topic", "create", topic, "--partitions", str(PARTITIONS), *options, *at)
            cluster.await_topic(topic, PARTITIONS)
        output_of("backup", "enable", "--every", "2s", *at)
        # By default, librdkafka waits a minute for each answer of a frozen broker.
        timeouts = {"transaction.timeout.ms": 600_000, "socket.timeout.ms": 5000, "request.timeout.ms": 4000}
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": "writer"} | timeouts)
        producer.init_transactions(PATIENCE)
        expected = []

        def transact(values, *, commits=True, meanwhile=()):
            """Write the values to every partition. The commands run while they are on their way."""
            producer.begin_transaction()
            for value in values:
                for topic, index in PLACES:
                    producer.produce(topic, value, partition=index)
            for command in meanwhile:
                cluster(*command.split())
            assert producer.flush(3 * PATIENCE) == 0
            end_transaction(producer.commit_transaction if commits else producer.abort_transaction)
            expected.extend(values if commits else ())

        kill_all = [f"kill {node}" for node in range(1, NODES + 1)]
        faults = [[], ["kill 1"], ["up"], ["pause 2"], ["resume 2"], [*kill_all, "up"], ["restart 3"]]
        for number, commands in enumerate(faults):
            transact([b"%d.%d" % (number, count) for count in range(50)], meanwhile=commands)
            transact([b"aborted"], commits=False)
        transact([b"last"])

        def are_tiered():
            return not list(cluster.directory.glob(f"node-*/tiered-*/{0:020d}.log"))

        def are_spread():
            return all(len(cluster.leads(node, "diskless")) == 1 for node in range(1, NODES + 1))

        until(are_tiered, "the first records have left the disks")
        until(are_spread, "each node leads a diskless partition again")
        assert committed_values(cluster.bootstrap) == dict.fromkeys(PLACES, expected)
        output_of("backup", "status", "--wait", str(PATIENCE), *at)
        output_of("backup", "disable", *at)
    options = [f"--set={name}={text}" for name, text in store.items() if name != "remote.storage.url"]
    assert "is whole" in output_of("backup", "verify", "--store", store["remote.storage.url"], *options)
