"""Recovery points: the files that let a recovery after a crash read only the end of a log.

A point consists of the indexes, the producer snapshot, the leader epochs and a link. A link is an entry of the
segment's `.chain` file (`formats/chain.py`), with the checksums of the batches and of those files. Each of these
files is a function of the batches, so none is required, and each is checked before use. Their order matters. A link
states that the batches before it are durable, so it is written after their Sync and after the files that recovery
then trusts: the producer snapshot, the checkpoints and the entries of both indexes.

A point is taken when a Sync is issued, because memory then matches the data that the Sync covers. It waits in
`log.points.unsynced`, moves to `log.points.to_save` when the Sync completes, and is saved from there. A point is
due at every roll, and after SAVE_BYTES, SAVE_NS (longer on a busy node) or a new leader epoch. The files of a rolled
segment are synced too. If a save fails, the log continues and retries; until then a recovery reads more.

`log.points.snapshot` has the offset and the CRC of the last producer snapshot that was written.
"""

from errno import ENOENT

from rafka.core.effects import Read, Rename, Sync, SyncDir, Unlink, Write
from rafka.core.errors import StorageError
from rafka.core.events import Failed
from rafka.core.log.directory import ensure
from rafka.core.log.formats.chain import CHAIN, LINK_BYTES, NO_PRODUCERS, UNKNOWN, ChainLink, encode, interim
from rafka.core.log.formats.checkpoint import EPOCHS, TEMPORARY, epochs_text, replace
from rafka.core.log.formats.index import (
    INDEX,
    OFFSET_ENTRY_BYTES,
    TIME_ENTRY_BYTES,
    TIME_INDEX,
    offset_entries,
    time_entries,
)
from rafka.core.log.formats.producer_snapshot import SNAPSHOT, crc_of, snapshot_steps
from rafka.core.log.recovery import transaction_files
from rafka.core.log.segment import Segment
from rafka.core.log.state import LogState
from rafka.core.log.upkeep import RecoveryPoint
from rafka.core.record.crc32c import crc32c_from
from rafka.core.record.stream import CpuBudget
from rafka.core.script import Script, run_inline, until
from rafka.core.types import NO_ANSWER, File, Now

SAVE_BYTES = 4 << 20
"""The bytes between two recovery points, and so the amount that recovery reads after a crash."""
SAVE_NS = 10_000_000_000
"""The time between two recovery points of a log that is appended to."""
BUSY_DELAY_NS_MAX = 2 * SAVE_NS
"""On a busy node, each log waits longer by a fixed pseudo-random fraction of this time, taken from its checksum seed.

A point takes several file operations. The points of a thousand logs, all due at once, would hold up the clients.
"""
PRODUCERS_PER_INTERVAL = 4096
"""Each so many producer ids of a log add SAVE_BYTES and SAVE_NS to the distance between its points.

A point rewrites the state of all producers. At a fixed distance, old producer ids would make every write dearer.
"""


def has_grown_enough(log: LogState, segment: Segment) -> bool:
    """Return whether a point is due by size."""
    return segment.size_bytes - segment.saved_position >= SAVE_BYTES * _intervals(log)


def _intervals(log: LogState) -> int:
    return 1 + len(log.producers) // PRODUCERS_PER_INTERVAL


def is_due(log: LogState, segment: Segment, now: Now) -> bool:
    """Return whether a point is due by size or time. The first call after a point starts the timer."""
    if log.points.due_at < 0:
        log.points.due_at = now.mono + SAVE_NS * _intervals(log)
    if log.points.is_saving:
        return False  # `saved_position` is behind, and points would be taken faster than they are saved
    due_at = log.points.due_at
    if due_at and log.journal is not None and log.journal.is_busy(now):  # 0 means at once
        due_at += log.seed % BUSY_DELAY_NS_MAX
    return has_grown_enough(log, segment) or now.mono >= due_at


