"""`rafka log dump|verify|repair|adopt`: work on a log's files without a broker.

A path is a partition directory (`data/orders-0`), a segment file or a data directory. `dump` and `verify` only
read, so they work on copies, on another user's files and on Kafka's. `repair` and `adopt` need the directory's
lock, and refuse while a broker holds it.

After a crash, acknowledged records may be only in the data directory's journal, its shared write-ahead log. Only
`repair` and `adopt` replay the journal. The other commands refuse a log that lacks such records, unless
its broker is running and is about to write them.

A broker records how far each log was synced, its *durable end*, so that a log which has become shorter is noticed. A
*stray* directory is a log that a broker has put aside, because its metadata has no such partition.
"""

import os
import re
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from rafka.cli.command import CommandGroup
from rafka.cli.terminal.output import Size, show_json, show_table
from rafka.cli.terminal.text import terminal_width
from rafka.core.errors import RafkaError
from rafka.core.record.encryption import NO_KEYS, Keyring, MissingKey
from rafka.formats.timestamps import iso

if TYPE_CHECKING:
    from rafka.core.log.durable_ends import DurableEnds
    from rafka.core.log.formats.kafka_checkpoints import KafkaLogState
    from rafka.core.log.log import Log
    from rafka.core.log.recovery.inspection import LogFinding, LogReport
    from rafka.core.machine import Outbox
    from rafka.core.metadata.image import TopicImage
    from rafka.core.record.batch import Header
    from rafka.io.storage.datadir import DataDir

CODECS = {0: "none", 1: "gzip", 2: "snappy", 3: "lz4", 4: "zstd", 7: "encrypted"}
COLUMNS = ["file", "position", "base", "last", "count", "bytes", "codec", "epoch", "timestamp", "producer"]
STRAY_NAME = re.compile(r"(?P<topic>.+)-(?P<partition>[0-9]+)\.[0-9a-f]{32}-stray")
PATH = click.argument("path", type=click.Path(exists=True, path_type=Path))
JSON = click.option("--json", "as_json", is_flag=True, help="Print JSON, one object a line.")
KEY_FILE = click.option("--key-file", metavar="FILE", help="The keys of encrypted batches.")
KEY_PROVIDER = click.option("--key-provider", metavar="MODULE:FUNCTION", help="Get the keys from a plug-in.")


@click.group(
    cls=CommandGroup,
    examples=["rafka log dump ./data/orders-0 --records", "rafka log verify ./data"],
)
def log() -> None:
    """Dump, verify and repair the log segments of Rafka or Apache Kafka without a broker."""


@log.command(
    short_help="Show the record batches of a partition or segment.",
    examples=[
        "rafka log dump ./data/orders-0",
        "rafka log dump ./data/orders-0 --records --from 1500 --limit 10",
    ],
)
@PATH
@click.option("-r", "--records", "with_records", is_flag=True, help="Show each record, not only each batch.")
@click.option(
    "-o", "--from", "start", type=click.IntRange(min=0), default=0, help="The first offset to show."
)
@click.option("-n", "--limit", type=click.IntRange(min=1), help="Show at most N batches.")
@KEY_FILE
@KEY_PROVIDER
@JSON
def dump(
    path: Path,
    *,
    with_records: bool,
    start: int,
    limit: int | None,
    key_file: str | None,
    key_provider: str | None,
    as_json: bool,
) -> None:
    """Show the record batches in PATH, a partition directory or a segment file.

    Times are in UTC; JSON has milliseconds since 1970. `producer` is the producer's id, epoch and base sequence.
    """
    from rafka.core.record.builder import records_of
    from rafka.net.compression import Compression

    directory, only = (path, None) if path.is_dir() else (path.parent, path.name)
    if only is not None and not only.endswith(".log"):
        raise click.BadParameter(f"{path} is neither a directory nor a .log file", param_hint="PATH")
    codecs = Compression()
    keyring = keyring_from(key_file, key_provider)
    shown = 0
    batches: list[dict[str, Any]] = []

    def see(file: str, position: int, header: "Header", batch: memoryview) -> None:
        nonlocal shown
        if only not in (None, file) or header.last_offset < start or (limit is not None and shown >= limit):
            return
        shown += 1
        facts = facts_of(file, position, header)
        if with_records and not header.is_control:
            records = [r for r in records_of(decrypted(keyring, batch, header), codecs) if r.offset >= start]
            facts["records"] = [record_of(r.offset, r.timestamp, r.key, r.value, r.headers) for r in records]
        if as_json:
            show_json(facts)
        else:
            batches.append(facts)

    record = expected_ends([directory])[directory]
    report = inspected(directory, see, record=record, kafka=kafka_states([directory])[directory])
    if batches and terminal_width():
        draw_batches(batches)
    elif not as_json:
        show_batches(batches)
    show_findings(report.findings)
    click.get_current_context().exit(1 if report.is_damaged else 0)


