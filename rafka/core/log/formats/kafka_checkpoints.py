"""The four files in which Apache Kafka keeps offsets for all logs of a data directory.

They have the format that `checkpoint.py` describes, with a line of topic, partition and offset for each log. A line
has no topic id, so an outdated line applies to a later topic of the same name.

Source: Kafka's `OffsetCheckpointFile`, `LogManager`.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.errors import RafkaError
from rafka.core.log.directory import ROOT, content, entries_of
from rafka.core.log.formats.checkpoint import CLEANED_UP_TO, LOG_START
from rafka.core.script import Script
from rafka.core.shape import value
from rafka.core.types import File

RECOVERY_POINTS: Final = "recovery-point-offset-checkpoint"
"""Every Kafka broker creates this file and Rafka never does, so it shows that Kafka was the last to use a directory."""
REPLICATED_UP_TO: Final = "replication-offset-checkpoint"
CLEAN_SHUTDOWN: Final = ".kafka_cleanshutdown"


@value
class KafkaLogState:
    """What Kafka's checkpoints say about one log. An offset is 0 if they lack it."""

    recovery_point: int = 0
    """The offset up to which Kafka has synced the log."""
    log_start: int = 0
    high_watermark: int = 0
    cleaned_up_to: int = 0
    is_closed: bool = False
    """Whether Kafka has shut down cleanly, so that the log cannot end in a torn write."""


def read_kafka_states() -> Script[dict[File, KafkaLogState] | None]:
    """Return the state of each log by its directory; None unless Kafka was the last to use the data directory.

    Raises RafkaError if a checkpoint cannot be read.
    """
    entries = (yield from entries_of(ROOT)) or []
    sizes = {entry.name: entry.size for entry in entries}
    if RECOVERY_POINTS not in sizes:
        return None
    checkpoints = []
    for name in (RECOVERY_POINTS, LOG_START, REPLICATED_UP_TO, CLEANED_UP_TO):
        text = (yield from content(File(name), sizes[name])) if sizes.get(name) else offsets_text({})
        checkpoints.append(offsets_in(name, bytes(text)))
    recovery_points, log_starts, high_watermarks, cleaner_offsets = checkpoints
    return {
        File(entry.name): KafkaLogState(
            recovery_points.get(entry.name, 0),
            log_starts.get(entry.name, 0),
            high_watermarks.get(entry.name, 0),
            cleaner_offsets.get(entry.name, 0),
            is_closed=CLEAN_SHUTDOWN in sizes,
        )
        for entry in entries
        if entry.is_dir and partition_index(entry.name) >= 0
    }


def partition_index(directory: str) -> int:
    """Return the partition in a directory name such as orders-3; -1 for any other name."""
    topic, _, index = directory.rpartition("-")
    return int(index) if topic and index.isdecimal() else -1


def offsets_text(offsets: Mapping[File, int]) -> bytes:
    """Write a checkpoint from the offset of each log's directory."""
    lines = [f"{' '.join(directory.rsplit('-', 1))} {offset}\n" for directory, offset in offsets.items()]
    return f"0\n{len(lines)}\n{''.join(lines)}".encode()


def offsets_in(name: str, text: bytes) -> dict[str, int]:
    """Return the offset of each log's directory in the checkpoint `name`. Raises RafkaError."""
    malformed = RafkaError(
        f"Kafka's {name} is malformed: start Kafka and stop it cleanly, which rewrites the file"
    )
    try:
        version, count, *lines = text.decode("ascii").splitlines()
        offsets = {f"{topic}-{index}": int(offset) for topic, index, offset in map(str.split, lines)}
    except ValueError:
        raise malformed from None
    if version != "0" or count != str(len(offsets)):
        raise malformed
    return offsets
