"""A replica of a compacted topic that was away serves what the leader serves."""

import pytest

from rafka.core.log.compaction.removals import NOTHING_HELD, FollowerFetch, Removals
from tests.core.metadata.node_releases import pass_for_kafka
from tests.core.node.brokers import MS
from tests.core.node.datapath.clusters import Compacted
from tests.core.node.replicas.replicating import deletion

COPIED_ANEW = ("warning", "tombstones or markers missed")


def miss_a_tombstone(cluster):
    cluster.write(b"deleted", b"v")
    cluster.write(b"kept", b"v")
    cluster.lose(3)
    cluster.write(b"deleted", None)
    cluster.compact()


def miss_an_abort(cluster):
    cluster.begin(b"aborted", 0)
    cluster.lose(3)
    cluster.end(1, is_commit=False)
    cluster.begin(b"kept", 1)
    cluster.end(2, is_commit=True)
    cluster.compact()


def miss_a_commit(cluster):
    cluster.begin(b"kept", 0)
    cluster.lose(3)
    cluster.end(1, is_commit=True)
    cluster.write(b"kept", b"newer")
    cluster.begin(b"aborted", 1)
    cluster.end(2, is_commit=False)
    cluster.compact()


def keep_the_leader(_cluster):
    pass


def change_the_leader(cluster):
    cluster.lose(1)
    cluster.bring_back(1)
    assert cluster.image().leader == 2


def restart_both(cluster):
    change_the_leader(cluster)
    cluster.lose(2)
    cluster.bring_back(2)


@pytest.mark.parametrize("meanwhile", [keep_the_leader, change_the_leader, restart_both])
@pytest.mark.parametrize("miss", [miss_a_tombstone, miss_an_abort, miss_a_commit])
def test_a_replica_that_was_away_serves_the_same_committed_records(miss, meanwhile):
    cluster = Compacted()
    miss(cluster)
    meanwhile(cluster)
    cluster.bring_back(3)
    assert cluster.keys(1) == cluster.keys(2) == cluster.keys(3) == {b"kept"}
    assert [cluster[node_id].notes.count(COPIED_ANEW) for node_id in (1, 2, 3)] == [0, 0, 1]


@pytest.mark.parametrize("restarts", [False, True])
def test_a_leader_that_never_had_the_tombstone_knows_of_the_gap(restarts):
    cluster = Compacted()
    cluster.lose(2)
    miss_a_tombstone(cluster)
    cluster.start(2)
    cluster[2].node.log_manager.end()  # its own cleaner never runs
    cluster.wait(3_000)
    if restarts:
        cluster.lose(2)
        cluster.start(2)
        cluster[2].node.log_manager.end()
        cluster.wait(3_000)
    cluster.lose(1)
    assert (cluster.image().leader, cluster[2].partition().log.compaction.first_dirty_offset) == (2, -1)
    cluster.bring_back(3)
    assert cluster.keys(3) == {b"kept"}


def test_the_cleaner_keeps_a_tombstone_ahead_of_a_follower_that_is_copying():
    cluster = Compacted()
    cluster.write(b"deleted", b"v")
    cluster.lose(3)
    cluster[1].partition().log.removals.admits(fetch(1), cluster.mono_ns + 3_000 * MS)
    cluster.write(b"deleted", None)
    cluster.compact()
    assert b"deleted" in cluster.stored_keys(1)
    cluster.wait(3_000)
    cluster.compact()
    assert b"deleted" not in cluster.stored_keys(1)


def test_a_replica_forgets_a_transaction_whose_marker_was_trimmed():
    cluster = Compacted(delete_retention_ms=60_000)
    cluster.begin(b"aborted", 0)
    cluster.lose(3)
    cluster.end(1, is_commit=False)
    cluster.begin(b"kept", 1)
    cluster.end(2, is_commit=True)
    cluster[1].connect().send(deletion(2))
    cluster.wait(1_000)
    cluster.bring_back(3)
    assert (cluster[3].ends()[0], cluster.keys(3)) == (2, {b"kept"})


def test_an_empty_replica_forgets_a_transaction_whose_marker_was_compacted():
    cluster = Compacted()
    cluster.begin(b"aborted", 0)
    cluster[1].connect().send(deletion(1))
    cluster.wait(1_000)
    assert cluster[3].ends() == (1, 1, 1)
    cluster.cuts.add((3, 1))
    cluster.controlled.fence(3)
    cluster.cuts.add((3, 0))
    cluster.end(1, is_commit=False)
    cluster.write(b"kept", b"v", producer_id=7, producer_epoch=1, base_sequence=0)
    cluster.compact()
    assert not any(header.is_control for _, header in cluster.batches(1))
    cluster.cuts.clear()
    cluster.wait(3_000)
    assert cluster.keys(3) == {b"kept"}


def test_nothing_is_kept_for_a_replica_that_stays_away():
    cluster = Compacted()
    miss_a_tombstone(cluster)
    assert b"deleted" not in cluster.stored_keys(1)


def test_a_replica_that_returns_within_delete_retention_keeps_its_log():
    cluster = Compacted(delete_retention_ms=60_000)
    miss_a_tombstone(cluster)
    cluster.bring_back(3)
    assert cluster.keys(3) == {b"kept"}
    assert COPIED_ANEW not in cluster[3].notes


def test_a_follower_of_apache_kafka_is_served_with_a_warning():
    cluster = Compacted()
    miss_a_tombstone(cluster)
    with cluster.uninformed(3):
        cluster.start(3)
        pass_for_kafka(cluster[1].node.image.brokers[3])
    cluster.wait(3_000)
    assert 3 in cluster.image().isr
    assert cluster[1].notes.count(("warning", "follower may have missed tombstones or markers")) == 1


def fetch(offset, broker_epoch=1, leader_epoch=1):
    return FollowerFetch(3, broker_epoch, leader_epoch, offset, is_empty=offset == 0)


def test_a_copy_goes_on_until_a_removal_overtakes_it():
    removals = Removals(offset=100)
    assert not removals.admits(fetch(10), 5)
    assert removals.admits(fetch(0), 5)
    assert removals.admits(fetch(10, leader_epoch=2), 6)
    removals.removed(10)
    assert not removals.admits(fetch(20, leader_epoch=4), 7), "it may have had another leader"
    assert not removals.admits(fetch(20, broker_epoch=2, leader_epoch=2), 7), "it may have been restored"
    assert removals.admits(fetch(20, leader_epoch=2), 7)
    removals.removed(21)
    assert not removals.admits(fetch(30, leader_epoch=2), 8)


def test_only_a_follower_that_makes_progress_holds_the_cleaner():
    removals = Removals(offset=100)
    removals.admits(fetch(0), 5)
    removals.admits(fetch(10), 6)
    removals.admits(fetch(10), 9)
    removals.expire_holds(5)
    assert removals.held_offset == 10
    removals.expire_holds(6)
    assert removals.held_offset == NOTHING_HELD
