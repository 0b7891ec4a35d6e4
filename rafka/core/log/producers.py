"""Producer state: each batch of an idempotent producer is stored once and in order, by id, epoch and sequence.

A sequence counts records, wraps from 2^31 - 1 to 0, and starts at 0 in each epoch. The log remembers a producer's
last five batches and answers a retry of one with its offset. An unknown producer (expired, or never seen) may start
at any sequence. An entry is immutable (`producer_table.py`), so a rollback puts the previous entry back.

If a batch is refused for lack of space or replicas, the next batch must not overtake it when the problem ends. For a
known producer the sequence check ensures that. For an unknown producer the log remembers the earliest refused or lost
sequence and accepts no later one first. That is kept in memory only, on leaders and followers alike.

The batches in flight behind a refused one get its retriable error, and not OUT_OF_ORDER_SEQUENCE_NUMBER. After that
code librdkafka raises its epoch and renumbers the unacknowledged batches of all partitions, so that any of them that
was stored after all is stored again. A producer that never resends the refused batch gets the code at its next retry.

A leader may not have seen the refusal: the previous leader gave it, or this broker had no log for the partition yet.
librdkafka can even send the next batch to a new leader before it has queued the refused one again. So a batch behind a
gap first gets a retriable error (`refuse_if_early`). So does a batch of an unknown producer whose sequence is not 0,
because librdkafka takes a batch's success as proof that all earlier batches are stored, and never resends them.
`node/datapath/early_batches.py` limits this to the cases in which a refusal can have been missed.

A producer's entry consists of its epoch, its remembered batches (oldest first) and the time of its last append.
Each batch is a first sequence, a last sequence and a base offset. In memory an entry is packed into bytes: HEAD has
the epoch and the time, and one BATCH follows for each batch, newest first.

Sources: KIP-98; Kafka's `ProducerStateManager`, which accepts the second batch; KIP-890, with which Kafka also
remembers the lowest sequence, but only for transactions.
"""

from collections.abc import Iterable
from typing import cast

from rafka.core.errors import ErrorCode
from rafka.core.log.producer_table import (
    BATCH,
    BATCHES_KEPT,
    HEAD,
    HEAD_AND_BATCH,
    BatchMetadata,
    ProducerStateEntry,
    ProducerTable,
    packed,
    unpacked,
)
from rafka.core.record.batch import Header
from rafka.core.record.validate import BatchRejection
from rafka.core.shape import value
from rafka.speedups import hot

SEQUENCES = 1 << 31
"""The number of different sequences, at which they wrap."""
GAP_GRACE_MS = 500
"""How long a known producer has to fill a gap. One retry is too few: a client thread can stall past its backoff."""


@value
class Duplicate:
    """The answer of `check` to a retry: a batch with the same epoch and sequences is in the log at `base_offset`."""

    base_offset: int


@value
class _Refusal:
    """The retriable refusal of a producer's latest batch."""

    next_batch: tuple[int, int] | None
    """The epoch and the first sequence of the batch behind the refused one; None if they are unknown."""
    rejection: BatchRejection
    wall_ms: int
    """The time of the refusal. If the cause is a gap, the time at which the gap was first seen."""


MAY_OVERTAKE = BatchRejection(
    ErrorCode.NOT_ENOUGH_REPLICAS, "the partition lacks the producer's earlier batches"
)
"""The refusal of a batch whose predecessors may still arrive. Clients pause before they retry this code."""
_NO_BATCH = BATCH.pack(-1, -1, -1)
"""Appended to a packed entry, so that an entry without batches reads as having the last sequence -1."""
_NOT_WRITTEN = BatchRejection(ErrorCode.KAFKA_STORAGE_ERROR, "an earlier batch could not be written")
_NONE_AWAITED: dict[int, tuple[int, int, int]] = {}
"""The empty dict that all partitions share until they await a batch. It is never changed."""


