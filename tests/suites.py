"""The table of test suites: which tests and simulations run on which build, and when.

`tools/run_suites.py` runs a suite, and the plugin `tests/selection.py` chooses the suite's tests.
"""

import os
import tomllib
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

ROOT = Path(__file__).parents[1]
_ROUND_FILE = tomllib.loads((ROOT / ".ci" / "round.toml").read_text("utf-8"))
ROUND: int = _ROUND_FILE["round"]
SHARES: int = _ROUND_FILE["shares"]

BUILDS = {
    # What an ordinary installation runs: the compiled build, if the machine has a C compiler.
    "default": {"RAFKA_PURE": ""},
    # The fallback for machines without a C compiler. Tests can mock and inspect all of its classes.
    "pure": {"RAFKA_PURE": "1"},
}
"""The environment variables that select each build."""

MARKS_BY_PREFIX = {
    "simulator": (
        "tests/sim/",
        "tests/cli/sim/",
        "tests/fuzz/zoo/",
        "tests/test_docs.py::test_the_examples_of_a_page_print_what_it_shows[docs/internals/",
    ),
    # Tests throughout these folders plant bugs or load snapshots.
    "pure": ("tests/sim/", "tests/cli/sim/", "tests/fuzz/zoo/", "tests/recording/"),
    "page": ("tests/test_docs.py::test_the_examples_of_a_page_print_what_it_shows",),
    "endurance": (
        "tests/connect/iceberg/test_iceberg_commits.py",
        "tests/jvm/engines/test_engines.py",
        "tests/matrix/aged/test_every_client.py",
        "tests/nemesis/",
        "tests/package/test_debian.py",
        "tests/package/test_image.py",
        "tests/power_cut/",
        "tests/speedups/test_arm.py",
        "tests/speedups/test_macos.py",
        "tests/speedups/test_sanitizers.py",
    ),
}
"""The marks that tests get from the beginning of their ids."""
UNDIVIDED_FILES = (
    "tests/journey/test_journey.py",
    "tests/jvm/differential/test_acls.py",
    "tests/platforms/test_daily_work.py",
)
"""The long tests of each of these files belong to one share, because they have one costly fixture."""

COSTLY_FILES = [
    line
    for line in (ROOT / "tests" / "costly_files.txt").read_text("utf-8").splitlines()
    if not line.startswith("#")
]
"""The files that take turns in CI. The manual's examples and the frozen data cost more, but run in every round,
because they break most often, and because stored data must always open."""
TURNS = 4

COMPILED_CLIENT_TESTS = "tests/client/consumer/test_iteration.py tests/client/producer/test_open_batches.py"
"""The tests of the client's hot code, which run on both builds and on every Python."""

NEEDS_PEERS = {"jvm", "matrix", "install", "browser", "prometheus", "services"}
NOT_ORDINARY = {"long", "sdk", "engines", "wine", *NEEDS_PEERS}


def kind_of(marks: set[str]) -> str:
    """Return the kind of a test. A test has exactly one kind, and each kind has a suite, so no test is left out."""
    if "long" in marks:
        return "endurance" if "endurance" in marks else "long"
    for mark in ("engines", "sdk", "wine"):
        if mark in marks:
            return mark
    if marks & NEEDS_PEERS:
        return "peers"
    for mark in ("quick", "simulator"):
        if mark in marks:
            return mark
    return "slow"


def of_kind(*kinds: str) -> Callable[[set[str]], bool]:
    return lambda marks: kind_of(marks) in kinds


def without(*excluded: str) -> Callable[[set[str]], bool]:
    return lambda marks: marks.isdisjoint(excluded)


def share_of(test_id: str, shares: int) -> int:
    """Return a test's share, counted from 1. It depends only on the id, so a new test moves no other test."""
    file = test_id.partition("::")[0]
    key = file if file in UNDIVIDED_FILES else test_id
    return zlib.crc32(key.encode()) % shares + 1


def waiting_files() -> set[str]:
    """Return the costly files whose turn is in another round."""
    return set(COSTLY_FILES).difference(COSTLY_FILES[ROUND % TURNS :: TURNS])


def seeds(count: int) -> str:
    """Return the option of `rafka sim` for this round's first seeds."""
    first = ROUND * 10_000
    return f"--seeds {first}..{first + count - 1}"


@dataclass(frozen=True)
class Suite:
    """A selection of tests and simulations that run together."""

    when: Literal["make test", "ci", "release", "on request"]
    """`.ci/run` includes `make test`, and `make release-check` includes both."""
    selects: Callable[[set[str]], bool]
    """Says whether a test with these marks belongs to the suite."""
    options: str = ""
    """Options for pytest."""
    paths: str = ""
    """Where to look for the tests. By default, everywhere."""
    builds: tuple[str, ...] = ("default", "pure")
    """Tests marked `pure` run only on the pure build. The other tests and the simulations run on the first build."""
    simulations: tuple[str, ...] = ()
    """The arguments of each call of `rafka sim`."""
    is_shared_out: bool = False
    """Whether a brief run takes this round's share of the tests, instead of shortening every test."""

    def runs(self, marks: set[str], build: str) -> bool:
        """Return whether the suite runs a test with these marks on this build."""
        wanted_build = "pure" if "pure" in marks else self.builds[0]
        return build == wanted_build and self.selects(marks)


