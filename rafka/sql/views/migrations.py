"""Converts a query that an earlier release has run in stages, so that it goes on in one task with the same state.

Up to 0.5.0, each place where a plan regroups its rows was a repartition topic, and each store had a changelog topic
with a partition for each task. The conversion merges these into the query's one changelog, processes the records that
still wait in the repartition topics, and gives the query's group the new topology.

The old topics stay until the upgrade is finalized. So do the old offsets, in the topic APPLICATION-conversion, and the
query's rows as they were, in APPLICATION-before. `roll_back` needs them to let 0.5.0 go on from that point.

The topic APPLICATION-conversion also says how far the conversion has come, so that any runner can go on after a crash.
All runners write with the same transactional id, and so fence each other.
"""

import logging
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from enum import StrEnum
from itertools import chain
from threading import Event
from typing import Final, NamedTuple

import msgspec

from rafka.client.blocking import Producer
from rafka.client.capabilities import may_store
from rafka.client.cuts import CutLabel
from rafka.client.errors import Fenced, NotThere, TransactionAborted
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import TopicPartition
from rafka.client.positions import look_up_histories
from rafka.client.script import Steps
from rafka.client.views import LINEAGE_HEADER, LatestRecords, ViewDefinition
from rafka.core.errors import RafkaError
from rafka.core.metadata.capabilities import Capability
from rafka.core.record.reader import RecordRow
from rafka.core.types import REMOVAL_OFFSET, ZERO_UUID, Uuid
from rafka.net.compression import Compression
from rafka.programs.continuity.notes import OffsetNotes
from rafka.programs.continuity.outputs import OutputEnds
from rafka.programs.results.difference import TopicDifference, switch_timeout_ms
from rafka.programs.results.reading import committed_batches, stored_ranges
from rafka.sql.migrations import EXTRA_SEEDS
from rafka.sql.views.batches import ChangeBatch
from rafka.sql.views.catalog import COMPACTED, ViewCatalog
from rafka.sql.views.proven_keys import ALL_STORED, STATES, WAITING
from rafka.sql.views.reading import PARTITION_BYTES
from rafka.sql.views.steps import DIGEST_BYTES, WHOLE, key_digest
from rafka.sql.views.writing import parsed_counts, stored_counts
from rafka.streams.operators.packing import unpack
from rafka.streams.operators.state import entries
from rafka.streams.plan import TopologyPlan
from rafka.streams.runtime.engine.offsets import (
    InputProgress,
    StampedOffset,
    committed_offsets,
    metadata_of,
    stamp_of,
    stamped_offset,
)
from rafka.streams.runtime.engine.storage import ChangelogCheckpoint, StateUpdate, TransactionalStore
from rafka.streams.runtime.maintenance import commit_offsets
from rafka.streams.runtime.sqlite import SqliteStorage
from rafka.streams.stores import ByteStore
from rafka.streams.task import StreamTask
from rafka.streams.timing.clocks import TimeResumed
from rafka.streams.timing.marks import KEYED, MARK, TAG_BYTES

LOG: Final = logging.getLogger("rafka.streams")
TRANSACTION_BYTES: Final = 8 << 20
SILENCE_MS: Final = 30_000
"""A runner takes over a conversion whose runner has stored nothing for this long."""
CLEAN_UP_S: Final = 60.0
"""How often a runner looks whether the old topics can be deleted."""
_OLD_STATE_GONE: Final = Capability("views without their earlier state", release=600)
_STEP_KEY: Final = b"step"
_NO_CHECKPOINT: Final = ChangelogCheckpoint(ZERO_UUID, 0, 0)

_GroupOffsets = dict[TopicPartition, StampedOffset]


class _Step(StrEnum):
    """How far a conversion has come."""

    COPYING = "copying"
    COPIED = "copied"
    """The changelog is complete, and the group has yet to get its new offsets."""
    DONE = "done"


class _Progress(NamedTuple):
    """The contents of the topic APPLICATION-conversion."""

    step: _Step | None = None
    time_ms: int = 0
    old_offsets: _GroupOffsets = {}  # noqa: RUF012


