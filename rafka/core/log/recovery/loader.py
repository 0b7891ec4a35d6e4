"""Opens a log: the batches before the last link are trusted, and the batches after it are read and checked.

A link is an entry of a segment's chain file (`formats/chain.py`). It states that the segment was synced up to a
position, and holds the chain there: a running checksum of all batch headers.

First, interrupted operations are undone or completed. Then the log start offset is read, and the last link of each
segment, oldest first. After a clean shutdown the links cover everything; after a crash a few megabytes are read. A
link is checked without reading batches: the file must be as long as it states, start at the previous segment's end
offset, and continue that segment's chain.

The last link names the files with the producer state and the leader epochs. If one is unreadable or does not match,
all batches are read instead. A segment without links (written by Kafka, or after a power failure) is
read completely and gets new files.

After a process crash, directory entries may be in the page cache only. They are synced before a file is removed
because of them, and before the log shows a start offset that only the checkpoint records. Otherwise a power failure
could undo a rename but keep the removal, or restore records whose deletion was confirmed to a client.

Synced data that is corrupt is never truncated: the log goes offline and reports the cause. Links tell what was synced
only every few megabytes, so the node's record of durable ends (`durable_ends.py`) covers the batches after the last
link. Damage above both is taken for a torn write and cut off. If sound batches follow it, they are kept in a file.

The loader fills these parts of the `LogState`, whose `identity` is the topic id and the partition index:

    head              the log end offset, and the offsets up to which the log is written and durable
    tail              the positions of the newest batches, which spare their readers a search on disk
    points.snapshot   the offset and CRC of the newest producer snapshot
    removals          the offset below which compaction may have removed tombstones and markers
    erasure           how far the files are free of the records of keys that a user has erased

The journal is the write-ahead log that a broker's logs share. It is replayed into the segments before they are opened.

Source: Kafka's `LogLoader`.
"""

from collections.abc import Container, Iterable, Sequence
from errno import EBUSY, EIO, ENOSPC
from itertools import pairwise

from rafka.core.effects import Read
from rafka.core.errors import DISK_FULL, CorruptRecord, StorageError
from rafka.core.events import Entry, Failed
from rafka.core.log import cut_files, file_deletion
from rafka.core.log.compaction.swap import finish
from rafka.core.log.directory import (
    IDENTITY,
    RECEIPTS_PREFIX,
    belongs_to,
    content,
    data_of,
    discard,
    entries_of,
    identity_text,
    owner_of,
    put_aside,
)
from rafka.core.log.formats.chain import (
    BEGINS_ANEW,
    CHAIN,
    INTERIM,
    LINK_BYTES,
    NO_PRODUCERS,
    REWRITTEN,
    UNKNOWN,
    ChainLink,
    decode,
)
from rafka.core.log.formats.checkpoint import (
    CLEANED_UP_TO,
    EPOCHS,
    ERASED_UP_TO,
    LOG_START,
    REMOVED_UP_TO,
    TEMPORARY,
    epochs_in,
    log_start_in,
    progress_in,
    replace,
)
from rafka.core.log.formats.producer_snapshot import (
    SNAPSHOT,
    TransactionSnapshot,
    crc_of,
    states_in,
    transactions_in,
)
from rafka.core.log.formats.txn_index import TXN_INDEX
from rafka.core.log.producer_table import ProducerStateEntry
from rafka.core.log.read import index_loader
from rafka.core.log.recovery import recovery_point, transaction_files
from rafka.core.log.recovery.first_segment import missing_before
from rafka.core.log.recovery.salvage import sound_batches
from rafka.core.log.recovery.segment_scan import OLD_FORMAT, make_durable, make_name_durable, scan
from rafka.core.log.recovery.written_end import last_header
from rafka.core.log.segment import (
    DERIVED_SUFFIXES,
    RELATIVE_OFFSET_MAX,
    SUFFIX,
    Segment,
    base_offset_of,
    file_name,
)
from rafka.core.log.state import NEVER, LogState
from rafka.core.record.batch import Header
from rafka.core.script import Script
from rafka.core.shape import field, mutable
from rafka.core.types import ZERO_UUID, File, Uuid

