"""The trees of a partition's replicas: copied, compared, and cut by an unclean election."""

import pytest

from rafka.client.receipts import (
    InvalidProof,
    parse_document,
    trusted_keys,
    verify_consistency,
    verify_receipt,
)
from rafka.core.api.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from rafka.core.api.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from rafka.core.metadata.draft import Draft
from rafka.core.node.receipts import keeper
from rafka.core.node.receipts.copier import DIFFER
from rafka.core.node.receipts.service import MAY_BE_BROKEN
from rafka.core.receipts import checkpoint
from rafka.core.receipts.documents import ProofKind
from rafka.core.receipts.requests import proof_request
from rafka.core.record.builder import Record, build_batch
from rafka.sim.clients import requests
from tests.core.node.datapath.producing import only, producing
from tests.core.node.fleet import Fleet
from tests.core.node.receipts.proofs import incidents


class Replicas:
    """The controller 1, and the topic t on some of the brokers 2 and 3."""

    def __init__(self, replicas, **configs):
        self.fleet = fleet = Fleet(1)
        self.controller = fleet.found(1)
        for node_id in (2, 3):
            fleet.add(node_id, "broker", log_cleaner_backoff_ms="500")
        fleet.serve()
        pairs = {"receipts": "on"} | {name.replace("_", "."): text for name, text in configs.items()}
        topic = CreatableTopic(
            name="t",
            num_partitions=-1,
            replication_factor=-1,
            assignments=[CreatableReplicaAssignment(broker_ids=replicas)],
            configs=[CreatableTopicConfig(name=name, value=text) for name, text in pairs.items()],
        )
        self.topic_id = self.controller.answer(CreateTopicsRequest(topics=[topic])).topics[0].topic_id
        fleet.wait(1500)

    @property
    def state(self):
        return self.controller.image.topics["t"].partitions[0]

    @property
    def leader(self):
        return self.fleet.hosts[self.state.leader]

    def write(self, *keys):
        batch = build_batch([Record(key.encode(), b"v") for key in keys], timestamp=self.leader.now.wall)
        assert only(self.leader.answer(producing(self.topic_id, bytes(batch)))).error_code == 0

    def document(self, kind, **fields):
        response = self.leader.answer(proof_request(kind, ("t", 0), **fields))
        assert response.proof, response.topics
        return parse_document(response.proof)

    def keys(self):
        return trusted_keys(self.document(ProofKind.KEYS))

    def move(self, *replicas):
        topic = ReassignableTopic(name="t", partitions=[ReassignablePartition(replicas=list(replicas))])
        self.controller.answer(AlterPartitionReassignmentsRequest(topics=[topic]))

    def settle_on(self, node_id):
        self.move(node_id)
        self.fleet.until(lambda: self.state.replicas == (node_id,))
        self.fleet.wait(1000)

    def start(self, node_id):
        self.fleet.down.remove(node_id)
        self.fleet.hosts[node_id].boot()

    def incidents(self, node_id):
        return incidents(self.fleet.hosts[node_id].answer(proof_request(ProofKind.INCIDENTS)))

    def restart(self, node_id):
        self.fleet.hosts[node_id].boot()
        self.fleet.until(lambda: self.fleet.hosts[node_id].node.context.services["receipts"], 60_000)
        self.fleet.wait(15_000)

    def reports(self, node_id, name):
        return [fields for found, fields in self.fleet.hosts[node_id].notes if found == name]


def trimmed_and_compacted(monkeypatch):
    monkeypatch.setattr(checkpoint, "FILE_TILES_MAX", 1)
    cluster = Replicas([2], cleanup_policy="compact,delete", segment_ms="1", min_cleanable_dirty_ratio="0")
    for number in range(50):
        cluster.write("a", f"stays {number}", "b")
        cluster.fleet.wait(2)
    cluster.leader.answer(requests.delete_records("t", 110, timeout_ms=5000))
    cluster.fleet.wait(3000)
    assert cluster.reports(2, "log cleaned")
    return cluster


@pytest.mark.parametrize("offset", [109, 150])
def test_a_moved_replica_takes_along_the_tree_of_deleted_records(monkeypatch, offset):
    monkeypatch.setattr(checkpoint, "FILE_TILES_MAX", 1)
    cluster = Replicas([2])
    for _ in range(50):
        cluster.write("a", "b", "c")
    cluster.leader.answer(requests.delete_records("t", offset, timeout_ms=5000))
    cluster.fleet.wait(1000)
    before = cluster.document(ProofKind.HEAD)
    cluster.settle_on(3)
    assert cluster.document(ProofKind.HEAD)["root"] == before["root"]


