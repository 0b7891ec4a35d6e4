"""The benchmark of large clusters keeps to its bounds on memory and time, and leaves no process behind."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

BENCHMARK = Path(__file__).parents[2] / "bench" / "scale"

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the benchmark reads /proc")


def run(directory, *options):
    environment = os.environ | {"TMPDIR": str(directory)}
    command = [sys.executable, BENCHMARK, *options]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def processes_in(directory):
    """Return the command lines that mention a directory."""
    commands = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            commands.append(path.read_bytes())
        except OSError:
            continue  # the process has ended
    return [command for command in commands if bytes(directory) in command]


def test_a_size_beyond_the_bound_on_memory_is_refused_before_anything_starts(tmp_path):
    done = run(tmp_path, "--size", "3x10", "--size", "500x100000")
    assert (done.returncode, done.stdout) == (2, "")
    assert "choose a smaller size, or raise --memory-gib" in done.stderr


@pytest.mark.long
def test_the_bound_on_time_ends_all_nodes(tmp_path):
    done = run(tmp_path, "--size", "3x10", "--controllers", "1", "--steps", "idle", "--minutes", "0.4")
    assert done.returncode == 1
    assert "its time is up" in done.stderr
    assert not processes_in(tmp_path)
    assert not list(tmp_path.iterdir())
