"""The tables and the chart of `make bench`, made from invented rounds."""

import subprocess
import sys
import xml.etree.ElementTree as ET

import pytest

from bench.side_by_side import chart, machine, report
from bench.side_by_side.results import Sample, Server
from bench.side_by_side.rows import APPLICATIONS, FSYNC_COSTS, ROWS

ONE_PARTITION, MANY_PARTITIONS, REPLICATED = APPLICATIONS[0], APPLICATIONS[3], APPLICATIONS[-1]
SVG = "{http://www.w3.org/2000/svg}"


def kafka(pids="1"):
    return Server("Kafka", "kafka", "", pids)


def rafka(build="pure", pids="2", is_synced=True):
    return Server(f"Rafka, {build}{'' if is_synced else ', flush=os'}", "kafka", "", pids, is_synced, build)


def sample(median_ms, p99_ms, cpu_us, records_per_s=10_000):
    return Sample(median_ms, cpu_us * 0.75, cpu_us * 0.25, 0, p99_ms, records_per_s)


RESULTS = {
    ONE_PARTITION: {
        kafka(): [sample(5, 20, 60)],
        rafka(): [sample(4, 90, 45), sample(50, 10, 30), sample(3, 15, 99)],
        rafka("compiled"): [],
        rafka("compiled", is_synced=False): [sample(70, 70, 70)],
    },
    MANY_PARTITIONS: {kafka(): [sample(30, 100, 140)], rafka(): [sample(600, 1500, 70, 8000)]},
    REPLICATED: {
        kafka("3,4,5"): [sample(8, 40, 400, 2000)],
        rafka(pids="6,7,8"): [sample(10, 20, 200, 1990)],
    },
}


def test_the_summary_has_the_medians_of_the_rounds_and_marks_what_is_worse_than_kafka():
    assert list(report.summary(RESULTS))[2:] == [
        "| load | Kafka | Rafka, pure | Rafka, compiled |",
        "|---|---|---|---|",
        "| 1 partition, 10,000 records/s of 1,000 bytes | 5.00 / 20.0 / 60.0 | 4.00 / 15.0 / 45.0 | **failed** |",
        "| 1,000 partitions, 10,000 records/s of 1,000 bytes | 30.0 / 100 / 140 | **600** / **1,500** / 70.0, **falls behind** |  |",
        "| 16 partitions, 2,000 records/s of 1,000 bytes, 3 replicas | 8.00 / 40.0 / 400 | **10.0** / 20.0 / 200 |  |",
    ]


def test_every_row_that_rafka_loses_is_listed():
    assert list(report.losses(RESULTS)) == [
        f"- Rafka, compiled, with {ONE_PARTITION.title}: failed",
        (
            f"- Rafka, pure, with {MANY_PARTITIONS.title}: median 20.00 times Kafka's; "
            "99th percentile 15.00 times Kafka's; falls behind, at 80% of the rate"
        ),
        f"- Rafka, pure, with {REPLICATED.title}: median 1.25 times Kafka's",
    ]


@pytest.mark.parametrize("others", [{}, {kafka(): []}], ids=["not started", "failed"])
def test_nothing_is_compared_without_figures_of_kafka(others):
    results = {ONE_PARTITION: {**others, rafka(): [sample(4, 15, 45)]}}
    assert list(report.summary(results))[-1].endswith("| 4.00 / 15.0 / 45.0 |")
    assert list(report.losses(results)) == []
    assert "| Rafka, pure | 4.00 |  | 15.0 |  | 45.0 |  |" in list(report.applications(results))[-1]


@pytest.mark.parametrize(
    ("row", "build", "ratios"),
    [
        (ONE_PARTITION, "compiled", ["1.05 ≤ 1.1: met", "0.90 ≤ 1: met", "0.55 ≤ 0.6: met"]),
        (REPLICATED, "compiled", ["1.05 ≤ 1: **missed**", "0.90 ≤ 1: met", "0.55 ≤ 0.45: **missed**"]),
        (ONE_PARTITION, "pure", ["1.05", "0.90", "0.55"]),
    ],
)
def test_each_build_is_judged_by_its_own_goals(row, build, ratios):
    results = {row: {kafka(): [sample(10, 100, 100)], rafka(build): [sample(10.5, 90, 55)]}}
    assert list(report.applications(results))[-1].split(" | ")[3:8:2] == ratios


