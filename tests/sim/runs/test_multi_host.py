"""A run of several hosts with a replicated register: its verdict, replay and shrinking."""

import json

import attrs
import pytest

from rafka.sim.check.judge import judge
from rafka.sim.check.reader import read
from rafka.sim.fault_profiles import swarm
from rafka.sim.knobs import Knobs
from rafka.sim.oracles.ledger import Violation
from rafka.sim.profile import Profile, levels_of
from rafka.sim.random_streams import RandomStream
from rafka.sim.report.run_log import RunLogger
from rafka.sim.report.timeline import data_of
from rafka.sim.runs.multi_host import MultiHostRun
from rafka.sim.shrink import Case, case_of, shrink
from tests.sim.chaos.registers import Naive, QuorumRegister, RegisterClient

SWARM = Profile(
    "registers", swarm("net", "proc", "client", "loss", "clock", "part", "node", without=("node.blank",))
)


class StallingRegister(QuorumRegister):
    """A register that stops working after any peer disconnects."""

    is_hurt = False

    def lost(self, conn, now):
        super().lost(conn, now)
        self.is_hurt = True

    def frame(self, conn, kind, *rest):
        if not self.is_hurt:
            super().frame(conn, kind, *rest)


class RegisterRun(MultiHostRun):
    machine = QuorumRegister

    def _boots(self):
        count = self.knobs.nodes

        def boot_of(number):
            return lambda entropy, now: self.machine(number, count, entropy, now, self._told)

        return [boot_of(number) for number in range(1, count + 1)]

    def _told(self, what, number, _):
        if what == "leads" and hasattr(self, "nemesis"):
            self.nemesis.host_faults[number - 1].leads("quorum")

    def _begin(self):
        self.lines, self.clients = [], []
        self.world.pass_time(300)

    def _client_factories(self):
        return {f"client-{number}": lambda number=number: self._client(number) for number in range(3)}

    def _client(self, number):
        client = RegisterClient(f"client-{number}", number + 10 * len(self.clients), self.world, self.lines)
        client.is_over = lambda: self.shared.is_over
        self.clients.append(client)
        self.world.join(client)
        return client

    def _check_core_liveness(self):
        self.before = {client: client.answers for client in self.clients}
        super()._check_core_liveness()
        self.core = {host.name: host.process is not None for host in self.world.hosts}

    def _unmet(self, core):
        if not self.world.book.quiet:
            raise AssertionError("the core is looked at in peace")
        waiting = [c for c in self.clients if not c.is_done and c.answers == self.before.get(c, 0)]
        return [f"LV2: {client.name} has no answer" for client in waiting]

    def _verify(self):
        self._phase = "verify"
        events = [{"history": 1}, *self.lines]
        found = judge(read(json.dumps(line) for line in events), "register", budget=200_000)
        bad = [finding for finding in found.found if not finding.allowed]
        if bad:
            raise Violation("LIN", bad[0].cases[0].words)


def ran(
    seed,
    machine,
    *,
    nodes=3,
    profile=SWARM,
    time_ms=2500,
    only=None,
    wrap=None,
    prepare=None,
    keep_trace=False,
):
    profile = attrs.evolve(profile, knobs={**profile.knobs, "nodes": nodes}, is_plain=True)
    kind = type("Made", (RegisterRun,), {"machine": machine})
    run = kind(seed, profile, only, time_ms, None, keep_trace, False, wrap)
    if prepare is not None:
        prepare(run)
    return run, run.outcome()


def of(case, machine):
    """Run a case, as `Case.run` does with brokers."""
    levels = {kind: ("off", "light", "heavy").index(level) for kind, level in case.faults.items()}
    profile = Profile(case.profile, levels, case.time_ms, knobs=case.knobs, is_plain=True)
    nodes = case.knobs.get("nodes", 1)
    return ran(case.seed, machine, nodes=nodes, profile=profile, time_ms=case.time_ms, only=case.only)[1]