@log.command(
    short_help="Check segments and indexes for damage.",
    examples=["rafka log verify ./data", "rafka log verify ./data/orders-0 --deep"],
)
@click.argument(
    "paths", nargs=-1, required=True, type=click.Path(exists=True, file_okay=False, path_type=Path)
)
@click.option("--deep", is_flag=True, help="Also decompress every batch and read its records.")
@KEY_FILE
@KEY_PROVIDER
@JSON
def verify(
    paths: tuple[Path, ...], *, deep: bool, key_file: str | None, key_provider: str | None, as_json: bool
) -> None:
    """Check the batches, indexes and checkpoints of partition or data directories. Damage gives exit code 1."""
    from rafka.net.compression import Compression

    codecs = Compression() if deep else None
    keyring = keyring_from(key_file, key_provider)
    directories = [directory for path in paths for directory in logs_in(path)]
    records = expected_ends(directories)
    states = kafka_states(directories)
    reports = [
        inspected(
            directory, codecs=codecs, keyring=keyring, record=records[directory], kafka=states[directory]
        )
        for directory in directories
    ]
    if as_json:
        for report in reports:
            show_json(report_data(report))
    else:
        columns = ["log", "segments", "offsets", "batches", "records", "bytes", "state"]
        show_table(columns, [summary(report) for report in reports])
        for report in reports:
            show_findings(report.findings)
    click.get_current_context().exit(1 if any(report.is_damaged for report in reports) else 0)


@log.command(
    short_help="Recover a partition directory or a data directory.",
    examples=[
        "rafka log repair ./data",
        "rafka log repair ./data/orders-0",
        "rafka log repair ./data/orders-0 --drop-damaged --keep-in ./damaged",
        "rafka log repair ./data/orders-0 --cut --keep-in ./damaged",
    ],
)
@click.argument("path", type=click.Path(exists=True, file_okay=False, path_type=Path))
@click.option(
    "--drop-damaged", is_flag=True, help="Remove only the damaged batches, and keep those behind them."
)
@click.option("--cut", is_flag=True, help="Truncate the log at the first damage.")
@click.option(
    "--keep-in",
    type=click.Path(file_okay=False, path_type=Path),
    help="Copy the original files here before they are changed.",
)
@JSON
def repair(path: Path, *, drop_damaged: bool, cut: bool, keep_in: Path | None, as_json: bool) -> None:
    """Recover a partition directory as a starting broker does: truncate a torn tail and rebuild missing indexes.

    Damage in acknowledged records is removed only on request, and the command names the lost offsets.
    --drop-damaged keeps every sound batch at its offset. --cut loses every record from the damage on. If the oldest
    segments are missing, both make the log start at the first remaining segment.

    After a crash, the command first writes any acknowledged records that are missing from their segments. If PATH is
    a data directory, it does nothing else: Apache Kafka can then open the directory.
    """
    from rafka.io.storage.datadir import META

    if cut and drop_damaged:
        raise click.UsageError("give either --drop-damaged or --cut")
    option = "--cut" if cut else "--drop-damaged" if drop_damaged else None
    if option and keep_in is None:
        raise click.UsageError(f"{option} needs --keep-in DIR, for a copy of the original files")
    path = path.resolve()  # "." has no parent to lock
    if (path / META).exists():
        if option:
            raise click.UsageError(f"{option} needs a partition directory, which has a name such as orders-0")
        with held(path):
            replay(path)
        if as_json:
            show_json({"log": None, "is_cut": False})
        else:
            click.echo(f"{path} has no journal now")
        return
    with held(path.parent):
        replay(path.parent)
        report = inspected(path, kafka=kafka_states([path])[path])
        if report.is_damaged and not option:
            show_findings(report.findings)
            raise RafkaError(
                f"{path} is damaged in acknowledged records: restore it from a replica or a backup, or discard the "
                "damaged batches with --drop-damaged --keep-in DIR, or all records from the damage on with --cut "
                "--keep-in DIR; if only the oldest segments are missing, both keep the others"
            )
        if report.kafka is not None:
            report = converted(path, report)
        lost: list[range] = []
        if report.is_damaged:
            assert keep_in is not None
            lost = (cut_log if cut else drop_batches)(path, report, keep_in)
        else:
            reopen(path, keeps_receipts=True)
    if as_json:
        result: dict[str, Any] = {"log": path.name, "is_cut": report.is_damaged and cut}
        if option:
            result["lost"] = [{"first_offset": offsets[0], "last_offset": offsets[-1]} for offsets in lost]
        show_json(result)
    else:
        show_lost(lost)
        click.echo(f"{path} can be opened")