class _Busy(Exception):
    """The conversion must wait, for the reason that is given."""


# ---- the state -------------------------------------------------------------------------------------------


def merge_store(name: str, task: int, old_entries: Iterable[tuple[bytes, bytes]], store: ByteStore) -> None:
    """Add the entries that one task had in a store to the store of the single task."""
    kind = name.rpartition("-")[0]
    partition = task.to_bytes(PARTITION_BYTES)
    total = b"o" + key_digest(WHOLE)
    changes: dict[bytes, bytes | None] = {}
    for key, value in old_entries:
        if kind == "latest":
            changes[key[:1] + partition + key[1:]] = value
        elif kind == "recent":
            changes[key + partition] = value
        elif kind == "copies":
            of_earlier_tasks = (parsed_counts(store.get(key)) + [0] * task)[:task]
            changes[key] = stored_counts([*of_earlier_tasks, int(value)])
        elif kind == "keys":  # the step was a GROUP BY, which stored all rows and each group's result
            if key.startswith(WAITING):
                changes[key] = value
                changes[STATES + key[len(WAITING) : -DIGEST_BYTES]] = ALL_STORED
        elif kind == "clock":  # equal rows may have waited in several tasks
            changes[key] = _sum_of_rows(value, store.get(key))
        elif kind == "groups" and task and key.startswith(total):
            extra_key = EXTRA_SEEDS + key[1:]
            changes[extra_key] = _sum_of_rows(value, store.get(extra_key))
        elif not (kind == "groups" and task and key == b"seeded"):
            changes[key] = value  # each key of a group was in one task only
    store.update(changes)


def _sum_of_rows(entry: bytes, other: bytes | None) -> bytes:
    """Add the counts of two entries of one row."""
    return (int.from_bytes(entry[:8]) + int.from_bytes((other or b"")[:8])).to_bytes(8) + entry[8:]


def _waiting_changes(records: Iterable[RecordRow], committed: StampedOffset | None) -> ChangeBatch:
    """Decode records of a repartition topic, without its marks and the records that were processed out of turn."""
    ahead = committed.progress.ahead if committed else ()
    changes = ChangeBatch()
    for record_key, value, _, time_ms, offset in records:
        key, channel = record_key or b"", 0
        if key.startswith(MARK):
            continue
        if key.startswith(KEYED):
            key, channel = key[TAG_BYTES:], int.from_bytes(key[1:TAG_BYTES]) + 1
        if committed and channel < len(ahead) and offset < committed.offset + ahead[channel]:
            continue
        row, weight = unpack(value or b"")
        changes.extend(ChangeBatch([key.decode()], [row], [weight], [time_ms]))
    return changes


def _newest_times(offsets: _GroupOffsets) -> dict[str, list[int]]:
    """Return the clock of each window step as the task that had come furthest had it."""
    times: dict[str, list[int]] = {}
    for stamped in offsets.values():
        for name, saved in (stamped.progress.times or {}).items():
            if name.startswith("windows-") and saved[1] >= times.get(name, saved)[1]:
                times[name] = list(saved)
    return times


# ---- one query -------------------------------------------------------------------------------------------


