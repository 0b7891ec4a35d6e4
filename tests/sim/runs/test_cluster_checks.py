"""The checks at the end of a cluster's run wait for what a correct cluster does, and for nothing else."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from rafka.core.log.directory import IDENTITY
from rafka.core.record.batch import patch
from rafka.core.record.builder import build_batch
from rafka.core.time_units import MS
from rafka.sim.clients import recovery_pacing
from rafka.sim.clients.recovery_pacing import LONG_REST_MS, REST_MS
from rafka.sim.oracles import cluster_liveness
from rafka.sim.runs import cluster
from rafka.sim.world.disk import Inode
from tests.sim.oracles.scenario import KEY, SEGMENT, alone_in_sync, breaks, leaderless
from tests.sim.runs.cluster_runs import new_run, scenario_of


def store(host, values):
    segment = b""
    for offset, value in enumerate(values):
        batch = bytearray(build_batch([bytes([value])], timestamp=1))
        patch(batch, offset, 0)
        segment += batch
    host.disk.hold({KEY: None, SEGMENT: segment})


@pytest.mark.parametrize("history", [alone_in_sync, leaderless])
@pytest.mark.parametrize(
    ("is_corrupt", "third_log", "is_violation"),
    [
        pytest.param(True, b"abcd", False, id="a follower is further"),
        pytest.param(True, b"abxd", True, id="a follower has another record"),
        pytest.param(False, b"abcd", True, id="the followers could catch up"),
    ],
)
def test_the_followers_of_a_corrupt_replica_are_compared_as_far_as_both_reach(
    history, is_corrupt, third_log, is_violation
):
    run = new_run()
    history(scenario_of(run))
    for host, values in zip(run.world.hosts, (b"abcdef", b"abc", third_log), strict=True):
        store(host, values)
    if is_corrupt:
        run.world.hosts[0].damaged[SEGMENT] = 0
    with breaks("IS6", "differ") if is_violation else nullcontext():
        run._stored_replicas.compare(run.monitor.replication.partition(KEY).state)


@pytest.mark.parametrize(
    ("is_corrupt", "is_offline", "is_expected"),
    [(True, True, False), (True, False, True), (False, True, True)],
)
def test_a_leader_is_expected_unless_the_only_eligible_log_is_corrupt_and_does_not_open(
    is_corrupt, is_offline, is_expected
):
    run = new_run()
    leaderless(scenario_of(run), elr=(1,))
    run.monitor.probes[1] = SimpleNamespace(is_offline=lambda _key: is_offline)
    if is_corrupt:
        run.world.hosts[0].damaged[SEGMENT] = 0
    partition_state = run.monitor.replication.partition(KEY).state
    assert run._liveness._can_be_served(partition_state, frozenset({1, 2, 3})) == is_expected


def test_a_replica_is_a_stray_only_if_its_removal_does_not_end(monkeypatch):
    run = new_run()
    run._begin()
    monkeypatch.setattr(cluster, "SETTLE_MS", 500)
    disk, identity = run.world.hosts[0].disk, f"moved-0/{IDENTITY}"
    disk.files[identity] = stray = Inode()
    run.world.at(run.world.time_ns + 200 * MS, disk.files.pop, identity)
    run._check_strays()

    disk.files[identity] = stray
    with breaks("LV", "keeps the stray replica moved-0"):
        run._check_strays()


def test_producers_slow_down_further_if_a_follower_stays_behind(monkeypatch):
    run = new_run()
    run._begin()
    rests_ms = []

    def follower_is_slower_than_the_producers(*_):
        rests_ms.append(run.shared.rest_ms)
        return [] if run.shared.rest_ms == LONG_REST_MS else ["LV3: a follower is behind"]

    monkeypatch.setattr(cluster_liveness, "unmet", follower_is_slower_than_the_producers)
    monkeypatch.setattr(recovery_pacing, "CATCH_UP_MS", 500)
    run._check_core_liveness()
    assert (rests_ms[0], rests_ms[-1], run.shared.rest_ms) == (REST_MS, LONG_REST_MS, 0)