@log.command(
    short_help="Make a -stray directory a topic's partition again.",
    examples=[
        "rafka log adopt ./data/orders-0.5f1c0e3b9a7d4c2e8b6a1d0f3e5c7a9b-stray",
        "rafka log adopt ./data/orders-0.5f1c0e3b9a7d4c2e8b6a1d0f3e5c7a9b-stray --topic old-orders",
    ],
)
@click.argument("path", type=click.Path(exists=True, file_okay=False, path_type=Path))
@click.option(
    "--topic", metavar="NAME", help="The topic that gets the records, if not the one in PATH's name."
)
@JSON
def adopt(path: Path, *, topic: str | None, as_json: bool) -> None:
    """Make PATH, a directory that the broker has renamed to end in -stray, the log of a partition again.

    First create the topic, with one replica of the partition, on this broker. Write nothing to it, and stop the broker.
    The records keep their offsets. Transactions that were open in them are aborted.
    """
    from rafka.cli.node.log_repair import give_to_topic, move_into_place, reset_producers
    from rafka.io.storage.datadir import META, open_data_dir

    path = path.resolve()
    name = STRAY_NAME.fullmatch(path.name)
    if name is None or not (path.parent / META).exists():
        raise RafkaError(f"{path} is not a directory whose name ends in -stray, inside a data directory")
    topic, index = topic or name["topic"], int(name["partition"])
    with closing(open_data_dir(str(path.parent), None)) as data_dir:
        replay(path.parent)
        owner = adopting_topic(data_dir, topic, index)
        target = path.with_name(f"{topic}-{index}")
        if any(file.stat().st_size for pattern in ("*.log", "cut-*") for file in target.glob(pattern)):
            raise RafkaError(f"{target} has records: adopt the directory into a new topic, with --topic")
        epoch = owner.partitions[index].leader_epoch
        check_stray(path, owner)
        give_to_topic(path, owner.topic_id, epoch)
        adopted = reopen(path)
        reset_producers(path, adopted, epoch)
        move_into_place(path, target)
    end = adopted.log_end_offset
    if as_json:
        show_json({"log": target.name, "start_offset": adopted.log_start_offset, "end_offset": end})
    else:
        click.echo(f"{target} now has offsets {adopted.log_start_offset} to {end - 1}")


# ---- keys ------------------------------------------------------------------------------------------


def keyring_from(key_file: str | None, key_provider: str | None) -> Keyring:
    """Load the keys that the options name. Raises RafkaError."""
    from rafka.io.encryption_keys import provided_keys, read_key_file

    in_file = read_key_file(key_file, "--key-file") if key_file else {}
    return Keyring(in_file | (provided_keys(key_provider, "--key-provider") if key_provider else {}))


