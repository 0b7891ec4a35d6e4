"""Checks the responses that simulated clients of diskless topics get, and what is left in the object store.

A broker first uploads new batches of all its diskless partitions together, in an object called a bundle. Later each
partition's records are uploaded again as extents, objects with one range of offsets, and the bundle is deleted.

    DL1  A batch is in the object store when it is acknowledged, with acks=1 too.
    DL2  A record that was acknowledged or read stays at its offset, until it is deleted.
    DL3  A producer's retry is stored once, whichever broker takes it.
    DL4  A reader of committed records gets none of an aborted transaction, and all of a committed one.
    DL5  Records whose deletion was confirmed do not come back.
    DL6  A search by timestamp skips no record that is late enough.
    DL7  In the end no bundle is left, and the store has exactly the extents that the leaders list.
    DL8  In the end every partition takes writes and can be read, also on another broker.

DL8 needs requests of its own, so `workload.py` checks it.
"""

from collections.abc import Iterator
from typing import Final, cast

from rafka.core.api.fetch_response import PartitionData
from rafka.core.node.services import services_of
from rafka.core.record.batch import CRC_STARTS
from rafka.core.record.builder import Record, records_of
from rafka.core.record.compression import Codecs
from rafka.sim.authentication.client import node_on
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.tiering.oracle import ABORTED, whole_batches
from rafka.sim.world.world import World

FIRST = "dl-first"
SECOND = "dl-second"
TRIMMED = "dl-trimmed"
BRIEF = "dl-brief"
KEPT: Final = (FIRST, SECOND)
"""The topics that never delete records. TRIMMED loses old records, and BRIEF is deleted and recreated."""