ENDED_MAX = 1_000
"""How many of the last transaction markers a scan treats as uncommitted. The scan does not know the high watermark."""
NEWEST_LINKS = 16
"""The number of links read at first; a crash damages only the last few."""
SALVAGE_BYTES_MAX = 64 << 20
"""How much of a torn tail is searched for sound batches."""


@mutable
class _StoredSegment:
    """A segment as it was found on disk, before its batches are read."""

    base_offset: int
    size_bytes: int
    link: ChainLink | None
    """The last link that is valid and vouches for a sync, which an interim link does not; None if there is none."""
    links: int
    """The number of links up to that one; 0: all batches must be read."""
    has_files: bool
    """Whether the segment has an index or chain file."""
    newest: list[ChainLink | None] = field(factory=list)
    """The last links, as far as they were read."""


class _Untrusted(Exception):
    """A file does not match the link that names it, so all batches must be read."""


def recover(
    log: LogState,
    known: Container[Uuid | None] | None = None,
    synced: int = 0,
    restored: dict[File, range] | None = None,
    *,
    is_spare: bool = False,
) -> Script[None]:
    """Open the log: check the batches after the recovery point, truncate a torn tail, and sync the rest.

    A log that cannot be opened goes offline with an error message. The directory may belong to another topic of the
    same name. It is then deleted if that topic's id is in `known` or `known` is None. Otherwise it is kept for the
    operator under a `-stray` name.

    - `synced` is an offset below which no write was torn, because this process has seen the log reach it.
    - `restored` has the byte ranges that the journal's replay has just written and synced, so that recovery need
      not do so again. The entries of this log are removed from it.
    - `is_spare` says that other replicas have all committed records. A directory that names no topic then becomes a
      stray too.
    """
    record = log.durable_ends
    if record is not None:
        synced = max(synced, record.of(log.identity).synced)
    loader = _LogLoader(log, synced, restored or {})
    try:
        yield from loader.load(known, is_spare=is_spare)
        if record is not None:  # the log may have come back shorter, or be a new one
            yield from record.lower(log.identity, log.log_end_offset, log.log_end_offset)
    except (CorruptRecord, StorageError) as error:
        log.go_offline()
        log.is_damaged = True
        log.out.note("error", "log offline", log=log.directory, reason=str(error))
        if isinstance(error, StorageError) and error.errno in DISK_FULL:
            log.wait_for_space()  # its end stays unknown, because the journal may have more of its records
        else:
            yield from loader.find_written_end()


def _is_needless(log: LogState, name: str) -> bool:
    """Return whether a file was being written, or belongs to a hash tree that was turned off."""
    return name.endswith(TEMPORARY) or (name.startswith(RECEIPTS_PREFIX) and not log.config.receipts)