def decrypted(keyring: Keyring, batch: memoryview, header: "Header") -> memoryview:
    """Return a batch in plain. Raises RafkaError."""
    try:
        return keyring.decrypt((batch, header))[0]
    except MissingKey as error:
        raise RafkaError(f"{error}: give it with --key-file or --key-provider") from None


# ---- finding logs ----------------------------------------------------------------------------------


def logs_in(path: Path) -> list[Path]:
    """Return a partition's directory, or every one in a data directory. Raises RafkaError if there is none."""
    if is_log(path) or is_stray(path):
        return [path]
    directories = sorted(entry for entry in path.iterdir() if entry.is_dir() and is_log(entry))
    if not directories:
        raise RafkaError(f"{path} is not a partition directory and contains none")
    return directories


def is_log(path: Path) -> bool:
    """Whether a directory is a partition's: its name ends in a number, and it is not a data directory."""
    from rafka.io.storage.datadir import META

    real = path.resolve()
    topic, dash, number = real.name.rpartition("-")
    return bool(topic and dash) and number.isdecimal() and not (real / META).exists()


def is_stray(path: Path) -> bool:
    """Whether a directory is a log that a broker has put aside."""
    return STRAY_NAME.fullmatch(path.resolve().name) is not None


def inspected(
    directory: Path,
    see: Any = None,
    codecs: Any = None,
    keyring: Keyring = NO_KEYS,
    record: "DurableEnds | None" = None,
    kafka: "KafkaLogState | None" = None,
) -> "LogReport":
    """Read and check all files of a partition's directory. Raises RafkaError.

    `see` is called with the file name, position, header and bytes of each batch. With `codecs`, the records in each
    batch are checked too. `record` saves reading the data directory's record of durable ends again. `kafka` is
    the log's result of `kafka_states`.
    """
    from rafka.core.log.recovery.inspection import inspect
    from rafka.core.types import File
    from rafka.io.storage.script_runner import ReadOnlyRunner

    real = directory.resolve()
    if not (is_log(real) or is_stray(real)):
        raise RafkaError(f"{directory} is not a partition directory, which has a name such as orders-0")
    record = record or recorded_ends(real.parent)
    report = ReadOnlyRunner(str(real.parent)).run(
        inspect(File(real.name), partition_of(real), see, codecs, keyring, record, kafka=kafka)
    )
    if report is None:
        raise RafkaError(f"{directory} does not exist")
    return report


def kafka_states(directories: list[Path]) -> dict[Path, "KafkaLogState | None"]:
    """Return what Kafka's checkpoints say about each log; None unless Kafka was the last to use the log."""
    from rafka.core.log.formats.kafka_checkpoints import read_kafka_states
    from rafka.io.storage.script_runner import ReadOnlyRunner

    states = {
        data_dir / name: state
        for data_dir in {directory.resolve().parent for directory in directories}
        for name, state in (ReadOnlyRunner(str(data_dir)).run(read_kafka_states()) or {}).items()
    }
    return {directory: states.get(directory.resolve()) for directory in directories}


def recorded_ends(data_dir: Path) -> "DurableEnds":
    """Return the durable ends that a broker would trust in this directory; none if they cannot be read."""
    from rafka.core.errors import StorageError
    from rafka.core.log.directory import ROOT, entries_of
    from rafka.core.log.durable_ends import DurableEnds
    from rafka.core.log.formats.kafka_checkpoints import RECOVERY_POINTS
    from rafka.core.node.quorum.restored_copy import RESTORED
    from rafka.io.storage.script_runner import ReadOnlyRunner

    record, files = DurableEnds(), ReadOnlyRunner(str(data_dir))
    with suppress(StorageError):
        entries = files.run(entries_of(ROOT)) or []
        # These files show that the directory is a restored copy, or that Kafka may have changed the logs since.
        if not any(entry.name in (RESTORED, RECOVERY_POINTS) for entry in entries):
            files.run(record.read(entries))
    return record


