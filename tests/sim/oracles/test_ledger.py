"""The ledger's verdicts in cases that simulated runs rarely reach."""

import pytest

from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.world.disk import SimDisk


def committed(ledger, offset):
    attempts = ledger.commits("g", {"t-0": offset}, 1)
    ledger.committed(attempts)


def test_a_delayed_response_may_be_older_than_an_earlier_one() -> None:
    ledger = Ledger(SimDisk(), {})
    committed(ledger, 13)
    asked_early = ledger.instant()
    committed(ledger, 25)
    assert ledger.fetched("g", "t-0", 25, ledger.instant()) == 0
    assert ledger.fetched("g", "t-0", 13, asked_early) == 0, "it was decided before 25 was committed"
    with pytest.raises(Violation, match="GR3"):
        ledger.fetched("g", "t-0", 13, ledger.instant())


def test_a_batch_may_be_acknowledged_after_the_next_one_but_not_lie_after_it() -> None:
    ledger = Ledger(SimDisk(), {}, fsync=False)
    ledger.acknowledged("t-0", ["p/1"], 0, "p")
    ledger.acknowledged("t-0", ["p/5"], 7, "p")  # the first attempt for p/3 timed out
    ledger.acknowledged("t-0", ["p/3", "p/4"], 5, "p")
    with pytest.raises(Violation, match=r"TX1: t-0: p/2 of p is at 8, among \[0, 8, 5\]"):
        ledger.acknowledged("t-0", ["p/2"], 8, "p")


@pytest.mark.parametrize("suffix", [".index", ".timeindex"])
def test_a_damaged_index_excuses_no_missing_record(suffix) -> None:
    ledger = Ledger(SimDisk(), {f"t-0/00000000000000000000{suffix}": 1})
    ledger.book("t-0").acked = {0: "p/0", 1: "p/1"}
    with pytest.raises(Violation, match="LO1: t-0: p/1 acknowledged at 1 is gone"):
        ledger.ended("t-0", 0, 1, {0: "p/0"})
    assert not ledger.has_damage


def test_a_damaged_segment_excuses_a_missing_record_and_the_excuse_is_counted() -> None:
    ledger = Ledger(SimDisk(), {"t-0/00000000000000000000.log": 1})
    ledger.book("t-0").acked = {0: "p/0", 1: "p/1"}
    ledger.ended("t-0", 0, 1, {0: "p/0"})
    assert ledger.excused == {"damage": 1}
    assert list(ledger.allowances.counts) == ["damaged-log"]


def test_a_damaged_index_of_the_offsets_topic_excuses_no_lost_commit() -> None:
    ledger = Ledger(SimDisk(), {"__consumer_offsets-0/00000000000000000000.index": 1})
    committed(ledger, 13)
    with pytest.raises(Violation, match="GR3"):
        ledger.fetched("g", "t-0", -1, ledger.instant())


@pytest.mark.parametrize("damaged_index", range(3))
def test_only_damage_to_its_own_offsets_partition_excuses_two_owners_in_a_group(damaged_index) -> None:
    damaged = {f"__consumer_offsets-{damaged_index}/00000000000000000000.log": 1}
    ledger = Ledger(SimDisk(), damaged, offsets_partitions=3)
    ledger.assigned("g", 1, "first", ["t-0"])
    if damaged_index == 1:  # the partition that stores the group "g"
        ledger.assigned("g", 1, "second", ["t-0"])
        assert list(ledger.allowances.counts) == ["lost-group-state"]
    else:
        with pytest.raises(Violation, match="GR1"):
            ledger.assigned("g", 1, "second", ["t-0"])
