"""A follower whose disk is smaller than its leader's has the leader give up the copies that the store has."""

import pytest

from rafka.client.admin_requests import alter_reassignments_request, elect_preferred_leaders_request
from rafka.client.script import call
from rafka.core.api.alter_partition_reassignments_response import AlterPartitionReassignmentsResponse
from rafka.core.api.elect_leaders_response import ElectLeadersResponse
from tests.core.node.free_space import KEPT, KIB, MIB
from tests.mirrors.pair import sites

ROOM, RECORD_BYTES = 2 * MIB, 40 * KIB
PAYLOADS = [b"%d" % number + bytes(RECORD_BYTES) for number in range(3 * ROOM // RECORD_BYTES)]


def lead(site, topic, replicas):
    def script(_topology):
        move = alter_reassignments_request({(topic, 0): replicas}, 1000, may_resize=False)
        yield from call(move, AlterPartitionReassignmentsResponse)
        yield from call(elect_preferred_leaders_request(1000), ElectLeadersResponse)

    site.script(script)
    site.until(lambda: len(logs := site.logs(topic)) == 2 and logs[replicas[0] - 1].remote)


def cluster_with_small_follower(**topics):
    """Return two nodes, of which node 1 leads the tiered topics and node 2 has the small disk."""
    (site,) = sites(2, remote_storage_url="s3://bucket", log_min_free_bytes=str(KEPT))
    for name, configs in topics.items():
        configs = {
            "remote.storage.enable": "true",
            "retention.ms": "-1",
            "min.insync.replicas": "2",
        } | configs
        site.admin("create_topic", name, configs=configs)
        lead(site, name, [1, 2])
    site.hosts[1].disk.limit(KEPT + ROOM)
    site.world.pass_time(1000)
    return site


def write_all(site, topic, payloads):
    for offset, payload in enumerate(payloads):
        assert site.write(topic, payload) == offset
        site.world.pass_time(50)


@pytest.mark.parametrize("segment_bytes", [MIB, 1 << 30])
def test_a_follower_takes_three_times_its_disk_and_can_lead(segment_bytes):
    site = cluster_with_small_follower(t={"segment.bytes": str(segment_bytes)})
    write_all(site, "t", PAYLOADS)
    lead(site, "t", [2, 1])
    assert site.values("t") == PAYLOADS


def test_older_records_that_cannot_be_uploaded_do_not_block_the_others():
    never_uploaded = {"remote.log.copy.disable": "true"}
    site = cluster_with_small_follower(kept=never_uploaded, t={})
    write_all(site, "kept", PAYLOADS[:20])
    write_all(site, "t", PAYLOADS)
    assert [log.log_start_offset for log in site.logs("kept")] == [0, 0]
    assert site.values("t") == PAYLOADS
