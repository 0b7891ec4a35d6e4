"""Checks from the disk alone that a replay of the journal cannot put old batches over newer ones.

    LO10  the journal never has different bytes for one position of a segment

A replay writes the journal's entries in any order. The entries of a log must therefore be gone before the log is
truncated, or before a new topic takes its name. Clients seldom notice if they are not: the broker must crash before
its next checkpoint, and a follower then just fetches the damaged batches again.
"""

from rafka.sim.oracles.journals import JournalReader
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.world.disk import SimDisk


def check_journal(host_name: str, disk: SimDisk, ledger: Ledger) -> None:
    """Check that the entries in a host's journal agree wherever they overlap. Raises: Violation."""
    for segment, entries in JournalReader(disk, durable=False).entries().items():
        ledger.count("LO10")
        # Of the entries so far, this is the one that reaches furthest into the segment.
        furthest_position = 0
        furthest_data = b""
        for position, data in sorted(entries):
            overlap = furthest_data[position - furthest_position :][: len(data)]
            if not data.startswith(overlap):
                raise Violation(
                    "LO10",
                    f"{segment}: the journal of {host_name} has different entries for position {position}",
                )
            if len(data) > len(overlap):
                furthest_position = position
                furthest_data = data