def failing(nodes):
    """A run that fails, and how."""
    for seed in range(1, 60):
        _, outcome = ran(seed, Naive, nodes=nodes)
        if outcome.violation.startswith("LIN"):
            return outcome
    pytest.fail("the naive register keeps its promises")


@pytest.mark.parametrize("nodes", [3, 5])
def test_a_register_that_is_right_keeps_its_promises(nodes) -> None:
    cores, fired = 0, set()
    for seed in range(1, 9):
        run, outcome = ran(seed, QuorumRegister, nodes=nodes)
        assert outcome.violation == ""
        assert [name for name, _, _ in outcome.hosts] == [f"node-{number}" for number in range(1, nodes + 1)]
        assert sum(lives for _, lives, _ in outcome.hosts) == outcome.lives
        cores += sum(run.core.values()) < nodes
        fired |= outcome.fired.keys()
    assert len(fired) > 15
    assert cores or nodes == 3, "in some runs a node stays down while the core goes on"


@pytest.mark.long
def test_one_that_is_naive_is_found_replayed_and_shrunk() -> None:
    found = failing(5)
    case = case_of(found, 2500)
    assert case.knobs == {"nodes": 5}
    again = of(case, Naive)
    assert (again.trace_hash, again.violation) == (found.trace_hash, found.violation)
    small = shrink(case, found, runs=lambda case: of(case, Naive), runs_max=60)
    assert small.outcome.violation.startswith("LIN")
    assert len(small.case.only) <= len(case.only)
    assert len(small.case.only) <= 6
    assert of(small.case, Naive).trace_hash == small.outcome.trace_hash
    written = json.loads(json.dumps(small.case.to_json()))
    assert written["knobs"].get("nodes", 1) in (1, 3, 5)


@pytest.mark.long
def test_a_core_that_does_not_go_on_is_found() -> None:
    profile = Profile("resets", {"net.reset": 2})
    violations = [ran(seed, StallingRegister, profile=profile)[1].violation for seed in range(1, 4)]
    assert any(violation.startswith("LV: LV2: the core of node-") for violation in violations)
    assert not any(ran(seed, QuorumRegister, profile=profile)[1].violation for seed in range(1, 4))


def test_every_host_has_its_lanes() -> None:
    recorder = RunLogger(None, 3)
    profile = Profile("kills", {"proc.kill": 2, "part.pair": 2, "disk.slow": 2})
    _, outcome = ran(
        2, QuorumRegister, profile=profile, wrap=recorder.wrap, prepare=recorder.prepare, keep_trace=True
    )
    plain = ran(2, QuorumRegister, profile=profile)[1]
    assert outcome.trace_hash == plain.trace_hash, "the run log does not change the trace"
    recording = recorder.recording(outcome)
    data = data_of(recording)
    assert data["lanes"][:3] == ["faults", "node-1", "node-1: disk"]
    assert {f"node-{number}" for number in (1, 2, 3)} <= set(data["lanes"])
    lives = [span for span in data["spans"] if data["strings"][span[3]] == "life"]
    assert len(lives) == outcome.lives
    assert len({span[0] for span in lives}) == 3
    assert all(one[0] < len(data["lanes"]) for one in data["marks"])


def test_kinds_of_several_hosts_are_off_where_there_is_one_and_move_no_other() -> None:
    for seed in range(20):
        alone = levels_of(SWARM, RandomStream(seed))
        several = levels_of(SWARM, RandomStream(seed), 3)
        assert all(several[kind] == level for kind, level in alone.items())
        groups = {kind.partition(".")[0] for kind in several.keys() - alone.keys()}
        assert groups == {"part", "node", "operator", "outage"}


def test_how_many_nodes_there_are_is_said_in_the_case() -> None:
    assert Knobs().nodes == 1
    assert Case(1, 10, knobs={"nodes": 5}).to_json()["knobs"] == {"nodes": 5}