class _LogLoader:
    """One recovery in progress."""

    __slots__ = (
        "_known_offset",
        "_linked_offset",
        "_modified_ms",
        "_proof",
        "_restored",
        "_sizes",
        "_synced",
        "_transactions",
        "log",
    )

    def __init__(self, log: LogState, synced: int, restored: dict[File, range]) -> None:
        self.log = log
        self._restored = restored
        self._synced = synced
        self._known_offset = 0
        """The offset from which scanned batches are applied to the producer state. The snapshot covers earlier
        ones.
        """
        self._linked_offset = 0
        """The offset from which scanned batches are applied to the transactions. Only a linked snapshot has those."""
        self._transactions: TransactionSnapshot | None = None
        self._proof: _StoredSegment | None = None
        """The segment whose link identified the topic, kept to save a second read."""
        self._modified_ms: dict[str, int] = {}
        """The modification time of each file before this recovery."""
        self._sizes: dict[str, int] = {}
        """The size of each file, once the directory is known to be this log's."""

    def load(self, known: Container[Uuid | None] | None, *, is_spare: bool) -> Script[None]:
        """Run the steps of the recovery in order. `recover` explains the arguments."""
        log = self.log
        entries = yield from entries_of(log.directory)
        if entries is None:
            return
        if not (yield from self._is_ours(entries, is_spare=is_spare)):
            yield from self._free_name(entries, known)
            return
        self._check_journal()
        yield from file_deletion.remove(
            log, [entry.name for entry in entries if _is_needless(log, entry.name)]
        )
        # Complete or undo the replacement of segments that compaction had begun. If that changes files, what was
        # read so far is outdated.
        if (yield from finish(log.directory, entries)):
            entries = (yield from entries_of(log.directory)) or []
            self._proof, self._restored = None, {}
        sizes = self._sizes = {entry.name: entry.size for entry in entries if not entry.is_dir}
        self._modified_ms = {entry.name: entry.modified_ms for entry in entries}
        start = yield from self._offset_in(LOG_START, sizes)
        yield from self._read_compaction_offsets(sizes)
        if self._synced <= (start or 0):
            self._synced = 0  # deleted records may not have been synced
        yield from self._check_start(sizes, start)
        bases = yield from self._bases(sizes, start)
        if not bases and start is None:
            yield from self._read_erasure(sizes)
            return  # an empty directory is made and synced again: it may not be durable
        log.mark_directory_created()
        if start is not None and bases[:1] != [start]:  # only the checkpoint records this start offset
            yield from file_deletion.sync_names(log)
        try:
            yield from self._read_all(bases, sizes, start or 0)
        except CorruptRecord:
            self._keep_readable(start or 0)
            raise
        if start is not None and start > log.log_end_offset:  # all deleted, or flush=os lost the tail
            states = yield from self._snapshot_of(start, sizes, None)
            yield from file_deletion.remove(log, _names(bases))
            log.clear(start, states or {})
        log.log_start_offset = max(log.log_start_offset, start or 0)
        log.mark_durable()
        log.start_checkpoint.offset = log.log_start_offset
        log.epochs.advance(log.log_start_offset)
        yield from log.removals.truncate(log.directory, log.log_end_offset, log.attempt)
        yield from self._read_erasure(sizes)
        # A feature such as receipts must know from which offset on the batches are uncompacted ("originals"). The
        # files do not say that, and NEVER stands for "unknown".
        log.mark_altered(NEVER if log.needs_originals else 0)
        if IDENTITY not in sizes and log.identity[0] != ZERO_UUID:
            yield from self._restore_identity()

    def _check_journal(self) -> None:
        """Raise StorageError if the journal still has entries for this directory."""
        log = self.log
        if log.journal is not None and log.directory in log.journal.unreplayed:
            raise StorageError(
                "recover", log.directory, ENOSPC, "no disk space for its records in the journal"
            )
        if not log.leave_journal():
            raise StorageError(
                "recover", log.directory, EBUSY, "a log that could not be deleted is in the journal"
            )

    def _read_compaction_offsets(self, sizes: dict[str, int]) -> Script[None]:
        """Load how far the cleaner has compacted the log, and how far it has removed tombstones and markers."""
        log = self.log
        cleaned_up_to = yield from self._offset_in(CLEANED_UP_TO, sizes)
        log.compaction.first_dirty_offset = -1 if cleaned_up_to is None else cleaned_up_to
        removed_up_to = yield from self._offset_in(REMOVED_UP_TO, sizes)
        log.removals.load(removed_up_to, log.compaction.first_dirty_offset)

    def _keep_readable(self, start: int) -> None:
        """Let the batches before the damage be read, although the log goes offline."""
        log = self.log
        # Reads of tiered, mirrored and erased logs depend on state that has not been loaded.
        config = log.config
        is_plain = config.tiering is None and config.erasures is None and not config.is_mirrored
        if is_plain and log.segments and start < log.log_end_offset:
            log.log_start_offset = max(log.log_start_offset, start)
            log.mark_durable()

    def find_written_end(self) -> Script[None]:
        """After a failure, set `log.written_end` if the files end with a sound batch and no later one is missing."""
        log = self.log
        header = yield from last_header(log, self._sizes)
        recorded = () if log.durable_ends is None else log.durable_ends.of(log.identity)
        if header is not None and header.last_offset + 1 >= max((self._synced, *recorded)):
            log.written_end = header.leader_epoch, header.last_offset + 1

    def _read_erasure(self, sizes: dict[str, int]) -> Script[None]:
        """Load the progress of erasure, unless the log has lost batches below it."""
        log = self.log
        if ERASED_UP_TO in sizes:
            text = yield from content(File(f"{log.directory}/{ERASED_UP_TO}"), sizes[ERASED_UP_TO])
            log.erasure.load(progress_in(text))
            # The file that `_salvage` has written may have records of erased keys, so erasure must start over.
            yield from log.erasure.truncate(log.directory, -1 if log.salvaged else log.log_end_offset)

    def _restore_identity(self) -> Script[None]:
        """Write `partition.metadata` again: a power failure can keep the first segment's name and lose this one."""
        log = self.log
        try:
            yield from replace(
                File(f"{log.directory}/{IDENTITY}"), identity_text(log.identity[0]), log.attempt()
            )
        except StorageError as error:
            log.out.note("warning", "topic id not written", log=log.directory, reason=str(error))

    def _free_name(self, entries: Sequence[Entry], known: Container[Uuid | None] | None) -> Script[None]:
        """Free the directory's name, which another topic had: delete the directory, or rename it as `recover` says."""
        log = self.log
        owner = yield from owner_of(log.directory, entries)
        if known is None or owner in known:
            yield from discard(log.directory, log.identity[0])
        else:
            aside = yield from put_aside(log.directory, owner or log.identity[0])
            log.out.note("warning", "log put aside", log=log.directory, directory=aside)

    def _is_ours(self, entries: Sequence[Entry], *, is_spare: bool) -> Script[bool]:
        """Return whether the directory belongs to this topic, by a valid link or else by `partition.metadata`.

        A link's CRC covers the topic id, so only this topic's links are valid. Records that neither accounts for
        may be of a deleted topic. They are adopted only if no other replica is known to have them, that is, unless
        `is_spare`.
        """
        log, has_links = self.log, False
        for entry in reversed(entries):
            base = base_offset_of(entry.name, CHAIN)
            if base is not None:
                stored = yield from self._read_last_link(
                    base, {entry.name: entry.size, file_name(base, SUFFIX): 0}
                )
                if stored.link is not None:
                    self._proof = stored
                    return True
                has_links = entry.size >= LINK_BYTES
                break
        is_ours = yield from belongs_to(log.directory, entries, log.identity[0])
        if is_ours is not None:
            return is_ours
        if is_spare:
            return not any(entry.size and entry.name.endswith(SUFFIX) for entry in entries)
        if has_links and log.identity[0] != ZERO_UUID:
            raise CorruptRecord(0, f"no {IDENTITY} names a topic, and the checksums are not of this one")
        return True

    def _offset_in(self, name: str, sizes: dict[str, int]) -> Script[int | None]:
        """Read the offset in a checkpoint file; None if the file is missing or malformed."""
        if name not in sizes:
            return None
        file = File(f"{self.log.directory}/{name}")
        offset = log_start_in((yield from content(file, sizes[name])))
        if offset is None:
            self.log.out.note("warning", "checkpoint ignored", file=file)
        return offset

    def _check_start(self, sizes: dict[str, int], start: int | None) -> Script[None]:
        """Raise CorruptRecord if the oldest segments are missing."""
        first = min((base for base in map(base_offset_of, sizes) if base is not None), default=0)
        if first <= (start or 0):
            return
        link = (yield from self._read_last_link(first, sizes)).link if start is None else None
        if missing := missing_before(first, link, start, sizes):
            raise CorruptRecord(0, missing)

    def _bases(self, sizes: dict[str, int], start: int | None) -> Script[list[int]]:
        """Return the base offsets in order, and remove the files whose deletion a crash interrupted."""
        parsed_bases = (base_offset_of(name) for name in sizes)
        bases = sorted(base for base in parsed_bases if base is not None)
        deleted_bases = {base for base, following in pairwise(bases) if following <= (start or 0)}
        yield from file_deletion.remove(self.log, _names(deleted_bases))
        bases = [base for base in bases if base not in deleted_bases]
        stems = {file_name(base, "") for base in bases}
        others = [name for name in sizes if name.partition(".")[0] not in stems and name != IDENTITY]
        for suffix in (*DERIVED_SUFFIXES, TXN_INDEX) if others else ():
            orphans = [name for name in others if base_offset_of(name, suffix) is not None]
            yield from file_deletion.remove(self.log, orphans)
        return bases

    # ---- segments ------------------------------------------------------------------------------------

    def _read_all(self, bases: Sequence[int], sizes: dict[str, int], start: int) -> Script[None]:
        """Load the producer state and the leader epochs, and then open the segments in order."""
        log = self.log
        stored_segments: list[_StoredSegment] = []
        for base in bases:
            stored_segments += [(yield from self._read_last_link(base, sizes))]
        self._check_sizes(stored_segments)
        try:
            yield from self._start_from(stored_segments, sizes, start)
        except (_Untrusted, StorageError) as error:
            log.out.note("warning", "log is read whole", log=log.directory, reason=str(error))
            for stored in stored_segments:
                stored.links = 0
            yield from self._start_without_link(stored_segments, sizes, start)
        log.log_start_offset = bases[0] if bases else start
        log.head.begin_recovery(log.log_start_offset)
        # Pair each segment with the next. The lengths differ if the log has no segment.
        for stored, following in zip(stored_segments, [*stored_segments[1:], None], strict=False):
            yield from self._read_one(stored, following)
        yield from self._remove_snapshots(sizes, start)

    def _read_last_link(self, base: int, sizes: dict[str, int]) -> Script[_StoredSegment]:
        """Find a segment's last valid link. The whole chain file is read only if its last links are all unusable."""
        size_bytes = sizes[file_name(base, SUFFIX)]
        if self._proof is not None and self._proof.base_offset == base:
            proof, self._proof = self._proof, None
            proof.size_bytes = size_bytes
            return proof
        has_files = any(file_name(base, suffix) in sizes for suffix in DERIVED_SUFFIXES)
        count = sizes.get(file_name(base, CHAIN), 0) // LINK_BYTES
        first = max(0, count - NEWEST_LINKS)
        while count:
            file = self.log.file(base, CHAIN)
            loaded = yield Read(file, first * LINK_BYTES, (count - first) * LINK_BYTES)
            if isinstance(loaded, Failed) and loaded.errno == EIO and self._synced:
                # The recorded end tells damage from a torn write, so the batches can be checked without the links.
                self.log.out.note(
                    "warning", "log is read whole", log=self.log.directory, reason=f"{file}: {loaded.text}"
                )
                break
            links = decode(data_of(loaded), self.log.seed, base)
            for index in range(len(links) - 1, -1, -1):
                link = links[index]
                if link is not None and not link.flags & INTERIM:
                    return _StoredSegment(
                        base, size_bytes, link, first + index + 1, has_files, links[: index + 1]
                    )
            if first == 0:
                break
            first = 0
        return _StoredSegment(base, size_bytes, None, 0, has_files)

    def _check_sizes(self, stored_segments: Sequence[_StoredSegment]) -> None:
        """Raise CorruptRecord if synced data is missing."""
        for stored in stored_segments:
            link = stored.link
            if link is not None and link.position > stored.size_bytes:
                file = self.log.file(stored.base_offset, SUFFIX)
                raise CorruptRecord(stored.size_bytes, f"{file}: {link.position} bytes were synced")
            if link is not None and stored is not stored_segments[-1] and link.position < stored.size_bytes:
                stored.links = 0  # a rolled segment that lost its last link is read completely

    def _read_one(self, stored: _StoredSegment, following: _StoredSegment | None) -> Script[None]:
        """Add one segment to the log: resume from its last link, and scan the batches after that link."""
        log = self.log
        previous = log.segments[-1] if log.segments else None
        if previous is not None and stored.base_offset != log.log_end_offset:
            raise CorruptRecord(0, f"offsets {log.log_end_offset} to {stored.base_offset} are missing")
        segment = Segment(log.directory, stored.base_offset)
        segment.modified_ms = self._modified_ms.get(file_name(stored.base_offset, SUFFIX), -1)
        self._start_chain(previous, segment, stored.link)
        log.segments.append(segment)
        is_read_whole = not stored.links
        if stored.link is not None and not is_read_whole:
            segment.resume(stored.link, stored.links)
            links = index_loader.links_of(stored.newest, stored.base_offset)
            if links is not None and len(stored.newest) == stored.links:
                segment.restore_links(links)  # saves a read in the first search
            # A rolled segment with a trusted link has all its files on disk, so nothing remains to be saved for it.
            segment.is_kept = following is not None
            log.tail.truncate(0)
            log.head.mark_appended(stored.link.end_offset)
        elif stored.has_files:
            yield from file_deletion.remove(
                log, [file_name(stored.base_offset, suffix) for suffix in DERIVED_SUFFIXES]
            )
        if is_read_whole and (index := file_name(stored.base_offset, TXN_INDEX)) in self._modified_ms:
            yield from file_deletion.remove(log, [index])  # the scan finds the aborted transactions again
        if segment.size_bytes < stored.size_bytes or is_read_whole:
            yield from self._scan(segment, stored.size_bytes, is_last=following is None)
        if stored.link is not None and is_read_whole:
            self._check_chain(segment, stored.link)
        if following is not None and not segment.is_kept:
            if stored.link is None and following.link is not None and following.link.start != segment.chain:
                # The next segment continues another chain, so take this one for a compacted copy.
                segment.flags |= REWRITTEN
            yield from recovery_point.save_now(log, segment, log.log_end_offset, is_end=True)

    def _start_chain(self, previous: Segment | None, segment: Segment, link: ChainLink | None) -> None:
        """Start a segment's chain at the end of the previous one, and check its link against that."""
        if link is not None:
            segment.start = link.start
            segment.flags = link.flags
            if previous is not None and link.start != previous.chain and not _is_broken_chain(previous, link):
                raise CorruptRecord(0, f"{segment.file} does not continue {previous.file}")
        elif previous is not None:
            segment.start = previous.chain
        else:
            segment.start = self.log.seed
            segment.flags = BEGINS_ANEW if segment.base_offset else 0
        segment.set_chain(segment.start)

    def _check_chain(self, segment: Segment, link: ChainLink) -> None:
        """Compare a completely read segment with its last link."""
        if segment.size_bytes == link.position and segment.chain != link.chain:
            raise CorruptRecord(0, f"{segment.file} holds other batches than were written")

    def _scan(self, segment: Segment, size_bytes: int, *, is_last: bool) -> Script[None]:
        """Check the unread batches of a segment. A torn tail of the last segment is cut off; other damage raises."""
        log = self.log
        next_offset = max(segment.base_offset, log.log_end_offset)
        restored = self._restored.pop(segment.file, range(0))
        # The scan writes the last segment's batches back before the sync (see `segment_scan.py`), unless the
        # journal's replay has just written and synced all of them.
        is_durable = segment.size_bytes in restored and size_bytes - 1 in restored
        corruption = yield from scan(
            segment, size_bytes, next_offset, self._take, again=is_last and not is_durable
        )
        may_be_torn = is_last and log.log_end_offset >= self._synced
        if corruption is not None and (not may_be_torn or corruption.reason == OLD_FORMAT):
            raise CorruptRecord(corruption.position, f"{segment.file}: {corruption.reason}")
        if corruption is not None:
            fields = {"file": segment.file, "position": corruption.position, "reason": corruption.reason}
            log.out.note("warning", "torn tail cut off", log_end_offset=log.log_end_offset, **fields)
            yield from self._salvage(segment, size_bytes)
        if is_last and is_durable and corruption is None:
            yield from make_name_durable(segment, log.directory)
        elif is_last:
            yield from make_durable(segment, log.directory, cut=corruption is not None)

    def _salvage(self, segment: Segment, size_bytes: int) -> Script[None]:
        """Keep the sound batches of a tail that is about to be cut off.

        A crash can leave them, because a disk writes in any order. But the damage may also have hit batches that
        were synced too recently to be on record.
        """
        log = self.log
        length = min(size_bytes - segment.size_bytes, SALVAGE_BYTES_MAX)
        tail = memoryview(data_of((yield Read(segment.file, segment.size_bytes, length))))
        sound = sound_batches(tail, log.log_end_offset, segment.base_offset + RELATIVE_OFFSET_MAX)
        batches = [(tail[position : position + header.size_bytes], header) for position, header in sound]
        if not batches:
            return
        _, first_header = batches[0]
        _, last_header = batches[-1]
        first, end = first_header.base_offset, last_header.last_offset + 1
        log.salvaged = first, end
        try:
            kept_in: str = yield from cut_files.keep_batches(log, batches)
        except StorageError as error:
            kept_in = f"no file: {error}"
        log.out.note(
            "error", "log cut behind damage", log=log.directory, first=first, end=end, kept_in=kept_in
        )

    def _take(self, segment: Segment, header: Header, batch: memoryview) -> None:
        """Apply one scanned batch to the segment's indexes, the leader epochs, the producers and the transactions."""
        log = self.log
        if segment.is_link_due():
            segment.link(log.log_end_offset)
        position = segment.add_stored(header, batch, log.config.index_interval_bytes)
        if header.base_offset > log.log_end_offset:
            log.tail.truncate(0)  # compaction has left a gap: an offset in it is in the batch after
        log.tail.add(header.base_offset, position)
        log.removals.appended(header, log.log_end_offset)
        log.epochs.begin(header.leader_epoch, header.base_offset)
        if header.base_offset >= self._known_offset:
            # Producer expiration counts from the append, and record timestamps may be far older than that.
            log.producers.update_written(
                header, header.base_offset, max(header.max_timestamp, segment.modified_ms)
            )
        if header.is_transactional and header.base_offset >= self._linked_offset:
            transactions = log.track_transactions()
            transactions.update(batch, header, header.base_offset)
            log.producers.is_changed = True
            if len(transactions.ended) > ENDED_MAX:
                # Treat the oldest marker as committed, and forget it.
                second_marker_offset, _, _ = transactions.ended[1]
                transactions.settle(second_marker_offset)
        log.head.mark_appended(header.last_offset + 1)

    # ---- producer state and leader epochs ------------------------------------------------------------

    def _start_from(
        self, stored_segments: Sequence[_StoredSegment], sizes: dict[str, int], start: int
    ) -> Script[None]:
        """Load the producer state and leader epochs at the last link. Raises _Untrusted."""
        log = self.log
        link = None
        for stored in reversed(stored_segments):
            if stored.links and stored.link is not None:
                if stored.link.snapshot_offset != UNKNOWN:
                    link = stored.link
                    break
                stored.links = 0  # its link names no producer state, so its batches must be read
        if link is None:
            yield from self._start_without_link(stored_segments, sizes, start)
            return
        self._known_offset = self._linked_offset = link.end_offset
        if link.snapshot_offset != NO_PRODUCERS:
            states = yield from self._snapshot_of(link.snapshot_offset, sizes, link.snapshot_crc)
            if states is None:
                raise _Untrusted(f"{log.file(link.snapshot_offset, SNAPSHOT)} is not what it was")
            log.producers.load(states)
            log.points.snapshot = (link.snapshot_offset, link.snapshot_crc)
        has_open = self._transactions is not None and bool(self._transactions.open)
        is_compacted = log.config.cleanup_compact or log.compaction.first_dirty_offset > link.end_offset
        if has_open and is_compacted and link is not stored_segments[-1].link:
            raise _Untrusted("compaction may have removed the marker of a transaction in the last snapshot")
        bases = [stored.base_offset for stored in stored_segments]
        if not (yield from transaction_files.restore(log, self._transactions, bases, sizes)):
            raise _Untrusted(f"an index of aborted transactions in {log.directory} is not what it was")
        yield from self._read_epochs(link, sizes, max(start, stored_segments[0].base_offset))

    def _start_without_link(
        self, stored_segments: Sequence[_StoredSegment], sizes: dict[str, int], start: int
    ) -> Script[None]:
        """Load the producer state before the first batch, as far as a snapshot has it."""
        log = self.log
        self._known_offset = self._linked_offset = 0
        log.transactions = None
        log.points.snapshot = (NO_PRODUCERS, 0)
        log.epochs.truncate(0)
        first = stored_segments[0].base_offset if stored_segments else start
        states = None
        if start > first:  # the records below it are deleted
            states = yield from self._snapshot_of(start, sizes, None)
        if states is not None:
            self._known_offset = start
        else:
            states = yield from self._snapshot_of(first, sizes, None)
        log.producers.load(states or {})
        # The snapshot may cover later batches too. The scan applies those that were not truncated since.
        log.producers.load(log.producers.durable(self._known_offset or first))
        log.producers.is_changed = bool(states)

    def _snapshot_of(
        self, offset: int, sizes: dict[str, int], crc: int | None
    ) -> Script[dict[int, ProducerStateEntry] | None]:
        """Read the producer snapshot at an offset; None if it is missing or corrupt, or differs from a given `crc`.

        The snapshot's transactions are loaded only if `crc` matches, because only a link vouches for them.
        """
        name = file_name(offset, SNAPSHOT)
        if name not in sizes:
            return None
        data = yield from content(self.log.file(offset, SNAPSHOT), sizes[name])
        states = states_in(data)
        if states is not None and crc == crc_of(data):
            self._transactions = transactions_in(data)
        return states if states is not None and crc in (None, crc_of(data)) else None

    def _read_epochs(self, link: ChainLink, sizes: dict[str, int], start: int) -> Script[None]:
        """Load the leader epochs up to a link.

        Raises _Untrusted if the checkpoint is needed and does not match the link.
        """
        log = self.log
        entries = None
        if EPOCHS in sizes:
            entries = epochs_in((yield from content(File(f"{log.directory}/{EPOCHS}"), sizes[EPOCHS])))
        if entries is not None:
            log.points.saved_epochs = tuple(entries)
            log.epochs.entries = list(entries)
            log.epochs.truncate(link.end_offset)
        if link.epoch_start <= start:  # one epoch covers the whole log
            log.epochs.entries = [(link.epoch, link.epoch_start)] if link.epoch >= 0 else []
        elif log.epochs.entries[-1:] != [(link.epoch, link.epoch_start)]:
            raise _Untrusted(f"{log.directory}/{EPOCHS} is not what it was")

    def _remove_snapshots(self, sizes: dict[str, int], start: int) -> Script[None]:
        """Remove the producer snapshots that no segment, link or checkpoint refers to."""
        log = self.log
        named = {segment.base_offset for segment in log.segments} | {log.points.snapshot[0], start}
        offsets = ((name, base_offset_of(name, SNAPSHOT)) for name in sizes)
        yield from file_deletion.remove(
            log, [name for name, offset in offsets if offset is not None and offset not in named]
        )


def _is_broken_chain(former: Segment, link: ChainLink) -> bool:
    """Return whether the flags allow a segment not to continue the previous one."""
    return bool(former.flags & REWRITTEN or link.flags & BEGINS_ANEW)


def _names(bases: Iterable[int]) -> list[str]:
    """Return the names of the files of the segments with these base offsets."""
    return [file_name(base, suffix) for base in bases for suffix in (SUFFIX, *DERIVED_SUFFIXES)]