def test_a_moved_replica_takes_along_the_tree_and_the_hashes_of_compacted_batches(monkeypatch):
    cluster = trimmed_and_compacted(monkeypatch)
    before = cluster.document(ProofKind.RECEIPT, offset=121)
    cluster.settle_on(3)
    after = cluster.document(ProofKind.RECEIPT, offset=121)
    verify_receipt(after, cluster.keys())
    assert (before["head"]["broker"], after["head"]["broker"]) == (2, 3)
    assert (after["path"], after["head"]["root"]) == (before["path"], before["head"]["root"])


@pytest.mark.pure
def test_a_replica_that_differs_names_the_batch_and_takes_the_leaders_leaf(monkeypatch):
    cluster = Replicas([2, 3])
    append = keeper.TreeKeeper._append

    def spoiled(one, tree, hashed):
        is_follower = one.partition.following is not None
        append(
            one,
            tree,
            [(h, bytes(32) if is_follower and h.base_offset == 14 else leaf, b) for h, leaf, b in hashed],
        )

    monkeypatch.setattr(keeper.TreeKeeper, "_append", spoiled)
    for _ in range(20):
        cluster.write("a", "b")
    earlier = cluster.document(ProofKind.HEAD)
    cluster.fleet.until(lambda: cluster.reports(3, DIFFER))
    cluster.fleet.wait(2000)
    assert cluster.reports(3, DIFFER) == [{"log": "t-0", "leader": 2, "from_offset": 14, "to_offset": 16}]
    cluster.restart(3)
    assert (cluster.incidents(2), cluster.incidents(3)) == ([], [("differs", 14, 16)])
    cluster.settle_on(3)
    assert cluster.document(ProofKind.HEAD)["root"] == earlier["root"]
    cluster.settle_on(2)
    assert cluster.incidents(3) == []


def test_an_unclean_election_is_reported_by_both_replicas_and_found_by_the_auditor():
    cluster = Replicas([2, 3], unclean_leader_election_enable="true", min_insync_replicas="1")
    fleet = cluster.fleet
    cluster.write("kept")
    fleet.down.add(3)
    fleet.until(lambda: cluster.state.isr == (2,))
    cluster.write("lost")
    earlier = cluster.document(ProofKind.HEAD)
    fleet.wait(31_000)
    fleet.down.add(2)
    cluster.start(3)
    fleet.until(lambda: cluster.reports(3, MAY_BE_BROKEN), 60_000)
    cluster.write("other")
    cluster.start(2)
    fleet.until(lambda: cluster.reports(2, keeper.BROKEN))
    assert cluster.reports(3, MAY_BE_BROKEN) == [{"log": "t-0", "from_offset": 1}]
    assert cluster.reports(2, keeper.BROKEN) == [{"log": "t-0", "from_offset": 1, "to_offset": 2}]
    assert (cluster.incidents(3), cluster.incidents(2)) == ([("may_be_broken", 1, None)], [("broken", 1, 2)])
    proof = cluster.document(ProofKind.CONSISTENCY, from_size=2)
    with pytest.raises(InvalidProof, match="an unclean election has lost records"):
        verify_consistency(proof, earlier, cluster.keys())
    fleet.until(lambda: len(cluster.state.isr) == 2)
    cluster.settle_on(2)
    assert cluster.document(ProofKind.HEAD)["root"] == proof["head"]["root"]


def test_an_unclean_leader_that_was_elected_while_it_was_down_reports_it(monkeypatch):
    monkeypatch.setattr(Draft, "compares_logs", lambda *_: False)  # as beside Apache Kafka
    cluster = Replicas([2, 3], unclean_leader_election_enable="true", min_insync_replicas="1")
    fleet = cluster.fleet
    fleet.down.add(3)
    fleet.until(lambda: cluster.state.isr == (2,))
    cluster.write("lost")
    fleet.down.add(2)
    cluster.start(3)
    fleet.wait(4000)  # its session now outlasts the leader's
    fleet.down.add(3)
    assert cluster.state.leader == 2
    fleet.until(lambda: cluster.state.leader == 3)
    assert not cluster.reports(3, MAY_BE_BROKEN)
    cluster.start(3)
    fleet.until(lambda: cluster.reports(3, MAY_BE_BROKEN), 60_000)
    fleet.wait(2000)
    assert cluster.incidents(3) == [("may_be_broken", 0, None)]
