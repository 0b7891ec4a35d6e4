"""Rafka beside Apache Kafka and other servers under the same loads: Markdown tables of ratios and goals.

    make bench                                      # every row, in about half an hour
    make bench BENCH="--rows 'app-*' --rounds 1"
    make bench BENCH="--rows 'small-*,fsync' --redis 127.0.0.1:6379@PID --nats 127.0.0.1:4222@PID"

The loads of applications come first, then the cost of fsync with three replicas, then raw requests. Rafka, Kafka and
a bare C server are started on loopback. Rounds alternate between the servers, so that noise falls on all. A server
given by address takes part in the rows for one node that it can serve; its pids are needed only for its CPU time.
Progress goes to standard error. Each round is saved at once, and Ctrl-C prints the tables as far as they are.
Needs Linux, a C compiler, Go, a JDK and Maven.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import asdict, dataclass, replace
from fnmatch import fnmatch
from functools import partial
from itertools import product
from pathlib import Path

sys.path.insert(1, str(Path(__file__).resolve().parent.parent))

import report
from loads import Loads, Sample
from peers import ROOT
from rows import APPLICATIONS, FSYNC_COSTS, ROWS, Row
from servers import Launcher, Server, by_address
from start import start

NAMES = [*(row.name for row in (*APPLICATIONS, *FSYNC_COSTS, *ROWS)), "start"]


@dataclass(frozen=True)
class Timing:
    """seconds: of a round. warmup: Kafka's, in seconds, over all selected rows."""

    rounds: int
    seconds: float
    warmup: float

    def given(self, args: argparse.Namespace) -> "Timing":
        """Apply the options."""
        return replace(
            self, **{name: value for name in asdict(self) if (value := getattr(args, name)) is not None}
        )

    def __str__(self) -> str:
        return f"{self.rounds} alternating round(s) of {self.seconds:g} s"


