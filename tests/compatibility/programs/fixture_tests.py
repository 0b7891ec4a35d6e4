"""A project's tests with Rafka's fixtures, and which of them pass."""

import re
import subprocess
import sys
from pathlib import Path

TESTS = """
from pathlib import Path

import pytest

two_seeds = pytest.mark.rafka_simulate(seeds=[1, 2], nodes=1, faults={"*": "off"})


def test_a_record_arrives(rafka_broker):
    rafka_broker.produce("orders", b"pear", key=b"ann")
    assert rafka_broker.wait_for("orders", 1) == [(b"ann", b"pear")]


@two_seeds
async def test_a_seed_differs_from_the_golden_file(rafka_simulation):
    golden = Path("golden.txt")
    if not golden.exists():
        golden.write_text(str(rafka_simulation.seed))
    assert golden.read_text() == str(rafka_simulation.seed)


@two_seeds
async def test_the_seeds_are_counted_in_a_file(rafka_simulation):
    tally = Path("tally.txt")
    tally.write_text((tally.read_text() if tally.exists() else "") + "x")
    assert len(tally.read_text()) == rafka_simulation.seed
"""


def main(user):
    Path("test_shop.py").write_text(TESTS, "utf-8")
    command = [sys.executable, "-m", "pytest", "-rA", "--color=no", "--basetemp=temporary"]
    report = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    for outcome, test in sorted(
        re.findall(r"^(PASSED|FAILED|ERROR) test_shop.py::(\w+)", report, re.MULTILINE)
    ):
        user.note(test, exit=int(outcome != "PASSED"))
