"""Runs loads against real brokers of the default build, with the load generator in bench/load."""

import argparse
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from peers import ROOT, Nodes, Rafka, environment_for
from start import rss_mib

from bench.sizing.calibration import Measurement
from bench.sizing.formula import MIB, Load, SizingError
from rafka.core.record.batch import Header

KEY_BYTES = 11
"""The mean size of the load generator's keys."""


def measure(loads: Sequence[Load], seconds: float) -> Iterator[Measurement]:
    """Run each load on a new cluster that has as many brokers as the load has replicas."""
    _need_c_module()
    with tempfile.TemporaryDirectory(prefix="rafka-sizing-") as directory:
        generator = Path(directory, "load")
        if subprocess.run(["go", "build", "-o", generator], cwd=ROOT / "bench/load", check=False).returncode:
            raise SizingError("the load generator cannot be built: it needs Go 1.26 or later")
        for load in loads:
            with tempfile.TemporaryDirectory(dir=directory) as data_directory:
                yield _measure(load, generator, Path(data_directory), seconds)


def _need_c_module() -> None:
    command = [sys.executable, "-c", "from rafka.speedups import REASON; print(REASON)"]
    reason = subprocess.check_output(command, cwd=ROOT, env=environment_for("compiled"), text=True).strip()
    if reason:
        raise SizingError(f"the compiled build needs the C module, but {reason}")


def _measure(load: Load, generator: Path, directory: Path, seconds: float) -> Measurement:
    if load.replicas == 1:
        brokers = Rafka(directory, "fsync", "auto", build="compiled")
    else:
        brokers = Nodes(directory, argparse.Namespace(brokers=load.replicas, flush="fsync"), build="compiled")
    try:
        loopback_before = _loopback_bytes()
        report = _generate(load, generator, brokers, seconds)
        network_bytes = _loopback_bytes() - loopback_before
        memory_bytes = max(rss_mib(int(pid)) for pid in brokers.pids.split(",")) * MIB
    finally:
        brokers.stop()
    files = list(directory.rglob(f"{report['topic']}-*/*"))
    headers = [header for file in files if file.suffix == ".log" for header in _headers(file)]
    records = sum(header.last_offset - header.base_offset + 1 for header in headers) / load.replicas
    # The files and the network's counter include the warm-up, so they are scaled by the number of records.
    load_s = records / load.records
    return Measurement(
        load=load,
        cores=(report["broker_user_s"] + report["broker_kernel_s"]) / (report["records"] / load.records),
        batches=len(headers) / load.replicas / load_s,
        disk_bytes=sum(file.stat().st_size for file in files) / load_s,
        network_bytes=network_bytes / load_s,
        memory_bytes=memory_bytes,
        other_cores=report["other_cpu_s"] / report["secs"],
    )


def _generate(load: Load, generator: Path, brokers: Rafka | Nodes, seconds: float) -> dict:
    """Run the load generator, and return its report."""
    options = {
        "bootstrap": brokers.bootstrap,
        "pids": brokers.pids,
        "secs": seconds,
        "rate": load.records,
        "size": load.record_bytes - KEY_BYTES,
        "partitions": load.partitions,
        "replicas": load.replicas,
        "conns": load.producers,
        "linger": f"{load.linger_ms}ms",
        "batch-bytes": load.batch_bytes,
        "groups": load.groups,
        "members": load.members,
    }
    command = [generator, "application", *(f"-{name}={value}" for name, value in options.items())]
    finished = subprocess.run(command, capture_output=True, text=True, check=False, timeout=seconds + 120)
    if finished.returncode:
        raise SizingError(f"the load generator failed: {finished.stderr.strip()}")
    report = json.loads(finished.stdout)
    if report["missing"]:
        raise SizingError(f"{report['missing']} records did not arrive")
    return report


def _headers(segment: Path) -> Iterator[Header]:
    data = segment.read_bytes()
    position = 0
    while position < len(data):
        header = Header(data, position)
        yield header
        position += header.size_bytes


def _loopback_bytes() -> int:
    """Return the bytes that all programs have sent over the loopback interface."""
    lines = (line.split() for line in Path("/proc/net/dev").read_text().splitlines())
    return next(int(fields[1]) for fields in lines if fields[0] == "lo:")
