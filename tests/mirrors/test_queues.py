"""Every job that reaches the surviving cluster has its effect there, whatever its group has done at the source."""

import pytest

from rafka.admin.mirrors import consistent
from rafka.admin.mirrors.consistent import (
    fail_over_consistently,
    fail_over_with_groups,
    return_groups_to_point,
)
from rafka.admin.mirrors.failover import fail_over, promote
from rafka.client.errors import ClientError
from rafka.core.api.cut_logs_response import CutLogsResponse
from rafka.core.config.resource_types import GROUP
from rafka.core.metadata.mirrors.model import MirrorAction
from rafka.core.node.backup import cut_service
from tests.mirrors.pair import CODECS, cut, sites
from tests.mirrors.queues import JOBS, LETTERS, heartbeat, queue, work
from tests.mirrors.steps import FIRST, act, commit, follow_back

pytestmark = pytest.mark.simulator


def stored_point(east, west):
    """Begin to mirror, and return once there is a consistent point, which stays the only one."""
    west.follow(east, consistent_interval_ms="600000")
    west.until(lambda: west.status().point_ms >= 0)


def fail_over_later(east, west):
    """Let the mirror copy all that has happened since the point, lose the source, and return to the point."""
    west.world.pass_time(2500)
    mend = cut(east, west)
    west.drive(fail_over_consistently("m", CODECS))
    return mend


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("finished_at_point", [0, 2])
def test_a_consistent_failover_runs_the_jobs_again_whose_results_it_removes(finished_at_point, nodes):
    east, west = queue(*sites(nodes, 1))
    if finished_at_point:
        work(east, count=finished_at_point)
    stored_point(east, west)
    work(east)
    fail_over_later(east, west)
    assert work(west) == JOBS[finished_at_point:]
    assert west.values("results") == JOBS


def test_a_consistent_failover_brings_back_the_jobs_whose_dead_letters_it_removes():
    east, west = queue(*sites(1, 1))
    work(east, count=1, rejects=True)
    stored_point(east, west)
    work(east, rejects=True)
    west.has(LETTERS, len(JOBS))
    fail_over_later(east, west)
    work(west, rejects=True)
    assert west.values(LETTERS) == JOBS


def test_a_consistent_failover_leaves_a_group_alone_that_only_the_target_has():
    east, west = queue(*sites(1, 1))
    stored_point(east, west)
    west.admin("create_topic", "own")
    queue_settings = {"share.auto.offset.reset": "earliest"}
    west.admin("alter_configs", "auditors", queue_settings, kind=GROUP)
    work(west, count=3, group_id="auditors", results="own")
    fail_over_later(east, west)
    work(west, group_id="auditors", results="own")
    assert west.values("own") == JOBS


@pytest.mark.parametrize("finished_at_point", [0, 2])
def test_a_failback_runs_the_jobs_again_whose_results_a_consistent_failover_has_removed(finished_at_point):
    east, west = queue(*sites(1, 1))
    if finished_at_point:
        work(east, count=finished_at_point)
    stored_point(east, west)
    work(east)
    fail_over_later(east, west)()
    follow_back(east, west)
    east.drive(promote("m"), west)
    work(east)
    assert east.values("results") == JOBS


@pytest.mark.parametrize("finished_at_point", [0, 2])
def test_groups_that_return_to_the_point_repeat_their_later_work_and_all_records_stay(finished_at_point):
    east, west = queue(*sites(1, 1))
    if finished_at_point:
        work(east, count=finished_at_point)
        commit(east, finished_at_point)
    stored_point(east, west)
    work(east)
    commit(east, len(JOBS))
    west.world.pass_time(2500)
    cut(east, west)
    west.world.pass_time(6000)
    assert west.drive(return_groups_to_point("m")) == ["g", "workers"]
    west.drive(fail_over("m"))
    assert west.admin("group_offsets", "g") == {FIRST: finished_at_point}
    assert west.values("results") == JOBS
    assert work(west) == JOBS[finished_at_point:]


def fail_over_by_default(site):
    """Do what the command does for topics without transactions."""
    site.drive(fail_over_with_groups("m"))


