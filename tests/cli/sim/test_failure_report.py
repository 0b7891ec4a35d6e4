"""What `rafka sim` does when a promise is broken: it confirms, shrinks, tells, and leaves a folder behind."""

import json
from functools import partial
from itertools import count

import attrs
import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.sim.oracles import history_check
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.run import run
from rafka.sim.runs import campaign as many
from rafka.sim.runs import failure_curve


def typed(*words):
    return CliRunner().invoke(rafka, ["sim", *words])


@pytest.fixture(autouse=True)
def elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def broken(monkeypatch):
    """Let every run end badly."""

    def never(*_):
        raise Violation("LO1", "so it is")

    monkeypatch.setattr(Ledger, "ended", never)


def test_the_folder_is_where_it_was_asked_for_and_replays(broken, tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(
        failure_curve, "probabilities", partial(failure_curve.probabilities, points=2, samples=2)
    )
    result = typed("--seed", "3", "--time", "200", "--out", "here", "--curve")
    assert result.exit_code == 1, result.output
    folder = tmp_path / "here" / "rafka-sim-3"
    assert (folder / "timeline.html").stat().st_size > 10_000
    assert "100% fail" in result.output
    assert "The share of runs that still fail" in (folder / "README.md").read_text()
    command = next(line for line in result.output.splitlines() if line.startswith("replay:"))
    words = command.split()[3:]
    replayed = typed(*words)
    assert replayed.exit_code == 1
    violation = json.loads((folder / "faults.json").read_text())["violation"]
    assert f"VIOLATION {violation}" in replayed.output


def test_json_is_all_that_is_printed_when_json_is_asked_for(broken, tmp_path) -> None:
    result = typed("--seed", "3", "--time", "200", "--json")
    assert result.exit_code == 1
    told = json.loads(result.stdout)
    assert told["violation"]
    assert told["failure"]["folder"] == "rafka-sim-3"
    assert "rafka-sim-3/README.md" in told["failure"]["files"]
    assert all((tmp_path / name).is_file() for name in told["failure"]["files"])
    replayed = typed(*told["failure"]["replay"].split()[2:], "--json")
    assert (replayed.exit_code, json.loads(replayed.stdout)["failure"]) == (1, None)


def test_json_is_there_even_if_the_folder_cannot_be(broken, tmp_path) -> None:
    (tmp_path / "rafka-sim-3").touch()
    result = typed("--seed", "3", "--time", "200", "--json", "--no-shrink")
    told = json.loads(result.stdout)
    assert (told["violation"], told["failure"]) == ("LO1: so it is", None)
    assert result.exit_code == 1


def test_of_many_seeds_each_that_failed_has_the_command_that_replays_it(broken) -> None:
    (told,) = json.loads(typed("--seeds", "3..3", "--time", "200", "--json").stdout)
    assert told["replay"] == "rafka sim --seed 3 --time 200"


def test_a_failure_that_is_written_over_is_named(broken) -> None:
    first = typed("--seed", "3", "--time", "200", "--no-shrink")
    assert "replaced:" not in first.output
    second = typed("--seed", "3", "--time", "300", "--no-shrink")
    assert "replaced: Seed 3 of the profile default: LO1: so it is" in second.output


def test_without_shrinking_every_fault_is_kept(broken, tmp_path) -> None:
    result = typed("--seed", "3", "--time", "200", "--json", "--no-shrink")
    kept = json.loads((tmp_path / "rafka-sim-3" / "faults.json").read_text())["only"]
    assert kept == json.loads(result.stdout)["decisions"]
    assert kept


@pytest.mark.long
def test_what_only_the_history_shows_is_found_with_one_seed_as_with_many(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(history_check, "history_violation", lambda _: "history: duplicate: twice there")
    many = typed("--seeds", "3..3", "--time", "200")
    assert many.exit_code == 1
    assert "history: duplicate: twice there" in many.output
    command = next(line for line in many.output.splitlines() if "replay:" in line)
    one = typed(*command.split()[3:])
    assert one.exit_code == 1
    assert "VIOLATION history: duplicate: twice there" in one.output
    assert "run again: the same run, the same violation" in one.output
    assert "none: it needs no fault" in one.output
    folder = tmp_path / "rafka-sim-3"
    assert json.loads((folder / "faults.json").read_text())["violation"] == "history: duplicate: twice there"
    assert json.loads((folder / "history.jsonl").read_text().splitlines()[0])["allow"] == []
    assert typed("--seed", "3", "--only", str(folder / "faults.json")).exit_code == 1


def test_the_history_of_a_run_that_was_cut_short_is_not_accused_of_what_came_later(broken, tmp_path) -> None:
    typed("--seed", "3", "--time", "200", "--no-shrink", "--json")
    history = tmp_path / "rafka-sim-3" / "history.jsonl"
    assert "unseen" in json.loads(history.read_text().splitlines()[0])["allow"]
    assert CliRunner().invoke(rafka, ["check", str(history)]).exit_code == 0


def test_what_comes_out_differently_is_said_to_be_not_deterministic(monkeypatch) -> None:
    calls = count()

    def moody(*_):
        if next(calls) == 0:
            raise Violation("LO1", "this once")

    monkeypatch.setattr(Ledger, "ended", moody)
    result = typed("--seed", "3", "--time", "200")
    assert result.exit_code == 1
    assert "not deterministic" in result.output
    assert "shrinking" not in result.output


def test_of_many_seeds_some_are_run_twice_and_must_come_to_the_same(monkeypatch) -> None:
    assert typed("--seeds", "20..20", "--time", "200").exit_code == 0
    runs = []

    def counted(*what, **how):
        runs.append(what[0])
        outcome = run(*what, **how)
        return attrs.evolve(outcome, trace_hash=f"{len(runs)}")

    monkeypatch.setattr(many, "run", counted)
    result = typed("--seeds", "19..21", "--time", "200", "--fresh")
    assert runs == [19, 20, 20, 21]
    assert result.exit_code == 1
    assert (
        "seed 20: not deterministic: every promise kept (2) and then every promise kept (3)" in result.output
    )


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("{", "faults.json"),
        ('{"only": 3}', "no list of faults"),
        ('{"seed": 1, "time_ms": -5}', "numbers"),
        ('{"seed": 2, "time_ms": 5}', "is of seed 2"),
        ('["net.rest/producer-0/1"]', "no kind of fault 'net.rest'"),
        ('["net.reset/producer-0"]', "is not a fault key"),
    ],
)
def test_a_file_of_faults_that_cannot_be(tmp_path, text, words) -> None:
    (tmp_path / "faults.json").write_text(text)
    result = typed("--seed", "1", "--only", "faults.json")
    assert result.exit_code == 2
    assert words in result.output