def all_workloads(default_seed_count: int) -> str:
    """Return the arguments of the simulation of every workload, as two variables of `make` may have changed them."""
    seed_count = int(os.environ.get("WORKLOAD_SEEDS") or default_seed_count)
    shares_option = os.environ.get("SHARES", "--min-shares tests/sim/shares.json")
    return f"{seeds(seed_count)} --profile all --time 2000 {shares_option}"


SUITES = {
    # The two halves of `make test` take about equally long. Each imports only its own files, whereas xdist's workers
    # would import all. The seeds are fixed, so that every clone gives the same answer.
    "quick-node": Suite("make test", of_kind("quick"), "--quick", paths="tests/core/node"),
    "quick-rest": Suite(
        "make test",
        of_kind("quick"),
        "--quick --ignore tests/core/node",
        paths="tests",
        simulations=("--seeds 1..16 --time 1000 --jobs 1", "--seeds 1..4 --nodes 3 --time 1000 --jobs 1"),
    ),
    # Four workers keep two cores busy, because many of these tests wait for processes. The suite `python` has the
    # test that compares two Pythons.
    "slow": Suite(
        "ci",
        of_kind("slow"),
        "-n 4 --dist worksteal --deselect "
        "tests/package/test_interpreter.py::test_a_seed_gives_the_same_history_as_on_the_reference_python",
    ),
    # The timeout is long because `.ci/run` gives this suite a low priority. `--profile all` leaves out four profiles
    # whose runs are long, so these get a few seeds of their own.
    "sim": Suite(
        "ci",
        of_kind("simulator"),
        "-n 2 --dist worksteal --timeout 1200",
        simulations=(
            all_workloads(100),
            f"{seeds(10)} --nodes 3 --time 1000",
            f"{seeds(4)} --profile topologies",
            f"{seeds(4)} --profile backup --time 2000",
            f"{seeds(4)} --profile mixed --time 2000",
            f"{seeds(2)} --profile mirrors --time 2000",
        ),
    ),
    # A file's tests share their servers, so they stay on one worker.
    "peers": Suite("ci", of_kind("peers"), "-n 3 --dist loadfile"),
    "sdks": Suite("ci", of_kind("sdk"), "-n 2 --dist loadfile"),
    # The tests share one installation under Wine, so they run in one process.
    "windows": Suite("ci", of_kind("wine")),
    "long": Suite("ci", of_kind("long"), "--timeout 1200", is_shared_out=True),
    # This suite repeats tests on the pure build. Without --fresh, `rafka sim` would reuse earlier verdicts.
    "fallback": Suite(
        "ci",
        without("pure", "slow", *NOT_ORDINARY),
        "--brief",
        paths=f"tests/core/record tests/core/replication tests/clients/test_restart.py {COMPILED_CLIENT_TESTS}",
        builds=("pure",),
        simulations=(f"{seeds(4)} --time 1000 --fresh", f"{seeds(2)} --nodes 3 --time 1000 --fresh"),
    ),
    "builds": Suite(
        "on request", without(*NOT_ORDINARY), paths="tests/speedups tests/package/test_builds.py"
    ),
    # `make test-python` runs this suite with another interpreter.
    "python": Suite(
        "ci",
        without("slow", *NOT_ORDINARY),
        "--brief",
        paths="tests/package/test_interpreter.py tests/client/lifetime/test_progress.py "
        "tests/core tests/net tests/testing " + COMPILED_CLIENT_TESTS,
    ),
    # The release check adds this suite on the newest Python, because the other parts use most of the standard
    # library. The ignored tests belong to the suite `python`, test the checkout's own tools, or start the previous
    # release, which may not work on that Python.
    "python-parts": Suite(
        "on request",
        without("slow", "simulator", *NOT_ORDINARY),
        "--brief --ignore tests/core --ignore tests/net --ignore tests/testing --ignore tests/package "
        "--ignore tests/docs --ignore tests/speedups --ignore tests/tools --ignore-glob tests/test_*.py "
        "--ignore-glob tests/process/test_released_*.py",
        paths="tests",
    ),
    "engines": Suite("release", of_kind("engines")),
    "endurance": Suite("release", of_kind("endurance"), simulations=(all_workloads(280),)),
    # Two tests assert which nodes are stopped, and the end of a stall can undo their own SIGSTOP.
    "stalls": Suite(
        "on request",
        without("simulator", *NOT_ORDINARY),
        "-n 6 --dist worksteal --ignore tests/core --ignore tests/net "
        "-k 'not (looked_at_hurt_and_stopped or followed_with_and_without_proc)'",
    ),
    # `make check` passes the paths. The examples of a changed page run even if they are long.
    "check": Suite(
        "on request",
        lambda marks: "page" in marks or marks.isdisjoint(NOT_ORDINARY),
        "-n 2 --dist loadfile",
    ),
}
