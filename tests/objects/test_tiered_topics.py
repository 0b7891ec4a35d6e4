"""Three real nodes keep a topic in a directory, and librdkafka reads it back from whichever leads, and from a fork."""

from confluent_kafka.admin import NewTopic

from rafka.cli.network.connection import BrokerConnection
from rafka.core.api.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from rafka.core.api.alter_partition_reassignments_response import AlterPartitionReassignmentsResponse
from tests.cli.command import in_process
from tests.clients.support import PATIENCE, admin_of, only, until
from tests.objects.tiered_records import RECORDS, read, value_of, write
from tests.process.cluster import ProcessCluster

TIERED = {
    "remote.storage.enable": "true",
    "segment.bytes": str(1 << 20),
    "retention.ms": "-1",
    "local.retention.bytes": "1",
    "file.delete.delay.ms": "0",
}


def test_records_move_to_the_store_and_a_new_replica_copies_only_the_tail(tmp_path):
    store, committed = tmp_path / "store", [value_of(one) for one in range(RECORDS) if one // 100 != 1]
    store.mkdir()
    settings = {
        "remote.storage.url": str(store),
        "remote.log.manager.task.interval.ms": "100",
        "remote.log.chunk.bytes": "300000",
        "log.retention.check.interval.ms": "100",
        "offsets.topic.num.partitions": "1",
        "transaction.state.log.num.partitions": "1",
    }

    def objects():
        return [one for one in store.glob("segments/**/*") if one.is_file()]

    def has_only_tail(node):
        names = [one.stem for one in (tmp_path / "nodes" / f"node-{node}" / "t-0").glob("*.log")]
        return bool(names) and min(map(int, names)) > 200

    with ProcessCluster(tmp_path / "nodes", settings) as cluster:
        admin = admin_of(cluster.bootstrap)
        only(admin.create_topics([NewTopic("t", 1, replica_assignment=[[1, 2]], config=TIERED)]))
        cluster.await_topic("t", 1)
        write(cluster.bootstrap)
        until(lambda: has_only_tail(1) and has_only_tail(2), "both replicas have freed their disks")
        assert read(cluster.bootstrap, len(committed)) == (committed, 50)

        moved = ReassignableTopic(name="t", partitions=[ReassignablePartition(replicas=[3])])
        with BrokerConnection(cluster.addresses()[1], PATIENCE) as wire:
            request = AlterPartitionReassignmentsRequest(timeout_ms=60_000, topics=[moved])
            assert not wire.call(request, AlterPartitionReassignmentsResponse).error_code
        until(lambda: cluster.described(3, "t").partitions[0].leader_id == 3, "the new replica leads")
        assert has_only_tail(3)
        assert read(cluster.bootstrap, len(committed)) == (committed, 50)

        assert len(objects()) >= 2
        in_process("topic", "config", "t", "--set", "legal.hold=no-erasure", "-b", cluster.bootstrap)
        forked = in_process("topic", "fork", "t", "f", "-r", "3", "-b", cluster.bootstrap)
        assert forked.stdout.startswith("forked t to f with 1 partition(s)"), forked.stderr
        assert "f does not get these settings of t: legal.hold" in forked.stderr
        only(admin.delete_topics(["t"]))
        assert not in_process("produce", "f", "-b", cluster.bootstrap, input="own\n").returncode
        assert read(cluster.bootstrap, len(committed) + 1, "f") == ([*committed, b"own"], 50)
        only(admin.delete_topics(["f"]))
        until(lambda: not objects(), "the store is empty")
