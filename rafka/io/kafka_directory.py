"""Takes a data directory over from Apache Kafka before a node starts, and prepares a rollback after it has stopped.

The caller holds the directory's lock. `core/log/recovery/takeover.py` and `handback.py` have the steps. They are
imported on demand, because most directories have never been Kafka's.
"""

import os
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from rafka.core.effects import Note
from rafka.core.errors import StorageError
from rafka.core.log.formats.checkpoint import LOG_START
from rafka.core.log.formats.kafka_checkpoints import RECOVERY_POINTS, read_kafka_states
from rafka.core.metadata.features import LEVEL_MAX, LEVEL_MIN
from rafka.core.node.quorum.config import DIRECTORY as METADATA_DIRECTORY
from rafka.core.node.restart.high_watermarks import HIGH_WATERMARKS
from rafka.io.storage.datadir import DataDirError
from rafka.io.storage.script_runner import ReadOnlyRunner, ReadWriteRunner

REFUSAL = "cannot be taken over from Kafka, and is unchanged:"
FINDINGS_SHOWN = 10
DAMAGE_REMEDY = (
    "If other brokers have a damaged partition in sync, move its directory away. Otherwise start Kafka and stop it "
    "cleanly, or give up the damaged batches with `rafka log repair --drop-damaged`"
)


def take_over_from_kafka(path: str, notes: Callable[[Note], None]) -> None:
    """Convert the directory if Kafka was the last to use it, and empty Kafka's checkpoints.

    Raises RafkaError, without having changed anything, if Rafka cannot serve all of Kafka's records.
    """
    if os.path.exists(f"{path}/{RECOVERY_POINTS}"):
        _convert(path, notes)
    if _was_taken_over(path):
        from rafka.core.log.recovery.handback import empty_kafka_checkpoints

        with closing(ReadWriteRunner(path)) as files:
            files.run(empty_kafka_checkpoints())


def prepare_rollback(path: str, notes: Callable[[Note], None]) -> None:
    """Write Kafka's checkpoints in a directory that was taken over from Kafka. A failure is only reported."""
    if not _was_taken_over(path):
        return
    from rafka.core.log.recovery.handback import write_kafka_checkpoints

    try:
        with closing(ReadWriteRunner(path)) as files:
            files.run(write_kafka_checkpoints(METADATA_DIRECTORY))
    except StorageError as error:
        hint = "run `rafka log repair` on the data directory before a rollback to Kafka"
        notes(Note("warning", "Kafka's checkpoints not written", {"reason": str(error), "hint": hint}))


def _was_taken_over(path: str) -> bool:
    return os.path.exists(f"{path}/{LOG_START}") and not os.path.exists(f"{path}/{RECOVERY_POINTS}")


def _convert(path: str, notes: Callable[[Note], None]) -> None:
    from rafka.core.log.recovery.inspection import DAMAGE
    from rafka.core.log.recovery.takeover import inspect_kafka_logs, take_over
    from rafka.core.node.quorum.stored_version import stored_metadata_version

    reader = ReadOnlyRunner(path)
    level = reader.run(stored_metadata_version())
    if level is not None and not LEVEL_MIN <= level <= LEVEL_MAX:
        why = f"its metadata.version is {level}, and Rafka supports {LEVEL_MIN} (Kafka 4.0) to {LEVEL_MAX}"
        raise DataDirError(path, f"{REFUSAL} {why}. Change the level in Kafka, or migrate with a mirror")
    states = reader.run(read_kafka_states()) or {}
    notes(Note("info", "inspecting Kafka's logs", {"logs": len(states)}))
    reports = reader.run(inspect_kafka_logs(states))
    damage = [finding for report in reports for finding in report.findings if finding.kind == DAMAGE]
    if damage:
        lines = [f"  {finding.file}: {finding.what}" for finding in damage[:FINDINGS_SHOWN]]
        if len(damage) > FINDINGS_SHOWN:
            lines.append(f"  and {len(damage) - FINDINGS_SHOWN} more, which `rafka log verify` lists")
        if any(report.is_damaged and not report.has_old_format for report in reports):
            lines.append(DAMAGE_REMEDY)
        raise DataDirError(path, "\n".join([REFUSAL, *lines]))
    Path(path, HIGH_WATERMARKS).unlink(missing_ok=True)
    with closing(ReadWriteRunner(path)) as files:
        files.run(take_over(reports))
    notes(Note("info", "taken over from Kafka", {"logs": len(reports)}))
