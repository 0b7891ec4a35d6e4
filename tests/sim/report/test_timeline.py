"""The report of a failure: a run log that does not affect the run, a regression test and a timeline."""

import json
import re
import shlex
import subprocess
import sys
from itertools import count, permutations
from pathlib import Path

import attrs
import pytest

from rafka.core.log.producers import Producers
from rafka.sim.faults import HEAVY, InjectedFault
from rafka.sim.profile import Profile, profile_of
from rafka.sim.report.failure import confirm, in_words, regression_test, replay_command, write_failure
from rafka.sim.report.run_log import BROKER, record, words_of
from rafka.sim.report.timeline import data_of, page
from rafka.sim.run import run
from rafka.sim.runs.failure_curve import anew_from, probabilities
from rafka.sim.shrink import Case, case_from, case_of, shrink

ROOT = Path(__file__).parents[3]
WORLD = Profile(
    "rough",
    {"net.reset": HEAVY, "net.tail": HEAVY, "proc.kill": HEAVY, "client.hang-up": HEAVY},
    900,
    flush_os=0.0,
    knobs={
        "topics": 1, "partitions": 2, "producers": 2, "plain_share": 0.0, "readers": 1, "groups": 0, "think_ms": 15,
        "has_admin": False, "retention_ms": -1, "retention_bytes": -1, "deletes_records": False,
    },
)  # fmt: skip


def repeats_are_refused(monkeypatch):
    """Refuses a batch that it has already, as if it were out of order."""
    right = Producers.check

    def wrong(self, header):
        found = right(self, header)
        return found if found is None or isinstance(found, int) else 45

    monkeypatch.setattr(Producers, "check", wrong)


@pytest.fixture(scope="module")
def found():
    """Return the first case that fails with the bug, and its outcome."""
    with pytest.MonkeyPatch.context() as monkeypatch:
        repeats_are_refused(monkeypatch)
        for seed in range(1, 60):
            outcome = run(seed, WORLD)
            if outcome.violation:
                return case_of(outcome, WORLD.time_ms), outcome
    pytest.fail("the planted bug was not found")


@pytest.fixture
def failed(found, monkeypatch):
    """Return the failing case with the bug planted."""
    repeats_are_refused(monkeypatch)
    return found


# ---- notes -----------------------------------------------------------------------------------------------


def test_taking_notes_changes_nothing() -> None:
    outcome = run(5, profile_of("default"), time_ms=800)
    recording = record(case_of(outcome, 800))
    assert recording.outcome.trace_hash == outcome.trace_hash
    assert recording.outcome.events == outcome.events


def test_the_run_log_has_processes_messages_disk_operations_and_offsets(failed) -> None:
    case, outcome = failed
    notes = record(case)
    lives = [span for span in notes.spans if span[0] == BROKER]
    assert len(lives) == outcome.lives
    assert all(a <= b <= outcome.virtual_ns for _, a, b, _, _ in notes.spans)
    assert {"request", "disk", "life"} <= {kind for _, _, _, kind, _ in notes.spans}
    assert sum(kind == "fault" and lane == 1 for lane, _, kind, _ in notes.marks) == len(outcome.decisions)
    assert sum(kind == "crash" for _, _, kind, _ in notes.marks) == outcome.lives - 1
    for one, a, other, b, kind, _ in notes.arrows:
        assert a <= b
        assert (other if kind == "request" else one) == BROKER
    assert set(notes.series) == {"t0-0", "t0-1"}
    for levels in notes.series.values():
        assert [row[0] for row in levels] == sorted(row[0] for row in levels)
        assert all(start <= high_watermark <= end for _, start, high_watermark, end in levels)
    acknowledged = [line for line in notes.outcome.history if line["type"] == "ok" and line["f"] == "send"]
    assert sum(map(len, notes.points.values())) == sum(len(line["value"]) for line in acknowledged) > 0


@pytest.mark.long
def test_the_run_log_of_a_cluster_has_senders_and_receivers() -> None:
    case = Case(3, 600, faults={"proc.kill": "heavy", "net.reset": "heavy"}, knobs={"nodes": 3})
    notes = record(case)
    assert notes.outcome.trace_hash == case.run().trace_hash, "the run log does not change the trace"
    said = {
        (notes.lanes[one], notes.lanes[other], kind, words.split()[0])
        for one, _, other, _, kind, words in notes.arrows
    }
    for one, other in permutations(("node-1", "node-2", "node-3"), 2):
        assert (one, other, "request", "Fetch") in said
        assert (other, one, "answer", "Fetch") in said
    assert {("request", "Produce"), ("answer", "Produce")} <= {(kind, name) for _, _, kind, name in said}
    assert all(a <= b for _, a, _, b, _, _ in notes.arrows)
    assert not any(words.startswith("something") for *_, words in notes.arrows)


def test_a_message_is_summarized_by_its_non_empty_fields() -> None:
    from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic

    told = words_of(
        MetadataRequest(topics=[MetadataRequestTopic(name="t0")], include_topic_authorized_operations=False)
    )
    assert told.startswith("Metadata (topics [(name t0)]")


# ---- the folder ------------------------------------------------------------------------------------------


