"""The model of a partition: the records that must be readable, with their offsets. It knows nothing of any feature."""

from itertools import pairwise

import attrs

COMMITTED, OPEN, ABORTED = "committed", "open", "aborted"


@attrs.frozen
class ModelRecord:
    offset: int
    key: bytes
    value: bytes
    timestamp: int
    status: str = COMMITTED


@attrs.define
class PartitionModel:
    records: list[ModelRecord] = attrs.field(factory=list)
    start: int = 0
    end: int = 0
    has_had_transactions: bool = False
    has_been_compacted: bool = False

    @property
    def stable_end(self):
        return min((record.offset for record in self.records if record.status == OPEN), default=self.end)

    def append(self, record):
        assert record.offset == self.end, f"a record was written at offset {record.offset}, not {self.end}"
        self.records.append(record)
        self.end += 1
        self.has_had_transactions |= record.status == OPEN

    def end_transaction(self, status):
        """Commit or abort the open transaction, if there is one. Its marker takes an offset."""
        if self.stable_end < self.end:
            self.end += 1
        self.records = [
            attrs.evolve(record, status=status) if record.status == OPEN else record
            for record in self.records
        ]

    def trim(self, start):
        self.start = start
        self.records = [record for record in self.records if record.offset >= start]

    def erase(self, key):
        self.records = [record for record in self.records if record.key != key]

    def cut_at_stable_end(self):
        self.end = self.stable_end
        self.records = [record for record in self.records if record.offset < self.end]

    def produced_again(self):
        """Return the model of a new partition to which the committed records were produced."""
        copy = PartitionModel(has_been_compacted=self.has_been_compacted)
        for record in self.records:
            if record.status == COMMITTED:
                copy.append(attrs.evolve(record, offset=copy.end))
        return copy

    def visible(self, *, is_committed, since_ms=0):
        """Return the records that a reader may get."""
        return [
            record
            for record in self.records
            if record.timestamp >= since_ms
            and (not is_committed or (record.status == COMMITTED and record.offset < self.stable_end))
        ]

    def required(self, **reading):
        """Return the records that a reader must get. Compaction may remove aborted and overwritten ones."""
        newest = {record.key: record for record in self.records if record.status != ABORTED}
        return [
            record
            for record in self.visible(**reading)
            if not self.has_been_compacted or newest.get(record.key) == record
        ]

    def check_read(self, received, **reading):
        """Check the (offset, key, value) of the records that a reader got."""
        required, offsets = self.required(**reading), {offset for offset, _, _ in received}
        expected = [
            (record.offset, record.key, record.value)
            for record in self.visible(**reading)
            if record in required or record.offset in offsets
        ]
        assert received == expected

    def check_kafka_could_have_made(self, headers):
        """Check the headers of all batches that a consumer receives. Clients are written against Kafka's logs."""
        for header in headers:
            assert self.has_had_transactions or not header.is_control, (
                f"a topic without transactions has a control marker at offset {header.base_offset}"
            )
        for earlier, later in pairwise(headers):
            assert earlier.last_offset < later.base_offset, f"batches overlap at offset {later.base_offset}"
            assert earlier.leader_epoch <= later.leader_epoch, (
                f"the epoch falls at offset {later.base_offset}"
            )
            # Kafka's cleaner keeps an empty batch only if it is the last of its producer.
            is_run = not earlier.count and not later.count and earlier.producer_id == later.producer_id
            assert not is_run or later.is_control, (
                f"a run of empty batches begins at offset {earlier.base_offset}"
            )
