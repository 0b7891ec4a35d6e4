"""Formats the results as Markdown."""

import os
import platform
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path

from loads import Sample
from peers import ROOT
from rows import IDLE_MIB_GOAL, START_MS_GOAL, SYNCED_REDIS_GOAL, Row
from servers import Server

Results = dict[Row, dict[Server, list[Sample]]]
UNITS = {
    "small": "requests/s",
    "produce": "MB/s",
    "fetch": "MB/s",
    "latency": "ms p99",
    "transactions": "commits/s",
}


def conditions(args) -> str:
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
        f"Kafka is warmed up for {args.warmup:g} s. Best of {args.rounds} alternating rounds of {args.seconds:g} s; "
        "no fsync unless a row says so."
    )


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
    yield "\nCPU is the server's, in µs for a request, MB, record or commit. Other load is the share of the machine"
    yield "that neither the server nor its clients used; it includes the kernel's threads for the disk.\n"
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


def number(figure: float) -> str:
    return f"{figure:,.{0 if figure >= 100 else 1 if figure >= 10 else 2}f}"


def line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"
