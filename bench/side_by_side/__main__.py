"""Rafka beside Apache Kafka and other servers under the same loads: Markdown tables of ratios and goals.

    make bench                                                              # every row and every build
    make bench BENCH="--rows 'app-*' --no-pure --rounds 2"                  # the compiled build only
    make bench BENCH="--rows 'small-*,fsync' --redis 127.0.0.1:6379@PID --nats 127.0.0.1:4222@PID"

Rafka is measured in both builds. `make run` and pip give the compiled build, or the pure build without a C compiler.

The loads of applications come first, then the cost of fsync with three replicas, then raw requests. Kafka, each build
of Rafka and a bare C server are started on loopback. Rounds alternate between the servers, so that noise falls on all.
A server given by address takes part in the rows for one node that it can serve; its pids are needed only for its CPU
time. Progress goes to standard error. Each round is saved at once, and Ctrl-C prints the tables as far as they are.
The applications' results are also drawn as a chart.

Needs Linux, a JDK, Maven and Go. Without a C compiler, only the pure build is measured, and the C server is left out.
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

sys.path.insert(1, str(Path(__file__).resolve().parents[1]))
sys.path.insert(1, str(Path(__file__).resolve().parents[2]))

from apache_kafka import accept_peers_option
from peers import ROOT
from start import start

from bench.side_by_side import chart, machine, report
from bench.side_by_side.loads import Loads
from bench.side_by_side.results import KAFKA, Results, Sample, Server
from bench.side_by_side.rows import APPLICATIONS, FSYNC_COSTS, ROWS, Row, at_rate
from bench.side_by_side.servers import Launcher, by_address
from tools import build_speedups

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


APPLICATION_TIMING = Timing(3, 10, 120)
"""A round fills the journal three times. A shorter one would not show whether the checkpoints keep up."""
RAW_TIMING = Timing(2, 2, 30)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rows", default="*", help=f"comma-separated patterns for: {', '.join(NAMES)}")
    for name, kind, text in (
        ("rounds", int, "of each row and server"),
        ("seconds", float, "of a round"),
        ("warmup", float, "seconds of the selected loads for Kafka"),
    ):
        defaults = f"{getattr(APPLICATION_TIMING, name)} for applications, {getattr(RAW_TIMING, name)} for raw requests"
        parser.add_argument(f"--{name}", type=kind, help=f"{text}; by default {defaults}")
    parser.add_argument(
        "--rate", type=int, help="records a second for all applications, instead of each row's own"
    )
    parser.add_argument("--driver", default="auto")
    parser.add_argument(
        "--release", metavar="PYTHON", help="the interpreter of another installation of Rafka"
    )
    parser.add_argument("--no-kafka", action="store_true", help="do not start Apache Kafka")
    parser.add_argument("--no-default", action="store_true", help="another name for --no-compiled")
    parser.add_argument("--no-pure", action="store_true", help="do not measure the pure build")
    parser.add_argument("--no-compiled", action="store_true", help="do not measure the compiled build")
    parser.add_argument(
        "--no-flush-os",
        action="store_true",
        help="leave the extra server with flush=os out of the app-* rows",
    )
    parser.add_argument(
        "--chart",
        type=Path,
        default=ROOT / "build" / "bench.svg",
        help="draw the applications' results in this SVG file; by default build/bench.svg",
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
    accept_peers_option(parser)
    args = parser.parse_args()
    for name in ("rounds", "seconds", "rate"):
        if (value := getattr(args, name)) is not None and value <= 0:
            parser.error(f"--{name} must be positive")
    if args.no_default and args.no_pure and args.no_compiled:
        parser.error("the options leave no build of Rafka to measure")
    patterns = args.rows.split(",")
    for pattern in patterns:
        if not any(fnmatch(name, pattern) for name in NAMES):
            parser.error(f"no row matches {pattern}; the rows are {', '.join(NAMES)}")
    args.rows = [name for name in NAMES if any(fnmatch(name, pattern) for pattern in patterns)]
    needs_java = not args.no_kafka or any(
        row.needs_java for row in (*APPLICATIONS, *ROWS) if row.name in args.rows
    )
    if missing := machine.missing_tools(needs_java):
        parser.exit(
            2, f"The benchmark needs {' and '.join(missing)}. Install what is missing, and add it to PATH.\n"
        )
    return args


def available_builds(args: argparse.Namespace) -> list[str]:
    """Make the builds to measure, and return their names in the order of their columns."""
    builds = []
    # Either option alone, together with --no-pure, still leaves a build to measure.
    skips = [args.no_default, args.no_compiled]
    if not (all(skips) if args.no_pure else any(skips)) and build_speedups.build():
        builds.append("compiled")
    if not args.no_pure:
        builds.append("pure")
    if not builds:
        sys.exit("None of the chosen builds can be made. Leave out --no-pure to measure the pure build.")
    return builds


class Comparison:
    """The results so far. A server that fails a row is left out of that row, and the run goes on."""

    def __init__(self, args: argparse.Namespace, builds: list[str], temp: Path) -> None:
        self.args, self.builds, self.temp = args, builds, temp
        self.of_applications, self.of_raw = APPLICATION_TIMING.given(args), RAW_TIMING.given(args)
        self.conditions = machine.conditions()
        self.results: Results = {}
        self.start_and_memory: dict[str, tuple[float, float]] = {}
        self.failures: dict[tuple[Row, Server], str] = {}
        self.unstarted: list[str] = []
        self.began = time.monotonic()

    def run(self) -> None:
        for path in filter(None, (self.args.results, self.args.chart, self.args.markdown)):
            path.parent.mkdir(parents=True, exist_ok=True)
        self.save(conditions=self.conditions, arguments=sys.argv[1:])
        if subprocess.run(
            ["go", "build", "-o", self.temp / "load"], cwd=ROOT / "bench" / "load", check=False
        ).returncode:
            sys.exit("The load generator cannot be built. It needs Go 1.26 or later, and downloads franz-go.")
        plaintext = [row for row in APPLICATIONS if not row.is_secure]
        secure = [row for row in APPLICATIONS if row.is_secure]
        for nodes in (1, 3):
            self.compare(plaintext, nodes, Launcher.for_applications, self.of_applications)
            self.compare(secure, nodes, Launcher.for_secure_applications, self.of_applications)
        self.compare(FSYNC_COSTS, 3, Launcher.for_fsync_costs, self.of_applications)
        if "start" in self.args.rows:
            for build in self.builds:
                start_ms, idle_mib = start_and_memory(self.temp, self.args.driver, build)
                self.start_and_memory[build] = start_ms, idle_mib
                self.save(row="start", build=build, start_ms=start_ms, idle_mib=idle_mib)
        for nodes in (1, 3):
            self.compare(ROWS, nodes, Launcher.for_raw_requests, self.of_raw)

    def compare(
        self, rows: list[Row], nodes: int, launch: Callable[[Launcher, int], list[Server]], timing: Timing
    ) -> None:
        """Measure the selected rows that have this many nodes, on servers of their own."""
        rows = [row for row in rows if row.name in self.args.rows and row.nodes == nodes]
        if self.args.rate:
            rows = [at_rate(row, self.args.rate) if row.kind == "application" else row for row in rows]
        if not rows:
            return
        with ExitStack() as stack:
            try:
                running = launch(Launcher(self.args, self.builds, self.temp, stack), nodes)
            except (RuntimeError, subprocess.CalledProcessError) as error:
                self.unstarted.append(f"{', '.join(row.name for row in rows)}: {error}")
                return
            loads = [
                Loads(server, self.temp / "load", self.temp, stack, timing.seconds) for server in running
            ]
            # Transactions run other code, which gets a warm-up of its own.
            for are_transactions in (False, True):
                part = [row for row in rows if (row.kind == "transactions") == are_transactions]
                self.warm_up(part, loads, timing.warmup)
                self.measure(part, loads, timing.rounds)

    def warm_up(self, rows: list[Row], all_loads: list[Loads], kafka_seconds: float) -> None:
        for loads, row in product(all_loads, rows):
            seconds = kafka_seconds / len(rows)
            if loads.server.name != KAFKA:  # the Java client of transactions needs a warm-up too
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
            # The rounds that succeeded would make the server look better than it was.
            self.results.setdefault(row, {})[loads.server] = []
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
        if results := self.results_of(APPLICATIONS):
            lines.append(
                "\nApplications, from end to end. Rafka syncs before it acknowledges, and Kafka does not."
            )
            lines.append(f"Kafka is warmed up for {timing.warmup:g} s. Medians of {timing}.\n")
            lines += report.summary(results)
            if losses := list(report.losses(results)):
                lines += ["\nWhere Rafka is worse than Kafka:\n", *losses]
            lines.append(
                "\nThe same rounds in detail. Ratios are to Kafka, and CPU times are in µs a record.\n"
            )
            lines += report.applications(results)
            lines.append(
                "\nWhere the time goes in the rows that miss a goal, in cores. The interpreter is the broker's\n"
                "time in user space, and the kernel its time in system calls. A node can use only one core.\n"
            )
            lines += report.causes(results)
        if results := self.results_of(FSYNC_COSTS):
            lines.append(f"\nThe cost of fsync with three replicas. Medians of {timing}.\n")
            lines += report.fsync_costs(results)
        if (results := self.results_of(ROWS)) or self.start_and_memory:
            lines.append("\nRaw requests, without fsync unless a row says so.")
            lines.append(f"Kafka is warmed up for {raw.warmup:g} s. Best of {raw}.\n")
            lines += report.goals(results)
            for build, figures in self.start_and_memory.items():
                lines += report.start_rows(build, *figures)
            lines += report.details(results) if results else ()
        lines += [f"\n{server.name} failed {row.name}: {why}" for (row, server), why in self.failures.items()]
        return "\n".join(lines + [f"\nNo servers for {why}" for why in self.unstarted])

    def results_of(self, rows: list[Row]) -> Results:
        measured = {row.name: row for row in self.results}  # --rate changes a row, but not its name
        return {measured[row.name]: self.results[measured[row.name]] for row in rows if row.name in measured}

    def draw_chart(self) -> None:
        if results := self.results_of(APPLICATIONS):
            caption = [
                "Rafka syncs to disk before it acknowledges, and Kafka does not. Both validate every record.",
                f"Medians of {self.of_applications}, on {machine.processor()} that the load generator shares.",
            ]
            self.args.chart.write_text(chart.draw(results, caption), "utf-8")
            print(f"The chart is in {self.args.chart}", file=sys.stderr)


def start_and_memory(temp: Path, driver: str, build: str) -> tuple[float, float]:
    os.sync()
    _, acknowledged, _, memory = zip(
        *(start(Path(tempfile.mkdtemp(dir=temp)), driver, [], build) for _ in range(7)), strict=True
    )
    return statistics.median(acknowledged), statistics.median(memory)


def main() -> int:
    args, is_complete = arguments(), False
    with tempfile.TemporaryDirectory(prefix="rafka-bench-") as name:
        comparison = Comparison(args, available_builds(args), Path(name))
        with suppress(KeyboardInterrupt):
            comparison.run()
            is_complete = not (comparison.failures or comparison.unstarted)
        print(comparison.tables(), flush=True)
        comparison.draw_chart()
    return 0 if is_complete else 1


if __name__ == "__main__":
    sys.exit(main())