def expected_ends(directories: list[Path]) -> dict[Path, "DurableEnds"]:
    """Return the record of durable ends against which each of these logs is to be checked.

    Raises RafkaError if a crash has left records of one of them only in the journal. A running broker is about to write
    such records. Their log is checked without a record, so that a write in progress does not count as damage.
    """
    from rafka.core.log.durable_ends import DurableEnds
    from rafka.io.storage.datadir import is_in_use

    logs = {directory.resolve() for directory in directories}
    records: dict[Path, DurableEnds] = {}
    for data_dir in sorted({directory.parent for directory in logs}):
        # The record is read before the journal, so that the journal explains every end that the files lack.
        record = recorded_ends(data_dir)
        records |= {directory: record for directory in logs if directory.parent == data_dir}
        incomplete = [segment for segment in segments_to_replay(data_dir) if segment.parent in logs]
        if not incomplete:
            continue
        if not is_in_use(str(data_dir)):
            raise RafkaError(
                f"{incomplete[0]} lacks records that are in the journal: "
                f"start the broker, or run `rafka log repair {data_dir}`"
            )
        click.echo(f"note: the running broker has yet to write its newest records to {data_dir}", err=True)
        records |= {segment.parent: DurableEnds() for segment in incomplete}
    return {directory: records[directory.resolve()] for directory in directories}


def segments_to_replay(data_dir: Path) -> list[Path]:
    """Return the segments that lack records which are in the data directory's journal."""
    from rafka.core.log.journal.replay import incomplete_segments
    from rafka.core.machine import Outbox
    from rafka.io.storage.script_runner import ReadOnlyRunner

    if not has_journal(data_dir):
        return []
    return [
        data_dir / segment for segment in ReadOnlyRunner(str(data_dir)).run(incomplete_segments(Outbox()))
    ]


def has_journal(path: Path) -> bool:
    """Whether a directory is a data directory with a journal."""
    from rafka.core.log.formats.journal import JOURNAL
    from rafka.io.storage.datadir import META

    return (path / META).exists() and (path / JOURNAL).is_dir()


def partition_of(directory: Path) -> int:
    """Return the number of the partition whose directory this is."""
    stray = STRAY_NAME.fullmatch(directory.name)
    return int(stray["partition"] if stray else directory.name.rpartition("-")[2])


# ---- repairing -------------------------------------------------------------------------------------


@contextmanager
def held(data_dir: Path) -> Iterator[None]:
    """Lock the directory against brokers, if it is a data directory. Raises RafkaError.

    At the end, Kafka's checkpoints are written if the directory was taken over from Kafka.
    """
    from rafka.io.kafka_directory import prepare_rollback
    from rafka.io.log_output import open_log_output
    from rafka.io.storage.datadir import META, open_data_dir

    directory = open_data_dir(str(data_dir), None) if (data_dir / META).exists() else None
    try:
        yield
    finally:
        if directory is not None:
            prepare_rollback(directory.path, open_log_output("warning", "text"))
            directory.close()


def replay(data_dir: Path) -> None:
    """Replay and remove the journal of a locked data directory, if it has one. Raises RafkaError."""
    from rafka.core.log.journal.replay import replay_journal
    from rafka.core.machine import Outbox
    from rafka.io.storage.script_runner import ReadWriteRunner

    if has_journal(data_dir):
        out = Outbox()
        with closing(ReadWriteRunner(str(data_dir))) as files:
            files.run(replay_journal(out))
        show_notes(out)


def converted(path: Path, report: "LogReport") -> "LogReport":
    """Convert one of Kafka's logs as a starting broker does, and inspect it again. Raises RafkaError."""
    from rafka.core.log.recovery.takeover import convert_log
    from rafka.io.storage.script_runner import ReadWriteRunner

    with closing(ReadWriteRunner(str(path.parent))) as files:
        files.run(convert_log(report))
    return inspected(path, kafka=report.kafka)