def take(
    log: LogState, segment: Segment, end_offset: int, *, is_end: bool, is_newest: bool = True
) -> RecoveryPoint:
    """Take a recovery point from memory, which must describe exactly the batches below `end_offset`, the segment's
    end.

    `is_end` says that the segment is rolled, so this is its last point. `is_newest` says that the point is at the
    end of the log, so it may carry the producer state.
    """
    if is_end:
        segment.mark_time()
    segment.link(end_offset)
    # The newest leader epoch before `end_offset`, and the offset at which it began.
    epoch = next((entry for entry in reversed(log.epochs.entries) if entry[1] < end_offset), (-1, -1))
    producers = None
    if is_newest:
        log.points.due_at = -1
        if log.producers.is_changed:
            producers = log.producers.table()
            log.producers.is_changed = False
    # Each `first_*` is the number of saved entries that are no longer in memory.
    return RecoveryPoint(
        segment,
        end_offset,
        segment.size_bytes,
        segment.chain,
        segment.first_link + len(segment.link_positions),
        segment.first_entry + len(segment.offsets),
        segment.first_time + len(segment.times),
        segment.max_timestamp,
        segment.max_timestamp_offset,
        segment.latest_time,
        epoch,
        producers,
        is_end,
        is_newest,
        None if producers is None else transaction_files.take_snapshot(log),
    )


def discard_above(log: LogState, end_offset: int) -> None:
    """Discard the points above `end_offset`, whose batches were rolled back."""
    log.points.unsynced = tuple(point for point in log.points.unsynced if point.end_offset <= end_offset)
    log.producers.is_changed = True


def save_synced(log: LogState, synced_offset: int, now: Now) -> None:
    """Start a background save of the points up to `synced_offset`."""
    while log.points.unsynced and log.points.unsynced[0].end_offset <= synced_offset:
        log.points.to_save += log.points.unsynced[:1]
        log.points.unsynced = log.points.unsynced[1:]
    if not log.points.is_saving and log.points.to_save:
        save = run_inline(save_all(log), log.out, log.points.on_saved, now)
        log.points.background = None if save.finished else save


def save_end(log: LogState, segment: Segment, now: Now) -> None:
    """Save a rolled segment's last point soon. If a truncation or a failure has discarded that point, take it
    again.
    """
    points, end, synced = log.points, log.end_of(segment), log.head.segment_synced_offset()
    is_taken = any(point.segment is segment and point.is_end for point in (*points.to_save, *points.unsynced))
    if end <= synced and not is_taken:
        points.to_save += (take(log, segment, end, is_end=True, is_newest=False),)
    save_synced(log, synced, now)


def save_now(
    log: LogState, segment: Segment, end_offset: int, *, is_end: bool, is_newest: bool = True
) -> Script[None]:
    """Take a point of a synced segment and save it as `save_all` does."""
    log.points.to_save += (take(log, segment, end_offset, is_end=is_end, is_newest=is_newest),)
    yield from save_all(log)


def abandon(log: LogState, end_offset: int) -> None:
    """Stop saving, and discard all points except those of segments rolled below `end_offset`."""
    points = [*log.points.to_save, *log.points.unsynced]
    cancel_background(log)
    log.points.unsynced = ()
    log.points.to_save = tuple(point for point in points if point.is_end and point.end_offset < end_offset)
    log.producers.is_changed = True


def cancel_background(log: LogState) -> None:
    """Cancel the background save, if there is one."""
    if log.points.background is not None:
        log.points.background.cancel()
        log.points.background = None


def save_all(log: LogState, *, durably: bool = True) -> Script[None]:
    """Save the queued points. If another script is saving, leave them to it and return at once."""
    if log.points.is_saving:
        return
    log.points.is_saving = True
    try:
        # The file names of a log that is offline may belong to another one.
        yield from until(lambda: log.is_offline, _save_queue(log, durably=durably))
    except StorageError as error:
        log.out.note_failure("warning", "indexes not saved", error, log=log.directory, reason=str(error))
    finally:
        log.points.is_saving = False


def is_busy(log: LogState) -> bool:
    """Return whether a script is saving, other than the background save, which can be cancelled."""
    return log.points.is_saving and log.points.background is None


def wait_for_save(log: LogState) -> Script[None]:
    """Wait until no save runs that cannot be cancelled."""
    while is_busy(log):
        # The sync only passes time; its result does not matter.
        yield SyncDir(log.directory)