class _StagedQuery:
    """The topics and the group of one version of a query."""

    def __init__(self, catalog: ViewCatalog, view: ViewDefinition) -> None:
        self._catalog = catalog
        self._session = catalog.session
        self._view = view
        self._application = view.application
        self._progress_topic = f"{view.application}-conversion"
        self._rows_topic = f"{view.application}-before"
        self._changelog = f"{view.application}-changelog"

    def old_topics(self) -> list[str]:
        return [
            topic
            for topic in self._catalog.state_topics(self._application)
            if topic.endswith(("-changelog", "-repartition")) and topic != self._changelog
        ]

    def progress(self) -> _Progress:
        records = LatestRecords(self._progress_topic)
        with suppress(NotThere):
            ranges = stored_ranges(self._session, [self._progress_topic])
            while any(
                end < ranges[partition].stop for partition, end in self._catalog.stable_ends(ranges).items()
            ):
                self._session.sleep(0.1)
            self._session.perform(records.refresh, Compression())
        rows = {key: row for (_, key), row in records.rows.items()}
        if (step := rows.pop(_STEP_KEY, None)) is None:
            return _Progress()
        offsets = {}
        for key, row in rows.items():
            offset, metadata = msgspec.json.decode(row[1] or b"", type=tuple[int, str])
            offsets[msgspec.json.decode(key, type=TopicPartition)] = stamped_offset(offset, metadata)
        return _Progress(_Step((step[1] or b"").decode()), step[3], offsets)

    def _offsets(self) -> _GroupOffsets:
        def look_up(cluster: NetworkClient) -> Steps[_GroupOffsets]:
            yield from fetch_metadata(None, cluster.topology)  # the response names topics by their ids
            return (yield from committed_offsets(CoordinatorClient(cluster, self._application), None))

        return self._catalog.admin.perform(look_up, f"the offsets of {self._view.name}")

    def _producer(self, records: int = 0) -> Producer:
        return self._catalog.producer(
            transactional_id=f"{self._application}-conversion",
            transaction_timeout_ms=switch_timeout_ms(records),
            max_request_size=64 << 20,
            buffer_memory=80 << 20,
        )

    def _replace_group(self, offsets: _GroupOffsets) -> None:
        """Give the group other offsets. Deleting it first makes the coordinator forget its topology."""
        if not self._catalog.delete_group(self._application):
            raise _Busy("another runner still runs it")
        commit_offsets(self._catalog.admin, self._application, offsets)

    def _delete(self, *topics: str) -> None:
        for topic in topics:
            with suppress(NotThere):
                self._catalog.admin.delete_topic(topic)

    def clean_up(self) -> bool:
        """Delete what was kept for a rollback if the upgrade is finalized, and return whether it is."""
        if self._session.perform(lambda _: may_store(_OLD_STATE_GONE)):
            self._delete(self._rows_topic, *self.old_topics(), self._progress_topic)
            return True
        return False

    def sources_with_gaps(self) -> list[str]:
        """Return the sources that no longer have all that the query has read since its conversion."""
        progress = self.progress()
        if progress.step is not _Step.DONE:
            return []
        view = self._view
        try:
            stored = stored_ranges(self._session, view.source_topics)
        except NotThere:  # the query is broken in either release
            return []
        tables = [partition for partition in stored if partition.topic in view.table_topics]
        removals = self._catalog.admin.list_offsets(dict.fromkeys(tables, REMOVAL_OFFSET))
        topics = set()
        for partition, current in self._offsets().items():
            old = progress.old_offsets.get(partition)
            whole_from = stored[partition].start if partition in stored else 0
            # Tombstones that were gone when the query read their offsets belong to rows that it has never seen.
            if old and partition in removals and removals[partition].offset > _known_removals(old):
                whole_from = max(whole_from, removals[partition].offset)
            if (old.offset if old else 0) < min(whole_from, current.offset):
                topics.add(partition.topic)
        return sorted(topics)

    def roll_back(self) -> None:
        """Restore the rows and the offsets of the time of the conversion. It can be repeated."""
        view = self._view
        progress = self.progress()
        if progress.step in (_Step.COPIED, _Step.DONE):
            if self._rows_topic in self._catalog.state_topics(self._application):
                with closing(TopicDifference(self._session, view.output_topic)) as difference:
                    difference.read(self._rows_topic, None if view.is_view else LINEAGE_HEADER)
                    with self._producer(difference.count()) as producer, producer.transaction():
                        difference.write(producer)
            offsets = progress.old_offsets
            existing = self._session.perform(look_up_histories, sorted({topic for topic, _ in offsets}))
            self._replace_group({place: at for place, at in offsets.items() if place.topic in existing})
        self._delete(self._progress_topic, self._rows_topic, self._changelog)


