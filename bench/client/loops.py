"""The loops that users write, with `rafka.client` and with its peers: CPU time for each record, and the ratio.

    python bench/client/loops.py [--runs 3] [--only produce,iterate] [--release OTHER/.venv/bin/python]

Each job is a process of its own (`loop_jobs.py`), and the clients take turns against one broker process. Topics have
16 partitions, and records have a key and a value of 200 bytes. Producers are idempotent, and consumers are members of
a group. CPU time is that of all the client's threads, from making the client to closing it, after a warm-up in the
same process. Each job checks that all its records were acknowledged or read. Figures are medians.

`--release` also runs Rafka's jobs with another installation, such as an earlier release.
RAFKA_PURE=1 measures the pure build.
"""

import argparse
import subprocess
import sys
import tempfile
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path
from statistics import median
from typing import NamedTuple

from loop_jobs import WARM_UP_SUFFIX

from rafka.client import Admin
from rafka.common.hosting.ports import steady_port
from rafka.common.tls.authority import init_directory

JOBS = Path(__file__).with_name("loop_jobs.py")
PARTITIONS = 16
MANY = 200_000


class Row(NamedTuple):
    """One comparison. `job` and `peer_job` name functions of `loop_jobs.py`."""

    job: str
    peer_job: str
    records: int = MANY
    source: str = ""
    """For a consumer: "stored" if its records are there before it starts, and "live" if they arrive meanwhile."""
    options: tuple[str, ...] = ()


HEADERS, TLS, PACED = ("--headers",), ("--tls",), ("--rate", "5000")
ROWS = {
    "produce": Row("rafka_produce", "confluent_produce"),
    "iterate": Row("rafka_iterate", "confluent_iterate", source="stored"),
    "poll": Row("rafka_poll", "confluent_poll", source="stored"),
    "produce-asyncio": Row("asyncio_produce", "aiokafka_produce"),
    "iterate-asyncio": Row("asyncio_iterate", "aiokafka_iterate", source="stored"),
    "produce-headers": Row("rafka_produce", "confluent_produce", options=HEADERS),
    "iterate-headers": Row("rafka_iterate", "confluent_iterate", source="stored", options=HEADERS),
    "produce-tls": Row("rafka_produce", "confluent_produce", options=TLS),
    "iterate-tls": Row("rafka_iterate", "confluent_iterate", source="stored", options=TLS),
    "produce-5000/s": Row("rafka_produce", "confluent_produce", 10_000, options=PACED),
    "iterate-5000/s": Row("rafka_iterate", "confluent_iterate", 10_000, source="live", options=PACED),
    "send-and-wait": Row("rafka_send", "confluent_send", 1_500),
}


class Bench:
    """A running broker, and the jobs against it."""

    def __init__(self, plain_address, tls_address, ca_file, admin):
        self._plain_address = plain_address
        self._tls_options = ["--servers", tls_address, "--ca", str(ca_file)]
        self._admin = admin
        self._topic_numbers = count()
        self._stored_topics = {}

    def measure(self, row, python, job):
        """Run a job, and return its CPU time for each record in µs."""
        topic = self._stored_topic(row) if row.source == "stored" else self._new_topic()
        with ExitStack() as processes:
            if row.source == "live":
                self._fill(topic, row._replace(records=0))
            process = processes.enter_context(self._start(python, job, topic, row))
            process.stdout.readline()  # it has warmed up
            if row.source == "live":
                processes.enter_context(self._start(sys.executable, "confluent_produce", topic, row))
            output = process.stdout.read()
        if process.returncode or not output:
            sys.exit(f"{job} has failed")
        if row.source != "stored":
            self._admin.delete_topic(topic)
        return float(output)

    def _new_topic(self):
        topic = f"loops-{next(self._topic_numbers)}"
        for name in (topic, topic + WARM_UP_SUFFIX):
            self._admin.create_topic(name, partitions=PARTITIONS)
        return topic

    def _stored_topic(self, row):
        contents = row.records, row.options == HEADERS
        if contents not in self._stored_topics:
            self._stored_topics[contents] = self._new_topic()
            self._fill(self._stored_topics[contents], row)
        return self._stored_topics[contents]

    def _fill(self, topic, row):
        with self._start(sys.executable, "confluent_produce", topic, row) as process:
            process.communicate()

    def _start(self, python, job, topic, row):
        options = (
            self._tls_options if row.options == TLS else ["--servers", self._plain_address, *row.options]
        )
        command = [python, JOBS, job, topic, str(row.records), *options]
        return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)


@contextmanager
def bench():
    with tempfile.TemporaryDirectory() as folder:
        certificates = init_directory(Path(folder, "tls"))
        plain_address, tls_address = f"127.0.0.1:{steady_port()}", f"127.0.0.1:{steady_port()}"
        settings = certificates.server_settings() | {
            "listeners": f"PLAINTEXT://{plain_address},SSL://{tls_address}",
            "group.initial.rebalance.delay.ms": 0,
        }
        command = [sys.executable, "-m", "rafka", "run", "--data-dir", Path(folder, "data")]
        command += ["--console", "none", "--log-level", "error"]
        command += [f"--set={name}={setting}" for name, setting in settings.items()]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                with Admin(plain_address) as admin:
                    yield Bench(plain_address, tls_address, certificates.ca, admin)
            finally:
                process.terminate()


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--only", default=",".join(ROWS), help="rows, of these: %(default)s")
    parser.add_argument("--release", metavar="PYTHON", help="the interpreter of another installation")
    args = parser.parse_args()
    rows = {name: ROWS[name] for name in args.only.split(",")}
    print(
        f"{'µs for each record':20}{'rafka':>8}{'peer':>8}{'ratio':>7}{'release' if args.release else '':>9}"
    )
    with bench() as running:
        for name, row in rows.items():
            sides = [(sys.executable, row.job), (sys.executable, row.peer_job)]
            if args.release:
                sides.append((args.release, row.job))
            runs = [[running.measure(row, *side) for side in sides] for _ in range(args.runs)]
            ours, theirs, *others = map(median, zip(*runs, strict=True))
            released = "".join(f"{cpu_us:9.2f}" for cpu_us in others)
            peer = row.peer_job.partition("_")[0]
            print(f"{name:20}{ours:8.2f}{theirs:8.2f}{ours / theirs:7.2f}{released}  {peer}", flush=True)


if __name__ == "__main__":
    main()
