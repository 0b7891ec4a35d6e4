"""Seeds on which a checker of the group workloads blamed a correct broker."""

import pytest

from rafka.sim.profile import profile_of, with_nodes
from rafka.sim.run import run


@pytest.mark.parametrize(("seed", "nodes"), [(600280, 3), (601001, 1)])
def test_a_produce_that_arrives_after_the_queue_is_drained_is_not_a_loss(seed, nodes):
    assert run(seed, with_nodes(profile_of("share"), nodes), time_ms=1000).violation == ""


def test_a_group_settles_after_a_replica_fetch_has_timed_out():
    assert run(600298, with_nodes(profile_of("consumer-groups"), 3), time_ms=1000).violation == ""


def test_heartbeats_that_a_deposed_coordinator_answers_keep_no_task():
    outcome = run(600743, with_nodes(profile_of("streams"), 3), time_ms=1000)
    assert outcome.violation == ""
    assert outcome.checked["SG1"]
