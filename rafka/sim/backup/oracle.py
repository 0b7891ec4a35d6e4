"""Restores every restore point of a simulated backup as soon as it appears in the store, and checks the result.

`workload.py` lists the invariants. A chain is a full copy followed by incremental restore points, and has a marker
object in the store. A point is cut, which fixes its end offsets, after its parent point was stored, or, if it has
none, after its chain's marker was. So it must contain all that had been acknowledged by then.

The origin is the cluster that was backed up. A restored cluster borrows a segment when it serves that tiered
segment from the origin's backup; a pin object in the backup says so.

The clients write numbered records (`counters.py`). KEYED is compacted, TRIMMED has its old records deleted, TIERED
is in tiered storage, and EMPTIED and UNUSED are idle. The groups consume READ, whose n-th record is written after the
n-th schema. An exactly-once application writes to RESULTS, and other transactions write to JOURNAL.
"""

from collections.abc import Iterable
from typing import TypeVar

import attrs

from rafka.core.backup.catalogue import Catalogue, read_catalogue
from rafka.core.backup.names import CHAINS, PINS, ROOT, SEGMENTS, ChainId, PointId, chain_of, point_of
from rafka.core.backup.points import read_pieces
from rafka.core.backup.reads import BackupError
from rafka.core.backup.segments import read_chunk, read_extents, read_index
from rafka.core.coordinator.group.records import key_of, offset_value
from rafka.core.coordinator.share.records import share_key_of, state_after
from rafka.core.effects import StoreEffect
from rafka.core.log.formats.txn_index import AbortIndex
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS, SHARE_GROUP_STATE
from rafka.core.node.backup.restore import Restoration, plan_restoration
from rafka.core.record.batch import split
from rafka.core.record.builder import Record, records_of
from rafka.core.record.schema_id import SCHEMAS_TOPIC
from rafka.core.script import Script, effects_of
from rafka.core.store.extents import Extent
from rafka.core.stored.offset_commit_key import OffsetCommitKey
from rafka.sim.backup.application import APPLICATION, ExactlyOnceApplication
from rafka.sim.backup.counters import (
    EMPTIED,
    GROUP,
    JOB_RESULTS,
    KEYED,
    READ,
    RESULTS,
    TIERED,
    TRIMMED,
    UNUSED,
    Counters,
    counted,
)
from rafka.sim.backup.groups import GROUPS, SHARE, GroupMembers
from rafka.sim.oracles.ledger import Violation
from rafka.sim.transactions.oracle import JOURNAL, SimulatedTransaction, TransactionOracle
from rafka.sim.world.disk import DiskCopy, SimDisk
from rafka.sim.world.store import SimStore

T = TypeVar("T")


@attrs.frozen
class _Acknowledged:
    """What had been acknowledged to the clients at one moment (see `BackupOracle.moment`)."""

    moment: int
    counts: dict[str, int]
    groups_with_offsets: list[str]
    application_offset: int
    transactions: list[SimulatedTransaction]


def committed_records(files: DiskCopy, directory: str) -> list[Record]:
    """Return what a read_committed consumer gets of a log's files. No transaction may be open."""
    names = sorted(name for name in files if name.startswith(f"{directory}/") and name.endswith(".log"))
    data = b"".join(files[name] or b"" for name in names)
    committed: list[Record] = []
    undecided: dict[int, list[Record]] = {}
    for view, header in split(memoryview(data)) if data else ():
        records = records_of(view)
        if header.is_control:
            ended = undecided.pop(header.producer_id, [])
            # The key of an abort marker is four zero bytes.
            committed += ended if records and records[0].key != bytes(4) else []
        elif header.is_transactional:
            undecided.setdefault(header.producer_id, []).extend(records)
        else:
            committed += records
    if undecided:
        raise Violation("BK1", f"a transaction stays open in {directory}")
    return sorted(committed, key=lambda record: record.offset)


def perform_at_once(script: Script[T], store: SimStore, disk: SimDisk | None = None) -> T:
    """Run a script of the backup against a store and a disk, without delays or faults. Raises BackupError."""
    effects = effects_of(script)
    try:
        effect = next(effects)
        while True:
            if isinstance(effect, StoreEffect):
                effect = effects.send(store.answer_at_once(effect))
            else:
                assert disk is not None
                effect = effects.send(disk.perform(effect))
    except StopIteration as stop:
        result: T = stop.value
        return result


