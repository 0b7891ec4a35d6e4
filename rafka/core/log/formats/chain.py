"""The checksum chain of a log, and `<base offset>.chain`, which records how far a segment can be trusted.

The chain is a running CRC-64 over the first 21 bytes of every batch: base offset, length, leader epoch, magic and
CRC-32C. At offset 0 it starts from a seed of topic id and partition. It depends only on the appended batches, not on
rolls or syncs. A missing, stale, misdirected or misplaced batch changes it, and the CRC-32C ties in the content.

The file is a sequence of 112-byte links, appended as the segment grows. A link states that the batches before
`position` were synced when it was written. That stays true after a crash, so no clean-shutdown marker is needed: the
last link is the recovery point, and recovery reads only later batches. A truncation replaces the file first. Links
need no sync: if the last one is lost, recovery reads more.

      0  crc                   uint32  CRC-32C of seed (int64), base offset (int64), and the bytes from 4 on
      4  version               uint16  0
      6  flags                 uint16  1: begins anew; 2: was rewritten; 4: interim; 8: times validated
      8  start                 uint64  the chain before the segment's first batch
     16  end_offset            int64   the offset after the last batch before `position`
     24  position              int64
     32  chain                 uint64  … after that batch
     40  first_timestamp       int64   the largest of the first batch; -1: none
     48  max_timestamp         int64   the largest before `position`; -1: none
     56  max_timestamp_offset  int64   the last offset of the batch that has it
     64  latest_time           int64   of the last entry of `.timeindex`; -1: none
     72  snapshot_offset       int64   the snapshot with the producers at end_offset; -1: no producers; -2: unknown
     80  epoch_start           int64   where `epoch` began
     88  epoch                 int32   the newest leader epoch before end_offset; -1: none
     92  snapshot_crc          uint32  the CRC-32C in that snapshot
     96  index_entries         uint32  of `.index`, for batches before `position`
    100  index_crc             uint32  CRC-32C of that many entries
    104  time_entries          uint32  of `.timeindex`
    108  time_crc              uint32

BEGINS_ANEW: the segment does not continue the previous one, whose final chain was unknown.
REWRITTEN: compaction changed the batches, so the next segment does not continue this one.
INTERIM: only end_offset, position and chain are valid, and the link states nothing about syncs.
TIMES_VALIDATED: the segment was started by a version that corrects max_timestamp, and no wrong one was seen in it
(`read/time_scan.py`).
"""

from struct import Struct

from rafka.core.record.crc32c import crc32c
from rafka.core.record.crc64 import crc64_from, summed
from rafka.core.shape import value
from rafka.core.types import Buffer, Uuid
from rafka.speedups import hot

CHAIN = ".chain"
LINK_BYTES = 112
PREFIX_BYTES = 21
"""The leading bytes of a batch that the chain covers."""
VERSION = 0
BEGINS_ANEW = 1
REWRITTEN = 2
INTERIM = 4
TIMES_VALIDATED = 8
NO_PRODUCERS = -1
UNKNOWN = -2

_link = Struct(">HHQqqQqqqqqqiIIIII")
_bound = Struct(">Qq")
assert _link.size == LINK_BYTES - 4


@value
class ChainLink:
    """One entry of a chain file, which describes a segment up to a position. The module lists its fields."""

    flags: int
    start: int
    end_offset: int
    position: int
    chain: int
    first_timestamp: int
    max_timestamp: int
    max_timestamp_offset: int
    latest_time: int
    snapshot_offset: int
    epoch_start: int
    epoch: int
    snapshot_crc: int
    index_entries: int
    index_crc: int
    time_entries: int
    time_crc: int


def interim(link: ChainLink, end_offset: int, position: int, chain: int) -> ChainLink:
    """Make a link that lies before `link` and only holds the chain."""
    return ChainLink(
        link.flags | INTERIM,
        link.start,
        end_offset,
        position,
        chain,
        link.first_timestamp,
        link.max_timestamp,
        link.max_timestamp_offset,
        link.latest_time,
        UNKNOWN,
        link.epoch_start,
        link.epoch,
        0,
        link.index_entries,
        link.index_crc,
        link.time_entries,
        link.time_crc,
    )


def seed(topic_id: Uuid, partition: int) -> int:
    """Return the chain of an empty log."""
    return crc64_from(0, topic_id + partition.to_bytes(4, "big"))


@hot
def chained(chain: int, batch: Buffer) -> int:
    """Return the chain after a batch, patched as it is in the file."""
    return summed(bytes(batch[:PREFIX_BYTES]), chain)


@hot
def chained_all(chain: int, batches: list[bytes]) -> int:
    """Return the chain after several batches."""
    return summed(b"".join([batch[:PREFIX_BYTES] for batch in batches]), chain)


def encode(link: ChainLink, seed: int, base_offset: int) -> bytes:
    """Write a link of the segment at `base_offset` in the log with that seed."""
    content = _link.pack(
        VERSION,
        link.flags,
        link.start,
        link.end_offset,
        link.position,
        link.chain,
        link.first_timestamp,
        link.max_timestamp,
        link.max_timestamp_offset,
        link.latest_time,
        link.snapshot_offset,
        link.epoch_start,
        link.epoch,
        link.snapshot_crc,
        link.index_entries,
        link.index_crc,
        link.time_entries,
        link.time_crc,
    )
    return _crc(content, seed, base_offset) + content


def decode(data: bytes, seed: int, base_offset: int) -> list[ChainLink | None]:
    """Decode every link; None for one that is corrupt or belongs to another segment."""
    links: list[ChainLink | None] = []
    for position in range(0, len(data) - LINK_BYTES + 1, LINK_BYTES):
        content = data[position + 4 : position + LINK_BYTES]
        fields = _link.unpack(content)
        is_valid = fields[0] == VERSION and data[position : position + 4] == _crc(content, seed, base_offset)
        links.append(ChainLink(*fields[1:]) if is_valid else None)
    return links


def _crc(content: bytes, seed: int, base_offset: int) -> bytes:
    return crc32c(_bound.pack(seed, base_offset) + content).to_bytes(4, "big")