def needs_epoch_file(log: LogState) -> bool:
    """Return whether recovery needs the epoch checkpoint. A link suffices if one epoch covers the whole log."""
    entries = log.epochs.entries
    if len(entries) != 1 or not log.segments:  # all segments may be deleted during a save
        return bool(entries)
    return entries[0][1] > log.segments[0].base_offset


def _save_queue(log: LogState, *, durably: bool) -> Script[None]:
    """Save the queued points in order. A point may be abandoned at any yield, so the queue is checked again."""
    while log.points.to_save:
        point = log.points.to_save[0]
        snapshot = yield from _encode_producers(point)
        if point not in log.points.to_save:
            continue
        if any(segment is point.segment for segment in log.segments):
            # The file names of a removed segment may belong to another one.
            yield from _save(log, point, snapshot, durably=durably)
        elif point.producers is not None:
            _pass_on_snapshot(log, point)
        if point in log.points.to_save[:1]:  # unless it was abandoned meanwhile
            log.points.to_save = log.points.to_save[1:]


def _pass_on_snapshot(log: LogState, skipped: RecoveryPoint) -> None:
    """Give the producer snapshot of a skipped point to the next point, whose link would name an outdated snapshot."""
    following = next(
        (point for point in (*log.points.to_save[1:], *log.points.unsynced) if point.is_newest), None
    )
    if following is None:
        log.producers.is_changed = True
    elif following.producers is None:
        following.producers, following.transactions = skipped.producers, skipped.transactions


def _encode_producers(point: RecoveryPoint) -> Script[bytes | None]:
    """Encode a point's snapshot, if it has one. That of thousands of producers takes several turns."""

    def pause() -> Script[None]:
        # The result is not used. Waiting for it lets the broker serve others.
        yield Read(point.segment.file, 0, 1)

    if point.producers is None:
        return None
    return (yield from CpuBudget().run(snapshot_steps(point.producers, point.transactions), pause))


def _save(log: LogState, point: RecoveryPoint, snapshot: bytes | None, *, durably: bool) -> Script[None]:
    """Bring a segment's files up to a point.

    If `durably` is true and the segment was rolled, the files are synced, so that recovery can skip the segment.
    """
    segment = point.segment
    previous_snapshot, _ = log.points.snapshot
    if snapshot is not None:
        # At the start of the log or a segment it may replace a durable snapshot, the only record of deleted batches.
        is_at_start = point.end_offset == log.log_start_offset or log.has_segment_at(point.end_offset)
        yield from _save_producers(log, point.end_offset, snapshot, durably=point.is_end or is_at_start)
    if log.points.saved_epochs != tuple(log.epochs.entries) and (durably or needs_epoch_file(log)):
        yield from _save_epochs(log, durably=durably)
    if not log.removals.is_saved(removal_offset := min(log.removals.offset, point.end_offset)):
        yield from log.removals.save(log.directory, removal_offset, log.attempt)
    yield from transaction_files.save_index(log, point)
    link = yield from _save_indexes(log, point)
    links_saved = segment.links_saved
    content = b"".join(encode(new_link, log.seed, segment.base_offset) for new_link in _links(point, link))
    ensure((yield Write(log.file(segment.base_offset, CHAIN), links_saved * LINK_BYTES, [content])))
    segment.mark_saved(link, point.links)
    if point.is_end:
        if durably:
            counts = {INDEX: point.index_entries, TIME_INDEX: point.time_entries, CHAIN: point.links}
            for suffix in [suffix for suffix, count in counts.items() if count]:
                synced = yield Sync(log.file(segment.base_offset, suffix), NO_ANSWER)
                # A power loss may have taken an index and left its link. The next search rebuilds it.
                if not (isinstance(synced, Failed) and synced.errno == ENOENT):
                    ensure(synced)
            ensure((yield SyncDir(log.directory)))
        segment.is_kept = True  # not earlier: from now on the cleaner may remove its files
    segment.forget_saved()
    is_replaced = previous_snapshot not in (log.points.snapshot[0], NO_PRODUCERS, UNKNOWN)
    if is_replaced and not log.has_segment_at(previous_snapshot):  # a snapshot at a segment's start is kept
        ensure((yield Unlink(log.file(previous_snapshot, SNAPSHOT))))


