"""The fuzzers and the simulator on the C module, each in a process of its own (`checked.py`)."""

import json
import os
import subprocess
import sys

import pytest

from tools import build_speedups
from tools.source_tree import ROOT

SANITIZERS = ["-g", "-fsanitize=address,undefined", "-fno-sanitize-recover=all"]


def start(library, *words, **variables):
    environment = os.environ | {"RAFKA_PURE": "0", "RAFKA_INTERPRETED": "1"} | variables
    command = [sys.executable, "-m", "tests.speedups.checked", library, *map(str, words)]
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def report_of(process):
    assert process.returncode == 0, process.stderr
    return json.loads(process.stdout)


@pytest.fixture
def fuzz_sanitized(compiler, tmp_path):
    """A function that compiles C source with AddressSanitizer and UBSan, and runs the fuzzers on the result."""
    runtime = subprocess.check_output([*compiler, "-print-file-name=libasan.so"], text=True).strip()
    if not os.path.isabs(runtime):  # noqa: PTH117
        pytest.skip("the C compiler has no libasan.so")

    def fuzz(code, frame_seeds, batch_seeds):
        source, library = tmp_path / "module.c", tmp_path / build_speedups.LIBRARY_NAME
        source.write_text(code, "utf-8")
        build_speedups.compile_library(source, library, SANITIZERS)
        # Python's own allocator would hide the ends of small objects, and Python does not free everything at exit.
        variables = {"LD_PRELOAD": runtime, "PYTHONMALLOC": "malloc"}
        variables["ASAN_OPTIONS"] = "detect_leaks=0:malloc_context_size=0"
        return start(library, "fuzz", frame_seeds, batch_seeds, **variables)

    return fuzz


@pytest.mark.parametrize(
    ("frame_seeds", "batch_seeds"),
    [(40, 150), pytest.param(500, 6000, marks=[pytest.mark.long, pytest.mark.timeout(1800)])],
)
def test_the_fuzzers_hold_under_the_sanitizers(fuzz_sanitized, frame_seeds, batch_seeds):
    report = report_of(fuzz_sanitized(build_speedups.SOURCE.read_text("utf-8"), frame_seeds, batch_seeds))
    refusing = ("count_items", "decode_partitions", "encode_partitions", "scan_batch", "split_partitions")
    assert set(report["calls"]) == {
        "chained accepted",
        "sizes_of accepted",
        *(f"{name} {outcome}" for name in refusing for outcome in ("accepted", "refused")),
    }


@pytest.mark.long
@pytest.mark.parametrize(
    ("correct", "faulty", "finding"),
    [
        ("MAX && cursor->at < cursor->size", "MAX && cursor->at <= cursor->size", "heap-buffer-overflow"),
        ("cursor->at + 4 > cursor->size", "cursor->at + 3 > cursor->size", "heap-buffer-overflow"),
        ("uint64_t number = 0;", "int64_t number = 0;", "runtime error: left shift"),
        ("HEADER_BYTES <= cursor.size &&", "", "heap-buffer-overflow"),
    ],
)
def test_the_sanitizers_find_a_planted_bug(fuzz_sanitized, correct, faulty, finding):
    code = build_speedups.SOURCE.read_text("utf-8")
    assert code.count(correct) == 1
    assert finding in fuzz_sanitized(code.replace(correct, faulty), 500, 6000).stderr


@pytest.mark.parametrize(("nodes", "seeds"), [(1, 1), pytest.param(3, 4, marks=pytest.mark.long)])
def test_a_seed_has_the_same_trace_hash_with_and_without_the_module(library, nodes, seeds):
    with_c, without_c = (
        report_of(start(library, "simulate", nodes, seeds, RAFKA_PURE=pure)) for pure in "01"
    )
    assert with_c["result"] == without_c["result"]
    assert {
        "chained accepted",
        "encode_partitions accepted",
        "scan_batch accepted",
        "split_partitions accepted",
    } <= set(with_c["calls"])
    assert without_c["calls"] == {}
