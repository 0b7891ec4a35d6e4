"""Tells whether a log has lost its oldest segments.

Without this check a replica would begin later, and as a leader make its followers delete the records that it lacks.

The log start offset is written to a checkpoint file before a segment below it is deleted. So a log without that
file begins at 0, or was written by Kafka, which keeps the offset elsewhere. The `.chain` files, which only Rafka
writes, tell the two apart. Their entries are called links, and hold a checksum that runs on from one segment to the
next (`formats/chain.py`).
"""

from collections.abc import Collection

from rafka.core.log.formats.chain import BEGINS_ANEW, CHAIN, ChainLink
from rafka.core.log.formats.checkpoint import LOG_START
from rafka.core.log.segment import base_offset_of


def missing_before(base: int, link: ChainLink | None, start: int | None, names: Collection[str]) -> str:
    """Describe the records that are missing before the first segment; "" if none are known to be missing.

    `base` is that segment's base offset, and `link` is any link of its chain file. `start` is the checkpointed log
    start offset, and `names` are the files of the log's directory.
    """
    if start is None and base > 0 and LOG_START not in names:
        chain_bases = (base_offset_of(name, CHAIN) for name in names)
        # The log began at 0 if the first segment continues the checksum of an earlier one, or the chain file of an
        # earlier one is left.
        is_continued = link is not None and not link.flags & BEGINS_ANEW
        if is_continued or any(chain_base is not None and chain_base < base for chain_base in chain_bases):
            start = 0
    return f"offsets {start} to {base} are missing" if start is not None and base > start else ""
