"""Checks the responses that simulated clients of tiered topics get, and what is left in the object store.

Each leader has a list of its partition's extents: ranges of offsets that are stored in one object each.

    TI1  A fetch gives every acknowledged record that was not deleted, unchanged, wherever it lies.
    TI2  A reader of committed records is told of every aborted transaction among them.
    TI3  In the end the store has exactly the objects that the leaders' lists name.
    TI4  Records whose deletion was confirmed do not come back.
    TI5  A search by timestamp skips no record that is late enough.
    TI6  In the end no upload is due, and the disks have given up what was uploaded.
    TI7  A producer's retry is recognised, also when its batch has left the disks.
    TI8  A record in the store still has its receipt (the signed proof of its offset).
"""

from collections.abc import Iterator
from typing import Final, cast

from rafka.core.api.fetch_response import PartitionData
from rafka.core.errors import CorruptRecord
from rafka.core.node.services import services_of
from rafka.core.record.batch import HEADER_BYTES, Batch, check, size_at
from rafka.core.record.builder import Record, records_of
from rafka.core.record.compression import Codecs
from rafka.sim.authentication.client import node_on
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.world.world import World

ABORTED: Final = b"aborted"
"""The beginning of the values in transactions that their producer aborts."""
KEPT = "ti-kept"
TRIMMED = "ti-trimmed"
UNCLEAN = "ti-unclean"
BRIEF = "ti-brief"
QUIET: Final = "ti-quiet"
"""A topic that usually has no records when its tiering is switched on."""
LOCAL_SEGMENTS_MAX: Final = 3


class TieringOracle:
    """The checks of one run. Its methods raise Violation.

    KEPT never deletes records, TRIMMED loses its old ones, UNCLEAN allows unclean elections, and BRIEF is deleted
    and recreated.
    """

    def __init__(self, world: World, ledger: Ledger, codecs: Codecs) -> None:
        self.records: dict[str, dict[int, Record]] = {KEPT: {}, TRIMMED: {}}
        """The acknowledged records by topic and offset, for the topics that may lose records only by deletion."""
        self.deleted_below = 0
        """The largest start that a DeleteRecords of TRIMMED has confirmed."""
        self._world = world
        self._ledger = ledger
        self._codecs = codecs

    def acknowledged(self, topic: str, records: list[Record], base_offset: int) -> None:
        """Check and remember a batch that was acknowledged."""
        for offset, record in enumerate(records if topic in self.records else (), base_offset):
            placed = Record(record.key, record.value, record.headers, record.timestamp, offset)
            if self.records[topic].setdefault(offset, placed) != placed:
                raise Violation("TI1", f"{topic}: offset {offset} is acknowledged for two records")

    def retried(self, first: int, again: int) -> None:
        """Check the offset at which a repeated batch is acknowledged."""
        if again != first:
            raise Violation("TI7", f"{KEPT}: the batch at offset {first} is stored again at {again}")
        self._ledger.count("TI7")

    def started(self, topic: str, start: int) -> None:
        """Check an offset below which a leader says that it has nothing."""
        if topic == KEPT and start > 0:
            raise Violation("TI1", f"{topic} deletes nothing, and is said to start at offset {start}")

    def fetched(self, topic: str, offset: int, data: PartitionData) -> int:
        """Check the response to a fetch of committed records, and return the offset of the next."""
        aborted = {transaction.producer_id for transaction in data.aborted_transactions or ()}
        fetched = {}
        end = offset
        for batch, header in whole_batches(topic, memoryview(cast("bytes", data.records or b""))):
            end = max(end, header.last_offset + 1)
            for record in () if header.is_control else records_of(batch, self._codecs):
                fetched[record.offset] = record
                if topic != UNCLEAN and (record.value or b"").startswith(ABORTED) and record.offset >= offset:
                    self._ledger.count("TI2")
                    if header.producer_id not in aborted:
                        raise Violation("TI2", f"{topic}: the aborted offset {record.offset} looks committed")
        acknowledged = self.records.get(topic, {})
        for known_offset in (candidate for candidate in range(offset, end) if candidate in acknowledged):
            self._ledger.count("TI1")
            if fetched.get(known_offset) != acknowledged[known_offset]:
                raise Violation(
                    "TI1",
                    f"{topic}: offset {known_offset} has {fetched.get(known_offset)}, not {acknowledged[known_offset]}",
                )
        return end

    def searched(self, timestamp: int, offset: int) -> None:
        """Check the offset of KEPT that a search by time has found."""
        skipped = (record for record in self.records[KEPT].values() if record.offset < offset)
        if missed := next((record for record in skipped if (record.timestamp or 0) >= timestamp), None):
            raise Violation("TI5", f"{KEPT}: time {timestamp} gives offset {offset}, not {missed.offset}")
        self._ledger.count("TI5")

    def ended(self, topic: str, start: int, end: int) -> None:
        """Check the offsets between which a topic could be read at last."""
        if topic == TRIMMED and start < self.deleted_below:
            raise Violation("TI4", f"{topic} starts at {start}, and was cut at {self.deleted_below}")
        last = max(self.records.get(topic, ()), default=-1)
        if last >= end:
            raise Violation("TI1", f"{topic} ends at {end}, and offset {last} was acknowledged")
        self._ledger.count("TI4")

    def unsettled(self) -> Iterator[Violation]:
        """Yield a violation for each upload or cleanup that the brokers have yet to do."""
        named: set[str] = set()
        for host in self._world.hosts:
            node = node_on(host)
            service = None if node is None else services_of(node.context)["tiering"]
            if node is None or service is None:
                continue
            # The node's time differs from its host's clock if most other clocks disagree with that one.
            wall_ms = node.context.router.stages.now.wall
            for partition, archiver in service.archivers.items():
                extents = archiver.extents
                named.update(extents.at(index).object_id.name for index in range(len(extents)))
                if partition.log.remote is None or archiver.lag(wall_ms).size_bytes:
                    yield Violation("TI6", f"{host.name} does not upload {partition.log.directory}")
            files = [
                name for name, inode in host.disk.files.items() if inode and name.startswith(f"{KEPT}-0/")
            ]
            count = sum(name.endswith(".log") for name in files)
            if count > LOCAL_SEGMENTS_MAX:
                yield Violation("TI6", f"{host.name} keeps {count} segments of {KEPT}")
        store = self._world.store
        for name in sorted(named.symmetric_difference(store.outside_backups())):
            yield Violation("TI3", f"{name} is missing" if name in named else f"no list names {name}")
        if store.in_flight:
            yield Violation("TI3", "the store's requests do not end")


def whole_batches(topic: str, data: memoryview, promise: str = "TI1") -> Iterator[Batch]:
    """Yield the batches before one that a limit has cut off."""
    while len(data) >= HEADER_BYTES and size_at(data, 0)[1] <= len(data):
        try:
            header = check(data)
        except CorruptRecord as error:
            raise Violation(promise, f"{topic}: a fetch gives a corrupt batch: {error.reason}") from None
        yield data[: header.size_bytes], header
        data = data[header.size_bytes :]
