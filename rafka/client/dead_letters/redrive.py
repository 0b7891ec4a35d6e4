"""Appends the failed records of dead letters to their partitions again, each exactly once.

Every batch gets a producer id of its own, which is stored with the progress before the batch is sent. Whoever finds
such a pending batch sends it again with that id, and the partition's leader drops the batch if it is a repeat.

A transaction would not do: share groups and most consumers read uncommitted records by default, so they would get the
records of an interrupted attempt as well.

A *letter* is a record in a dead-letter topic, the *queue*. Its `queue` is its own partition, and its `origin` is
where the failed record was. The *progress* in each partition of the queue is stored as a committed offset with
metadata:

    position   all letters before this offset were sent or dismissed, except the skipped ones
    skipped    the offsets before the position whose letters could not be sent, and still wait
    singles    the offsets of later letters that were sent
    pending    the batch that is being sent; `passing` and `passing_each` clear it
    room       how many more offsets fit into the metadata
"""

from collections.abc import Hashable, Mapping, Sequence
from contextlib import suppress
from hashlib import blake2b
from math import inf
from typing import Final, NamedTuple

from rafka.client.batches.produce import TOO_LARGE, new_identity
from rafka.client.batches.writer import BatchWriter
from rafka.client.dead_letters.letters import DeadLetter, LetterContent, record_bytes
from rafka.client.dead_letters.progress import PendingBatch, ProgressWriter, RedriveProgress, read_progress
from rafka.client.dead_letters.reader import read_letters, visit_letters
from rafka.client.dead_letters.sources import SourceRecords, redrive_refusal
from rafka.client.dead_letters.targets import RedriveTargets
from rafka.client.dead_letters.trimming import trim_queue
from rafka.client.errors import MAYBE_WRITTEN, BrokerError, ClientError, NotAuthorized
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.reports.topic_scan import offset_ranges
from rafka.client.script import Steps
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.record.builder import Record
from rafka.core.record.compression import GZIP, NONE, Codecs

STEP_BYTES: Final = 512 << 10
"""A step takes no further letters once their records have this size."""
PRODUCE_TIMEOUT_MS: Final = 10_000
RESUMABLE_MS: Final = 23 * 3_600_000
"""How long a pending batch can be repeated safely. By default, brokers forget a producer id after a day."""
LOOK_BACK_OFFSETS: Final = 10_000
"""How far before a partition's position the redriven letters are searched for further letters of one record."""
APPEND_ATTEMPTS: Final = 100
"""How often a batch is checked again because its compacted partition has grown since the last check."""
_REPEATED: Final = (ErrorCode.DUPLICATE_SEQUENCE_NUMBER, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)
"""The partition has the producer's batch already. The second code means that the repeat has fewer records."""
_BAD_RECORD: Final = (*TOO_LARGE, ErrorCode.INVALID_RECORD)

LetterId = tuple[int, int]
"""A letter's partition and offset in its queue."""


class _Restored(NamedTuple):
    """A letter with its failed record, and the partition that the record goes to."""

    letter: DeadLetter
    record: Record
    target: TopicPartition
    checked_end: int = -1
    """In a compacted topic, the offset before which the record's key is known to have no later change."""


