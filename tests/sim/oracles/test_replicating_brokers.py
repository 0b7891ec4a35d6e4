"""Real brokers replicate despite broken connections, lost unsynced data and network partitions."""

import pytest

from rafka.core.replication.leader import LeaderState
from rafka.sim.oracles.ledger import Violation
from tests.sim.oracles.replicating_brokers import run_brokers

FAULTS = {
    "kills": ("proc.kill", "node.silent", "proc.slow-reboot"),
    "power": ("proc.power", "loss.suffix", "loss.names"),
    "cuts": ("part.isolate", "part.halves", "part.pair", "part.one-way", "part.swizzle"),
    "streams": ("net.reset", "net.partial", "net.stall", "net.half-open", "net.tail"),
    "moments": ("node.partition-leader", "proc.boundary", "proc.pause"),
}


def settled(world):
    """Nothing acknowledged is lost, every replica has the same, and all are in sync again."""
    for index in range(2):
        state = world.controlled.partition("t", index)
        assert sorted(state.isr) == [1, 2, 3]
        leader, *others = [world.content(number, index) for number in (1, 2, 3)]
        assert all(other == leader for other in others)
        assert sorted(leader) == list(range(len(leader)))
        acked = world.acked.get(f"t-{index}", {})
        assert {offset: leader.get(offset) for offset in acked} == acked
    return world.acked


@pytest.mark.sampled("faults")
@pytest.mark.parametrize("faults", FAULTS)
def test_acknowledged_records_reach_every_replica(faults) -> None:
    world = run_brokers(1, FAULTS[faults], time_ms=3000)
    assert min(map(len, settled(world).values())) > 50
    counts = world.monitor.replication.counts
    assert all(counts[rule] > 1 for rule in ("IS1", "IS2", "IS3", "IS4", "IS5", "IS6", "IS7", "IS9", "IS12"))
    assert sum(world.book.fired.values()) > 2


def test_a_leader_that_does_not_wait_for_its_followers_is_found(monkeypatch) -> None:
    def alone(self):
        moved = self.log.durable_offset > self.high_watermark
        self.high_watermark = self.log.durable_offset
        return moved

    monkeypatch.setattr(LeaderState, "advance", alone)
    with pytest.raises(Violation, match="IS3"):
        run_brokers(1, ())


@pytest.mark.long
def test_it_repeats_itself() -> None:
    kinds = FAULTS["cuts"] + FAULTS["kills"]
    one, same = (run_brokers(3, kinds, time_ms=1000).trace for _ in range(2))
    assert (one.count, one.digest) == (same.count, same.digest)
