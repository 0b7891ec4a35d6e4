"""Simulated clusters with separate controllers and racks."""

import pytest

from rafka.core.shape import evolve
from rafka.sim.faults import HEAVY, LAYOUT_KINDS, OFF
from rafka.sim.layout import ClusterLayout, layout_in
from rafka.sim.profile import Profile, ProfileError, profile_of, with_nodes
from rafka.sim.report.run_log import record
from rafka.sim.run import run
from rafka.sim.runs.campaign import Job
from rafka.sim.runs.large_cluster import LargeClusterRun
from rafka.sim.shrink import case_of

DEFAULT = profile_of("default")
LOSSES = Profile("losses", {"rack.lost": HEAVY, "controller.lost": HEAVY}, time_ms=200, is_plain=True)
QUIET_KNOBS = {"groups": 0, "has_admin": False, "restarts_at_end": False, "topics": 1}


@pytest.mark.parametrize(
    ("nodes", "options", "layout"),
    [
        (7, {}, ClusterLayout(7, 0, 1)),
        (8, {}, ClusterLayout(8, 3, 3)),
        (4, {"racks": 2}, ClusterLayout(4, 0, 2)),
        (100, {"controllers": 5, "racks": 1}, ClusterLayout(100, 5, 1)),
    ],
)
def test_the_number_of_brokers_decides_what_the_options_leave_open(nodes, options, layout):
    assert layout_in(with_nodes(DEFAULT, nodes, **options).knobs) == layout


def test_a_small_cluster_gets_no_further_faults_or_knobs():
    assert with_nodes(DEFAULT, 7) == evolve(DEFAULT, knobs={"nodes": 7})


def test_a_large_cluster_has_a_partition_for_each_broker():
    knobs = with_nodes(DEFAULT, 100).knobs
    assert knobs["topics"] * knobs["partitions"] >= 100


@pytest.mark.parametrize(
    ("name", "kinds"), [("default", set(LAYOUT_KINDS)), ("network", {"rack.cut"}), ("calm", set())]
)
def test_racks_and_controllers_fail_as_the_hosts_of_the_profile_do(name, kinds):
    assert with_nodes(profile_of(name), 20).faults.keys() & LAYOUT_KINDS.keys() == kinds


def test_a_profile_file_sets_the_layout_and_an_option_overrides_it(tmp_path):
    file = tmp_path / "mine.toml"
    file.write_text('[faults]\n"rack.*" = "off"\n[knobs]\ncontrollers = 5\nracks = 4\ntopics = 1\n')
    profile = Job(str(file), nodes=20, racks=2).found()
    assert layout_in(profile.knobs) == ClusterLayout(20, 5, 2)
    assert profile.knobs["partitions"] == 20
    assert profile.faults["rack.lost"] == OFF


@pytest.mark.parametrize(
    ("job", "message"),
    [
        (Job("default", nodes=101), "nodes = 101 is not between 1 and 100"),
        (Job("default", nodes=20, controllers=8), "controllers = 8 is not between 0 and 7"),
        (Job("default", nodes=3, racks=4), "give --nodes 4 or more"),
        (Job("default", controllers=3), "give --nodes 2 or more"),
        (Job("mirrors", nodes=8), "mirrors sets up its own cluster"),
        (Job("restore", nodes=3, racks=3), "restore sets up its own cluster"),
    ],
)
def test_an_impossible_cluster_is_refused(job, message):
    with pytest.raises(ProfileError, match=message):
        job.found()


def test_a_sweep_of_all_workloads_takes_those_that_run_on_a_large_cluster():
    turns = Job("all", nodes=20, controllers=5, racks=4).turns()
    assert all(layout_in(turn.found().knobs) == ClusterLayout(20, 5, 4) for turn in turns)
    assert turns[0].options()[-6:] == ["--nodes", "20", "--controllers", "5", "--racks", "4"]


def test_the_cluster_goes_on_without_a_rack_and_the_active_controller(monkeypatch):
    running = []
    unmet = LargeClusterRun._unmet

    def noting_progress(self, core):
        problems = unmet(self, core)
        if self._phase == "core" and not problems:
            running.extend(host.name for host in self.world.all_hosts if host.process is not None)
        return problems

    monkeypatch.setattr(LargeClusterRun, "_unmet", noting_progress)
    outcome = run(1, with_nodes(evolve(LOSSES, knobs=QUIET_KNOBS), 3, controllers=3, racks=3))
    assert outcome.violation == ""
    assert outcome.fired == {"rack.lost": 1, "controller.lost": 1}
    assert [name.partition("-")[0] for name in running] == ["node", "node", "controller", "controller"]
    assert all(outcome.checked[promise] for promise in ("RK1", "IS2", "IS9", "IS10"))


@pytest.mark.long
def test_replicas_that_share_a_rack_are_found(monkeypatch):
    # The controller is told of other racks than those that the checker knows.
    monkeypatch.setattr(
        LargeClusterRun, "_node_settings", lambda _, number: {"broker.rack": str((number - 1) // 3)}
    )
    assert run(1, with_nodes(profile_of("calm"), 9), time_ms=0).violation.startswith("RK1")


@pytest.mark.long
def test_a_saved_case_repeats_a_large_run_and_its_timeline_shows_the_controllers():
    outcome = run(2, with_nodes(DEFAULT, 8), time_ms=500)
    log = record(case_of(outcome, 500))
    assert log.outcome.trace_hash == outcome.trace_hash
    assert any(span[0] == log.lanes.index("controller-3: syncs") for span in log.spans)


@pytest.mark.long
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("nodes", "seed", "time_ms"), [(20, 1, 2000), (50, 1, 2000), (100, 15, 700)])
def test_a_large_cluster_keeps_its_promises(nodes, seed, time_ms):
    outcome = run(seed, with_nodes(DEFAULT, nodes), time_ms=time_ms)
    assert outcome.violation == ""
    assert outcome.checked["RK1"] >= nodes
    assert outcome.checked["acknowledged"] > 0
