"""The formula of docs/operate/sizing.md, and the results that the manual shows."""

import re
import shlex
from dataclasses import replace
from pathlib import Path

import pytest

from bench.sizing.__main__ import main
from bench.sizing.calibration import (
    CALIBRATION_LOADS,
    CHECK_LOADS,
    MEASUREMENTS,
    Measurement,
    fitted_costs,
    read_measurements,
)
from bench.sizing.formula import CPU_TARGET, Load, cluster_for, cores_of, traffic_of, work_of

DOCS = Path(__file__).parents[2] / "docs"
PAGES = "".join(
    (DOCS / page).read_text("utf-8") for page in ("operate/sizing.md", "reference/performance.md")
)
EXAMPLES = re.findall(r"^\$ python bench/sizing (.*?)\n(.*?)^```$", PAGES, re.MULTILINE | re.DOTALL)
LOAD = Load(records=10_000, record_bytes=990, partitions=60, producers=10, linger_ms=20)
COSTS_US = {kind: 500.0 if "MB" in kind else 20.0 * number for number, kind in enumerate(work_of(LOAD, 3), 1)}


def test_the_pages_show_three_examples_the_costs_and_the_errors():
    commands = [command.split()[0] for command, _ in EXAMPLES]
    assert commands == ["estimate", "estimate", "estimate", "costs", "errors"]


@pytest.mark.parametrize(("command", "shown"), EXAMPLES, ids=range(len(EXAMPLES)))
def test_the_page_shows_what_the_formula_gives(command, shown, capsys):
    main(shlex.split(command))
    assert capsys.readouterr().out == shown


def test_the_saved_measurements_are_of_the_loads_that_the_script_runs():
    assert (
        tuple(measured.load for measured in read_measurements(MEASUREMENTS, "calibration"))
        == CALIBRATION_LOADS
    )
    assert tuple(measured.load for measured in read_measurements(MEASUREMENTS, "check")) == CHECK_LOADS
    assert not set(CHECK_LOADS) & set(CALIBRATION_LOADS)


def test_the_fit_finds_the_costs_from_which_measurements_were_made_up():
    measurements = [
        Measurement(load, cores_of(load, load.replicas, COSTS_US), 0, 0, 0, 0, 0)
        for load in CALIBRATION_LOADS
    ]
    costs_us = fitted_costs(measurements)
    assert cores_of(LOAD, 3, costs_us) == pytest.approx(cores_of(LOAD, 3, COSTS_US), rel=0.01)


def test_without_lingering_each_record_is_a_request_and_a_batch():
    traffic = traffic_of(replace(LOAD, linger_ms=0), 3)
    assert (traffic.produce_requests, traffic.batches) == pytest.approx((10_000, 10_000))
    assert traffic.stored_bytes == pytest.approx(10_000 * (990 + 10 + 61))


def test_a_full_batch_is_sent_before_the_linger_time_is_over():
    traffic = traffic_of(replace(LOAD, keyless=True, linger_ms=1000, batch_bytes=10_061), 3)
    assert traffic.batches == pytest.approx(1000)


def test_disks_and_network_suffice_for_the_machines_that_remain():
    cluster = cluster_for(replace(LOAD, retention_hours=100, groups=2), 1, COSTS_US)
    rate, running = cluster.traffic.stored_bytes, cluster.machines - 1
    assert running >= 3
    one_fewer = cores_of(replace(LOAD, groups=2), running - 1, COSTS_US) / (running - 1)
    assert cluster.busy_share <= CPU_TARGET < one_fewer
    assert cluster.sent_bytes * running == pytest.approx(4 * rate)
    assert cluster.disk_bytes * running == pytest.approx(3 * (rate * 360_000 + 60 * 2**30) * 1.005 / 0.8)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--records 0", "--records must be at least 1"),
        ("--workers 0", "--workers must be at least 1"),
        ("--local-hours 200", "must not be more than --retention-hours"),
        ("--records 10000000", "6 partitions cannot spread this load"),
        ("--measurements missing.json", "run `measure calibration`"),
    ],
)
def test_a_load_that_cannot_be_sized_is_refused(options, message, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(f"estimate --records 100 --record-bytes 100 --partitions 6 {options}".split())
    assert message in capsys.readouterr().err


def test_very_many_partitions_need_brokers_even_without_load():
    cluster = cluster_for(Load(records=100, record_bytes=100, partitions=1_000_000), 1, COSTS_US)
    assert cluster.machines == 300 + 1


def test_a_large_cluster_for_small_batches_comes_with_advice(capsys):
    main(["estimate", "--records", "60000", "--record-bytes", "1000", "--partitions", "48"])
    assert "try a longer --linger-ms" in capsys.readouterr().out
