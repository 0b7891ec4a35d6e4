"""A workload is one folder and one row, and `--profile all` shares its seeds among the rows."""

import json
import re
import shlex
from collections import Counter
from pathlib import Path

import attrs
import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.sim.fault_profiles import FAULT_PROFILES, swarm
from rafka.sim.faults import AIMED_KINDS, LAYOUT_KINDS, no_faults
from rafka.sim.knobs import Knobs, as_dict
from rafka.sim.profile import PROFILES, ProfileError, profile_of
from rafka.sim.report.invariants import PROMISES
from rafka.sim.run import run
from rafka.sim.runs.campaign import Job
from rafka.sim.workloads.table import TABLE, fault_kinds, switched_on, workload_named, workloads
from tests.sim.workloads.toy import workload as toy
from tools.source_tree import ROOT


def typed(*words):
    return CliRunner().invoke(rafka, ["sim", *words])


@pytest.fixture
def row(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(TABLE, "toy", (toy.__name__, "visitors who ask for the brokers"))


def test_rows_are_named_after_their_profiles_and_share_no_name():
    assert not TABLE.keys() & {*FAULT_PROFILES, "all"}
    for name in TABLE:
        workload = workload_named(name)
        assert workload.profile.name == name
        assert switched_on(Knobs().changed(workload.profile.knobs)) == [workload]
    names = Counter([*PROMISES, *as_dict(Knobs())])
    for workload in workloads():
        names.update([*workload.promises, *(knob.name for knob in workload.knobs), *workload.faults])
    assert [name for name, times in names.items() if times > 1] == []


def test_every_workload_has_a_row():
    defined = {
        ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for path in (ROOT / "rafka").rglob("*.py")
        if re.search(r"(?m)^WORKLOAD\b", path.read_text("utf-8"))
    }
    assert defined == {module for module, _ in TABLE.values()}


@pytest.mark.parametrize("name", TABLE)
def test_a_workload_counts_a_check_of_one_of_its_promises(name):
    workload = workload_named(name)
    outcomes = (run(seed, workload.profile, time_ms=300) for seed in range(1, 9))
    assert any(outcome.checked.get(promise) for outcome in outcomes for promise in workload.promises)


def test_a_misspelt_fault_is_not_just_off():
    assert {kind for profile in PROFILES.values() for kind in profile.faults} <= fault_kinds().keys()
    with pytest.raises(AssertionError, match="no faults"):
        swarm("clients")
    with pytest.raises(AssertionError, match="no kind of fault"):
        no_faults().source("net.rest", "anyone")


@pytest.mark.parametrize("nodes", ["1", "3"])
def test_a_row_is_a_profile(row, nodes):
    told = json.loads(typed("--seed", "2", "--profile", "toy", "--nodes", nodes, "--json").stdout)
    assert (told["violation"], told["knobs"]["visitors"]) == ("", 2)
    assert told["checked"]["TY1"] > 0


def test_a_row_is_in_the_help_and_in_the_catalogue(row):
    assert "visitors who ask for the brokers" in typed("--help").output
    listed = json.loads(typed("faults", "--json").stdout)
    names = [fault["name"] for fault in listed["faults"]]
    assert names[names.index("visitor.misread") + 1 :] == [*LAYOUT_KINDS, *AIMED_KINDS], (
        "it is the last of the workloads' faults"
    )
    assert (listed["knobs"][-1]["name"], listed["knobs"][-1]["highest"]) == ("visitors", 5)


def test_a_row_changes_no_other_run(row, monkeypatch):
    beside = run(3, profile_of("default"), time_ms=200)
    monkeypatch.delitem(TABLE, "toy")
    assert run(3, profile_of("default"), time_ms=200).trace_hash == beside.trace_hash


def test_any_profile_can_add_it_and_its_failure_is_explained_shrunk_and_replayed(row):
    text = 'base = "calm"\ntime_ms = 100\n[faults]\n"visitor.*" = "heavy"\n[knobs]\nvisitors = {}'
    Path("mine.toml").write_text(text.format(6))
    assert "visitors = 6 is not between 0 and 5" in typed("--seed", "1", "--profile", "mine.toml").output
    Path("mine.toml").write_text(text.format(1))
    failed = typed("--seed", "1", "--profile", "mine.toml")
    assert failed.exit_code == 1
    assert "promised: Every broker is in its rack" in failed.output
    assert "visitor.misread at visitors: a visitor misreads an answer" in failed.output
    assert "VIOLATION TY1" in typed("--seed", "1", "--only", "rafka-sim-1/faults.json").output


def test_a_knob_that_no_workload_has_is_refused():
    with pytest.raises(ProfileError, match="there is no knob visitors"):
        run(1, attrs.evolve(profile_of("calm"), knobs={"visitors": 1}))


def test_workloads_with_listeners_of_their_own_go_together():
    knobs = {"logins": 1, "tenant_clients": 1, "native_clients": 1}
    assert run(1, attrs.evolve(profile_of("calm"), knobs=knobs), time_ms=100).violation == ""


def test_any_round_of_seeds_has_every_workload_on_one_node_and_on_three(row):
    job = Job("all")
    turns = Counter((one.profile, one.nodes) for one in map(job.of_seed, range(7, 7 + len(job.turns()))))
    left_out = ("mirrors", "backup", "mixed", "hanging-disk", "overload", "store-limits")
    names = [name for name in TABLE if name not in left_out]
    clusters = {(name, 3): 1 for name in (*names, "operator", "outage")}
    assert turns == {(name, 1): 3 for name in names} | clusters
    assert [(one.profile, one.nodes) for one in Job("all", nodes=1).turns()] == [(name, 1) for name in names]


def test_a_failure_among_all_workloads_has_the_command_that_repeats_it(row, monkeypatch):
    monkeypatch.setattr(toy, "RACK", "garden")
    seed = [one.profile for one in Job("all").turns()].index("toy")
    result = typed("--seeds", f"{seed}..{seed + 1}", "--profile", "all", "--time", "200", "--json")
    failed, passed = json.loads(result.stdout)
    assert (result.exit_code, passed["violation"]) == (1, "")
    assert failed["replay"] == f"rafka sim --seed {seed} --profile toy --time 200"
    again = json.loads(typed(*shlex.split(failed["replay"])[2:], "--no-shrink", "--json").stdout)
    assert (again["violation"], again["trace_hash"]) == (failed["violation"], failed["trace_hash"])