@hot
class Producers:
    """The state of the idempotent producers of one partition."""

    __slots__ = ("_awaited", "_refusals", "_states", "_undo", "is_changed")

    def __init__(self) -> None:
        self.is_changed = False
        """Whether the state has changed since the newest snapshot."""
        self._states: dict[int, bytes] = {}
        self._undo: list[tuple[int, int, bytes | None]] = []
        """For each batch that is not written yet: its base offset, its producer id and that producer's previous
        entry.
        """
        self._awaited = _NONE_AWAITED
        """By id of an unknown producer, the batch that must come next because it was refused or lost: its epoch,
        its first sequence, and a wall-clock time in ms for expiry.
        """
        self._refusals: dict[int, _Refusal] | None = None
        """By producer id; None until there is one."""

    def __len__(self) -> int:
        return len(self._states)

    @hot
    def check(self, header: Header) -> ErrorCode | Duplicate | None:
        """Return None if a batch may be appended, or else the reason. The state does not change."""
        state = self._states.get(header.producer_id)
        if state is not None and len(state) > HEAD.size:
            epoch, _wall_ms, _first_sequence, last_sequence, _base_offset = HEAD_AND_BATCH.unpack_from(state)
            if header.producer_epoch == epoch and header.base_sequence == last_sequence + 1:
                return None  # the usual case: the next sequence
        return None if header.is_control else self._check_unusual(header)  # markers have no sequence

    @hot
    def knows(self, producer: int) -> bool:
        """Return whether the log has state for a producer."""
        return producer in self._states

    def entry(self, producer: int) -> ProducerStateEntry | None:
        """Return a producer's state; None if the producer is unknown."""
        state = self._states.get(producer)
        return None if state is None else unpacked(state)

    def _check_unusual(self, header: Header) -> ErrorCode | Duplicate | None:
        """Check a batch of records that does not simply continue its producer's last one."""
        state = self.entry(header.producer_id)
        if state is None:
            awaited = self._awaited.get(header.producer_id)
            if awaited is None:
                return None
            awaited_epoch, awaited_sequence, _ = awaited
            is_same_epoch = awaited_epoch == header.producer_epoch
            is_early = is_same_epoch and _follows(header.base_sequence, awaited_sequence)
            return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER if is_early else None
        epoch, batches, _ = state
        first_sequence = header.base_sequence
        if header.producer_epoch < epoch:
            return ErrorCode.INVALID_PRODUCER_EPOCH
        if header.producer_epoch > epoch:
            return None if first_sequence == 0 else ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
        # Sequences begin at 0 after they have wrapped, and after a marker that began the epoch.
        if first_sequence == 0 and (not batches or batches[-1][1] == SEQUENCES - 1):
            return None
        last_sequence = (first_sequence + header.last_offset_delta) % SEQUENCES
        for stored_first, stored_last, base_offset in batches:
            if stored_first == first_sequence and stored_last == last_sequence:
                return Duplicate(base_offset)
        return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER

    def refused(self, header: Header, wall_ms: int) -> None:
        """Record a batch that was refused before `check`, so that an unknown producer's next cannot overtake it."""
        producer = header.producer_id
        # 0x20 is the attribute of a control batch.
        if producer >= 0 and producer not in self._states and not header.attributes & 0x20:
            self._await(producer, header.producer_epoch, header.base_sequence, wall_ms)

    def refuse_for_now(self, header: Header, rejection: BatchRejection, wall_ms: int) -> BatchRejection:
        """Like `refused`, for a rejection after which the producer retries. Returns the rejection."""
        self.refused(header, wall_ms)
        if header.producer_id >= 0:
            next_sequence = (header.base_sequence + header.last_offset_delta + 1) % SEQUENCES
            since_ms = self._gap_seen_ms(header, wall_ms) if rejection == MAY_OVERTAKE else wall_ms
            self._refusals = self._refusals or {}
            self._refusals[header.producer_id] = _Refusal(
                (header.producer_epoch, next_sequence), rejection, since_ms
            )
        return rejection

    def refuse_like_previous(self, header: Header, wall_ms: int) -> BatchRejection | None:
        """Refuse an out-of-order batch for now if the batch before it has just been; otherwise return None."""
        previous = self._refusals.get(header.producer_id) if self._refusals else None
        this_batch = header.producer_epoch, header.base_sequence
        if previous is None or previous.next_batch not in (None, this_batch):
            return None
        return self.refuse_for_now(header, previous.rejection, wall_ms)

    def refuse_if_early(self, header: Header, wall_ms: int) -> BatchRejection | None:
        """Refuse a batch for now if earlier batches are missing, and the producer has had no chance to send them."""
        batches = self.batches_of(header.producer_id, header.producer_epoch)
        is_early = _follows(header.base_sequence, batches[-1][1] + 1) if batches else header.base_sequence > 0
        if self.knows(header.producer_id):
            has_had_chance = abs(wall_ms - self._gap_seen_ms(header, wall_ms)) >= GAP_GRACE_MS
        else:
            # An expired producer has no earlier batch to send, and may be set to retry only once.
            awaited = self._awaited.get(header.producer_id)
            has_had_chance = awaited is not None and awaited[0] >= header.producer_epoch
        return self.refuse_for_now(header, MAY_OVERTAKE, wall_ms) if is_early and not has_had_chance else None

    def _gap_seen_ms(self, header: Header, wall_ms: int) -> int:
        """Return when the producer's current gap was first refused in this batch's epoch; `wall_ms` for a new gap."""
        previous = self._refusals.get(header.producer_id) if self._refusals else None
        if previous is None or previous.rejection != MAY_OVERTAKE or previous.next_batch is None:
            return wall_ms
        return previous.wall_ms if previous.next_batch[0] == header.producer_epoch else wall_ms

    def reopened(self, wall_ms: int) -> None:
        """Assume that every producer had a batch refused while the log was offline."""
        self._refusals = dict.fromkeys(self._states, _Refusal(None, _NOT_WRITTEN, wall_ms))

    def _note_unwritten(self, producer: int, state: ProducerStateEntry) -> None:
        """Count the last batch of `state`, which a disk error has lost, as refused, unless a later batch was."""
        epoch, batches, wall_ms = state
        if batches:
            next_sequence = (batches[-1][1] + 1) % SEQUENCES
            self._refusals = self._refusals or {}
            self._refusals.setdefault(producer, _Refusal((epoch, next_sequence), _NOT_WRITTEN, wall_ms))

    def needs(self, header: Header, durable_offset: int) -> bool:
        """Return whether compaction must keep at least the header of a durable batch for the producer state.

        That holds for all remembered batches: after a crash the state may have to be rebuilt from the log alone.
        """
        state = self.entry(header.producer_id)
        if state is None:
            return False
        epoch, batches, _ = state
        if header.is_transactional and header.producer_epoch < epoch:
            return False
        durable_offsets = [base_offset for _, _, base_offset in batches if base_offset < durable_offset]
        # If no remembered batch is durable, a crash may lose them all, and older batches then decide the state.
        return not durable_offsets or header.base_offset in durable_offsets

    @hot
    def update(self, header: Header, base_offset: int, wall_ms: int) -> None:
        """Note a batch that passed `check` and now has its offset. Until `mark_written`, it can be rolled back."""
        producer = header.producer_id
        if producer >= 0:
            self._undo.append((base_offset, producer, self._states.get(producer)))
        elif self._states and header.resets_producers:
            self._undo += [(base_offset, producer_id, entry) for producer_id, entry in self._states.items()]
        self.update_written(header, base_offset, wall_ms)

    @hot
    def update_written(self, header: Header, base_offset: int, wall_ms: int) -> None:
        """Like `update`, for a batch that cannot be rolled back."""
        producer = header.producer_id
        if producer < 0:
            if self._states and header.resets_producers:
                self._states, self.is_changed = {}, True
            return
        state = self._states.get(producer)
        self._states[producer] = _state_after(state, header, base_offset, wall_ms)
        self.is_changed = True
        if self._awaited:
            self._awaited.pop(producer, None)
        if self._refusals:
            self._refusals.pop(producer, None)

    def _await(self, producer: int, epoch: int, sequence: int, wall_ms: int) -> None:
        """Record that a producer's batch is missing, unless an earlier one is missing too."""
        if not self._awaited:
            self._awaited = {}
        awaited = self._awaited.get(producer)
        if awaited is not None:
            awaited_epoch, awaited_sequence, _ = awaited
            is_earlier_batch = awaited_epoch == epoch and _follows(awaited_sequence, sequence)
            if not (awaited_epoch < epoch or is_earlier_batch):
                return
        self._awaited[producer] = (epoch, sequence, wall_ms)

    @hot
    def mark_written(self, offset: int) -> None:
        """Drop the undo entries below `offset`: those batches are written and will not be rolled back."""
        undo = self._undo
        if not undo or undo[-1][0] < offset:
            undo.clear()
        else:
            self._undo = [entry for entry in undo if entry[0] >= offset]

    def roll_back(self, offset: int) -> None:
        """Undo the batches from `offset` on. None of them was confirmed as written."""
        undo = self._undo
        while undo and undo[-1][0] >= offset:
            _, producer, previous = undo.pop()
            if producer in self._states:
                self._note_unwritten(producer, unpacked(self._states[producer]))
            if previous is None:
                epoch, batches, wall_ms = unpacked(self._states.pop(producer))
                if batches:
                    self._await(producer, epoch, batches[0][0], wall_ms)
            else:
                self._states[producer] = previous

    def load(self, states: dict[int, ProducerStateEntry]) -> None:
        """Replace the state by that of a snapshot."""
        self._states = {}
        self.restore(states)
        self.is_changed = False

    def restore(self, states: dict[int, ProducerStateEntry]) -> None:
        """Replace the entries of some producers by what the files show. No earlier batch can be rolled back then."""
        for producer, entry in states.items():
            self._states[producer] = packed(entry)
        self._undo.clear()
        if self._awaited:
            self._awaited = {
                producer: awaited
                for producer, awaited in self._awaited.items()
                if producer not in self._states
            }
        self.is_changed = True

    def truncate(self, offset: int) -> dict[int, int]:
        """Forget the batches from `offset` on, which were truncated.

        The result has the producers that have no remembered batch left but may have older batches in the log, each
        with the time of its last append.
        """
        states, unknown = {}, {}
        for producer, state in list(self._states.items()):
            if _ends_below(state, offset):
                continue
            epoch, batches, wall_ms = unpacked(state)
            kept = tuple(batch for batch in batches if batch[2] < offset)
            if kept:
                states[producer] = (epoch, kept, wall_ms)
                continue
            del self._states[producer]
            # Only a batch with epoch 0 and first sequence 0 is known to be the producer's very first.
            if not batches or epoch > 0 or batches[0][0] > 0:
                unknown[producer] = wall_ms
            if batches:
                self._await(producer, epoch, batches[0][0], wall_ms)
        self.restore(states)
        return unknown

    def durable(self, offset: int) -> dict[int, ProducerStateEntry]:
        """Return the state that the batches below `offset` account for."""
        # Batches that are not written yet have displaced older ones, which the undo entries still have.
        earlier_states = self._states | {
            producer: previous
            for base_offset, producer, previous in reversed(self._undo)
            if base_offset >= offset and previous is not None
        }
        states = {}
        for producer, state in earlier_states.items():
            epoch, batches, wall_ms = unpacked(state)
            kept = batches
            while kept and kept[-1][2] >= offset:
                kept = kept[:-1]
            if kept or not batches:
                states[producer] = (epoch, kept, wall_ms)
        return states

    def states(self) -> dict[int, ProducerStateEntry]:
        """Return a copy of the state."""
        return {producer: unpacked(state) for producer, state in self._states.items()}

    def table(self) -> ProducerTable:
        """Like `states`, for a caller that reads the copy over several turns. Taking it is quick."""
        return ProducerTable(dict(self._states))

    def without_batches(self) -> dict[int, ProducerStateEntry]:
        """Return the producers whose epoch has only markers so far."""
        return {
            producer: unpacked(state) for producer, state in self._states.items() if len(state) == HEAD.size
        }

    def active(self) -> list[tuple[int, int, int, int]]:
        """List every producer: id, epoch, last sequence (-1: none), wall-clock ms of its last append."""
        rows = []
        for producer, state in self._states.items():
            epoch, wall_ms, _, last_sequence, _ = HEAD_AND_BATCH.unpack_from(state + _NO_BATCH)
            rows.append((producer, epoch, last_sequence, wall_ms))
        return rows

    @hot
    def epoch_of(self, producer: int) -> int:
        """Return a producer's latest epoch; -1 if it is unknown."""
        state = self._states.get(producer)
        return -1 if state is None else _epoch_in(state)

    def batches_of(self, producer: int, epoch: int) -> tuple[BatchMetadata, ...]:
        """Return a producer's remembered batches, oldest first, if this is its latest epoch."""
        state = self.entry(producer)
        return state[1] if state is not None and state[0] == epoch else ()

    def last_offset(self, producer: int) -> int:
        """Return the base offset of an active producer's last batch; -1 if none is remembered."""
        batches = unpacked(self._states[producer])[1]
        return batches[-1][2] if batches else -1

    def end_offset(self, producer: int) -> int:
        """Return the offset after a producer's last batch; 0 if none is remembered."""
        batches = self.batches_of(producer, self.epoch_of(producer))
        if not batches:
            return 0
        first, last, base_offset = batches[-1]
        return base_offset + (last - first) % SEQUENCES + 1

    def expire(self, before_ms: int, exempt: Iterable[int] = ()) -> None:
        """Expire producers idle since before `before_ms` (producer.id.expiration.ms), except during their writes."""
        if self._awaited:
            self._awaited = {
                producer_id: awaited
                for producer_id, awaited in self._awaited.items()
                if awaited[2] >= before_ms
            }
        if self._refusals:
            self._refusals = {
                producer_id: refusal
                for producer_id, refusal in self._refusals.items()
                if refusal.wall_ms >= before_ms
            }
        busy_producers = {producer for _, producer, _ in self._undo}.union(exempt)
        kept = {
            producer_id: state
            for producer_id, state in self._states.items()
            if HEAD.unpack_from(state)[1] >= before_ms or producer_id in busy_producers
        }
        if len(kept) < len(self._states):
            self._states = kept
            self.is_changed = True