def drop_batches(path: Path, report: "LogReport", keep_in: Path) -> list[range]:
    """Copy a damaged log to `keep_in`, remove its damaged batches, and return the lost offsets. Raises RafkaError."""
    from rafka.cli.node.log_repair import RepairPlan
    from rafka.core.metadata.topics.names import CLUSTER_METADATA

    if path.name == f"{CLUSTER_METADATA}-0":
        raise RafkaError(
            "each record of the metadata log depends on those before it: use --cut, and then `rafka log adopt` for "
            "the topics that are lost"
        )
    plan = RepairPlan(path, report)
    shutil.copytree(path, keep_in / path.name)
    plan.apply()
    reopen(path, keeps_receipts=True)
    for offset in sorted(plan.markers.rebuilt):
        click.echo(f"rebuilt: a transaction's marker at offset {offset}", err=True)
    for batch in plan.markers.doubtful:
        click.echo(
            f"warning: producer {batch.producer_id} had a transaction open at offset {batch.last_offset}; if its "
            "marker is lost, it ends like that producer's next transaction, or `rafka health` reports it as hanging",
            err=True,
        )
    return plan.lost


def cut_log(path: Path, report: "LogReport", keep_in: Path) -> list[range]:
    """Copy a damaged log to `keep_in`, truncate it, and return the lost offsets. Raises RafkaError."""
    shutil.copytree(path, keep_in / path.name)
    cut_at_damage(path, report)
    opened = reopen(path, keeps_receipts=True)
    oldest = range(0) if report.missing_from is None else range(report.missing_from, opened.log_start_offset)
    newest = range(opened.log_end_offset, max(report.synced_offset, report.segments[-1].end_offset))
    if newest and not path.name.startswith("__"):
        topic, _, partition = path.name.rpartition("-")
        click.echo(
            "note: share groups go back to the cut by themselves. For one that has acknowledged nothing since its last"
            " reset or the cluster's last upgrade, use `rafka group reset-offsets GROUP"
            f" --topic {topic}:{partition} --to-offset {newest.start} --execute`",
            err=True,
        )
    return [offsets for offsets in (oldest, newest) if offsets]


def cut_at_damage(path: Path, report: "LogReport") -> None:
    """Truncate the log at the first damage, and delete all later segments.

    If segments before the first remaining one are missing, move the log start offset up to that segment.
    """
    from rafka.cli.node.log_repair import write_log_start
    from rafka.core.log.formats.checkpoint import LOG_START
    from rafka.core.log.recovery.inspection import DAMAGE

    # The names of the damaged files without their suffixes. For a segment and its indexes that is the base offset.
    damaged = {Path(finding.file).name.split(".")[0] for finding in report.findings if finding.kind == DAMAGE}
    if LOG_START in damaged:
        write_log_start(path, report.segments[0].base_offset)
    is_past_damage = False
    for segment in report.segments:
        stem = segment.file.split(".")[0]
        positions = [
            finding.position
            for finding in report.findings
            if finding.kind == DAMAGE and Path(finding.file).name.startswith(stem)
        ]
        # A finding that concerns a whole file has a negative position.
        end = max(0, min(positions, default=segment.size_bytes))
        # The first segment stays even if it is empty: its name holds the log start offset.
        is_first = segment is report.segments[0]
        if is_past_damage or (stem in damaged and end == 0 and not is_first):
            is_past_damage = True
            (path / segment.file).unlink()
        elif stem in damaged:
            is_past_damage = True
            os.truncate(path / segment.file, end)
        if is_past_damage:
            for name in path.glob(f"{stem}.*"):
                if name.suffix != ".log":
                    name.unlink()
    # The producer snapshots and the epoch checkpoint may describe records that are gone now.
    for name in path.glob("*.snapshot"):
        name.unlink()
    (path / "leader-epoch-checkpoint").unlink(missing_ok=True)


def reopen(path: Path, *, keeps_receipts: bool = False) -> "Log":
    """Open a log as the broker does, close it, and return it. Raises RafkaError if that cannot be done."""
    from rafka.core.config import LogConfig
    from rafka.core.log.directory import IDENTITY, topic_id_in
    from rafka.core.log.log import Log
    from rafka.core.machine import Outbox
    from rafka.core.types import ZERO_UUID, File
    from rafka.io.storage.script_runner import ReadWriteRunner

    real = path.resolve()
    identity = real / IDENTITY
    topic_id = topic_id_in(identity.read_bytes()) if identity.exists() else None
    out = Outbox()
    opened = Log(
        File(real.name), out, LogConfig(receipts=keeps_receipts), (topic_id or ZERO_UUID, partition_of(real))
    )
    with closing(ReadWriteRunner(str(real.parent))) as files:
        files.run(opened.recover())
        if not opened.is_offline:
            files.run(opened.close())
    show_notes(out)
    if opened.is_offline:
        raise RafkaError(f"{path} cannot be opened: the line above says why")
    return opened