def _save_producers(log: LogState, offset: int, content: bytes, *, durably: bool) -> Script[None]:
    """Write a producer snapshot. It is written `durably` if recovery will need it once earlier segments are
    deleted.
    """
    file = log.file(offset, SNAPSHOT)
    if durably:
        yield from replace(file, content, log.attempt())
    else:
        ensure((yield Unlink(file)))
        ensure((yield Write(file, 0, [content])))
    log.points.snapshot = (offset, crc_of(content))


def _save_epochs(log: LogState, *, durably: bool) -> Script[None]:
    entries = list(log.epochs.entries)
    file, text = File(f"{log.directory}/{EPOCHS}"), epochs_text(entries)
    if durably:
        yield from replace(file, text, log.attempt())
    else:
        temporary = File(f"{file}.{log.attempt()}{TEMPORARY}")
        ensure((yield Write(temporary, 0, [text])))
        ensure((yield Rename(temporary, file)))
    log.points.saved_epochs = tuple(entries)


def _save_indexes(log: LogState, point: RecoveryPoint) -> Script[ChainLink]:
    """Append the point's new entries to both index files, and return the link that describes them."""
    segment, saved = point.segment, point.segment.saved
    snapshot_offset = log.points.snapshot[0]
    # Whether the last snapshot has the producers at this point. At the end of the log an older snapshot will do,
    # because a new one would have been written if the producers had changed.
    snapshot_matches = (
        snapshot_offset <= point.end_offset if point.is_newest else snapshot_offset == point.end_offset
    )
    # The counts are those of the whole file, but memory holds only the entries from `first_entry` or `first_time`
    # on.
    first, last = (saved.index_entries if saved else 0), point.index_entries
    part = slice(first - segment.first_entry, last - segment.first_entry)
    entries = offset_entries(segment.offsets[part], segment.positions[part])
    if entries or (first == 0 and point.time_entries):
        # Kafka's tools need an offset index, even an empty one, with every time index.
        ensure((yield Write(log.file(segment.base_offset, INDEX), first * OFFSET_ENTRY_BYTES, [entries])))
    first, last = (saved.time_entries if saved else 0), point.time_entries
    part = slice(first - segment.first_time, last - segment.first_time)
    times = time_entries(segment.times[part], segment.time_offsets[part])
    if times:
        ensure((yield Write(log.file(segment.base_offset, TIME_INDEX), first * TIME_ENTRY_BYTES, [times])))
    epoch, epoch_start = point.epoch
    return ChainLink(
        flags=segment.flags,
        start=segment.start,
        end_offset=point.end_offset,
        position=point.position,
        chain=point.chain,
        first_timestamp=segment.first_timestamp,
        max_timestamp=point.max_timestamp,
        max_timestamp_offset=point.max_timestamp_offset,
        latest_time=point.latest_time,
        snapshot_offset=log.points.snapshot[0] if snapshot_matches else UNKNOWN,
        epoch_start=epoch_start,
        epoch=epoch,
        snapshot_crc=log.points.snapshot[1],
        index_entries=point.index_entries,
        index_crc=crc32c_from(saved.index_crc if saved else 0, entries),
        time_entries=point.time_entries,
        time_crc=crc32c_from(saved.time_crc if saved else 0, times),
    )


def _links(point: RecoveryPoint, last: ChainLink) -> list[ChainLink]:
    """Build the links that are in memory but not in the file.

    All but the last are interim links, which hold only an offset, a position and a checksum, and state nothing
    about syncs.
    """
    segment = point.segment
    first = segment.links_saved - segment.first_link
    links = [
        interim(
            last,
            segment.link_offsets[index] + segment.base_offset,
            segment.link_positions[index],
            segment.link_chains[index],
        )
        for index in range(first, point.links - segment.first_link - 1)
    ]
    return [*links, last]
