"""SOAK_MINUTES (60) of mixed traffic and faults on three secured nodes. docs/internals/nemesis.md has the schedule."""

import itertools
import json
import os
import time
from contextlib import closing

import pytest

from rafka.client.reports.load import SATURATED_PERCENT
from tests.journey.deployment import Program
from tests.jvm.conftest import java  # noqa: F401 – a fixture
from tests.nemesis.bank import open_bank
from tests.nemesis.clients import commands
from tests.nemesis.faults import WITHOUT_RESTARTS, Nemesis
from tests.nemesis.growth import descriptors_by_kind, growth_errors, measure, memory_mib
from tests.nemesis.hosts import ALL, require_programs
from tests.nemesis.secured_hosts import secured_hosts
from tests.nemesis.traffic import Traffic
from tests.releases import PREVIOUS, source_of

MINUTE_S = float(os.environ.get("SOAK_MINUTES", "60"))
"""How long one minute of the hour's schedule lasts. A shorter soak has the same steps, closer together."""
BURSTS_MAX = 3


class Soak:
    """The steps of the schedule."""

    def __init__(self, bank, traffic):
        self.bank, self.traffic, self.cluster = bank, traffic, bank.cluster
        self.nemesis = Nemesis(self.cluster, 1, bank.progress, bank.note)
        self._start_s = time.monotonic()

    @property
    def minute(self):
        return (time.monotonic() - self._start_s) / MINUTE_S

    def note(self, what):
        pids = self.cluster.pids()
        memory = [round(memory_mib(pids[node])) for node in sorted(pids)]
        descriptors = dict(descriptors_by_kind(pids.values()))
        self.bank.note(f"minute {self.minute:.0f}: {what}; {memory} MiB, descriptors: {descriptors}")

    def rest(self, minutes, after):
        """Cause no fault for a while. All clients must be served meanwhile."""
        self.note(after)
        end = self.minute + minutes
        while self.minute < end:
            self.traffic.progress()
            self.bank.progress()

    def measure(self):
        self.note("measuring")
        figures = measure(self.bank, 10 * MINUTE_S)
        self.traffic.progress()
        return figures

    def warm_up(self):
        """Take the steps that restart every node. Later, a restart would hide the node's leaks."""
        self.rest(2, "started on the released version")
        self.cluster.upgrade(lambda node: self.rest(0.5, f"upgraded node {node}"))
        self.rest(0.5, "finalized the upgrade")
        # A node's first failover loads code and opens files, which is no leak.
        for kind, nodes in [
            ("kill", [1, 2, 3]),
            ("kill", [2, 3, 1]),
            ("pause", [3, 1, 2]),
            ("pause", [1, 2, 3]),
        ]:
            self.nemesis.cause(kind, nodes)
            self.rest(0.5, "recovered")
        self.rest(max(15 - self.minute, 5), "warming up")

    def overload(self):
        """Send bursts until one saturates a node, and return whether one has.

        Where other programs take CPU time from `rafka bench`, a burst can fall short.
        """
        return any(self.burst() >= SATURATED_PERCENT for _ in range(BURSTS_MAX))

    def burst(self):
        """Let `rafka bench` load the nodes fully while the bank must go on, and return the highest busy percentage."""
        self.note("overloading")
        load = [
            "--duration",
            max(MINUTE_S, 10),
            "--connections",
            200,
            "--partitions",
            30,
            "--record-size",
            100,
        ]
        options = ["--replication-factor", len(ALL), "--max-disk", 1000, *self.cluster.admin_options()]
        bench = Program(self.cluster.directory / "bench.log", "bench", *load, *options)
        busiest = 0
        try:
            while not bench.has_ended:
                self.bank.progress()
                top = json.loads(self.cluster.admin("top", "--count", 1, "--json"))
                busiest = max([busiest, *(broker["busy_percent"] or 0 for broker in top["brokers"])])
            assert bench.wait() == 0, bench.log
        finally:
            bench.kill()
        self.cluster.await_health()
        self.rest(1, f"a node was up to {busiest} % busy")
        return busiest

    def cause_faults(self):
        """Cause each fault at least once. Only node 3 is killed, so the other two keep whatever they leak."""
        kinds = ("kill", *WITHOUT_RESTARTS, "lose_host")
        for count, kind in enumerate(itertools.cycle(kinds)):
            if count >= len(kinds) and self.minute >= 46:
                break
            if kind in WITHOUT_RESTARTS:
                self.nemesis.run([kind])
            else:
                self.nemesis.cause(kind, [3, 1, 2])
            self.rest(0.5, "recovered")
        self.rest(max(50 - self.minute, 3), "settling")


@pytest.mark.long
@pytest.mark.jvm
@pytest.mark.usefixtures("java")
@pytest.mark.timeout(60 * MINUTE_S + 1800)
def test_nothing_is_lost_and_memory_descriptors_and_latency_stay_flat(tmp_path, tmp_path_factory):
    require_programs("ip", "nft", "go")
    programs = commands(with_go=True)
    released = source_of(PREVIOUS, tmp_path_factory.getbasetemp())
    with secured_hosts(tmp_path, released) as cluster, closing(Traffic(cluster)) as traffic:
        with open_bank(cluster, programs, seed=1, pause_s=0.4) as bank:
            soak = Soak(bank, traffic)
            soak.warm_up()
            baseline = soak.measure()
            was_overloaded = soak.overload()
            soak.cause_faults()
            final = soak.measure()
            for name in sorted(baseline.keys() & final.keys()):
                print(f"{name}: {baseline[name]:.1f} after the warm-up, {final[name]:.1f} at the end")
            traffic.finish()
        errors = [*traffic.errors(), *growth_errors(baseline, final)]
        print(*errors, sep="\n")  # the check of the nodes' logs comes next, and may fail too
    assert errors == []
    assert was_overloaded, "no burst has overloaded a node"
