"""Formats the results as Markdown."""

import os
from collections.abc import Iterator
from statistics import median

from bench.side_by_side.results import (
    KAFKA,
    Figures,
    Results,
    Sample,
    Server,
    falls_behind,
    figures,
    kafka_figures,
    server_names,
    share_of_rate,
    with_default_durability,
)
from bench.side_by_side.rows import (
    FSYNC_COST_GOAL,
    IDLE_MIB_GOAL,
    P99_GOAL,
    START_MS_GOAL,
    SYNCED_REDIS_GOAL,
    Row,
)

FIGURE_NAMES = "median", "99th percentile", "CPU time"
CIRCUMSTANCES = "user space", "kernel", "load generator", "whole machine", "rate", "other load"
UNITS = {
    "small": "requests/s",
    "produce": "MB/s",
    "fetch": "MB/s",
    "latency": "ms p99",
    "transactions": "commits/s",
}


def summary(results: Results) -> Iterator[str]:
    """Yield a table with a line for each application and a column for each broker."""
    results = with_default_durability(results)
    names = server_names(results)
    yield "Each cell is the median in ms / the 99th percentile in ms / the broker's CPU time in µs a record."
    yield "A figure in bold is worse than Kafka's.\n"
    yield line("load", *names)
    yield "|---" * (1 + len(names)) + "|"
    for row, by_server in results.items():
        kafka = kafka_figures(by_server)
        cells = {server.name: summary_cell(row, samples, kafka) for server, samples in by_server.items()}
        yield line(row.title, *(cells.get(name, "") for name in names))


def summary_cell(row: Row, samples: list[Sample], kafka: Figures | None) -> str:
    if not samples:
        return "**failed**"
    measured = figures(samples)
    parts = []
    for ours, theirs in zip(measured, kafka or measured, strict=True):
        text = number(ours) if ours else "unknown"
        parts.append(f"**{text}**" if ours > theirs else text)
    return " / ".join(parts) + (", **falls behind**" if falls_behind(row, samples) else "")


def losses(results: Results) -> Iterator[str]:
    """Yield an item of a list for each application that a build of Rafka runs worse than Kafka."""
    for row, by_server in with_default_durability(results).items():
        kafka = kafka_figures(by_server)
        for server, samples in by_server.items():
            if server.build and kafka and (shortfalls := shortfalls_of(row, samples, kafka)):
                yield f"- {server.name}, with {row.title}: {'; '.join(shortfalls)}"


def shortfalls_of(row: Row, samples: list[Sample], kafka: Figures) -> list[str]:
    if not samples:
        return ["failed"]
    shortfalls = [
        f"{name} {ours / theirs:.2f} times Kafka's"
        for name, ours, theirs in zip(FIGURE_NAMES, figures(samples), kafka, strict=True)
        if ours > theirs > 0
    ]
    if falls_behind(row, samples):
        shortfalls.append(f"falls behind, at {share_of_rate(row, samples):.0%} of the rate")
    return shortfalls


def applications(results: Results) -> Iterator[str]:
    yield line(
        "load", "broker", "median ms", "ratio", "p99 ms", "ratio", "CPU µs a record", "ratio", *CIRCUMSTANCES
    )
    yield "|---|---|--:|---|--:|---|--:|---|--:|--:|--:|--:|---|--:|"
    for row, by_server in without_failures(results).items():
        kafka = kafka_figures(by_server) or Figures(0, 0, 0)
        for index, (server, samples) in enumerate(by_server.items()):
            cells, limits = [], goals_of(row, server)
            for ours, theirs, goal in zip(figures(samples), kafka, limits, strict=True):
                is_compared = ours and theirs and server.name != KAFKA
                cells += number(ours), beside(ours / theirs, goal) if is_compared else ""
            yield line("" if index else row.title, server.name, *cells, *circumstances(row, samples))


def causes(results: Results) -> Iterator[str]:
    """Yield a table of the applications that miss a goal, with the cores that each part keeps busy."""
    yield line("load", "broker", "missed", "interpreter", "kernel", "load generator", "other load")
    yield "|---|---|---|--:|--:|--:|--:|"
    for row, by_server in without_failures(results).items():
        kafka = kafka_figures(by_server)
        for server, samples in by_server.items():
            missed = missed_goals(row, server, figures(samples), kafka) if kafka else []
            if server.build and falls_behind(row, samples):
                missed.append("rate")
            if missed:
                cores = (f"{share:.2f}" for share in busy_cores(samples))
                yield line(row.title, server.name, ", ".join(missed), *cores)


def goals_of(row: Row, server: Server) -> tuple[float | None, ...]:
    """Return the highest ratio to Kafka for each of an application's figures."""
    if server.build == "compiled" and server.is_synced:
        return row.goal, P99_GOAL, row.cpu_goal
    return None, None, None