class _Conversion(_StagedQuery):
    """One attempt to convert a query. `plan` is its present one."""

    def __init__(
        self, catalog: ViewCatalog, view: ViewDefinition, plan: TopologyPlan, stopping: Event
    ) -> None:
        super().__init__(catalog, view)
        (self._plan,) = plan.subtopologies
        self._stopping = stopping

    def run(self) -> None:
        """Convert the query, unless that has been done. Raises _Busy and RafkaError."""
        progress = self.progress()
        if progress.step is _Step.DONE:
            return
        if self._application in self._catalog.active_groups():
            raise _Busy("a runner of an earlier release still runs it")
        if progress.step and self._session.wall_ms() < progress.time_ms + SILENCE_MS:
            raise _Busy("another runner converts it")
        self._catalog.ensure_topic(self._progress_topic, 1, COMPACTED, self._view.source_topics)
        waiting_records = sum(map(len, stored_ranges(self._session, self._repartition_topics()).values()))
        with self._producer(waiting_records) as producer:
            with producer.transaction():
                pass  # this fences the other runners
            if (progress := self.progress()).step is _Step.DONE:
                return
            offsets = self._offsets()
            if any(stamped.progress.cut for stamped in offsets.values()):
                # Only the topology is the old one: an earlier release has tried to run the converted query.
                self._replace_group(offsets)
            else:
                if progress.step is not _Step.COPIED or (offsets and offsets != progress.old_offsets):
                    LOG.info("%s: its state is converted, so that it runs in one task", self._view.name)
                    self._copy(producer, offsets)
                self._replace_group(self._new_offsets(self.progress().old_offsets))
            with producer.transaction():
                self._note(producer, _Step.DONE)

    def _repartition_topics(self) -> list[str]:
        return [topic for topic in self.old_topics() if topic.endswith("-repartition")]

    def _note(self, producer: Producer, step: _Step) -> None:
        producer.enqueue(self._progress_topic, step.value.encode(), key=_STEP_KEY)

    def _copy(self, producer: Producer, offsets: _GroupOffsets) -> None:
        """Fill the new changelog, and store the old offsets."""
        self._check_changelogs(offsets)
        with producer.transaction():
            self._note(producer, _Step.COPYING)
        self._delete(self._changelog, self._rows_topic)
        self._catalog.ensure_changelog(self._view, self._plan)
        with closing(SqliteStorage("")) as storage:  # a temporary file, which not even a crash leaves behind
            self._merge_stores(producer, storage)
            if not offsets and any(
                storage.range(store.changelog(0), b"", b"\xff", 1) for store in self._plan.stores
            ):
                raise RafkaError(
                    f"it has state, but its offsets are gone: run `rafka rebuild {self._view.name}`"
                )
            self._send_in_parts(producer, chain(self._kept_rows(), self._entries(storage)))
            with producer.transaction():
                self._finish_waiting_changes(producer, storage, offsets)
                for partition, stamped in offsets.items():
                    metadata = metadata_of(*stamped[1:])
                    value = msgspec.json.encode([stamped.offset, metadata])
                    producer.enqueue(self._progress_topic, value, key=msgspec.json.encode(partition))
                self._note(producer, _Step.COPIED)
                if self._application in self._catalog.active_groups() or self._offsets() != offsets:
                    raise _Busy("a runner of an earlier release has run it meanwhile")

    def _old_changelog(self, store: str) -> str:
        return f"{self._application}-{store.replace('keys-', 'groups-')}-changelog"

    def _check_changelogs(self, offsets: _GroupOffsets) -> None:
        names = [self._old_changelog(store.name) for store in self._plan.stores]
        histories = self._session.perform(look_up_histories, names)
        for stamped in offsets.values():
            for store, stamp in stamped.stamps.items():
                topic = self._old_changelog(store)
                if topic not in histories or not stamped.continues(
                    topic, stamp.changelog_id, histories[topic]
                ):
                    raise RafkaError(
                        f"topic {topic} was deleted, and with it the store {store}:"
                        f" run `rafka rebuild {self._view.name}`"
                    )

    def _batches(self, partition: TopicPartition, offsets: range) -> Iterator[list[RecordRow]]:
        for batch in committed_batches(self._session, partition, offsets):
            if self._stopping.is_set():
                raise _Busy("the runner stops")
            yield batch

    def _merge_stores(self, producer: Producer, storage: SqliteStorage) -> None:
        old_topics = self.old_topics()
        noted_at = time.monotonic()
        for store in self._plan.stores:
            storage.write([StateUpdate(store.changelog(0), {}, _NO_CHECKPOINT)])
            merged = TransactionalStore(storage, store.changelog(0))
            topic = self._old_changelog(store.name)
            for partition, offsets in sorted(
                stored_ranges(self._session, [topic] * (topic in old_topics)).items()
            ):
                storage.write([StateUpdate(partition, {}, _NO_CHECKPOINT)])
                for batch in self._batches(partition, offsets):
                    changes = {key: value for key, value, *_ in batch if key}
                    storage.write([StateUpdate(partition, changes, _NO_CHECKPOINT)])
                    if time.monotonic() > noted_at + SILENCE_MS / 3000:
                        noted_at = time.monotonic()
                        with producer.transaction():
                            self._note(producer, _Step.COPYING)
                start = b""
                while page := storage.range(partition, start, b"\xff", 10_000):
                    merge_store(store.name, partition.partition, page, merged)
                    storage.write([StateUpdate(store.changelog(0), merged.seal(), _NO_CHECKPOINT)])
                    merged.forget_sealed()
                    start = page[-1][0] + b"\0"
                storage.drop(partition)

    def _kept_rows(self) -> Iterator[tuple[TopicPartition, RecordRow]]:
        """Yield the records that keep the query's rows for a rollback. Records that were only appended need none."""
        view = self._view
        is_table = view.is_view or view.details.can_retract
        if not is_table or self._session.perform(lambda _: may_store(_OLD_STATE_GONE)):
            return
        ranges = stored_ranges(self._session, [view.output_topic])
        settings = COMPACTED.copy()
        if record_bytes := self._catalog.settings(view.name).get("max.message.bytes"):
            settings["max.message.bytes"] = record_bytes
        self._catalog.ensure_topic(self._rows_topic, len(ranges), settings, view.source_topics)
        for partition, offsets in ranges.items():
            for record in chain.from_iterable(self._batches(partition, offsets)):
                if record[0] is not None and (
                    view.is_view or record[1] is None or LINEAGE_HEADER in dict(record[2])
                ):
                    yield TopicPartition(self._rows_topic, partition.partition), record

    def _entries(self, storage: SqliteStorage) -> Iterator[tuple[TopicPartition, RecordRow]]:
        now_ms = self._session.wall_ms()
        for store in self._plan.stores:
            changelog = store.changelog(0)
            for key, value in entries(TransactionalStore(storage, changelog), b"", b"\xff"):
                yield changelog, (key, value, (), now_ms, 0)

    def _send_in_parts(self, producer: Producer, records: Iterator[tuple[TopicPartition, RecordRow]]) -> None:
        size_bytes = TRANSACTION_BYTES
        while size_bytes >= TRANSACTION_BYTES:
            size_bytes = 0
            part = []
            for partition, record in records:
                part.append((partition, record))
                size_bytes += 100 + len(record[0] or b"") + len(record[1] or b"")
                if size_bytes >= TRANSACTION_BYTES:
                    break
            if self._stopping.is_set():
                raise _Busy("the runner stops")
            with producer.transaction():
                for (topic, index), (key, value, headers, time_ms, _) in part:
                    producer.enqueue(
                        topic, value, key=key, headers=headers, partition=index, timestamp=time_ms
                    )
                self._note(producer, _Step.COPYING)

    def _finish_waiting_changes(
        self, producer: Producer, storage: SqliteStorage, offsets: _GroupOffsets
    ) -> None:
        """Process the records of the repartition topics, and write the results and the changes of the stores."""
        plan = self._plan
        stores = {store.name: TransactionalStore(storage, store.changelog(0)) for store in plan.stores}
        counts = {
            topic: len(self._catalog.partitions([topic]))
            for topic in (*plan.source_topics, *plan.sink_topics)
        }
        task = StreamTask(plan, 0, stores, counts)

        def process(name: str, changes: ChangeBatch) -> None:
            if not changes.rows:
                return
            task.inputs[name][0](None, changes, max(changes.times))
            task.end_batch()
            task.flush()
            for (topic, index), rows in task.take_output().items():
                for key, value, headers, time_ms in rows:
                    producer.enqueue(
                        topic, value, key=key, headers=headers, partition=index, timestamp=time_ms
                    )
            for store in plan.stores:
                changelog, store_changes = store.changelog(0), stores[store.name].seal()
                for key, value in store_changes.items():
                    producer.enqueue(changelog.topic, value, key=key, partition=changelog.partition)
                storage.write([StateUpdate(changelog, store_changes, _NO_CHECKPOINT)])
                stores[store.name].forget_sealed()

        late: list[tuple[str, ChangeBatch]] = []
        names = [step.name for step in plan.operations if step.name]
        steps = {f"{self._application}-{name}-repartition": name for name in names}
        # The later a step comes in the plan, the older are the changes that wait before it.
        for topic in sorted(self._repartition_topics(), key=list(steps).index, reverse=True):
            name = steps[topic]
            for partition, stored in stored_ranges(self._session, [topic]).items():
                committed = offsets.get(partition)
                unread = range(max(stored.start, committed.offset if committed else 0), stored.stop)
                closed_ms = _closed_until(committed)
                for batch in self._batches(partition, unread):
                    changes = _waiting_changes(batch, committed)
                    if closed_ms is not None:  # the weights are the times at which the rows' windows close
                        indexes = range(len(changes.rows))
                        late.append(
                            (name, changes.select([at for at in indexes if changes.weights[at] <= closed_ms]))
                        )
                        changes = changes.select([at for at in indexes if changes.weights[at] > closed_ms])
                    process(name, changes)
        task.move_time(TimeResumed(_newest_times(offsets)))
        for name, changes in late:
            process(name, changes)

    def _new_offsets(self, old: _GroupOffsets) -> _GroupOffsets:
        """Return the offsets of the source topics, with metadata that ties them to the new changelog."""
        plan = self._plan
        sources = {
            partition: stamped for partition, stamped in old.items() if partition.topic in plan.source_topics
        }
        if not sources:
            return {}
        changelog_id = self._session.perform(look_up_histories, [self._changelog])[self._changelog].topic_id
        ends = stored_ranges(self._session, [self._changelog])
        stamps = {
            store.name: stamp_of(store, Uuid(changelog_id), ends[store.changelog(0)].stop)
            for store in plan.stores
        }
        inputs = {
            topic: topic_id
            for stamped in sources.values()
            for topic, topic_id in stamped.inputs.items()
            if topic in plan.source_topics
        }
        all_notes = [stamped.notes for stamped in old.values() if stamped.notes]
        outputs = OutputEnds()
        outputs.load(end for notes in all_notes for end in notes.outputs)
        outputs.offsets.load(notes.end_offsets for notes in all_notes)
        written = outputs.offsets.to_store(self._view.output_topic)
        blank = InputProgress(times=_newest_times(old), cut=CutLabel({}, is_catching_up=True))
        offsets = {}
        for partition, stored in stored_ranges(self._session, plan.source_topics).items():
            # A partition whose task has never committed begins at its start.
            stamped = sources.get(partition, StampedOffset(stored.start, {}, {}, InputProgress()))
            progress = blank._replace(at=stamped.progress.at, histories=stamped.progress.histories)
            notes = stamped.notes and OffsetNotes(outputs.newest(), stamped.notes.removal_offset, written)
            offsets[partition] = StampedOffset(stamped.offset, stamps, inputs, progress, notes)
        return offsets


