"""Recovers a replica at start-up: its election state, its newest snapshot, and the log after it.

A missing directory is created. An unreadable quorum-state file is an error, since it may hold a vote. A
damaged snapshot is skipped for an older one if the log still continues that one. A log that ends before its
snapshot, after a crash between the two writes, restarts at the snapshot. Source: Kafka's
`KafkaRaftLog.apply`, `FileQuorumStateStore.readElectionState`; KIP-630, KIP-853.
"""

from itertools import pairwise

from rafka.core.effects import SyncDir
from rafka.core.errors import CorruptRecord, RafkaError
from rafka.core.events import Entry
from rafka.core.log.directory import ROOT, content, ensure, entries_of, make
from rafka.core.log.log import Log
from rafka.core.raft.batch import RaftBatch
from rafka.core.raft.effects import ElectionState, Snapshot
from rafka.core.raft.messages import SnapshotId
from rafka.core.raft.raft import PersistentState
from rafka.core.raft.storage.files import RaftStorage, snapshot_file, snapshot_named
from rafka.core.raft.storage.moves import MOVES, Moves, moves_in
from rafka.core.raft.storage.quorum_state import NAME, election_in
from rafka.core.raft.storage.records import decoded, read_snapshot
from rafka.core.raft.voters import VoterSet
from rafka.core.record.batch import Header
from rafka.core.script import Script
from rafka.core.types import File


def load(files: RaftStorage, voters: VoterSet) -> Script[PersistentState | str]:
    """Open the log and return the stored state, or an error message. `voters` are the configured voters."""
    log = files.log
    try:
        entries = yield from entries_of(log.directory)
        if entries is None:
            failed = yield from make(log.directory, log.identity[0])
            if failed is not None:
                ensure(failed)
            entries = []
            log.mark_directory_created()
        else:  # a killed process may have left unsynced directory entries, on which recovery now relies
            ensure((yield SyncDir(log.directory)))
            ensure((yield SyncDir(ROOT)))
        yield from log.recover()
        if log.is_offline:
            return f"{log.directory} cannot be opened"
        election = yield from _election(log, entries)
        files.moves = yield from _moves(log, entries)
        bootstrap_voters, snapshot = yield from _snapshots(files, entries)
        batches = yield from _batches(log)
        if snapshot is not None and log.log_end_offset < snapshot.id.end_offset:
            batches = []
            if (yield from log.restart_at(snapshot.id.end_offset)) is not None:
                return f"{log.directory} cannot begin after its snapshot"
        if snapshot is None and log.log_start_offset > 0:
            return f"{log.directory} begins at {log.log_start_offset}, and there is no snapshot of what was before"
        if snapshot is not None and not len(snapshot.voters):
            snapshot = Snapshot(snapshot.id, snapshot.data, bootstrap_voters or voters)
        return PersistentState(election, snapshot, batches, bootstrap_voters or voters)
    except RafkaError as error:
        return f"{log.directory}: {error}"


def _election(log: Log, entries: list[Entry]) -> Script[ElectionState]:
    size = next((entry.size for entry in entries if entry.name == NAME), None)
    if size is None:
        return ElectionState()
    file = File(f"{log.directory}/{NAME}")
    election = election_in((yield from content(file, size)))
    if election is None:
        raise CorruptRecord(0, f"{file} is not an election")
    return election


def _moves(log: Log, entries: list[Entry]) -> Script[Moves]:
    """Read the voters' new addresses, which `rafka quorum rewrite` stores when the voters have moved."""
    size = next((entry.size for entry in entries if entry.name == MOVES), None)
    if size is None:
        return {}
    file = File(f"{log.directory}/{MOVES}")
    moves = moves_in((yield from content(file, size)))
    if moves is None:
        raise CorruptRecord(0, f"{file} is damaged: remove it, and repeat `rafka quorum rewrite`")
    return moves


def _snapshots(files: RaftStorage, entries: list[Entry]) -> Script[tuple[VoterSet | None, Snapshot | None]]:
    """Return the bootstrap voters, if a snapshot at offset 0 exists, and the newest intact snapshot."""
    log = files.log
    snapshots = [
        (snapshot_id, entry.size)
        for entry in entries
        if (snapshot_id := snapshot_named(entry.name)) is not None
    ]
    snapshots.sort(key=lambda entry: (entry[0].end_offset, entry[0].epoch), reverse=True)
    files.snapshots |= {(snapshot_id.end_offset, snapshot_id.epoch): None for snapshot_id, _ in snapshots}
    newest: Snapshot | None = None
    bootstrap_voters: VoterSet | None = None
    for snapshot_id, size in snapshots:
        if newest is not None and snapshot_id.end_offset > 0:
            continue
        file = snapshot_file(log.directory, snapshot_id)
        data = yield from content(file, size)
        try:
            parsed = read_snapshot(data)
        except CorruptRecord as error:
            files.out.note("warning", "snapshot ignored", file=file, reason=str(error))
            del files.snapshots[snapshot_id.end_offset, snapshot_id.epoch]
            continue
        if snapshot_id.end_offset == 0:
            bootstrap_voters = parsed.voters
        else:
            newest = Snapshot(snapshot_id, data, parsed.voters)
    if newest is not None and not _is_of_use(log, newest.id):
        return bootstrap_voters, None
    return bootstrap_voters, newest


def _is_of_use(log: Log, snapshot: SnapshotId) -> bool:
    """Whether there is no gap between a snapshot and the log start offset."""
    return snapshot.end_offset >= log.log_start_offset


def _batches(log: Log) -> Script[list[RaftBatch]]:
    """Read every batch of the log, each checked. Raises StorageError, CorruptRecord."""
    batches: list[RaftBatch] = []

    def take(batch: memoryview, header: Header) -> None:
        if header.last_offset >= log.log_start_offset:
            batches.append(decoded(batch, header))

    yield from log.replay(take)
    for former, following in pairwise(batches):
        if former.end_offset != following.base_offset:
            raise CorruptRecord(0, f"offsets {former.end_offset} to {following.base_offset} are missing")
    return batches