class DisklessOracle:
    """The checks of one run. Its methods raise Violation."""

    def __init__(self, world: World, ledger: Ledger, codecs: Codecs) -> None:
        self.records: dict[str, dict[int, Record]] = {FIRST: {}, SECOND: {}, TRIMMED: {}}
        """The records that were acknowledged or read, by topic and offset."""
        self.deleted_below = 0
        """The largest start that a DeleteRecords of TRIMMED has confirmed."""
        self.committed: set[bytes | None] = set()
        """The values of the transactions whose commit was confirmed."""
        self._offsets: dict[bytes | None, int] = {}
        """The offset of each record value. Values are unique in a run."""
        self._shown: set[bytes | None] = set()
        """The values that a reader of committed records has got."""
        self._world = world
        self._ledger = ledger
        self._codecs = codecs

    def acknowledged(self, topic: str, batch: bytes, base_offset: int) -> None:
        """Check and remember a batch that was acknowledged."""
        if topic in KEPT:
            # Compare only the bytes that the CRC covers: the broker sets the base offset and leader epoch before
            # them.
            if not any(
                batch[CRC_STARTS:] in content for content in reversed(self._world.store.objects.values())
            ):
                raise Violation("DL1", f"{topic}: offset {base_offset} is acknowledged, and in no object")
            self._ledger.count("DL1")
        for record in records_of(memoryview(batch), self._codecs) if topic in self.records else ():
            self._place(
                topic,
                Record(
                    record.key, record.value, record.headers, record.timestamp, base_offset + record.offset
                ),
            )

    def _place(self, topic: str, record: Record) -> None:
        """Record a record's offset, and check that no other record had that offset, and this record no other."""
        earlier = self.records[topic].setdefault(record.offset, record)
        if earlier != record:
            raise Violation("DL2", f"{topic}: offset {record.offset} has {record}, and had {earlier}")
        earlier_offset = self._offsets.setdefault(record.value, record.offset)
        if earlier_offset != record.offset:
            raise Violation(
                "DL3", f"{topic}: the record at offset {earlier_offset} is also at {record.offset}"
            )
        self._ledger.count("DL3")

    def fetched(self, topic: str, offset: int, data: PartitionData, *, is_committed: bool) -> int:
        """Check the response to a fetch, and return the offset of the next."""
        # As a read_committed consumer does, track the producers whose aborted transaction is open at each batch.
        aborts = sorted(
            (aborted.first_offset, aborted.producer_id) for aborted in data.aborted_transactions or ()
        )
        fetched_offsets = set()
        end = offset
        aborting = set()
        for batch, header in whole_batches(topic, memoryview(cast("bytes", data.records or b"")), "DL2"):
            end = max(end, header.last_offset + 1)
            while aborts and aborts[0][0] <= header.last_offset:
                aborting.add(aborts.pop(0)[1])
            if header.is_control:
                aborting.discard(header.producer_id)
            for record in () if header.is_control or topic == BRIEF else records_of(batch, self._codecs):
                self._place(topic, record)
                fetched_offsets.add(record.offset)
                if is_committed and header.producer_id not in aborting:
                    self._show(topic, record)
        for known_offset in (
            candidate for candidate in range(offset, end) if candidate in self.records.get(topic, ())
        ):
            self._ledger.count("DL2")
            if known_offset not in fetched_offsets:
                raise Violation("DL2", f"{topic}: a fetch at {offset} lacks the record at {known_offset}")
        return end

    def _show(self, topic: str, record: Record) -> None:
        """Check and remember a record that a read_committed consumer would return."""
        if (record.value or b"").startswith(ABORTED):
            raise Violation("DL4", f"{topic}: the aborted offset {record.offset} looks committed")
        self._shown.add(record.value)

    def searched(self, topic: str, timestamp: int, offset: int) -> None:
        """Check the offset that a search by time has found."""
        skipped = (record for record in self.records[topic].values() if record.offset < offset)
        if missed := next((record for record in skipped if (record.timestamp or 0) >= timestamp), None):
            raise Violation("DL6", f"{topic}: time {timestamp} gives offset {offset}, not {missed.offset}")
        self._ledger.count("DL6")

    def started(self, topic: str, start: int) -> None:
        """Check the log start offset that a broker has reported for a topic."""
        if topic in KEPT and start > 0:
            raise Violation("DL2", f"{topic} deletes nothing, and is said to start at offset {start}")

    def ended(self, topic: str, start: int, end: int) -> None:
        """Check the log start offset and the end offset that a topic has at the end of the run."""
        if topic == TRIMMED and start < self.deleted_below:
            raise Violation("DL5", f"{topic} starts at {start}, and was cut at {self.deleted_below}")
        last = max(self.records[topic], default=-1)
        if last >= end:
            raise Violation("DL2", f"{topic} ends at {end}, and had offset {last}")
        self._ledger.count("DL5")

    def all_read(self) -> None:
        """Check the committed transactions, now that every topic has been read to its end."""
        if missing := self.committed - self._shown:
            raise Violation("DL4", f"the committed {sorted(map(str, missing))[:3]} cannot be read")
        self._ledger.count("DL4", len(self.committed))

    def unsettled(self) -> Iterator[Violation]:
        """Yield a violation for each piece of cleanup that the brokers have yet to do."""
        listed_objects: set[str] = set()
        for host in self._world.hosts:
            node = node_on(host)
            # Diskless topics keep their extents in the same way as tiered topics, so the tiering service has them.
            service = None if node is None else services_of(node.context)["tiering"]
            if service is None:
                continue
            for archiver in service.archivers.values():
                extents = archiver.extents
                listed_objects.update(extents.at(index).object_id.name for index in range(len(extents)))
            # `shard` is the state of the extent coordinator, if this broker has that role. Its `lists` are the
            # extent lists of the partitions, and its `tails` track the records that are still only in bundles.
            shard = service.collector.shard
            if shard is not None and (
                shard.tails.bundles or shard.tails.producers.keys() - shard.lists.keys()
            ):
                yield Violation(
                    "DL7", f"{host.name} still lists bundles, or the producers of a deleted topic"
                )
        store = self._world.store
        # A backup keeps its own objects in the same store, and no extent list names those.
        for name in sorted(listed_objects.symmetric_difference(store.outside_backups())):
            yield Violation(
                "DL7", f"{name} is missing" if name in listed_objects else f"no list names {name}"
            )
        if store.in_flight:
            yield Violation("DL7", "the store's requests do not end")
