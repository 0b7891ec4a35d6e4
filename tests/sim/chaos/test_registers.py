"""Every cluster fault kind breaks a naive replicated register, and none breaks a correct one.

This shows that the faults take effect, and that connections between hosts never lose, duplicate or reorder bytes.
"""

import pytest

from rafka.sim.chaos.nemesis import Nemesis
from rafka.sim.faults import CLUSTER, KINDS, NAMED, OF_BROKERS
from tests.sim.chaos.registers import Naive, QuorumRegister, run_register
from tests.sim.seed_search import search

SEEDS = range(1, 25)
WITH = {"node.silent": ("proc.kill",), "node.all": ("loss.suffix",)}
"""The other kinds that a kind needs to take effect."""
DOUBTS = {"node.silent": "gone without a word"}
"""The assumption of the naive register that a kind must also break."""
GROUPS = [group for group in CLUSTER if group not in OF_BROKERS]
OF_CLUSTERS = sorted(kind for kind in KINDS if KINDS[kind].group in GROUPS and kind not in NAMED)
"""The kinds that apply to registers, which have no ISR."""
UNSAFE = ("node.blank",)
"""A disk replacement breaks both registers."""
EVERYTHING = [
    kind
    for kind, what in KINDS.items()
    if what.group in ("net", "proc", "client", "loss", "clock", *GROUPS) and kind not in UNSAFE
]


@pytest.mark.parametrize("kind", OF_CLUSTERS)
def test_a_fault_of_several_hosts_breaks_a_naive_register(kind) -> None:
    wanted = DOUBTS.get(kind)

    def breaks(seed):
        run = run_register(seed, Naive, [kind, *WITH.get(kind, ())])
        return run.world.book.fired[kind] and run.is_broken and (wanted is None or wanted in run.doubts)

    assert search(SEEDS, breaks)


@pytest.mark.long
@pytest.mark.parametrize("kind", [kind for kind in OF_CLUSTERS if kind not in UNSAFE])
def test_no_fault_of_several_hosts_breaks_one_that_is_right(kind) -> None:
    for seed in range(1, 4):
        run = run_register(seed, QuorumRegister, [kind, *WITH.get(kind, ())])
        assert not run.is_broken
        assert run.found.unknown == []
        assert min(run.late) > 3, "it works again once the faults are over"


@pytest.mark.parametrize("machine", [Naive, QuorumRegister])
def test_a_kind_world_breaks_neither(machine) -> None:
    for seed in range(2):
        run = run_register(seed, machine, [])
        assert not run.is_broken
        assert min(run.late) > 10
        assert run.world.book.struck == []


@pytest.mark.sampled("hosts")
@pytest.mark.parametrize("hosts", [3, 5])
@pytest.mark.parametrize("seed", range(4))
def test_nor_do_all_of_them_together(seed, hosts) -> None:
    run = run_register(seed, QuorumRegister, EVERYTHING, hosts=hosts, time_ms=2000)
    assert not run.is_broken
    assert len(run.world.crashes) > 0


def test_within_the_budget_a_majority_is_always_up(monkeypatch) -> None:
    troubled = []
    look = Nemesis._tick

    def looked(self, subject):
        look(self, subject)
        troubled.append(sum(map(self.budget.is_faulty, (faults.host for faults in self.host_faults))))

    monkeypatch.setattr(Nemesis, "_tick", looked)
    kinds = ["proc.kill", "proc.power", "proc.slow-reboot", "proc.pause", "proc.shutdown", "node.dead"]
    for seed in range(3):
        run_register(seed, Naive, kinds, hosts=5)
    assert max(troubled) == 2
    troubled.clear()
    for seed in range(3):
        run_register(seed, Naive, kinds, hosts=5, is_beyond=True)
    assert max(troubled) > 2


def test_a_register_of_several_hosts_repeats_itself() -> None:
    kinds = ["part.halves", "proc.kill", "net.reset", "node.silent"]
    one, same, other = (
        run_register(seed, QuorumRegister, kinds, time_ms=1000).world.trace for seed in (5, 5, 6)
    )
    assert one.count > 1000
    assert (one.count, one.digest) == (same.count, same.digest)
    assert one.digest != other.digest


def test_a_replay_injects_exactly_the_listed_faults() -> None:
    kinds = ["part.halves", "part.one-way", "node.quorum-leader", "proc.kill"]
    found = run_register(3, Naive, kinds)
    again = run_register(3, Naive, kinds, only=found.only)
    assert found.only
    assert again.world.trace.digest == found.world.trace.digest
    none = run_register(3, Naive, kinds, only=[])
    assert none.world.book.struck == []
    assert not none.is_broken
