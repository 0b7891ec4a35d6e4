"""LO10 accepts journal entries that agree where they overlap, and no others."""

import pytest

from rafka.core.log.formats.journal import ENTRY, JOURNAL, frame, path_of
from rafka.sim.oracles.journal_conflicts import check_journal
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.world.disk import SimDisk

SEGMENT = b"t-0/00000000000000000000.log"


def check(entries):
    """Check a journal that has each entry in a file of its own, and return the number of checks."""
    files = {JOURNAL: None}
    for number, (position, data) in enumerate(entries):
        file_id = b"journal%d" % number
        header = ENTRY.pack(position, len(data), len(SEGMENT))
        files[path_of(file_id)] = b"".join(frame(file_id, [header, SEGMENT, data]))
    disk = SimDisk.of(files)
    ledger = Ledger(disk, {})
    check_journal("broker", disk, ledger)
    return ledger.counts["LO10"]


def test_entries_may_adjoin_leave_gaps_and_repeat_bytes():
    assert check([(4, b"ef"), (0, b"abcd"), (1, b"b"), (3, b"de"), (9, b"j")]) == 1


@pytest.mark.parametrize(
    "entries",
    [[(3, b"d"), (3, b"X")], [(3, b"Xe"), (0, b"abcd")], [(0, b"abcd"), (1, b"b"), (3, b"X")]],
)
def test_different_bytes_for_one_position_are_a_violation(entries):
    with pytest.raises(Violation, match=r"LO10.*position 3"):
        check(entries)
