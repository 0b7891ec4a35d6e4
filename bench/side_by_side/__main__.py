"""Rafka beside Apache Kafka and other servers under the same loads: Markdown tables of ratios and goals.

    make bench                                      # every row, in about seven minutes
    make bench BENCH="--rows 'small-*,fsync' --redis 127.0.0.1:6379@PID --nats 127.0.0.1:4222@PID"

Rafka, Kafka and a bare C server are started on loopback. Rounds alternate between the servers, so that noise
falls on all. A server given by address takes part in the rows for one node that it can serve; its pids are needed
only for its CPU time. Progress goes to standard error. Needs Linux, a C compiler, Go, a JDK and Maven.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from fnmatch import fnmatch
from functools import partial
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parent.parent))

import report
import servers
from loads import Loads
from peers import ROOT
from rows import ROWS, Row
from start import start

NAMES = [*(row.name for row in ROWS), "start"]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--peers",
        type=Path,
        default=ROOT.parent / "shared" / "peers",
        help="the folder of kafka-start and load/kload",
    )
    parser.add_argument("--rows", default="*", help=f"comma-separated patterns for: {', '.join(NAMES)}")
    parser.add_argument("--rounds", type=int, default=2)
    parser.add_argument("--seconds", type=float, default=2, help="of a round")
    parser.add_argument("--warmup", type=float, default=30, help="seconds of the selected loads for Kafka")
    parser.add_argument("--driver", default="auto")
    parser.add_argument("--no-kafka", action="store_true", help="do not start Apache Kafka")
    parser.add_argument("--markdown", type=Path, help="write the tables to this file too")
    for option, protocol in (("--broker", "kafka"), ("--redis", "redis"), ("--nats", "nats")):
        parser.add_argument(
            option,
            type=partial(servers.by_address, protocol),
            action="append",
            dest="others",
            default=[],
            metavar="[NAME=]HOST:PORT[@PID]",
        )
    args = parser.parse_args()
    patterns = args.rows.split(",")
    for pattern in patterns:
        if not any(fnmatch(name, pattern) for name in NAMES):
            parser.error(f"no row matches {pattern}; the rows are {', '.join(NAMES)}")
    args.rows = [name for name in NAMES if any(fnmatch(name, pattern) for pattern in patterns)]
    if not (args.peers / "load" / "kload").exists():
        parser.error(f"no load generator in {args.peers}: name its folder with PEERS=… or --peers")
    return args


class Comparison:
    """The results so far. A server that fails a row is left out of that row, and the run goes on."""

    def __init__(self, args: argparse.Namespace) -> None:
        self.args = args
        self.results: report.Results = {}
        self.failures: dict[tuple[Row, servers.Server], str] = {}
        self.began = time.monotonic()

    def run(self, rows: list[Row], all_loads: list[Loads]) -> None:
        for loads in all_loads:
            is_jvm = loads.server.name == "Kafka"
            for row in rows:
                seconds = self.args.warmup / len(rows)
                if not is_jvm:  # the Java client of transactions needs a warm-up too
                    seconds = seconds / 2 if row.kind == "transactions" else min(seconds, 0.5)
                self.attempt(row, loads, partial(loads.warm_up, row, seconds))
        for row in rows:
            for loads in all_loads * self.args.rounds:
                if sample := self.attempt(row, loads, partial(loads.measure, row)):
                    self.results.setdefault(row, {}).setdefault(loads.server, []).append(sample)
                    self.progress(
                        row, loads, f"{sample.figure:,.1f} at {sample.user:.1f} + {sample.kernel:.1f} µs"
                    )

    def attempt(self, row: Row, loads: Loads, call):
        if not loads.server.serves(row) or (row, loads.server) in self.failures:
            return None
        try:
            return call()
        except Exception as error:
            self.failures[row, loads.server] = repr(error)
            self.progress(row, loads, repr(error))
            return None

    def progress(self, row: Row, loads: Loads, text: str) -> None:
        print(
            f"{time.monotonic() - self.began:4.0f} s {row.name}, {loads.server.name}: {text}", file=sys.stderr
        )


def start_and_memory(temp: Path, driver: str) -> tuple[float, float]:
    os.sync()
    _, acknowledged, _, memory = zip(
        *(start(Path(tempfile.mkdtemp(dir=temp)), driver, []) for _ in range(7)), strict=True
    )
    return statistics.median(acknowledged), statistics.median(memory)


def main() -> int:
    args = arguments()
    conditions, comparison = report.conditions(args), Comparison(args)
    unstarted: list[str] = []
    with tempfile.TemporaryDirectory(prefix="rafka-bench-") as name:
        temp = Path(name)
        started = report.start_rows(*start_and_memory(temp, args.driver)) if "start" in args.rows else []
        subprocess.run(["go", "build", "-o", temp / "kload"], cwd=args.peers / "load" / "kload", check=True)
        for nodes in (1, 3):
            if rows := [row for row in ROWS if row.name in args.rows and row.nodes == nodes]:
                with ExitStack() as stack:
                    try:
                        running = servers.start(nodes, args, temp, stack)
                    except (RuntimeError, subprocess.CalledProcessError) as error:
                        unstarted.append(f"\nThe rows for {nodes} node(s) are missing: {error}")
                        continue
                    loads = [Loads(server, temp / "kload", temp, stack, args.seconds) for server in running]
                    # Transactions run other code, which gets a warm-up of its own.
                    comparison.run([row for row in rows if row.kind != "transactions"], loads)
                    comparison.run([row for row in rows if row.kind == "transactions"], loads)
    lines = [conditions, "", *report.goals(comparison.results), *started, *report.details(comparison.results)]
    lines += [
        f"\n{server.name} failed {row.name}: {why}" for (row, server), why in comparison.failures.items()
    ]
    print(text := "\n".join(lines + unstarted))
    if args.markdown:
        args.markdown.write_text(text + "\n")
    return 1 if comparison.failures or unstarted else 0


if __name__ == "__main__":
    sys.exit(main())