def with_missing_results(east, west):
    """Let the groups finish all jobs, and cut the link when only their offsets have been copied."""
    act(west, MirrorAction.ALTER, bytes_per_second="1024")
    east.write("results", bytes(50_000))  # uses up the mirror's rate
    west.has("results", 1)
    work(east)
    commit(east, len(JOBS))
    assert west.admin("group_offsets", "g") == {FIRST: len(JOBS)}
    assert len(west.values("results")) == 1
    cut(east, west)


@pytest.mark.parametrize("topics", [(), ["t", "results"]], ids=["all topics", "some topics"])
def test_a_failover_repeats_the_jobs_whose_results_a_throttled_mirror_has_not_seen_yet(topics):
    east, west = queue(*sites(1, 1))
    stored_point(east, west)
    with_missing_results(east, west)
    west.drive(fail_over_with_groups("m", topics))
    assert (work(west), west.admin("group_offsets", "g")) == (JOBS, {FIRST: 0})
    assert west.status().state == ("mirroring" if topics else "stopped")


def test_a_failover_of_one_topic_leaves_the_offsets_in_the_others():
    east, west = queue(*sites(1, 1))
    stored_point(east, west)
    with_missing_results(east, west)
    west.drive(fail_over_with_groups("m", ["results"]))
    assert west.admin("group_offsets", "g") == {FIRST: len(JOBS)}


def test_a_failover_that_is_refused_leaves_the_mirror_running(monkeypatch):
    def refuse(*_, **__):
        raise ClientError("not now")

    east, west = queue(*sites(1, 1))
    stored_point(east, west)
    monkeypatch.setattr(consistent, "fail_over", refuse)
    with pytest.raises(ClientError, match="not now"):
        west.drive(fail_over_with_groups("m", ["t"]))
    assert west.status().state == "mirroring"


def test_a_failover_without_a_point_is_refused_where_a_group_could_skip_work():
    east, west = queue(*sites(1, 1))
    stored_point(east, west)
    act(west, MirrorAction.ALTER, consistent_interval_ms="0")
    with_missing_results(east, west)
    with pytest.raises(ClientError, match=r"the group g may skip work.*--newest"):
        west.drive(fail_over_with_groups("m"))
    assert west.status().state == "mirroring"
    (stopped,), moved = west.drive(fail_over_with_groups("m", ["results"]))
    assert (stopped.state, moved) == ("stopped", [])


@pytest.mark.parametrize("move", [fail_over_by_default, lambda site: site.drive(fail_over("m"))])
@pytest.mark.parametrize("finished_at_point", [0, 2])
def test_a_failback_runs_the_jobs_again_whose_results_were_never_copied(finished_at_point, move):
    east, west = queue(*sites(1, 1))
    commit(east, finished_at_point)
    if finished_at_point:
        work(east, count=finished_at_point)
    stored_point(east, west)
    west.world.pass_time(2500)
    mend = cut(east, west)
    work(east)
    commit(east, len(JOBS))
    move(west)
    mend()
    follow_back(east, west)
    east.drive(promote("m"), west)
    work(east)
    assert (east.values("results"), east.admin("group_offsets", "g")) == (JOBS, {FIRST: finished_at_point})


def test_a_failback_that_removes_no_record_leaves_the_groups_their_progress():
    east, west = queue(*sites(1, 1))
    commit(east, 1)
    stored_point(east, west)
    west.drive(promote("m"), east)
    commit(east, 3)
    follow_back(east, west)
    assert east.admin("group_offsets", "g") == {FIRST: 3}


def test_groups_that_read_at_the_target_do_not_return_to_the_point():
    east, west = queue(*sites(1, 1))
    stored_point(east, west)
    work(east)
    west.world.pass_time(2500)
    commit(west, 3)
    heartbeat(west, 0)
    assert west.drive(return_groups_to_point("m")) == []
    assert west.admin("group_offsets", "g") == {FIRST: 3}


def test_a_point_without_share_groups_is_refused_if_one_would_lose_work(monkeypatch):
    def as_by_the_previous_release(**fields):
        return CutLogsResponse(**fields | {"share_starts": None})

    monkeypatch.setattr(cut_service, "CutLogsResponse", as_by_the_previous_release)
    east, west = queue(*sites(1, 1))
    stored_point(east, west)
    work(east)
    with pytest.raises(ClientError, match=r"lacks the share group workers.*with --newest"):
        fail_over_later(east, west)
    assert (west.status().state, west.values("results")) == ("mirroring", JOBS)
