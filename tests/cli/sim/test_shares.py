"""A sweep says what it has checked, and fails if that is less than was recorded."""

import json
import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from rafka.cli.main import rafka
from rafka.core.shape import evolve
from rafka.sim.runs import campaign

KEY = "--profile unsynced.toml"


def sweep(*options):
    return CliRunner().invoke(rafka, ["sim", "--seeds", "1..3", "--profile", "unsynced.toml", *options])


@pytest.fixture(autouse=True)
def unsynced_profile(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("unsynced.toml").write_text('base = "calm"\ntime_ms = 100\n[knobs]\nflush_os = true\n')


def test_new_and_saved_verdicts_give_the_same_shares_in_text_and_json():
    for output in (sweep().output, sweep().output):
        assert re.search(r"^LO1 +3 +0 +0 %$", output, re.MULTILINE)
        assert re.search(r"^LV +3 +3 +100 %$", output, re.MULTILINE)
        assert re.search(r"^unsynced-writes +[\d,]+ +3$", output, re.MULTILINE)
    verdicts = json.loads(sweep("--json").stdout)
    assert [verdict["promises"]["LO1"] for verdict in verdicts] == [False] * 3
    summary = json.loads(sweep("--json", "--summary").stdout)
    uses = sum(verdict["allowances"]["unsynced-writes"] for verdict in verdicts)
    assert summary["allowances"]["unsynced-writes"] == {"uses": uses, "runs": 3}
    assert summary["promises"]["LV"] == {"runs": 3, "checked": 3, "share": 1.0}
    assert (summary["seeds"], summary["failed"], summary["fallen"]) == (3, [], [])


def test_a_sweep_fails_if_a_share_is_far_below_the_recorded_one():
    file = Path("shares.json")
    file.write_text('{"--profile other": {"LV": "1/2"}}')
    assert sweep("--record-shares", "shares.json").exit_code == 0
    recorded = json.loads(file.read_text())
    assert (recorded[KEY]["LO1"], recorded["--profile other"]) == ("0/3", {"LV": "1/2"})
    assert sweep("--min-shares", "shares.json").exit_code == 0

    recorded[KEY]["LO1"] = "1000/1000"
    file.write_text(json.dumps(recorded))
    result = sweep("--min-shares", "shares.json")
    assert result.exit_code == 1
    assert "LO1 was checked to the end in 0 % of 3 runs; the recorded share is 100 %" in result.output
    result = sweep("--min-shares", "shares.json", "--json", "--summary")
    assert (result.exit_code, json.loads(result.stdout)["fallen"]) == (1, ["LO1"])


def test_a_sweep_names_the_promises_whose_fall_it_could_not_detect():
    recorded = {"LO1": "6/6", "LV": "1000/1000", "DL1": "1000/1000"}
    Path("shares.json").write_text(json.dumps({KEY: recorded}))
    result = sweep("--min-shares", "shares.json")
    assert result.exit_code == 0
    assert "too few runs to detect even a fall to 0 %: LO1 DL1 " in result.output
    unguarded = json.loads(sweep("--min-shares", "shares.json", "--json", "--summary").stdout)["unguarded"]
    assert "LV" not in unguarded
    assert "LO1" in unguarded, "three runs against six prove nothing"
    assert "DL1" in unguarded, "the sweep has no run of it"
    assert "LO2" in unguarded, "the file has no share for it"
    assert "too few runs" not in sweep().output


def test_a_sweep_with_a_violation_records_nothing(monkeypatch):
    verdict_of = campaign.verdict_of
    monkeypatch.setattr(
        campaign, "verdict_of", lambda outcome: verdict_of(evolve(outcome, violation="LO1: x"))
    )
    assert sweep("--record-shares", "shares.json").exit_code == 1
    assert not Path("shares.json").exists()


@pytest.mark.parametrize("content", [None, "{", "[]", "{}", f'{{"{KEY}": {{"LO1": "3/2"}}}}'])
def test_an_unusable_file_of_shares_is_refused_before_any_seed_runs(content):
    if content is not None:
        Path("shares.json").write_text(content)
    result = sweep("--min-shares", "shares.json")
    assert result.exit_code == 2
    assert "shares.json" in result.output
    assert not Path(".rafka-sim").exists()


@pytest.mark.parametrize("options", [["--summary"], ["--record-shares", "nowhere/shares.json"]])
def test_options_that_cannot_work_are_refused(options):
    assert sweep(*options).exit_code == 2
