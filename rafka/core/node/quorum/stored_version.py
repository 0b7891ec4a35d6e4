"""Reads metadata.version, the kind of quorum and the directories of brokers from the files of a stopped node."""

from collections.abc import Callable
from contextlib import suppress

from rafka.core.errors import CorruptRecord
from rafka.core.log.directory import content, entries_of
from rafka.core.log.formats.kafka_checkpoints import KafkaLogState
from rafka.core.log.recovery.inspection import inspect
from rafka.core.metadata.features import METADATA_FEATURE
from rafka.core.metadata.records import decode
from rafka.core.node.quorum.config import DIRECTORY
from rafka.core.raft.storage.files import snapshot_file, snapshot_named
from rafka.core.raft.storage.records import read_snapshot
from rafka.core.record.batch import Header
from rafka.core.record.builder import records_of
from rafka.core.record.control import KRAFT_VOTERS, control_type
from rafka.core.script import Script
from rafka.core.stored.broker_registration_change_record import BrokerRegistrationChangeRecord
from rafka.core.stored.feature_level_record import FeatureLevelRecord
from rafka.core.stored.register_broker_record import RegisterBrokerRecord


def stored_metadata_version() -> Script[int | None]:
    """Return the last level in the newest snapshot and the log after it; None if they have none. Raises RafkaError."""
    levels: list[int] = []

    def read_levels(batch: memoryview) -> None:
        for record in records_of(batch):
            message = decode(record.value or b"")
            if isinstance(message, FeatureLevelRecord) and message.name == METADATA_FEATURE:
                levels.append(message.feature_level)

    yield from _read_metadata(read_levels)
    return levels[-1] if levels else None


def stored_directory_counts() -> Script[dict[int, int]]:
    """Return the number of working log directories of each broker that has registered them. Raises RafkaError."""
    counts: dict[int, int] = {}

    def read_counts(batch: memoryview) -> None:
        for record in records_of(batch):
            message = decode(record.value or b"")
            if (
                isinstance(message, RegisterBrokerRecord | BrokerRegistrationChangeRecord)
                and message.log_dirs
            ):
                counts[message.broker_id] = len(message.log_dirs)

    yield from _read_metadata(read_counts)
    return counts


def stores_voters() -> Script[bool]:
    """Whether the metadata names the quorum's voters, which it does from kraft.version 1 on. Raises RafkaError."""
    return (yield from _read_metadata(lambda _batch: None))


def _read_metadata(read: Callable[[memoryview], None]) -> Script[bool]:
    """Pass on each data batch of the newest snapshot and the log after it. Return whether these name any voters."""
    start_offset, has_voters = 0, False

    def see(_file: str, _position: int, header: Header, batch: memoryview) -> None:
        nonlocal has_voters
        if header.is_control:
            has_voters |= any(control_type(record.key) == KRAFT_VOTERS for record in records_of(batch))
        elif header.base_offset >= start_offset:
            read(batch)

    # The listing is sorted by name, and so by offset.
    for entry in reversed((yield from entries_of(DIRECTORY)) or []):
        if (snapshot_id := snapshot_named(entry.name)) is not None:
            data = yield from content(snapshot_file(DIRECTORY, snapshot_id), entry.size)
            with suppress(CorruptRecord):  # recovery, too, falls back on an older snapshot
                snapshot = read_snapshot(data)
                for batch, _ in snapshot.batches:
                    read(batch)
                start_offset, has_voters = snapshot_id.end_offset, bool(snapshot.voters)
                break
    yield from inspect(DIRECTORY, 0, see, kafka=KafkaLogState(log_start=start_offset))
    return has_voters
