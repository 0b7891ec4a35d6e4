"""Reads and decrypts the slices that a consumer of a plain log would be sent from the file."""

from collections.abc import Sequence
from functools import partial

from rafka.core.effects import Read
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.log.read import search, segment_reader
from rafka.core.log.read.cpu_budget import CpuBudget
from rafka.core.log.state import LogState
from rafka.core.record.batch import HEADER_BYTES, check, size_at
from rafka.core.record.stream import CpuSteps
from rafka.core.script import Script
from rafka.core.types import FileSlice

BATCH_NS = 15_000
"""The estimated cost of a batch, besides a nanosecond for each byte."""


def read_decrypted(
    log: LogState, generation: int, slices: Sequence[FileSlice], into: bytearray
) -> Script[bool | ErrorCode]:
    """Append the whole batches in slices of a generation of the log. False: their segments have changed since.

    After a failure `into` has the batches before it.
    """
    return (yield from search.with_retries(log, partial(_read, log, generation, slices, into)))


def _read(log: LogState, generation: int, slices: Sequence[FileSlice], into: bytearray) -> Script[bool]:
    into.clear()
    for piece in slices:
        segment = next((one for one in reversed(log.segments) if one.file == piece.file), None)
        if segment is None or log.generation != generation:
            return False
        data = yield from segment_reader.read(log, segment, piece.position, piece.length)
        if log.generation != generation:
            return False
        if len(data) < piece.length:
            raise CorruptRecord(piece.position, "the file is shorter than it was")
        yield from CpuBudget().run(_decrypt(log, memoryview(data), into), partial(_pause, piece))
    return True


def _decrypt(log: LogState, data: memoryview, into: bytearray) -> CpuSteps[None]:
    """Decrypt the first batch, which is whole, and the others up to one that is cut off."""
    while True:
        header = check(data)
        into += log.keyring.decrypt((data[: header.size_bytes], header))[0]
        data = data[header.size_bytes :]
        if len(data) < HEADER_BYTES or size_at(data, 0)[1] > len(data):
            return
        yield BATCH_NS + header.size_bytes


def _pause(piece: FileSlice) -> Script[None]:
    yield Read(piece.file, 0, 1)