def test_the_pure_build_misses_its_goal_only_by_falling_behind():
    (missed,) = list(report.causes(RESULTS))[2:]
    assert missed.startswith(f"| {MANY_PARTITIONS.title} | Rafka, pure | rate |")


@pytest.mark.parametrize("table", [report.applications, report.fsync_costs])
def test_the_cpu_time_of_the_whole_machine_has_a_column(table):
    rounds = [Sample(5, 15, 5, 0, machine_cpu=cpu_us) for cpu_us in (70, 200, 80)]
    headings, rule, cells = (line.split("|") for line in table({ONE_PARTITION: {rafka(): rounds}}))
    assert len(headings) == len(rule) == len(cells)
    assert cells[headings.index(" whole machine ")] == " 80.0 "


def test_the_cost_of_fsync_compares_each_build_with_itself():
    medians = {
        rafka(): 12,
        rafka(is_synced=False): 6,
        rafka("compiled"): 5,
        rafka("compiled", is_synced=False): 4,
    }
    results = {FSYNC_COSTS[0]: {server: [sample(ms, 1, 1)] for server, ms in medians.items()}}
    ratios = [line.split("|")[4].strip() for line in list(report.fsync_costs(results))[2:]]
    assert ratios == ["2.00 ≤ 1.33: **missed**", "", "1.25 ≤ 1.33: met", ""]


def test_raw_requests_have_a_line_for_each_build():
    rates = {rafka(): 500, rafka("compiled"): 3000, kafka(): 1000}
    results = {ROWS[0]: {server: [Sample(rate, 1, 1, 0)] for server, rate in rates.items()}}
    pure, compiled = list(report.goals(results))[2:]
    assert "| pure | requests/s | 500 | 1,000 | 0.50 | ≥ 2: **missed** |" in pure
    assert "| compiled | requests/s | 3,000 | 1,000 | 3.00 | ≥ 2: met |" in compiled


def test_the_bars_of_a_group_are_proportional_to_their_figures():
    svg = ET.fromstring(chart.draw({MANY_PARTITIONS: RESULTS[MANY_PARTITIONS]}, []))
    _background, kafka_legend, rafka_legend, *bars = svg.iter(f"{SVG}rect")
    assert [bar.get("fill") for bar in bars] == [kafka_legend.get("fill"), rafka_legend.get("fill")] * 3
    assert kafka_legend.get("fill") != rafka_legend.get("fill")
    shares = [float(bar.get("width")) / chart.LONGEST_BAR for bar in bars]
    assert shares == pytest.approx([30 / 600, 1, 100 / 1500, 1, 1, 70 / 140], abs=0.001)


def test_the_chart_says_who_failed_or_fell_behind_and_keeps_names_as_text():
    other = Server("<b> & co", "kafka", "", "")
    results = RESULTS | {APPLICATIONS[1]: {other: [sample(7, 9, 0)]}}
    svg = ET.fromstring(chart.draw(results, ["2 cores <virtual>"]))
    texts = {element.text for element in svg.iter(f"{SVG}text")}
    assert {"600, falls behind", "Rafka, compiled: failed", "<b> & co: unknown", "2 cores <virtual>"} <= texts
    assert {row.title for row in results} <= texts
    assert "Rafka, compiled, flush=os" not in texts
    assert max(float(element.get("y", 0)) for element in svg) < float(svg.get("height"))


def test_the_command_names_the_missing_tools(tmp_path):
    for program in ("java", "go"):
        (tmp_path / program).touch(mode=0o755)
    command = [sys.executable, machine.ROOT / "bench" / "side_by_side", "--peers", "anywhere"]
    done = subprocess.run(command, env={"PATH": str(tmp_path)}, capture_output=True, text=True, check=False)
    assert done.returncode == 2
    assert done.stderr.startswith("The benchmark needs a JDK (javac) and Maven (mvn).")


def test_each_row_that_misses_a_goal_is_listed_with_the_cores_that_it_keeps_busy():
    slow, fast = Sample(10, 60, 20, 0, 10, 10_000, 35), Sample(5, 15, 5, 0, 10, 10_000, 35)
    results = {
        ONE_PARTITION: {kafka(): [sample(5, 20, 60)], rafka("compiled"): [slow]},
        MANY_PARTITIONS: {kafka(): [sample(5, 20, 60)], rafka("compiled"): [fast]},
    }
    assert list(report.causes(results))[2:] == [
        f"| {ONE_PARTITION.title} | Rafka, compiled | median, CPU time | 0.60 | 0.20 | 0.35 | 0.00 |"
    ]