def missed_goals(row: Row, server: Server, measured: Figures, kafka: Figures) -> list[str]:
    return [
        name
        for name, ours, theirs, goal in zip(FIGURE_NAMES, measured, kafka, goals_of(row, server), strict=True)
        if goal is not None and theirs and ours / theirs > goal
    ]


def busy_cores(samples: list[Sample]) -> list[float]:
    """Return the cores used by the broker in user space and in the kernel, by the load generator, and by the rest."""
    rounds = [
        (
            *(
                cpu_us * sample.records_per_s / 1e6
                for cpu_us in (sample.user, sample.kernel, sample.client_cpu)
            ),
            sample.others * os.cpu_count(),
        )
        for sample in samples
    ]
    return [median(column) for column in zip(*rounds, strict=True)]


def fsync_costs(results: Results) -> Iterator[str]:
    yield line("load", "nodes", "median ms", "ratio", "p99 ms", "CPU µs a record", *CIRCUMSTANCES)
    yield "|---|---|--:|---|--:|--:|--:|--:|--:|--:|---|--:|"
    for row, by_server in without_failures(results).items():
        unsynced_ms = {
            server.build: figures(samples).median_ms
            for server, samples in by_server.items()
            if not server.is_synced
        }
        for index, (server, samples) in enumerate(by_server.items()):
            median_ms, *rest = figures(samples)
            ratio = ""
            if server.is_synced and server.build in unsynced_ms:
                ratio = beside(median_ms / unsynced_ms[server.build], FSYNC_COST_GOAL)
            cells = number(median_ms), ratio, *map(number, rest), *circumstances(row, samples)
            yield line("" if index else row.title, server.name, *cells)


def circumstances(row: Row, samples: list[Sample]) -> tuple[str, ...]:
    """Return an application's cells for the columns CIRCUMSTANCES."""
    rounds = [
        (sample.user, sample.kernel, sample.client_cpu, sample.machine_cpu, sample.others)
        for sample in samples
    ]
    *cpu_times, others = (median(column) for column in zip(*rounds, strict=True))
    verdict = "**falls behind**" if falls_behind(row, samples) else "keeps up"
    rate = f"{share_of_rate(row, samples):.0%}: {verdict}"
    return *map(number, cpu_times), rate, f"{others:.0%}"


def goals(results: Results) -> Iterator[str]:
    yield line("load", "build", "unit", "Rafka", "Kafka", "ratio", "goal", "CPU ratio", "goal")
    yield "|---|---|---|--:|--:|--:|---|--:|---|"
    for row, by_server in without_failures(results).items():
        best_rounds = {server: best(row, samples) for server, samples in by_server.items()}
        for server in best_rounds:
            if server.build:
                yield from goals_of_build(row, server, best_rounds)


def goals_of_build(row: Row, rafka: Server, best_rounds: dict[Server, Sample]) -> Iterator[str]:
    ours = best_rounds[rafka]
    kafka = next((sample for server, sample in best_rounds.items() if server.name == KAFKA), None)
    cells = [""] * 5
    if kafka is not None:
        cells[:3] = number(kafka.figure), *judged(ours.figure / kafka.figure, row.goal, row.kind == "latency")
        if row.cpu_goal and kafka.cpu:
            cells[3:] = judged(ours.cpu / kafka.cpu, row.cpu_goal, True)
    yield line(row.title, rafka.build, UNITS[row.kind], number(ours.figure), *cells)
    for server, theirs in best_rounds.items():
        if row.is_synced and server.protocol == "redis":
            verdict = judged(ours.figure / theirs.figure, SYNCED_REDIS_GOAL, False)
            yield line(f"the same, against {server.name}", rafka.build, "", "", "", *verdict, "", "")


def start_rows(build: str, start_ms: float, idle_mib: float) -> Iterator[str]:
    for title, unit, figure, goal in (
        ("start to the first acknowledged record", "ms", start_ms, START_MS_GOAL),
        ("idle memory", "MiB", idle_mib, IDLE_MIB_GOAL),
    ):
        yield line(title, build, unit, number(figure), "", "", judged(figure, goal, True)[1], "", "")


def details(results: Results) -> Iterator[str]:
    yield "\nCPU is the server's, in µs for a request, MB, record or commit.\n"
    yield "| load | server | best round | worst round | user CPU | kernel CPU | other load |"
    yield "|---|---|--:|--:|--:|--:|--:|"
    for row, by_server in without_failures(results).items():
        for index, (server, samples) in enumerate(by_server.items()):
            top = best(row, samples)
            worst = max(samples, key=lambda one: abs(one.figure - top.figure))
            cpu = [number(top.user), number(top.kernel), f"{top.others:.0%}"] if server.pids else [""] * 3
            title = "" if index else f"{row.title}, {UNITS[row.kind]}"
            yield line(title, server.name, number(top.figure), number(worst.figure), *cpu)


def without_failures(results: Results) -> Results:
    return {
        row: {server: samples for server, samples in by_server.items() if samples}
        for row, by_server in results.items()
    }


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
