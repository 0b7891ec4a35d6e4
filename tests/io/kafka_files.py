"""Builds data directories as Apache Kafka leaves them, without a JVM."""

import struct
import zlib

from rafka.core.log.directory import identity_text
from rafka.core.record.builder import Record, build_batch

TOPIC_ID = bytes(range(16))
TIME_MS = 1_700_000_000_000


def batches(offsets):
    """Return a batch of one record for each offset. All have the same size."""
    return b"".join(
        build_batch(
            [Record(b"%012d" % offset, b"v")], timestamp=TIME_MS + offset, base_offset=offset, leader_epoch=0
        )
        for offset in offsets
    )


def old_messages(offsets, value=b"x" * 50):
    """Return a message of magic 1 for each offset."""
    body = struct.pack(">bbqii", 1, 0, TIME_MS, -1, len(value)) + value
    return b"".join(struct.pack(">qiI", offset, len(body) + 4, zlib.crc32(body)) + body for offset in offsets)


def leave_as_kafka(data, files, *, synced=0, start=0, cleaned=0):
    """Write the log t-0 and Kafka's checkpoints. A key of `files` is a file's name or a segment's base offset."""
    log = data / "t-0"
    if not log.exists():
        log.mkdir(parents=True)
        (log / "partition.metadata").write_bytes(identity_text(TOPIC_ID))
    for key, content in files.items():
        (log / (f"{key:020}.log" if isinstance(key, int) else key)).write_bytes(content)
    offsets = {"recovery-point": synced, "replication": synced, "log-start": start, "cleaner": cleaned}
    for name, offset in offsets.items():
        (data / f"{name}-offset-checkpoint").write_text(f"0\n1\nt 0 {offset}\n" if offset else "0\n0\n")


def contents_of(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}