@hot
def _state_after(state: bytes | None, header: Header, base_offset: int, wall_ms: int) -> bytes:
    """Return a producer's packed entry after one more batch or marker. A new epoch forgets the earlier batches."""
    epoch = header.producer_epoch
    if state is None or _epoch_in(state) != epoch:
        state = b""
    if header.is_control:
        return HEAD.pack(epoch, wall_ms) + state[HEAD.size :]
    last_sequence = (header.base_sequence + header.last_offset_delta) % SEQUENCES
    newest = HEAD_AND_BATCH.pack(epoch, wall_ms, header.base_sequence, last_sequence, base_offset)
    return newest + state[HEAD.size : HEAD.size + (BATCHES_KEPT - 1) * BATCH.size]


@hot
def _epoch_in(state: bytes) -> int:
    epoch, _wall_ms = HEAD.unpack_from(state)
    return cast("int", epoch)


def _ends_below(state: bytes, offset: int) -> bool:
    """Return whether a packed entry has batches, and all of them begin below an offset."""
    return len(state) > HEAD.size and BATCH.unpack_from(state, HEAD.size)[2] < offset


def _follows(sequence: int, other: int) -> bool:
    """Return whether `sequence` is ahead of `other` by less than half the sequence space."""
    return 0 < (sequence - other) % SEQUENCES < SEQUENCES // 2
