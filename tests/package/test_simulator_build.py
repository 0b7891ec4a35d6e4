"""The build for sweeps (`make fast-sim`) beside the pure one, in a copy of the checkout."""

import os
import shutil
import subprocess
import sys

import pytest

from rafka.sim.profile import PROFILES, ProfileError
from rafka.sim.runs.campaign import Job
from tools.source_tree import ROOT

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]
WITH_SIMULATOR = "build: compiled (with the simulator)\n"
PRINT_OUTCOMES = """
import sys
from rafka.sim.run import run
from rafka.sim.runs.campaign import Job

profile, nodes, time_ms, *seeds = sys.argv[1:]
for seed in seeds:
    outcome = run(int(seed), Job(profile, nodes=int(nodes)).found(), time_ms=int(time_ms))
    print(outcome.trace_hash, repr(outcome.violation), sorted(outcome.checked.items()), outcome.allowances)
"""


def python(tree, *words, pure="0", **variables):
    # The profile `upgrade` reads the releases from the history.
    environment = {"PYTHONPATH": str(tree), "RAFKA_PURE": pure, "GIT_DIR": str(ROOT / ".git"), **variables}
    done = subprocess.run(
        [sys.executable, *map(str, words)],
        cwd=tree,
        env=os.environ | {"RAFKA_INTERPRETED": ""} | environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done


def build_of(tree):
    return python(tree, "-m", "rafka", "--version").stderr.splitlines(keepends=True)[0]


@pytest.fixture(scope="module")
def tree(tmp_path_factory):
    """A copy with the build. It is compiled without optimisation, unless the checkout has a current one."""
    copy = tmp_path_factory.mktemp("checkout")
    for folder in ("rafka", "tools"):
        shutil.copytree(ROOT / folder, copy / folder)
    if build_of(copy) != WITH_SIMULATOR:
        python(copy, "-m", "tools.native.build", "--simulator", MYPYC_OPT_LEVEL="0")
    assert build_of(copy) == WITH_SIMULATOR
    return copy


def assert_same_outcomes(tree, profile, nodes, time_ms, seeds):
    words = ["-c", PRINT_OUTCOMES, profile, nodes, time_ms, *seeds]
    compiled, pure = (python(tree, *words, pure=pure).stdout.splitlines() for pure in "01")
    assert compiled == pure
    assert len(set(compiled)) == len(seeds)


def test_seeds_of_a_cluster_have_the_same_outcomes_on_both_builds(tree):
    assert_same_outcomes(tree, "default", nodes=3, time_ms=2500, seeds=range(5000, 5006))


@pytest.mark.parametrize("profile", list(PROFILES))
def test_a_seed_of_each_profile_has_the_same_outcome_on_both_builds(tree, profile):
    try:
        Job(profile).found()
    except ProfileError as error:
        pytest.skip(str(error))
    assert_same_outcomes(tree, profile, nodes=1, time_ms=500, seeds=[5000])


@pytest.mark.parametrize(
    "path", ["rafka/sim/world/disk.py", "rafka/sim/world/host.py", "rafka/client/script.py"]
)
def test_an_edit_of_a_compiled_module_or_of_one_that_it_imports_selects_the_pure_build(tree, path):
    source = tree / path
    original = source.read_bytes()
    source.write_bytes(original + b"# edited\n")
    try:
        assert build_of(tree) == f"build: pure ({path} has changed since the build)\n"
    finally:
        source.write_bytes(original)
