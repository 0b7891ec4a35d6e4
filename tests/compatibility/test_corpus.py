"""Users' programs get the answers that each release gave them, except as `differences.toml` says."""

import json
import tomllib

import pytest

from tests.compatibility.corpus import FOLDER, PROGRAMS, recorded_answers, run_program
from tests.connect.services import MARKS
from tests.releases import RELEASES, ROOT, THIRD, VERSIONS

pytestmark = pytest.mark.timeout(600)
DIFFERENCES = tomllib.loads((FOLDER / "differences.toml").read_text("utf-8"))["difference"]
MARKS_OF_DATABASE = {"": [], "postgres": MARKS, "mysql": [*MARKS, pytest.mark.long]}


def includes(answer, expected):
    """Whether an answer equals the expected one, apart from new fields in its objects."""
    if type(answer) is not type(expected):
        return False
    if isinstance(expected, dict):
        return all(name in answer and includes(answer[name], field) for name, field in expected.items())
    if isinstance(expected, list):
        return len(answer) == len(expected) and all(map(includes, answer, expected))
    return answer == expected


def corrected(recorded, rows):
    """Return the releases' answers with the right answer in place of each wrong one."""
    answers = {commit: dict(steps) for commit, steps in recorded.items()}
    for row in rows:
        for step in row["steps"]:
            right = recorded[row["like"]][step] if "like" in row else json.loads(row["answer"])
            for commit in row["releases"]:
                assert recorded[commit][step] != right, f"{commit} needs no row for {step!r}"
                answers[commit][step] = right
    return answers


def breaks(recorded, rows, run):
    """Yield each broken promise. `run` returns today's answers for a value of RAFKA_COMPATIBILITY."""
    today = {"": run("")}
    for commit, answers in corrected(recorded, rows).items():
        for step, answer in answers.items():
            if answer.get("exit") == 0 and today[""].get(step, {}).get("exit") != 0:
                yield f"{step}: succeeded with {commit}, and fails without a setting"
    expected = corrected(recorded, [row for row in rows if not row.get("is_restored_by_setting")])
    for commit, answers in expected.items():
        setting = ""
        if commit != RELEASES[-1] and not includes(today[""], answers):
            setting = VERSIONS[commit]
        if setting not in today:
            today[setting] = run(setting)
        for step, answer in answers.items():
            if not includes(now := today[setting].get(step), answer):
                yield f"{step}: {commit} needs {json.dumps(answer)}, but the setting {setting!r} gives {json.dumps(now)}"


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=MARKS_OF_DATABASE[program.database]) for name, program in PROGRAMS.items()],
)
def test_a_program_gets_the_answers_of_each_release(name):
    rows = [row for row in DIFFERENCES if row["program"] == name]
    found = list(breaks(recorded_answers(name), rows, lambda setting: run_program(name, ROOT, setting)))
    assert not found, "\n".join(found)


def test_every_program_is_recorded_for_every_release_that_can_run_it():
    assert {path.stem for path in (FOLDER / "programs").glob("*.py")} == PROGRAMS.keys()
    for name in PROGRAMS:
        first, *others = recorded_answers(name).values()
        assert first
        assert all(answers.keys() == first.keys() for answers in others), name


def test_every_difference_names_its_program_and_the_wrong_result():
    assert all(row["program"] in PROGRAMS and row["wrong_result"] for row in DIFFERENCES)


@pytest.mark.parametrize(
    ("by_default", "with_setting", "count"),
    [
        ({"exit": 0, "total": 9.5, "new": 1}, {"exit": 0, "total": "9.50"}, 0),
        ({"exit": 0, "total": 9.5}, {"exit": 0, "total": 9.5}, 1),
        ({"exit": 0, "total": "9.50"}, {"exit": 0, "total": "9.50"}, 1),
        ({"exit": 0}, {"exit": 0, "total": "9.50"}, 1),
        ({"exit": 1, "total": 9.5}, {"exit": 0, "total": "9.50"}, 3),
    ],
    ids=["a new field", "an ignored setting", "a changed default", "a lost field", "a new failure"],
)
def test_the_comparison_finds_each_kind_of_break(by_default, with_setting, count):
    recorded = {
        THIRD: {"query": {"exit": 0, "total": "9.50"}},
        RELEASES[-1]: {"query": {"exit": 0, "total": 9.5}},
    }
    found = breaks(recorded, [], lambda setting: {"query": with_setting if setting else by_default})
    assert len(list(found)) == count