@attrs.define(eq=False)
class BackupOracle:
    """Watches the puts and deletions in a run's object store. Its methods raise Violation."""

    store: SimStore
    transactions: TransactionOracle
    counters: Counters
    members: GroupMembers
    application: ExactlyOnceApplication
    source: str = ""
    """The source id of the origin's backup, taken from the first object that is stored."""
    origin: dict[str, bytes] = attrs.field(factory=dict)
    """The store's objects at the time when the origin was lost."""
    borrowed: list[str] = attrs.field(factory=list)
    """For each segment of TIERED that the restored cluster borrows, a part of the name that its own copy will have."""
    expired_ms: int = 0
    """The latest start of the retention period that any host's clock has implied."""
    _told: dict[str, _Acknowledged] = attrs.field(factory=dict)
    """What had been acknowledged when each marker and point was stored, by object name."""
    _cut_after: dict[PointId, int] = attrs.field(factory=dict)
    """For each point, the moment after which it is known to have been cut."""

    def __attrs_post_init__(self) -> None:
        self.store.on_put, self.store.on_delete = self._put, self._delete

    @property
    def moment(self) -> int:
        """A clock that counts the stored markers and points."""
        return len(self._told)

    def points_since(self, moment: int) -> list[PointId]:
        """Return the listed points that were cut after a moment."""
        return [point for point in self.catalogue().points if self._cut_after.get(point, -1) >= moment]

    def points_dated_since(self, moment: int) -> list[PointId]:
        """Return the listed points that are dated no earlier than one that was cut after a moment.

        Of a chain's first point the store shows only that it was cut after the marker, which may be long before.
        """
        time_ms = min(point.time_ms for point, cut_after in self._cut_after.items() if cut_after >= moment)
        return [point for point in self.catalogue().points if point.time_ms >= time_ms]

    def perform(self, script: Script[T], disk: SimDisk | None = None) -> T:
        """Run a script at once and without faults. Raises BackupError."""
        return perform_at_once(script, self.store, disk)

    def catalogue(self, source: str = "") -> Catalogue:
        """List the backup of a cluster; by default the origin's."""
        return self.perform(read_catalogue(source or self.source))

    def restore(
        self, point: PointId, node_id: int, brokers: list[int], *, borrower: bytes = b""
    ) -> tuple[Restoration, DiskCopy]:
        """Return a broker's logs at a point."""
        disk = SimDisk()
        try:
            restoration = self.perform(
                plan_restoration(
                    Catalogue(point.chain.source, [], [point]),
                    point,
                    brokers,
                    borrower=borrower,
                    as_tiered=lambda name: name == TIERED,
                )
            )
            self.perform(restoration.write_logs(node_id, lambda *_: None), disk)
        except BackupError as error:
            raise Violation("BK5", f"{point.name} cannot be restored: {error}") from error
        self.transactions.ledger.count("BK5")
        return restoration, disk.copy()

    def names_in(self, kind: str) -> list[str]:
        """Return the objects in a folder of the origin's backup."""
        return [name for name in self.store.names if name.startswith(f"{ROOT}/{self.source}/{kind}/")]

    def unneeded_segments(self, oldest: ChainId) -> list[str]:
        """Return the segments that were copied before a chain, and that no marker from that chain on lists."""
        chains = [chain for chain in self.catalogue().chains if chain >= oldest]
        markers = (self.store.objects[chain.folder(CHAINS)] for chain in chains)
        # A marker lists 8-byte segment ids. In hex, an id is the number of the chain that copied the segment, with
        # which the segment's folder begins, followed by the last 8 digits of the segment's name.
        listed = {
            marker[position : position + 8].hex()
            for marker in markers
            for position in range(0, len(marker), 8)
        }
        chain_numbers = {name: name.split("/")[3][:8] for name in self.names_in(SEGMENTS)}
        return [
            name
            for name, chain_hex in chain_numbers.items()
            if int(chain_hex, 16) < oldest.number and chain_hex + name[-8:] not in listed
        ]

    def lose_segments(self) -> None:
        """Remove the origin's segments."""
        for name in self.names_in(SEGMENTS):
            self.store.lose(name)

    def judge_results(self, name: str, files: DiskCopy) -> int:
        """Check that restored logs have one result for each record that the application has passed; return how many."""
        offset = _group_offsets(files).get(APPLICATION, 0)
        results = [int(record.value or b"") for record in committed_records(files, f"{RESULTS}-0")]
        if results != list(range(offset)):
            raise Violation(
                "BK9", f"{name} has the application at offset {offset}, with the results {results}"
            )
        self.transactions.ledger.count("BK9", offset)
        return offset

    def _put(self, name: str, data: bytes) -> None:
        """Note what is acknowledged when the origin stores a marker or a point, and check the point.

        The name of a chain's marker is `chain.folder(CHAINS)`.
        """
        chain, point = chain_of(name), point_of(name)
        if not name.startswith(ROOT) or chain is None:
            return
        self.source = self.source or chain.source
        if chain.source != self.source or (point is None and name != chain.folder(CHAINS)):
            return
        committed = [
            transaction for transaction in self.transactions.transactions if transaction.is_committed
        ]
        groups = [group for group in GROUPS if self.members.progress[group]]
        self._told[name] = _Acknowledged(
            self.moment,
            dict(self.counters.acknowledged),
            [GROUP, *groups] if self.counters.has_offset else groups,
            self.application.committed_offset,
            committed,
        )
        if point is not None and chain.folder(CHAINS) in self.store.objects:
            self.store.plant(name, data)
            _, parent = self.perform(read_pieces(point))
            stored_before_cut = chain.folder(CHAINS) if parent is None else parent.name
            self._judge(point, self._told[stored_before_cut])

    def _delete(self, name: str) -> None:
        """Check that an object may be deleted.

        A pin must stay until the borrowed segments are copied. Of a chain, the marker must go first, and only once
        a later chain covers the retention period.
        """
        if name in self.names_in(PINS):
            new_segments = "\n".join(
                object_name
                for object_name in self.store.names
                if object_name.startswith(SEGMENTS) and object_name not in self.origin
            )
            if lacking := [object_name for object_name in self.borrowed if object_name not in new_segments]:
                raise Violation("BK8", f"{name} is deleted before the copy of {lacking[0]}")
        chain = chain_of(name)
        if chain is None or chain.folder(CHAINS) not in self.store.objects:
            return
        if name != chain.folder(CHAINS):
            raise Violation("BK5", f"{name} is deleted while its chain is listed")
        if {point.chain for point in self.catalogue(chain.source).points} == {chain}:
            raise Violation("BK5", f"{name} is deleted, and no other chain has a restore point")
        has_successor = any(
            point.chain > chain and point.time_ms <= self.expired_ms for point in self._cut_after
        )
        if chain.source == self.source and not has_successor:
            raise Violation(
                "BK5", f"{name} is deleted, and no later chain reaches back for the retention time"
            )

    def _judge(self, point: PointId, acknowledged: _Acknowledged) -> None:
        """Restore a point, and check that it is consistent and has all that was acknowledged before it was cut."""
        self._cut_after[point] = acknowledged.moment
        restoration, files = self.restore(point, 1, [1])
        topics = restoration.image.topics_by_id
        cuts = {topics[cut.topic_id].name: cut for cut in restoration.state.cuts}
        for topic in (SCHEMAS_TOPIC, READ, TIERED, TRIMMED, KEYED):
            start, end = cuts[topic].start_offset, cuts[topic].end_offset
            highest_start = self.counters.deleted_below if topic == TRIMMED else 0
            if end < acknowledged.counts[topic] or start > highest_start:
                raise Violation(
                    "BK2",
                    f"{point.name} has {start} to {end} of {topic}: {acknowledged.counts[topic]} were told",
                )
            self._judge_counted(topic, committed_records(files, f"{topic}-0"), range(start, end))
        for topic in (EMPTIED, UNUSED):
            if cuts[topic].end_offset != acknowledged.counts[topic]:
                raise Violation("BK2", f"{point.name} ends the idle {topic} at {cuts[topic].end_offset}")
        offsets = _group_offsets(files) | _share_offsets(files)
        self._judge_jobs(point, files, offsets.get(SHARE, 0))
        records, schemas = cuts[READ].end_offset, cuts[SCHEMAS_TOPIC].end_offset
        for group in (GROUP, *GROUPS, APPLICATION):
            offset = offsets.pop(group, -1)
            lacks_commit = group in acknowledged.groups_with_offsets and offset < 0
            # No group may be ahead of the restored records, and no record may lack its schema.
            if not offset <= records <= schemas or lacks_commit:
                found = f"offset {offset} of {group}, {records} records and {schemas} schemas"
                raise Violation("BK4", f"{point.name} has {found}")
            self.transactions.ledger.count("BK4")
        if (processed := self.judge_results(point.name, files)) < acknowledged.application_offset:
            raise Violation(
                "BK2", f"{point.name} has {processed} results, not {acknowledged.application_offset}"
            )
        self._judge_transactions(point, files, offsets, acknowledged)
        journal = [cut for cut in restoration.state.cuts if topics[cut.topic_id].name == JOURNAL]
        for (_, partition), extents in self.perform(read_extents(point, journal)).items():
            committed = {record.offset for record in committed_records(files, f"{JOURNAL}-{partition}")}
            for index in range(len(extents)):
                self._judge_aborts(extents.at(index), committed)

    def _judge_jobs(self, point: PointId, files: DiskCopy, start_offset: int) -> None:
        """Check that a point has the result of each job that its share group will not deliver again."""
        passed = {job for job in self.members.finished_jobs if job < start_offset}
        results = {int(record.value or b"") for record in committed_records(files, f"{JOB_RESULTS}-0")}
        if lost := passed - results:
            raise Violation("BK12", f"{point.name} has finished the job {min(lost)}, and lacks its result")
        self.transactions.ledger.count("BK12", len(passed))

    def _judge_aborts(self, extent: Extent, committed: set[int]) -> None:
        """Check that an extent's index lists exactly the aborted transactions.

        A cluster that borrows a segment has no other way to know the aborts in it.
        """
        index = self.perform(read_index(extent))
        aborted = AbortIndex(index.aborted)
        for number in range(len(index.chunks)):
            for _, header in self.perform(read_chunk(extent, index, number, extent.topic_id)):
                offset = header.base_offset
                is_hidden = any(
                    producer_id == header.producer_id
                    for producer_id, _, _ in aborted.overlapping(offset, offset + 1)
                )
                if not header.is_control and is_hidden == (offset in committed):
                    raise Violation("BK1", f"{extent.object_id.name} mistakes the transaction at {offset}")

    def _judge_counted(self, topic: str, records: list[Record], offsets: range) -> None:
        """Check a restored topic against the numbered records. KEYED needs only the last value of each key."""
        restored = {record.offset: (record.key, record.value) for record in records}
        expected = {offset: counted(offset) for offset in offsets}
        if topic != KEYED and restored != expected:
            raise Violation("BK2", f"{topic} lacks or has changed records among {offsets}")
        restored_values = _live_values(restored.values())
        expected_values = _live_values(expected.values())
        if restored_values != expected_values:
            difference = min(restored_values.items() ^ expected_values.items())
            raise Violation("BK3", f"{topic} is wrong in {difference} at offset {offsets.stop}")
        self.transactions.ledger.count("BK3" if topic == KEYED else "BK2", len(restored))

    def _judge_transactions(
        self, point: PointId, files: DiskCopy, offsets: dict[str, int], acknowledged: _Acknowledged
    ) -> None:
        """Check that a point has every acknowledged transaction, and none in part.

        A transaction commits its own number as the offset of the group that is named like its transactional id.
        `offsets` has the restored offsets of those groups.
        """
        oracle = self.transactions
        records = (stored for index in (0, 1) for stored in committed_records(files, f"{JOURNAL}-{index}"))
        visible = {(stored.value or b"").decode() for stored in records}
        included = {oracle.records[content].transaction for content in visible}
        included |= {oracle.transactions[number] for number in offsets.values()}
        if lost := [sent.number for sent in acknowledged.transactions if sent not in included]:
            raise Violation("BK2", f"{point.name} lacks transaction {lost[0]}")
        for content, record in oracle.records.items():
            transaction = record.transaction
            if transaction not in included:
                continue
            lacks_offset = (
                transaction.has_offset and offsets.get(transaction.transactional_id, -1) < transaction.number
            )
            if not transaction.may_commit or content not in visible or lacks_offset:
                raise Violation("BK1", f"{point.name} has a part of transaction {transaction.number}")
        oracle.ledger.count("BK1", len(included))


def _live_values(records: Iterable[tuple[bytes | None, bytes | None]]) -> dict[bytes | None, bytes]:
    """Return the last value of each key, unless that is a tombstone."""
    return {key: value for key, value in dict(records).items() if value}


def _group_offsets(files: DiskCopy) -> dict[str, int]:
    """Return the last committed offset of each group, all of which have one partition."""
    offsets = {}
    for directory in sorted(name for name in files if name.startswith(CONSUMER_OFFSETS) and "/" not in name):
        for record in committed_records(files, directory):
            key, stored = key_of(record.key or b""), offset_value(record.value or b"")
            if isinstance(key, OffsetCommitKey) and stored is not None:
                offsets[key.group] = stored.offset
    return offsets


def _share_offsets(files: DiskCopy) -> dict[str, int]:
    """Return the start offset of the share group's one partition, if the group has a state."""
    state = None
    for directory in sorted(name for name in files if name.startswith(SHARE_GROUP_STATE) and "/" not in name):
        for record in committed_records(files, directory):
            shard_record = record.key or b"", record.value
            if share_key_of(shard_record) is not None:
                state = state_after(shard_record, state)
    return {} if state is None else {SHARE: state.start_offset}
