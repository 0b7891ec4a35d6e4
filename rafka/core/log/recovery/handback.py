"""Keeps a data directory ready for a rollback to Apache Kafka.

Kafka's checkpoints are emptied before a node starts, so that no crash leaves outdated ones. After the node has
stopped, they are written from the logs' own files. `takeover.py` has the opposite direction.
"""

from array import array
from collections.abc import Mapping

from rafka.core.effects import Read, Sync, Truncate, Unlink, Write
from rafka.core.log.directory import ROOT, content, data_of, ensure, entries_of, owner_of
from rafka.core.log.durable_ends import DurableEnds
from rafka.core.log.formats import chain
from rafka.core.log.formats.checkpoint import (
    CLEANED_UP_TO,
    EPOCHS,
    LOG_START,
    TEMPORARY,
    epochs_in,
    epochs_text,
    log_start_in,
    replace,
)
from rafka.core.log.formats.index import INDEX, TIME_ENTRY_BYTES, TIME_INDEX, time_entries
from rafka.core.log.formats.kafka_checkpoints import (
    REPLICATED_UP_TO,
    offsets_in,
    offsets_text,
    partition_index,
)
from rafka.core.log.segment import base_offset_of, file_name
from rafka.core.script import Script
from rafka.core.types import NO_ANSWER, File

CHECKPOINTS = (LOG_START, CLEANED_UP_TO, REPLICATED_UP_TO)


def unapplied_log_starts() -> Script[dict[str, int]]:
    """Return the start offsets in Kafka's checkpoint that lie above those of their logs. Raises RafkaError.

    They are left if the takeover did not apply them. That cannot be done later, because the checkpoint has no topic
    ids, and a topic may have been created again since.
    """
    root_sizes = yield from _sizes_in(ROOT)
    if not root_sizes.get(LOG_START):
        return {}
    text = yield from content(File(LOG_START), root_sizes[LOG_START])
    unapplied = {}
    for directory, offset in offsets_in(LOG_START, bytes(text)).items():
        sizes = yield from _sizes_in(File(directory))
        bases = [base for base in map(base_offset_of, sizes) if base is not None]
        own_start = log_start_in((yield from _text_of(File(directory), LOG_START, sizes))) or 0
        if bases and offset > max(own_start, min(bases)):
            unapplied[directory] = offset
    return unapplied


def empty_kafka_checkpoints() -> Script[None]:
    """Empty Kafka's checkpoints, which needs no free space. Kafka accepts empty files. Raises StorageError."""
    for entry in (yield from entries_of(ROOT)) or []:
        if entry.name in CHECKPOINTS:
            ensure((yield Truncate(File(entry.name), 0)))
            ensure((yield Sync(File(entry.name), NO_ANSWER)))


def write_kafka_checkpoints(metadata_directory: File) -> Script[None]:
    """Write what Kafka needs to serve the logs of a stopped node as Rafka did. Raises StorageError."""
    root_entries = (yield from entries_of(ROOT)) or []
    ends = DurableEnds()
    yield from ends.read(root_entries)
    checkpoints: dict[str, dict[File, int]] = {name: {} for name in CHECKPOINTS}
    for directory in (File(entry.name) for entry in root_entries if entry.is_dir):
        index = partition_index(directory)
        if index < 0:
            continue
        entries = (yield from entries_of(directory)) or []
        sizes = {entry.name: entry.size for entry in entries}
        topic_id = yield from owner_of(directory, entries)
        if topic_id is not None:
            yield from _complete_last_segment(directory, sizes, chain.seed(topic_id, index))
        if directory == metadata_directory:  # Kafka's checkpoints have only partitions
            continue
        if topic_id is not None:
            checkpoints[REPLICATED_UP_TO][directory] = ends.of((topic_id, index)).committed
        for name in (LOG_START, CLEANED_UP_TO):
            if offset := log_start_in((yield from _text_of(directory, name, sizes))):
                checkpoints[name][directory] = offset
    for name, offsets in checkpoints.items():
        yield from _replace(File(name), offsets_text(offsets))


def _complete_last_segment(directory: File, sizes: Mapping[str, int], seed: int) -> Script[None]:
    """Write the largest timestamp and the leader epoch, which Rafka may have only in the segment's `.chain` file.

    After a clean shutdown Kafka reads no batches. It takes the last entry of the time index for the largest
    timestamp, and would otherwise miss the newest records in a search, and let retention delete them early.

    The entries of the `.chain` file are called links. Unless it is interim, a link has the segment's largest
    timestamp, the size and the last timestamp (`latest_time`) of its time index, and the newest leader epoch.
    """
    bases = sorted(base for base in map(base_offset_of, sizes) if base is not None)
    link_count = sizes.get(file_name(bases[-1], chain.CHAIN), 0) // chain.LINK_BYTES if bases else 0
    if not link_count:
        return
    base = bases[-1]
    chain_file = File(f"{directory}/{file_name(base, chain.CHAIN)}")
    loaded = yield Read(chain_file, (link_count - 1) * chain.LINK_BYTES, chain.LINK_BYTES)
    (link,) = chain.decode(bytes(data_of(loaded)), seed, base)
    if link is None or link.flags & chain.INTERIM:
        return
    # Without an offset index, Kafka rebuilds both indexes. Rafka ignores entries after those that the link counts.
    time_index, position = file_name(base, TIME_INDEX), link.time_entries * TIME_ENTRY_BYTES
    has_indexes = file_name(base, INDEX) in sizes and sizes.get(time_index, 0) >= position
    if has_indexes and link.max_timestamp > link.latest_time:
        entry = time_entries(array("q", [link.max_timestamp]), array("I", [link.max_timestamp_offset - base]))
        ensure((yield Write(File(f"{directory}/{time_index}"), position, [entry])))
    if link.epoch >= 0 and link.epoch_start <= bases[0]:  # one epoch covers the whole log
        epochs = epochs_in((yield from _text_of(directory, EPOCHS, sizes)))
        if not epochs or epochs[-1][0] < link.epoch:
            yield from _replace(File(f"{directory}/{EPOCHS}"), epochs_text([(link.epoch, link.epoch_start)]))


def _sizes_in(directory: File) -> Script[dict[str, int]]:
    entries = (yield from entries_of(directory)) or []
    return {entry.name: entry.size for entry in entries}


def _text_of(directory: File, name: str, sizes: Mapping[str, int]) -> Script[bytes]:
    return bytes((yield from content(File(f"{directory}/{name}"), sizes[name]))) if sizes.get(name) else b""


def _replace(file: File, text: bytes) -> Script[None]:
    ensure((yield Unlink(File(f"{file}.0{TEMPORARY}"))))  # an interrupted attempt may have left a longer text
    yield from replace(file, text, 0)
