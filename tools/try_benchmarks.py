"""Run each program of bench/ that needs only Python with a tiny load, to see that it still works.

    python -m tools.try_benchmarks [PATTERN...]

The figures of such a run mean nothing. The exit code is 1 if a program fails or hangs.
"""

import os
import signal
import subprocess
import sys
import time
from fnmatch import fnmatch

from tools.source_tree import ROOT

TIMEOUT_S = 300
TINY_LOADS = {
    "client/commands.py": "--lines 500 --runs 1",
    "client/edges.py": "--runs 1",
    "client/loops.py": "--runs 1 --only produce-5000/s",
    "client/worker.py": "--jobs 100 --runs 1",
    "comparison.py": "20000",
    "driver.py": "--connections 2 --seconds 0.2",
    "hot_path.py": "--connections 2 --rounds 10",
    "jobs": "--only rafka,rafka-threads --runs 1 --jobs 100 --seconds 1 --waiting 1000",
    "log.py": "--batches 1000 --runs 1",
    "native": "--rounds 1 --only latency",
    "partitions.py": "--partitions 20",
    "project.py": "",
    "quotas.py": "--seconds 1 --connections 1",
    "receipts/cost.py": "--records 10000 --rounds 1 --singles 100 --leaves 1000",
    "recorder.py": "--connections 2 --sizes 100 --requests 20 --slices 2",
    "ring.py": "--batch 4 --rounds 10",
    "scale": "--size 3x30 --controllers 1 --steps idle",
    "scale_model": "--brokers 10 --partitions 200",
    "simulator/site_loss.py": "--seeds 1",
    "simulator/speed.py": "--seeds 1 --repeats 1",
    "sizing": "errors",
    "start.py": "--runs 1",
    "streams": "--records 2000 --rounds 1 --only rafka --workloads words",
    "streams/restore.py": "--keys 2000",
    "streams/views.py": "--records 5000 --rounds 1 --only filter",
    "tiering/cold_reads.py": "--mib 2 --partitions 1 --rounds 1 --no-kafka",
    "tiering/extents.py": "--objects 1000 --partitions 2",
    "transports": "",
    "turns": "--partitions 10 --rounds 1",
    "turns/bytecodes.py": "",
}
"""The arguments of each program, by its path in bench/."""
PURE_PROGRAMS = {"turns/bytecodes.py"}
WITH_TARGETS = {"quotas.py"}
"""These end with the exit code 1 if a figure misses its target, which a tiny load may well do."""
LEFT_OUT = {
    "client/loop_jobs.py": "client/loops.py starts it",
    "client/rounds.py": "instructions.py starts it",
    "connect": "it needs PostgreSQL, MySQL and an S3 server",
    "cycles.py": "it needs Valgrind",
    "instructions.py": "it needs Valgrind",
    "load/librdkafka_load.py": "the load generator in Go starts it",
    "lockstep.py": "it needs running brokers",
    "overload": "it needs Go",
    "side_by_side": "it needs Go",
    "streams/stores.py": "it installs other stores",
    "transports/replication.py": "it needs UCX",
}
"""The other programs, and why each is not run."""


def unlisted_programs() -> list[str]:
    bench = ROOT / "bench"
    programs = {
        (path.parent if path.name == "__main__.py" else path).relative_to(bench).as_posix()
        for path in bench.rglob("*.py")
        if path.name == "__main__.py" or 'if __name__ == "__main__":' in path.read_text("utf-8")
    }
    return sorted(programs - TINY_LOADS.keys() - LEFT_OUT.keys())


def failure_of(program: str) -> str | None:
    """Run a program, and return the end of its output if it fails. Its brokers and workers end with it."""
    environment = (
        os.environ | {"PYTHONPATH": str(ROOT)} | ({"RAFKA_PURE": "1"} if program in PURE_PROGRAMS else {})
    )
    command = [sys.executable, f"bench/{program}", *TINY_LOADS[program].split()]
    streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(
        command, cwd=ROOT, env=environment, text=True, process_group=0, **streams
    ) as process:
        try:
            output, _ = process.communicate(timeout=TIMEOUT_S)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            return f"It has not ended within {TIMEOUT_S} s."
        except KeyboardInterrupt:  # a process group of its own does not get the terminal's signal
            os.killpg(process.pid, signal.SIGINT)
            raise
    if program in WITH_TARGETS and process.returncode == 1 and "Traceback" not in output:
        return None
    return f"{output[-2000:]}\nIts exit code is {process.returncode}." if process.returncode else None


def main(*patterns: str) -> None:
    if not patterns and (unlisted := unlisted_programs()):
        sys.exit(f"Add these programs to TINY_LOADS or to LEFT_OUT in {__file__}: {' '.join(unlisted)}")
    programs = [name for name in TINY_LOADS if any(fnmatch(name, pattern) for pattern in patterns or ["*"])]
    if not programs:
        sys.exit(f"No program matches. These can be run: {' '.join(TINY_LOADS)}")
    failed = []
    for program in programs:
        start_s = time.monotonic()
        failure = failure_of(program)
        print(
            f"{program}: {'FAILED' if failure else 'passed'} after {time.monotonic() - start_s:.0f} s",
            flush=True,
        )
        if failure:
            failed.append(program)
            print(failure, flush=True)
    sys.exit(f"These programs have failed: {' '.join(failed)}" if failed else 0)


if __name__ == "__main__":
    main(*sys.argv[1:])