# ---- adopting --------------------------------------------------------------------------------------


def adopting_topic(data_dir: "DataDir", name: str, index: int) -> "TopicImage":
    """Return a topic from the stopped node's metadata, if one of its partitions can take a log. Raises RafkaError."""
    from rafka.cli.node.voters import quorum_of
    from rafka.core.node.quorum import rewrite
    from rafka.io.storage.script_runner import ReadWriteRunner

    quorum = quorum_of(data_dir)
    with closing(ReadWriteRunner(data_dir.path)) as files:
        files.run(rewrite.read(quorum))
    topic = quorum.image.topic(name)
    if topic is None or index >= len(topic.partitions):
        raise RafkaError(
            f"there is no partition {index} of a topic {name!r}: start the broker, create the topic with enough "
            "partitions, and stop the broker again"
        )
    if topic.partitions[index].replicas != (data_dir.node_id,):
        raise RafkaError(
            f"{name}-{index} must have one replica, on broker {data_dir.node_id}, or another replica's empty log "
            "could replace the records: add the other replicas afterwards"
        )
    config = quorum.image.log_config(name)
    if config.tiering is not None or config.is_mirrored or config.erasures is not None:
        raise RafkaError(
            f"{name} is tiered, diskless or mirrored, or has erased keys: adopt the directory into an ordinary new "
            "topic, with --topic"
        )
    return topic


def check_stray(path: Path, owner: "TopicImage") -> None:
    """Raise RafkaError unless a stray directory has sound records that a topic could serve."""
    from rafka.core.record.batch import ENCRYPTED

    codecs: set[int] = set()
    report = inspected(path, lambda _file, _position, header, _batch: codecs.add(header.codec))
    if report.is_damaged or any(segment.whole_bytes < segment.size_bytes for segment in report.segments):
        show_findings(report.findings)
        raise RafkaError(f"{path} is torn or damaged: run `rafka log repair` on it first")
    if not codecs:
        raise RafkaError(f"{path} has no segment with records")
    if ENCRYPTED in codecs and report.topic_id != owner.topic_id:
        raise RafkaError(
            f"{path} has encrypted batches, which no other topic can decrypt: read them with `rafka log dump --records`"
        )


# ---- output ----------------------------------------------------------------------------------------


def show_lost(lost: list[range]) -> None:
    """Print the offsets that a repair has given up to standard error."""
    for offsets in lost:
        click.echo(f"lost: offsets {offsets[0]} to {offsets[-1]}", err=True)


def show_notes(out: "Outbox") -> None:
    """Print the log lines of a script to standard error."""
    from rafka.core.effects import Note

    for effect in out.drain():
        if isinstance(effect, Note):
            fields = " ".join(f"{name}={value}" for name, value in effect.fields.items())
            click.echo(f"{effect.name}: {fields}", err=True)


def show_batches(batches: list[dict[str, Any]]) -> None:
    """Print one table, in which the records follow their batch."""
    rows = []
    for batch in batches:
        rows.append(list(cells_of(batch).values()))
        records = batch.get("records", ())
        rows += [
            ["", "", record["offset"], *[""] * 5, time_of(record["timestamp"]), record["text"]]
            for record in records
        ]
    show_table(COLUMNS, rows)


def draw_batches(batches: list[dict[str, Any]]) -> None:
    """Print for a terminal: each segment's name, a table of its batches, and a table of its records."""
    columns = ["base", "last", "count", "position", "bytes", "codec", "epoch", "timestamp", "producer"]
    if not any(facts["producer"] for facts in batches):
        columns.pop()
    for number, (file, grouped) in enumerate(groupby(batches, lambda facts: facts["file"])):
        segment = list(grouped)
        click.echo(f"\n{file}" if number else file)
        show_table(columns, [[cells[name] for name in columns] for cells in map(cells_of, segment)])
        if records := [record for batch in segment for record in batch.get("records", ())]:
            click.echo()
            rows = [
                [record["offset"], time_of(record["timestamp"]), record["key"], record["value"]]
                for record in records
            ]
            show_table(["offset", "timestamp", "key", "value"], rows)


