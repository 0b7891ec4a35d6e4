"""In a cluster, only a real loss in a group's partition of the offsets topic ends the check of its commits."""

import pytest

from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC, partition_for
from rafka.sim.oracles.committed_offsets import check_coordinators
from rafka.sim.oracles.ledger import Violation
from rafka.sim.profile import Profile, with_nodes
from rafka.sim.runs.cluster import ReplicatedRun
from rafka.sim.world.cluster import node_of

KNOBS = {"groups": 1, "members": 1, "offsets_partitions": 2, "factor": 3}
# The faults are switched on, so that the oracle follows the offsets topic, but `only=[]` lets none of them strike.
PROFILE = with_nodes(Profile("commits", {"node.blank": 1}, 1500, knobs=KNOBS, is_plain=True), 3)
GROUP = "l0"
OWN = f"{OFFSETS_TOPIC}-{partition_for(GROUP, 2)}"
OTHER = f"{OFFSETS_TOPIC}-{1 - partition_for(GROUP, 2)}"


@pytest.fixture
def cluster():
    """A cluster at rest whose coordinator lacks a commit that the ledger knows as acknowledged."""
    run = ReplicatedRun(1, PROFILE, [], None, None, False, False, None)
    run._begin()
    run._chaos()
    run._settle()
    (group, key), *_ = run.ledger.commit_keys
    assert group == GROUP
    check_commits(run)
    run.ledger.committed(run.ledger.commits(GROUP, {key: 1_000_000}, 1_000_000))
    return run


def check_commits(run):
    check_coordinators([node_of(host) for host in run.world.hosts], run.ledger)


def damage(hosts, key, suffix=".log"):
    for host in hosts:
        host.damaged[f"{key}/00000000000000000000{suffix}"] = 1


def test_a_lost_commit_is_found_until_the_last_copy_is_replaced(cluster):
    *first, last = cluster.world.hosts
    for host in first:
        cluster._disk_losses.on_replace(host)
        with pytest.raises(Violation, match="GR3"):
            check_commits(cluster)
    cluster._disk_losses.on_replace(last)
    check_commits(cluster)
    assert "lost-offsets-partition" in cluster.ledger.allowances.counts


def test_a_lost_commit_is_found_until_every_copy_of_its_own_partition_is_corrupt(cluster):
    hosts = cluster.world.hosts
    damage(hosts, OTHER)
    damage(hosts, OWN, ".index")
    damage(hosts[:2], OWN)
    with pytest.raises(Violation, match="GR3"):
        check_commits(cluster)
    damage(hosts, OWN)
    check_commits(cluster)
    assert "lost-offsets-partition" in cluster.ledger.allowances.counts