def _known_removals(committed: StampedOffset) -> int:
    return committed.notes.removal_offset if committed.notes else 0


def _closed_until(committed: StampedOffset | None) -> int | None:
    """Return the watermark of the window step that has read a partition, or None if no such step has."""
    times = _newest_times({TopicPartition("", 0): committed}) if committed else {}
    return max((saved[1] for saved in times.values()), default=None)


# ---- all queries -----------------------------------------------------------------------------------------


class StagedQueries:
    """The conversions of one runner. They run one at a time in a thread, so that the other queries go on."""

    def __init__(self, catalog: ViewCatalog) -> None:
        self._catalog = catalog
        self._thread = ThreadPoolExecutor(1, "rafka-conversion")
        self._stopping = Event()
        self._attempts: dict[str, Future[None]] = {}
        self._reasons: dict[str, str] = {}
        """Why the last attempt for each query had to wait."""
        self._with_old_topics: dict[str, _StagedQuery] = {}
        self._clean_up_at = 0.0

    def close(self) -> None:
        self._stopping.set()
        self._thread.shutdown(wait=False, cancel_futures=True)

    def is_converting(self, view: ViewDefinition) -> bool:
        return view.application in self._attempts and not self._attempts[view.application].done()

    def obstacle(self, view: ViewDefinition, plan: TopologyPlan) -> str:
        """Return why an undivided query cannot start yet, or "". It begins the conversion that the query needs.

        Raises the error of a conversion that has failed.
        """
        name = view.application
        if attempt := self._attempts.pop(name, None):
            try:
                attempt.result()
            except (_Busy, Fenced, TransactionAborted) as error:
                reason = str(error) if isinstance(error, _Busy) else "another runner converts it"
                self._reasons[name] = f"waiting to convert its state: {reason}"
                return self._reasons[name]
            self._reasons.pop(name, None)
            self._with_old_topics[name] = _StagedQuery(self._catalog, view)
            self._clean_up_at = 0
            return ""
        conversion = _Conversion(self._catalog, view, plan, self._stopping)
        if not conversion.old_topics():
            return ""
        self._attempts[name] = self._thread.submit(conversion.run)
        return self._reasons.get(name, "looking at the state of an earlier release")

    def clean_up(self) -> None:
        """Delete the old topics of the converted queries, once the upgrade is finalized. Raises ClientError."""
        if time.monotonic() >= self._clean_up_at:
            self._clean_up_at = time.monotonic() + CLEAN_UP_S
            for name, query in list(self._with_old_topics.items()):
                if query.clean_up():
                    del self._with_old_topics[name]