def cells_of(batch: dict[str, Any]) -> dict[str, Any]:
    """Return the facts of a batch by the names of their columns."""
    return dict(zip(COLUMNS, batch.values(), strict=False)) | {"timestamp": time_of(batch["max_timestamp"])}


def time_of(timestamp: int | None) -> str | None:
    """Write a timestamp in UTC; None for -1, which Kafka stores when there is none."""
    return None if timestamp in (None, -1) else iso(timestamp)


def facts_of(file: str, position: int, header: "Header") -> dict[str, Any]:
    """Return the displayed fields of a batch."""
    producer = None
    if header.producer_id >= 0:
        producer = f"{header.producer_id}/{header.producer_epoch}/{header.base_sequence}"
    return {
        "file": file,
        "position": position,
        "base_offset": header.base_offset,
        "last_offset": header.last_offset,
        "count": header.count,
        "size_bytes": header.size_bytes,
        "codec": CODECS.get(header.codec, str(header.codec)),
        "leader_epoch": header.leader_epoch,
        "max_timestamp": header.max_timestamp,
        "producer": "control" if header.is_control else producer,
    }


def record_of(
    offset: int, timestamp: int | None, key: bytes | None, value: bytes | None, headers: Any
) -> dict[str, Any]:
    """Return the displayed fields of a record, with escapes for bytes that are not text."""
    named = [[name, text_of(content)] for name, content in headers]  # header names may repeat
    text = f"{text_of(key)} = {text_of(value)}" if key is not None else text_of(value)
    shown = {"offset": offset, "timestamp": timestamp, "key": text_of(key), "value": text_of(value)}
    return {**shown, "headers": named, "text": text}


def text_of(data: bytes | None) -> str | None:
    """Return bytes as text."""
    return None if data is None else data.decode("utf-8", "backslashreplace")


def summary(report: "LogReport") -> list[object]:
    """Return a report as a row."""
    first, last = (report.segments[0], report.segments[-1]) if report.segments else (None, None)
    offsets = f"{first.base_offset}..{last.end_offset}" if first is not None and last is not None else "-"
    notices = sum(not is_damage(finding) for finding in report.findings)
    state = "damaged" if report.is_damaged else f"good, {notices} notices" if notices else "good"
    return [
        report.directory,
        len(report.segments),
        offsets,
        sum(segment.batches for segment in report.segments),
        sum(segment.records for segment in report.segments),
        Size(sum(segment.size_bytes for segment in report.segments)),
        state,
    ]


def report_data(report: "LogReport") -> dict[str, Any]:
    """Return a report for JSON."""
    segments = [
        {
            "file": segment.file,
            "base_offset": segment.base_offset,
            "end_offset": segment.end_offset,
            "batches": segment.batches,
        }
        | {"records": segment.records, "size_bytes": segment.size_bytes, "whole_bytes": segment.whole_bytes}
        for segment in report.segments
    ]
    findings = [
        {"kind": finding.kind, "file": finding.file, "position": finding.position, "what": finding.what}
        for finding in report.findings
    ]
    topic_id = None if report.topic_id is None else report.topic_id.hex()
    facts: dict[str, Any] = {"log": report.directory, "topic_id": topic_id, "is_damaged": report.is_damaged}
    return facts | {"segments": segments, "findings": findings}


def is_damage(finding: "LogFinding") -> bool:
    """Whether a finding is more than a notice."""
    return finding.kind == "damage"


def show_findings(findings: "list[LogFinding]") -> None:
    """Print findings to standard error, a line each."""
    for finding in findings:
        where = finding.file if finding.position < 0 else f"{finding.file} at byte {finding.position}"
        click.echo(f"{finding.kind}: {where}: {finding.what}", err=True)
