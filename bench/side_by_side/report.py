"""Formats the results as Markdown."""

import os
import platform
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from loads import Sample
from peers import ROOT
from rows import (
    APPLICATION_GOALS,
    FSYNC_COST_GOAL,
    IDLE_MIB_GOAL,
    KEEPS_UP_GOAL,
    START_MS_GOAL,
    SYNCED_REDIS_GOAL,
    Row,
)
from servers import Server

Results = dict[Row, dict[Server, list[Sample]]]
CIRCUMSTANCES = "user + system", "rate", "other load"
UNITS = {
    "small": "requests/s",
    "produce": "MB/s",
    "fetch": "MB/s",
    "latency": "ms p99",
    "transactions": "commits/s",
}


def conditions() -> str:
    version = subprocess.check_output(
        [sys.executable, "-m", "rafka", "--version"], cwd=ROOT, text=True, stderr=subprocess.STDOUT
    )
    version = ", ".join(version.splitlines())
    is_optimised = "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "")
    build = f"configured {'with' if is_optimised else 'without'} `--enable-optimizations`"
    if sys.base_prefix == "/usr":  # distributions optimise by rules of their own
        build = f"as packaged by {platform.freedesktop_os_release()['PRETTY_NAME']}"
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    cpu = next(
        (line.partition(": ")[2] for line in lines if line.startswith("model name")), platform.machine()
    )
    return (
        f"{version} on {platform.python_implementation()} {platform.python_version()}, {build}.\n"
        f"{os.cpu_count()} cores ({cpu}), shared with the load; Linux {platform.release().partition('-')[0]}; "
        f"load average {os.getloadavg()[0]:.1f} before the run.\n"
        "Rafka validates every record, as Kafka does. Other load is the share of the machine that neither the server\n"
        "nor its clients used; it includes the kernel's threads for the disk."
    )


def applications(results: Results) -> Iterator[str]:
    yield line(
        "load", "broker", "median ms", "ratio", "p99 ms", "ratio", "CPU µs a record", "ratio", *CIRCUMSTANCES
    )
    yield "|---|---|--:|---|--:|---|--:|---|--:|---|--:|"
    for row, by_server in results.items():
        kafka = next((figures(one) for server, one in by_server.items() if server.name == "Kafka"), [0] * 3)
        for index, (server, samples) in enumerate(by_server.items()):
            cells, limits = [], APPLICATION_GOALS.get(server.name, [None] * 3)
            for ours, theirs, goal in zip(figures(samples), kafka, limits, strict=True):
                is_compared = ours and theirs and server.name != "Kafka"
                cells += number(ours), beside(ours / theirs, goal) if is_compared else ""
            yield line("" if index else row.title, server.name, *cells, *circumstances(row, samples))


def fsync_costs(results: Results) -> Iterator[str]:
    yield line("load", "nodes", "median ms", "ratio", "p99 ms", "CPU µs a record", *CIRCUMSTANCES)
    yield "|---|---|--:|---|--:|--:|--:|---|--:|"
    for row, by_server in results.items():
        unsynced = next((figures(one)[0] for server, one in by_server.items() if not server.is_synced), 0)
        for index, (server, samples) in enumerate(by_server.items()):
            middle, *rest = figures(samples)
            ratio = beside(middle / unsynced, FSYNC_COST_GOAL) if server.is_synced and unsynced else ""
            cells = number(middle), ratio, *map(number, rest), *circumstances(row, samples)
            yield line("" if index else row.title, server.name, *cells)


def figures(samples: list[Sample]) -> list[float]:
    """Return an application's median latency, 99th percentile and CPU time, each the median of the rounds."""
    rounds = [(one.figure, one.found["e2e_p99_ms"], one.cpu) for one in samples]
    return [median(column) for column in zip(*rounds, strict=True)]


def circumstances(row: Row, samples: list[Sample]) -> tuple[str, str, str]:
    """Return the cells for the parts of an application's CPU time, the rate that it reached, and other load."""
    rounds = [(one.user, one.kernel, one.found["records_per_s"] / row.records, one.others) for one in samples]
    user, kernel, rate, others = (median(column) for column in zip(*rounds, strict=True))
    verdict = "keeps up" if rate >= KEEPS_UP_GOAL else "**falls behind**"
    return f"{number(user)} + {number(kernel)}", f"{rate:.0%}: {verdict}", f"{others:.0%}"


def goals(results: Results) -> Iterator[str]:
    yield "| load | unit | Rafka | Kafka | ratio | goal | CPU ratio | goal |\n|---|---|--:|--:|--:|---|--:|---|"
    for row, by_server in results.items():
        found = {server.name: best(row, samples) for server, samples in by_server.items()}
        ours, kafka = found.get("Rafka"), found.get("Kafka")
        if ours is None:
            continue
        cells = [""] * 5
        if kafka is not None:
            cells[:3] = (
                number(kafka.figure),
                *judged(ours.figure / kafka.figure, row.goal, row.kind == "latency"),
            )
            if row.cpu_goal and kafka.cpu:
                cells[3:] = judged(ours.cpu / kafka.cpu, row.cpu_goal, True)
        yield line(row.title, UNITS[row.kind], number(ours.figure), *cells)
        for server in by_server:
            if row.is_synced and server.protocol == "redis":
                verdict = judged(ours.figure / found[server.name].figure, SYNCED_REDIS_GOAL, False)
                yield line(f"the same, against {server.name}", "", "", "", *verdict, "", "")


def start_rows(start_ms: float, idle_mib: float) -> Iterator[str]:
    for title, unit, figure, goal in (
        ("start to the first acknowledged record", "ms", start_ms, START_MS_GOAL),
        ("idle memory", "MiB", idle_mib, IDLE_MIB_GOAL),
    ):
        yield line(title, unit, number(figure), "", "", judged(figure, goal, True)[1], "", "")


def details(results: Results) -> Iterator[str]:
    yield "\nCPU is the server's, in µs for a request, MB, record or commit.\n"
    yield "| load | server | best round | worst round | user CPU | kernel CPU | other load |"
    yield "|---|---|--:|--:|--:|--:|--:|"
    for row, by_server in results.items():
        for index, (server, samples) in enumerate(by_server.items()):
            top = best(row, samples)
            worst = max(samples, key=lambda one: abs(one.figure - top.figure))
            cpu = [number(top.user), number(top.kernel), f"{top.others:.0%}"] if server.pids else [""] * 3
            title = "" if index else f"{row.title}, {UNITS[row.kind]}"
            yield line(title, server.name, number(top.figure), number(worst.figure), *cpu)


def best(row: Row, samples: list[Sample]) -> Sample:
    return (min if row.kind == "latency" else max)(samples, key=lambda one: one.figure)


def judged(figure: float, goal: float, is_limit: bool) -> tuple[str, str]:
    is_met = figure <= goal if is_limit else figure >= goal
    return f"{figure:.2f}", f"{'≤' if is_limit else '≥'} {goal:g}: {'met' if is_met else '**missed**'}"


def beside(ratio: float, limit: float | None) -> str:
    return f"{ratio:.2f}" if limit is None else " ".join(judged(ratio, limit, True))


def number(figure: float) -> str:
    return f"{figure:,.{0 if figure >= 100 else 1 if figure >= 10 else 2}f}"


def line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"
