"""The profile `mirrors` checks each of its promises."""

from types import SimpleNamespace

import pytest

from rafka.core.record.builder import Record, build_batch
from rafka.sim.mirrors.history import stored_batches
from rafka.sim.mirrors.oracle import PARTED_UNSEEN
from rafka.sim.profile import PROFILES
from rafka.sim.run import run
from rafka.sim.world.disk import SimDisk
from tests.sim.seed_search import run_until_checked, search


def test_every_promise_is_checked_and_kept():
    assert run_until_checked(PROFILES["mirrors"], ("MR1", "MR3", "MR5", "MR6", "MR7", "MR8"), 2000)


def test_a_segment_is_read_while_the_cleaner_renames_it():
    disk = SimDisk.of({"0.log": bytes(build_batch([Record(b"k", b"v")], timestamp=0))})
    log = SimpleNamespace(segments=[SimpleNamespace(base_offset=0, file="0.log.swap")])
    assert [one.records for one in stored_batches(log, disk, 0, 1)] == [[(0, b"k", b"v")]]


@pytest.mark.long
@pytest.mark.parametrize(("first", "case"), [(185, "promotions that timed out on lag"), (259, PARTED_UNSEEN)])
def test_a_rare_case_breaks_no_promise(first, case):
    def shows(seed):
        outcome = run(seed, PROFILES["mirrors"], time_ms=2000)
        assert outcome.violation == "", seed
        return case in outcome.checked | outcome.excused

    search(range(first, first + 1000), shows)


@pytest.mark.long
@pytest.mark.parametrize("seed", [10020, 10092])
def test_a_truncation_reads_across_a_gap_that_ends_at_an_open_transaction(seed):
    assert run(seed, PROFILES["mirrors"], time_ms=2000).violation == ""