def test_a_failure_leaves_a_folder_that_replays_it(failed, tmp_path) -> None:
    case, outcome = failed
    assert confirm(case, outcome) == ""
    shrunk = shrink(case, outcome)
    folder = tmp_path / f"rafka-sim-{case.seed}"
    write_failure(folder, shrunk)
    assert sorted(path.name for path in folder.iterdir()) == sorted(
        [
            "README.md",
            "faults.json",
            f"test_seed_{case.seed}.py",
            "trace.txt",
            "history.jsonl",
            "timeline.html",
        ]
    )
    again = case_from(json.loads((folder / "faults.json").read_text())).run()
    assert again.violation == shrunk.outcome.violation
    assert again.trace_hash == shrunk.outcome.trace_hash
    readme = (folder / "README.md").read_text()
    assert replay_command(folder, shrunk.case) in readme
    assert outcome.violation.partition(":")[0] in readme
    assert all(in_words(struck) in readme for struck in again.decisions)
    lines = (folder / "history.jsonl").read_text().splitlines()
    assert json.loads(lines[0])["history"] == 1
    assert len(lines) > 1


def test_the_regression_test_fails_with_the_bug_and_passes_without(failed, monkeypatch) -> None:
    case, outcome = failed
    text = regression_test(case, outcome)
    assert len(text.splitlines()) < 30 + len(case.knobs) + len(case.only) * 3
    names = {}
    exec(compile(text, "test_seed.py", "exec"), names)
    the_test = names[f"test_seed_{case.seed}_keeps_its_promises"]
    with pytest.raises(AssertionError):
        the_test()
    monkeypatch.undo()
    the_test()


def test_the_regression_test_can_be_committed_as_it_is(failed) -> None:
    case, outcome = failed
    nasty = attrs.evolve(outcome, violation='LO1: """a\\b""" ' + "long " * 60)
    empty = Case(7, 10, only=[])
    for text in (
        regression_test(case, outcome),
        regression_test(case, nasty),
        regression_test(empty, attrs.evolve(outcome, decisions=[])),
    ):
        for verb in (["check"], ["format", "--check"]):
            done = subprocess.run(
                [sys.executable, "-m", "ruff", *verb, "--stdin-filename", "tests/sim/test_seed_1.py", "-"],
                cwd=ROOT,
                input=text,
                capture_output=True,
                text=True,
            )
            assert done.returncode == 0, done.stdout + done.stderr + text


def test_nondeterminism_is_reported_with_its_trace_line() -> None:
    calls = count()

    class Nondeterministic:
        """A machine that remembers other runs."""

        def __init__(self, machine):
            self._machine = machine
            self.handle, self.tick = machine.handle, machine.tick
            self.deadline, self.check = machine.deadline, machine.check

        def drain(self):
            effects = self._machine.drain()
            return effects[:-1] if next(calls) == 300 else effects

    def wrap(boot):
        return lambda entropy, now: Nondeterministic(boot(entropy, now))

    outcome = run(2, WORLD, time_ms=300)
    case = case_of(outcome, 300)
    assert confirm(case, outcome) == ""
    assert re.match("not deterministic: (line|the first run)", confirm(case, outcome, wrap=wrap))


def test_a_fault_description_has_time_entity_and_effect() -> None:
    assert in_words(InjectedFault(1_250_000_000, "net.reset/reader-0/4", 0.5)) == (
        "    1.250 s  net.reset at reader-0: a connection is reset and loses the bytes in flight"
    )


# ---- the curve -------------------------------------------------------------------------------------------


def test_up_to_the_moment_the_run_is_the_same_and_then_another(failed) -> None:
    case, outcome = failed
    middle = outcome.decisions[len(outcome.decisions) // 2].time_ns
    free = attrs.evolve(case, only=None)
    again = free.run(prepare=anew_from(middle, 1))
    other = free.run(prepare=anew_from(middle, 2))

    def before(outcome):
        return [one.key for one in outcome.decisions if one.time_ns < middle]

    assert before(again) == before(other) == before(outcome)
    assert [one.key for one in again.decisions] != [one.key for one in other.decisions]


def test_at_its_end_a_failure_is_certain(failed) -> None:
    case, outcome = failed
    told = []
    curve = probabilities(case, outcome, points=3, samples=2, told=lambda *a: told.append(a))
    assert [at for at, _ in curve] == [0, outcome.virtual_ns // 2, outcome.virtual_ns]
    assert curve[-1][1] == 1.0
    assert all(0 <= share <= 1 for _, share in curve)
    assert told[-1] == (6, 6)


# ---- the page --------------------------------------------------------------------------------------------


def test_the_page_needs_nothing_else(failed) -> None:
    case, _ = failed
    recording = record(case)
    html = page(recording, curve=[(0, 0.25), (10, 1.0)])
    assert not re.search(r"https?://|\bsrc=|url\(|@import|<link", html)
    found = re.search(r'<script id="data" type="application/json">(.*?)</script>', html, re.DOTALL)
    data = json.loads(found[1])
    assert data == json.loads(json.dumps(data_of(recording, curve=[(0, 0.25), (10, 1.0)])))
    assert data["violation"] == recording.outcome.virtual_ns


def test_words_cannot_break_out_of_the_page(failed) -> None:
    case, _ = failed
    recording = record(case)
    evil = "</script><script>alert(1)</script>"
    recording.marks.append((0, 1, "error", evil))
    recording.outcome = attrs.evolve(recording.outcome, violation=f"LO1: {evil}")
    html = page(recording)
    assert "alert(1)</script>" not in html
    assert html.count("<script") == 2


def test_the_command_that_replays_can_be_typed_as_it_is() -> None:
    command = replay_command(Path("my runs") / "rafka-sim-7", Case(7, 100))
    assert shlex.split(command) == [
        "rafka",
        "sim",
        "--seed",
        "7",
        "--only",
        "my runs/rafka-sim-7/faults.json",
    ]
