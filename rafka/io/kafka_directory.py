"""Takes a data directory over from Apache Kafka before a node starts, and prepares a rollback after it has stopped.

The caller holds the directory's lock. `core/log/recovery/takeover.py` and `handback.py` have the steps. Import
this module only if `DataDir.has_kafka_checkpoints`, because most directories have never been Kafka's.
"""

import os
from collections.abc import Callable, Mapping
from contextlib import closing, suppress

from rafka.core.config.from_kafka import differing_defaults
from rafka.core.effects import Note
from rafka.core.errors import RafkaError, StorageError
from rafka.core.log.formats.checkpoint import LOG_START
from rafka.core.log.formats.kafka_checkpoints import RECOVERY_POINTS, read_kafka_states
from rafka.core.log.formats.log_ends import HIGH_WATERMARKS
from rafka.core.log.recovery.handback import (
    empty_kafka_checkpoints,
    unapplied_log_starts,
    write_kafka_checkpoints,
)
from rafka.core.metadata.features import LEVEL_MAX, LEVEL_MIN
from rafka.core.node.quorum.config import DIRECTORY as METADATA_DIRECTORY
from rafka.io.storage.datadir import DataDirError
from rafka.io.storage.script_runner import ReadOnlyRunner, ReadWriteRunner

REFUSAL = "cannot be taken over from Kafka, and is unchanged:"
FINDINGS_SHOWN = 10


def take_over_from_kafka(
    path: str, node_id: int, notes: Callable[[Note], None], settings: Mapping[str, str] | None = None
) -> None:
    """Convert the directory if Kafka was the last to use it, and empty Kafka's checkpoints.

    The conversion warns of the defaults that differ from Kafka's, as far as the node's `settings` rely on them.

    Raises RafkaError, without having changed anything, if Rafka cannot read the metadata, or a record format that
    Kafka serves, or if the node had further directories. A damaged partition is only reported, because it must not
    keep the others from being served.
    """
    if os.path.exists(f"{path}/{RECOVERY_POINTS}"):
        _convert(path, node_id, notes)
        for sentence in differing_defaults(settings or {}):
            notes(Note("warning", "setting", {"what": sentence}))
    if _was_taken_over(path):
        _report_unapplied_starts(path, notes)
        with closing(ReadWriteRunner(path)) as files:
            files.run(empty_kafka_checkpoints())


def prepare_rollback(path: str, notes: Callable[[Note], None]) -> None:
    """Write Kafka's checkpoints in a directory that was taken over from Kafka. A failure is only reported."""
    if not _was_taken_over(path):
        return
    try:
        with closing(ReadWriteRunner(path)) as files:
            files.run(write_kafka_checkpoints(METADATA_DIRECTORY))
    except StorageError as error:
        hint = "run `rafka log repair` on the data directory before a rollback to Kafka"
        notes(Note("warning", "Kafka's checkpoints not written", {"reason": str(error), "hint": hint}))


def _was_taken_over(path: str) -> bool:
    return os.path.exists(f"{path}/{LOG_START}") and not os.path.exists(f"{path}/{RECOVERY_POINTS}")


def _report_unapplied_starts(path: str, notes: Callable[[Note], None]) -> None:
    hint = "unless the topic was created again since the migration, delete them with `rafka topic trim`"
    with suppress(RafkaError):  # the node does not need this checkpoint
        for log, offset in ReadOnlyRunner(path).run(unapplied_log_starts()).items():
            fields = {"log": log, "start_in_kafka": offset, "hint": hint}
            notes(Note("warning", "records deleted in Kafka are served", fields))


def _convert(path: str, node_id: int, notes: Callable[[Note], None]) -> None:
    from rafka.core.log.recovery.inspection import DAMAGE
    from rafka.core.log.recovery.takeover import inspect_kafka_logs, take_over
    from rafka.core.node.quorum.stored_version import stored_directory_counts, stored_metadata_version

    reader = ReadOnlyRunner(path)
    level = reader.run(stored_metadata_version())
    if level is not None and not LEVEL_MIN <= level <= LEVEL_MAX:
        why = f"its metadata.version is {level}, and Rafka supports {LEVEL_MIN} (Kafka 4.0) to {LEVEL_MAX}"
        raise DataDirError(path, f"{REFUSAL} {why}. Change the level in Kafka, or migrate with a mirror")
    if (count := reader.run(stored_directory_counts()).get(node_id, 1)) > 1:
        raise DataDirError(
            path,
            f"{REFUSAL} broker {node_id} has {count} log.dirs, and the partitions in the others would be lost. Reassign"
            " its partitions to a new Rafka broker, or move them into this directory and restart Kafka with it alone",
        )
    states = reader.run(read_kafka_states()) or {}
    notes(Note("info", "inspecting Kafka's logs", {"logs": len(states)}))
    reports = reader.run(inspect_kafka_logs(states))
    blocking = [
        report for report in reports if report.has_old_format or report.directory == METADATA_DIRECTORY
    ]
    damage = [finding for report in blocking for finding in report.findings if finding.kind == DAMAGE]
    if damage:
        lines = [f"  {finding.file}: {finding.what}" for finding in damage[:FINDINGS_SHOWN]]
        if len(damage) > FINDINGS_SHOWN:
            lines.append(f"  and {len(damage) - FINDINGS_SHOWN} more, which `rafka log verify` lists")
        raise DataDirError(path, "\n".join([REFUSAL, *lines]))
    with suppress(FileNotFoundError):
        os.unlink(f"{path}/{HIGH_WATERMARKS}")
    with closing(ReadWriteRunner(path)) as files:
        files.run(take_over(reports))
    for report in reports:
        if report.is_damaged:
            hint = "it is offline unless other replicas have it; see `rafka log verify`"
            notes(Note("warning", "damaged log taken over", {"log": report.directory, "hint": hint}))
    notes(Note("info", "taken over from Kafka", {"logs": len(reports)}))