class Redrive:
    """One redrive of a queue. Call `send_next` until it returns False, or `send_one`, or `dismiss`; then `finish`.

    Each of these scripts may be repeated after an error.
    """

    def __init__(self, queue: str, codecs: Codecs) -> None:
        self.sent: dict[LetterId, int | None] = {}
        """The new offset of each letter's record, if the broker has reported it."""
        self.skipped: dict[LetterId, str] = {}
        """The reason for each skipped letter, as a phrase that follows "the letter"."""
        self.unrecorded = ""
        """Why `send_one` could not store that it has sent its letter, if it could not."""
        self._lacking_headers: set[LetterId] = set()
        self._topology = Topology()
        self._queue = queue
        self._codecs = codecs
        self._sources = SourceRecords(self._topology, codecs)
        self._targets = RedriveTargets(codecs)
        self._writer: ProgressWriter | None = None
        self._must_load = True
        """Whether the stored progress may differ from `_progress`: at first, and after an error."""
        self._now_ms = 0
        self._logs: dict[TopicPartition, range] = {}
        self._progress: dict[TopicPartition, RedriveProgress] = {}
        self._visited_ends: dict[TopicPartition, int] = {}
        """In each partition, the offset up to which this redrive has tried the letters."""
        self._repeats: set[LetterId] = set()
        """The skipped letters that need not wait, because another letter stands for their record."""
        self._redriven: dict[Hashable, float] = {}
        """For each record that was redriven, the timestamp of its letter; infinity if this redrive has sent it."""

    @property
    def sent_without_headers(self) -> list[LetterId]:
        """The sent letters whose records' headers are lost, since a share group does not copy them."""
        return sorted(self._lacking_headers & self.sent.keys())

    def send_next(self, topology: Topology, ends: Mapping[int, int], now_ms: int) -> Steps[bool]:
        """Redrive some of the letters before each partition's offset in `ends`. Return False if none was left."""
        yield from self._begin_step(topology, now_ms)
        for partition, log in self._logs.items():
            start = max(log.start, self._visited_ends.get(partition, 0))
            end = min(ends.get(partition.partition, 0), log.stop)
            for span in self._progress[partition].spans(range(start, end)):
                letters, position = yield from read_letters(self._topology, partition, span, self._codecs)
                if letters:
                    yield from self._send_first(letters, range(start, position))
                    self._must_load = False
                    return True
        self._must_load = False
        return False

    def send_one(self, topology: Topology, letter: DeadLetter, now_ms: int, *, again: bool) -> Steps[None]:
        """Redrive one letter. With `again`, send its record even if a redrive has dealt with it before."""
        partition = letter.queue
        try:
            yield from self._begin_step(topology, now_ms)
        except NotAuthorized as error:
            if error.code != ErrorCode.GROUP_AUTHORIZATION_FAILED:
                raise
            self.unrecorded = str(error)
        if letter.id in self.sent:
            return
        progress = self._progress.setdefault(partition, RedriveProgress())
        if progress.has_passed(letter.offset) and not again:
            self.skipped.setdefault(letter.id, "was redriven or dismissed before")
            return
        if progress.room <= 0:
            self.unrecorded = "too many letters of this partition were skipped, or redriven singly"
        self._progress[partition] = progress.passing(range(self._logs[partition].start))
        restored = yield from self._restore(letter, self._targets)
        if restored is None:
            return
        if again or not (yield from self._skip_if_repeat(letter)):
            yield from self._send([restored])
        else:
            yield from self._store(partition, self._progress[partition].passing_each([letter.offset]))

    def dismiss(self, topology: Topology, ranges: Mapping[TopicPartition, range], now_ms: int) -> Steps[None]:
        """Pass letters without sending their records. A range is one letter, or begins at the first waiting one."""
        yield from self._begin_step(topology, now_ms)
        for partition, offsets in ranges.items():
            if not offsets or partition not in self._logs:
                continue
            log = self._logs[partition]
            progress = self._progress[partition].passing(range(log.start))
            if len(offsets) > 1 or offsets.start == progress.first_waiting():
                progress = progress.passing(range(min(offsets.stop, log.stop)))
            elif progress.room > 0:
                progress = progress.passing_each(offsets)
            else:
                raise ClientError(
                    f"too many letters of {partition} were skipped, or redriven or dismissed singly, and no more "
                    "can be noted: deal with the oldest letter first, or with all"
                )
            yield from self._store(partition, progress.passing(range(progress.first_waiting())))
        self._must_load = False

    def finish(self) -> Steps[None]:
        """Delete the old letters that no longer wait, and leave the queue's group, so that it can be reset at once."""
        if self._writer is None:
            return
        if not self.unrecorded:
            starts = {partition: progress.first_waiting() for partition, progress in self._progress.items()}
            with suppress(ClientError):  # the user may lack Delete, and the letters only take up space
                yield from trim_queue(self._topology, self._queue, starts, self._codecs, self._now_ms)
        with suppress(ClientError):
            yield from self._writer.leave()

    # ---- resuming ------------------------------------------------------------------------------------

    def _begin_step(self, topology: Topology, now_ms: int) -> Steps[None]:
        """Load the progress and complete the pending batches, unless the previous step has succeeded."""
        self._topology = topology
        self._now_ms = now_ms
        self._sources = SourceRecords(self._topology, self._codecs)
        self._targets.begin_step()
        must_load = self._must_load
        self._must_load = True
        self._logs = yield from offset_ranges(self._topology, self._queue)
        if not must_load and self._logs.keys() == self._progress.keys():
            return
        if not self.unrecorded:
            # After an error, this also fences our own commits that are still on their way.
            self._writer = yield from ProgressWriter.take_over(self._topology, self._queue)
            self._progress = yield from read_progress(self._topology, list(self._logs))
        for partition, progress in list(self._progress.items()):
            if progress.pending is not None:
                yield from self._resume(partition, progress.pending)
            yield from self._recall_redriven(partition)

    def _resume(self, partition: TopicPartition, pending: PendingBatch) -> Steps[None]:
        """Send the pending batch of an interrupted attempt again, under the same producer id."""
        letters: list[DeadLetter] = []
        offsets = range(max(pending.offsets[0], self._logs[partition].start), pending.offsets[-1] + 1)
        yield from visit_letters(self._topology, partition, offsets, self._codecs, letters.append)
        batch = []
        targets = RedriveTargets(self._codecs, pending.producer_id)
        for letter in letters:
            if letter.offset not in pending.offsets:
                continue
            if self._now_ms - pending.started_ms > RESUMABLE_MS:
                self.skipped[letter.id] = (
                    "may have been sent by a redrive that was interrupted too long ago to tell: "
                    "dismiss it if its record is in the topic, since the next redrive will send it"
                )
            elif restored := (yield from self._restore(letter, targets)):
                batch.append(restored)
        if batch:
            yield from self._complete(batch, pending, is_first_attempt=False)
        else:
            yield from self._store(partition, self._progress[partition]._replace(pending=None))

    def _recall_redriven(self, partition: TopicPartition) -> Steps[None]:
        """Read the recently passed letters into `_redriven`, so that further letters of their records are skipped."""
        progress = self._progress[partition]

        def recall(letter: DeadLetter) -> None:
            if letter.origin is not None and progress.has_passed(letter.offset):
                identity = _record_identity(letter)
                self._redriven[identity] = max(letter.timestamp, self._redriven.get(identity, 0))

        start = max(self._logs[partition].start, progress.position - LOOK_BACK_OFFSETS)
        yield from visit_letters(
            self._topology, partition, range(start, progress.position), self._codecs, recall
        )
        for offset in sorted(progress.singles):
            yield from visit_letters(
                self._topology, partition, range(offset, offset + 1), self._codecs, recall
            )

    # ---- choosing the records ------------------------------------------------------------------------

    def _send_first(self, letters: Sequence[DeadLetter], offsets: range) -> Steps[None]:
        """Redrive as many of a partition's next letters as fit into one step. No other letter waits in `offsets`."""
        partition = letters[0].queue
        progress = self._progress[partition].passing(range(self._logs[partition].start))
        if progress.room <= 0 and progress.skipped:
            raise ClientError(
                f"too many letters of {partition} were skipped to note more: read them with `rafka dead-letters show`, "
                f"run `rafka dead-letters dismiss {self._queue} --skipped`, and repeat the redrive"
            )
        if letters[0].offset > progress.position:  # this keeps the distances in the metadata short
            progress = progress.passing(range(progress.position, letters[0].offset))
        self._progress[partition] = progress
        count_max = max(progress.room, 1)
        chosen: dict[Hashable, _Restored] = {}
        size_bytes = 0
        for count, letter in enumerate(letters):
            if count == count_max or size_bytes >= STEP_BYTES:
                letters, offsets = letters[:count], range(offsets.start, letter.offset)
                break
            if progress.has_passed(letter.offset):
                continue
            if not (restored := (yield from self._restore(letter, self._targets))):
                continue
            identity = _record_identity(letter)
            if identity in chosen:
                self.skipped[letter.id] = "stands for the same record as an earlier letter"
                self._repeats.add(letter.id)
            elif not (yield from self._skip_if_repeat(letter)):
                chosen[identity] = restored
                size_bytes += record_bytes(restored.record)
        for batch in grouped((restored.target, restored) for restored in chosen.values()).values():
            yield from self._send(batch)
        progress = self._progress[partition]
        # A skipped letter's span reaches to the next letter, so that spans merge across transaction markers.
        stops = [*(letter.offset for letter in letters[1:]), offsets.stop]
        skipped = [
            range(letter.offset, stop)
            for letter, stop in zip(letters, stops, strict=True)
            if not progress.has_passed(letter.offset) and letter.id not in self._repeats
        ]
        yield from self._store(partition, progress.passing(offsets, skipped))
        self._visited_ends[partition] = offsets.stop

    def _restore(self, letter: DeadLetter, targets: RedriveTargets) -> Steps[_Restored | None]:
        """Return a letter with its record, or else note why the letter is skipped."""
        if letter.id in self.skipped:
            return None
        record = redrive_refusal(letter) or (yield from self._sources.failed_record(letter))
        if isinstance(record, str):
            self.skipped[letter.id] = record
            return None
        if letter.id in self._sources.lacking_headers:
            self._lacking_headers.add(letter.id)
        assert letter.origin is not None
        return (yield from self._checked(_Restored(letter, record, letter.origin.topic_partition), targets))

    def _checked(self, restored: _Restored, targets: RedriveTargets) -> Steps[_Restored | None]:
        """Return a record that may be appended to its topic as it is now, or else note why its letter is skipped."""
        letter = restored.letter
        assert letter.origin is not None
        if reason := (yield from targets.refusal(self._topology, letter.origin, restored.record.key)):
            self.skipped[letter.id] = reason
            return None
        return restored._replace(checked_end=targets.checked_end(restored.target))

    def _skip_if_repeat(self, letter: DeadLetter) -> Steps[bool]:
        """Skip a letter if another letter of its record was redriven, and return whether that is so."""
        assert letter.origin is not None
        earlier_ms = self._redriven.get(_record_identity(letter))
        if earlier_ms is None:
            return False
        # If the record is newer than the other letter, the topic was created again and that letter meant another
        # record.
        with suppress(NotAuthorized):
            original = yield from self._sources.record_at(letter.origin)
            if original is not None and (original.timestamp or 0) > earlier_ms:
                return False
        self.skipped[letter.id] = "stands for the same record as a letter that was redriven"
        self._repeats.add(letter.id)
        return True

    # ---- sending -------------------------------------------------------------------------------------

    def _send(self, batch: Sequence[_Restored]) -> Steps[None]:
        """Append records whose letters are in one partition, and which go to one partition."""
        partition = batch[0].letter.queue
        producer_id, _ = yield from new_identity()
        pending = PendingBatch(producer_id, self._now_ms, tuple(restored.letter.offset for restored in batch))
        yield from self._store(partition, self._progress[partition]._replace(pending=pending))
        yield from self._complete(batch, pending, is_first_attempt=True)

    def _complete(
        self, batch: Sequence[_Restored], pending: PendingBatch, *, is_first_attempt: bool
    ) -> Steps[None]:
        """Append a pending batch, and store the outcome."""
        partition = batch[0].letter.queue
        try:
            batch, base_offset = yield from self._append_unchanged(batch, pending.producer_id)
        except BrokerError as error:
            is_bad_record = error.code in _BAD_RECORD
            was_never_written = is_first_attempt and error.code not in MAYBE_WRITTEN
            if is_bad_record or was_never_written:
                yield from self._store(partition, self._progress[partition]._replace(pending=None))
            if not is_bad_record:
                raise
            if len(batch) == 1:
                self.skipped[batch[0].letter.id] = f"has a record that is refused by {str(error).rstrip('.')}"
            else:
                yield from self._send(batch[: len(batch) // 2])
                yield from self._send(batch[len(batch) // 2 :])
            return
        for index, (letter, *_) in enumerate(batch):
            self.sent[letter.id] = None if base_offset is None else base_offset + index
            self._redriven[_record_identity(letter)] = inf
        sent_offsets = [restored.letter.offset for restored in batch]
        yield from self._store(partition, self._progress[partition].passing_each(sent_offsets))

    def _append_unchanged(
        self, batch: Sequence[_Restored], producer_id: int
    ) -> Steps[tuple[Sequence[_Restored], int | None]]:
        """Append the records whose keys nobody changes meanwhile. Return those, and the result of `_append`."""
        for _ in range(APPEND_ATTEMPTS):
            try:
                return batch, (yield from self._append(batch, producer_id)) if batch else None
            except BrokerError as error:
                if error.code != ErrorCode.OFFSET_OUT_OF_RANGE:
                    raise
            self._targets.begin_step()
            unchanged = []
            for restored in batch:
                checked = yield from self._checked(restored, self._targets)
                if checked is not None:
                    unchanged.append(checked)
            batch = unchanged
        for restored in batch:
            self.skipped[restored.letter.id] = (
                f"could undo a change of its key, because {restored.target} is written without a pause: "
                "repeat the redrive while its writers are stopped"
            )
        return [], None

    def _append(self, batch: Sequence[_Restored], producer_id: int) -> Steps[int | None]:
        """Send a producer's only batch. Return its offset, or None for a repeat whose offset is unknown."""
        target = batch[0].target
        records = [restored.record for restored in batch]
        # A large record may have fitted into its topic only because it was compressed.
        codec = GZIP if max(map(record_bytes, records)) > STEP_BYTES else NONE
        writer = BatchWriter((producer_id, 0), codec, self._codecs)
        encoded = writer.build(target, records, self._now_ms)
        end = min((restored.checked_end for restored in batch if restored.checked_end >= 0), default=-1)
        outcomes = yield from writer.send(
            self._topology, {target: encoded}, PRODUCE_TIMEOUT_MS, expected_offset=end
        )
        outcome = outcomes[target]
        if isinstance(outcome, BrokerError) and outcome.code in _REPEATED:
            return None
        if isinstance(outcome, ClientError):
            raise outcome
        return outcome

    def _store(self, partition: TopicPartition, progress: RedriveProgress) -> Steps[None]:
        if not self.unrecorded:
            assert self._writer is not None
            yield from self._writer.store(self._topology, partition, progress)
        self._progress[partition] = progress


def _record_identity(letter: DeadLetter) -> Hashable:
    """Return a key that the letters of one record share.

    A record has several letters if several groups give it up, or if its program repeats a letter after a crash.
    """
    assert letter.origin is not None
    # An application that writes its own letters may put different parts of one record into them.
    content = (letter.key, letter.value) if letter.content is LetterContent.COPY else None
    digest = blake2b(repr(content).encode(), digest_size=16).digest()
    return letter.convention, letter.origin.topic_partition, letter.origin.offset, digest