def roll_back(catalog: ViewCatalog, *, allows_loss: bool) -> Iterator[str]:
    """Hand the queries with state back to the previous release, and yield a sentence about each. Raises RafkaError."""
    contents = catalog.contents()
    new_versions = [replacement.version for replacement in contents.replacements.values()]
    versions = [
        view
        for view in (*new_versions, *contents.definitions.values())
        if f"{view.application}-changelog" in catalog.state_topics(view.application)
    ]
    active_groups = catalog.active_groups()
    if running := [view.name for view in versions if view.application in active_groups]:
        raise RafkaError(f"{running[0]} still runs: stop every `rafka sql --run` first")
    queries = {view.application: _StagedQuery(catalog, view) for view in versions}
    gaps = {name: ", ".join(query.sources_with_gaps()) for name, query in queries.items()}
    to_compute = {
        view.application
        for view in versions
        if gaps[view.application] or not queries[view.application].old_topics()
        if (view.is_view or view.details.can_retract) and not catalog.incomplete_sources(view)
    }
    harmed = [
        f"{view.name} (from {gaps[view.application]})"
        for view in versions
        if gaps[view.application] and view.application not in to_compute
    ]
    if harmed and not allows_loss:
        raise RafkaError(
            f"the previous release must read the input since the upgrade again, so {', '.join(harmed)} would lose"
            " the records that have been deleted meanwhile: stay with this release, or pass --allow-loss"
        )
    stuck = []
    for view in versions:
        query, gap = queries[view.application], gaps[view.application]
        if view.application in to_compute:
            catalog.rebuild(view.name, view.erasure if view.is_staged else None)
            yield f"{view.name} is computed again from its sources"
        elif query.old_topics():
            query.roll_back()
            loss = gap and f", without the deleted records of {gap}"
            yield f"{view.name} goes on from where the previous release has left it{loss}"
        else:
            stuck.append(view.name)
    if stuck:
        raise RafkaError(
            f"the previous release has no state of {', '.join(stuck)}, and cannot compute the same rows again:"
            " drop each of these queries, and create it again with that release"
        )