APPLICATION_TIMING = Timing(3, 4, 120)
RAW_TIMING = Timing(2, 2, 30)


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
    for name, kind, text in (
        ("rounds", int, "of each row and server"),
        ("seconds", float, "of a round"),
        ("warmup", float, "seconds of the selected loads for Kafka"),
    ):
        defaults = f"{getattr(APPLICATION_TIMING, name)} for applications, {getattr(RAW_TIMING, name)} for raw requests"
        parser.add_argument(f"--{name}", type=kind, help=f"{text}; by default {defaults}")
    parser.add_argument("--driver", default="auto")
    parser.add_argument("--no-kafka", action="store_true", help="do not start Apache Kafka")
    parser.add_argument(
        "--no-pure", action="store_true", help="do not start the pure build beside the compiled"
    )
    parser.add_argument("--markdown", type=Path, help="write the tables to this file too, after every round")
    parser.add_argument(
        "--results",
        type=Path,
        default=ROOT / "build" / "bench.jsonl",
        help="append every round to this file as a line of JSON; by default build/bench.jsonl",
    )
    for option, protocol in (("--broker", "kafka"), ("--redis", "redis"), ("--nats", "nats")):
        parser.add_argument(
            option,
            type=partial(by_address, protocol),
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

    def __init__(self, args: argparse.Namespace, temp: Path) -> None:
        self.args, self.temp = args, temp
        self.of_applications, self.of_raw = APPLICATION_TIMING.given(args), RAW_TIMING.given(args)
        self.conditions = report.conditions()
        self.results: report.Results = {}
        self.start_and_memory: tuple[float, float] | None = None
        self.failures: dict[tuple[Row, Server], str] = {}
        self.unstarted: list[str] = []
        self.began = time.monotonic()

    def run(self) -> None:
        self.args.results.parent.mkdir(parents=True, exist_ok=True)
        self.save(conditions=self.conditions, arguments=sys.argv[1:])
        subprocess.run(
            ["go", "build", "-o", self.temp / "kload"], cwd=self.args.peers / "load" / "kload", check=True
        )
        self.compare(APPLICATIONS, Launcher.for_applications, self.of_applications)
        self.compare(FSYNC_COSTS, Launcher.for_fsync_costs, self.of_applications)
        if "start" in self.args.rows:
            start_ms, idle_mib = self.start_and_memory = start_and_memory(self.temp, self.args.driver)
            self.save(row="start", start_ms=start_ms, idle_mib=idle_mib)
        self.compare([row for row in ROWS if row.nodes == 1], Launcher.for_one_node, self.of_raw)
        self.compare([row for row in ROWS if row.nodes == 3], Launcher.for_three_nodes, self.of_raw)

    def compare(self, rows: list[Row], launch: Callable[[Launcher], list[Server]], timing: Timing) -> None:
        """Measure the selected ones of some rows on servers of their own."""
        rows = [row for row in rows if row.name in self.args.rows]
        if not rows:
            return
        with ExitStack() as stack:
            try:
                running = launch(Launcher(self.args, self.temp, stack))
            except (RuntimeError, subprocess.CalledProcessError) as error:
                self.unstarted.append(f"{', '.join(row.name for row in rows)}: {error}")
                return
            loads = [Loads(one, self.temp / "kload", self.temp, stack, timing.seconds) for one in running]
            # Transactions run other code, which gets a warm-up of its own.
            for are_transactions in (False, True):
                part = [row for row in rows if (row.kind == "transactions") == are_transactions]
                self.warm_up(part, loads, timing.warmup)
                self.measure(part, loads, timing.rounds)

    def warm_up(self, rows: list[Row], all_loads: list[Loads], kafka_seconds: float) -> None:
        for loads, row in product(all_loads, rows):
            seconds = kafka_seconds / len(rows)
            if loads.server.name != "Kafka":  # the Java client of transactions needs a warm-up too
                seconds = {"transactions": seconds / 2, "application": 0}.get(row.kind, min(seconds, 0.5))
            if row.kind != "application":  # the first run creates the topic
                seconds = max(seconds, 0.1)
            if seconds:
                self.attempt(row, loads, partial(loads.warm_up, row, seconds))

    def measure(self, rows: list[Row], all_loads: list[Loads], rounds: int) -> None:
        for _, row, loads in product(range(rounds), rows, all_loads):
            sample: Sample | None = self.attempt(row, loads, partial(loads.measure, row))
            if sample is not None:
                self.results.setdefault(row, {}).setdefault(loads.server, []).append(sample)
                self.save(row=row.name, server=loads.server.name, **asdict(sample))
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
            self.save(row=row.name, server=loads.server.name, error=repr(error))
            self.progress(row, loads, repr(error))
            return None

    def progress(self, row: Row, loads: Loads, text: str) -> None:
        print(
            f"{time.monotonic() - self.began:4.0f} s {row.name}, {loads.server.name}: {text}", file=sys.stderr
        )

    def save(self, **entry: object) -> None:
        with self.args.results.open("a", encoding="utf-8") as file:
            print(json.dumps({"time": round(time.time()), **entry}), file=file)
        if self.args.markdown:
            self.args.markdown.write_text(self.tables() + "\n", "utf-8")

    def tables(self) -> str:
        lines, timing, raw = [self.conditions], self.of_applications, self.of_raw
        if found := self.results_of(APPLICATIONS):
            lines.append(
                "\nApplications, from end to end. Ratios are to Kafka at its defaults, without fsync."
            )
            lines.append(f"Kafka is warmed up for {timing.warmup:g} s. Medians of {timing}.\n")
            lines += report.applications(found)
        if found := self.results_of(FSYNC_COSTS):
            lines.append(f"\nThe cost of fsync with three replicas. Medians of {timing}.\n")
            lines += report.fsync_costs(found)
        if (found := self.results_of(ROWS)) or self.start_and_memory:
            lines.append("\nRaw requests, without fsync unless a row says so.")
            lines.append(f"Kafka is warmed up for {raw.warmup:g} s. Best of {raw}.\n")
            lines += report.goals(found)
            lines += report.start_rows(*self.start_and_memory) if self.start_and_memory else ()
            lines += report.details(found) if found else ()
        lines += [f"\n{server.name} failed {row.name}: {why}" for (row, server), why in self.failures.items()]
        return "\n".join(lines + [f"\nNo servers for {why}" for why in self.unstarted])

    def results_of(self, rows: list[Row]) -> report.Results:
        return {row: self.results[row] for row in rows if row in self.results}


def start_and_memory(temp: Path, driver: str) -> tuple[float, float]:
    os.sync()
    _, acknowledged, _, memory = zip(
        *(start(Path(tempfile.mkdtemp(dir=temp)), driver, []) for _ in range(7)), strict=True
    )
    return statistics.median(acknowledged), statistics.median(memory)


def main() -> int:
    args, is_complete = arguments(), False
    with tempfile.TemporaryDirectory(prefix="rafka-bench-") as name:
        comparison = Comparison(args, Path(name))
        with suppress(KeyboardInterrupt):
            comparison.run()
            is_complete = not (comparison.failures or comparison.unstarted)
        print(comparison.tables(), flush=True)
    return 0 if is_complete else 1


if __name__ == "__main__":
    sys.exit(main())
