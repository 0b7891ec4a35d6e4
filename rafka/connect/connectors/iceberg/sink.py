"""The sink `iceberg`, which appends records to an Apache Iceberg table exactly once.

Each batch is one commit, which also stores the offsets in the table's properties (see `table.py`).

An offset's "history" is two more numbers, by which a restored or mirrored copy of its topic is recognised. The worker's
`context.ledger` compares stored offsets with the topics that are read, and computes the new ones.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import pyarrow as pa
from pyiceberg import types as ice
from pyiceberg.catalog import Catalog
from pyiceberg.catalog.sql import SqlCatalog

from rafka.client.offsets import TopicPartition
from rafka.connect import FatalError, RetriableError, SinkBatch, SinkConnector, SinkOffset
from rafka.connect.batches import NeedsWholeBatch
from rafka.connect.connectors.iceberg.catalog import catalog_errors, open_catalog
from rafka.connect.connectors.iceberg.rows import RowMaker
from rafka.connect.connectors.iceberg.settings import IcebergSinkSettings
from rafka.connect.connectors.iceberg.table import ATTEMPTS_MAX, VERSION_HINT, IcebergTable
from rafka.connect.connectors.iceberg.times import TimeRules
from rafka.connect.connectors.s3.errors import connector_errors
from rafka.objects.bucket import check_bucket

OFFSETS = re.compile(r"\d+:\d+(?: \d+:\d+)*", re.ASCII)
"""The format of a partition's offset property: TAG:NEXT pairs, the most recent first.

There is one pair for each topic that has had this name. TAG is a number derived from that topic's id, and NEXT is
the next offset to read (see SinkOffset).
"""
HISTORY = re.compile(r"\d+:\d+", re.ASCII)
"""The format of one `SinkOffset.history`. A second property has one for each pair of the offset property."""
TOPIC_IDS_KEPT = 8
MANY_FILES = 100
"""A commit with more data files than this logs a warning."""


class IcebergSink(SinkConnector):
    """Writes each batch as Parquet files and one snapshot, after adding any columns that the batch needs."""

    settings: IcebergSinkSettings
    takes_types = takes_protobuf_types = takes_table_headers = True
    _catalog: Catalog | None = None

    # `open` sets the other fields.
    _table: IcebergTable
    """Its `metadata` is None while the table does not exist. The first batch with rows creates it."""
    _times: TimeRules

    @classmethod
    def format_for(cls, settings: IcebergSinkSettings) -> str:
        return "bytes" if settings.mode == "key_value" else "json"

    def check(self) -> None:
        if self.settings.s3 is not None:
            with connector_errors():
                check_bucket(self.settings.s3)
        with catalog_errors():
            self._catalog = catalog = open_catalog(self.settings, may_create=False)
            if catalog is not None and not isinstance(catalog, SqlCatalog):
                IcebergTable(catalog, self.settings.table, self.context.pipeline).load()
            elif catalog is not None:
                catalog.engine.connect().close()

    def open(self) -> None:
        settings = self.settings
        self.batch_records = settings.max_records
        self.batch_bytes = settings.max_bytes
        self.batch_s = settings.every.total_seconds()
        self._times = TimeRules(settings.timestamp_units, truncates=settings.truncate_times)
        with catalog_errors():
            self._catalog = open_catalog(settings)
            assert self._catalog is not None
            self._table = IcebergTable(self._catalog, settings.table, self.context.pipeline)
            self._table.load()
        metadata = self._table.metadata
        if metadata and settings.partition_by is not None:
            name_of = metadata.schema().find_column_name
            partitioning = [(name_of(field.source_id), field.transform) for field in metadata.spec().fields]
            if partitioning != settings.partitioning():
                self.context.log(
                    f"{settings.table} keeps its own partitioning, which differs from partition_by"
                )
        self._write_version_hint()

    def close(self) -> None:
        if self._catalog is not None:
            self._catalog.close()

    def stored_offsets(self, partitions: Sequence[TopicPartition]) -> Mapping[TopicPartition, SinkOffset]:
        if partitions:
            with catalog_errors():
                self._table.load()
        return {
            topic_partition: offsets[0]
            for topic_partition in partitions
            if (offsets := self._offsets_of(topic_partition))
        }

    def check_destination(self) -> None:
        self.context.ledger.check_stored(self.stored_offsets)

    def _property(self, topic_partition: TopicPartition, kind: str = "offset") -> str:
        return f"rafka.{kind}.{self.context.pipeline}/{topic_partition.topic}/{topic_partition.partition}"

    def _offsets_of(self, topic_partition: TopicPartition) -> list[SinkOffset]:
        """Return a partition's stored offsets, with the latest one of the current topic or its copies first.

        Offsets of other topics of the same name are kept, so nothing is repeated if the pipeline returns to one.
        """
        text = self._table.properties.get(name := self._property(topic_partition))
        if text is None:
            return []
        if not OFFSETS.fullmatch(text):
            raise FatalError(f"the table's property {name} is not TAG:OFFSET")
        offsets = [SinkOffset(*map(int, reversed(pair.split(":")))) for pair in text.split()]
        histories = HISTORY.findall(
            self._table.properties.get(self._property(topic_partition, "history"), "")
        )
        for index, history in enumerate(histories[: len(offsets)]):
            offsets[index] = offsets[index].with_history(*map(int, history.split(":")))
        ledger = self.context.ledger
        return sorted(offsets, key=lambda offset: not ledger.is_same_history(topic_partition.topic, offset))

    def _advanced(self, offsets: Mapping[TopicPartition, range]) -> dict[str, str]:
        """Return the properties to commit with a batch. Raises RetriableError if the table has some of it."""
        properties = {}
        for topic_partition, covered in offsets.items():
            stored = self._offsets_of(topic_partition)
            new = self.context.ledger.advanced(topic_partition, covered, stored[0] if stored else None)
            of_other_topics = [
                offset
                for offset in stored
                if not self.context.ledger.is_same_history(topic_partition.topic, offset)
            ]
            kept = [new, *of_other_topics][:TOPIC_IDS_KEPT]
            properties[self._property(topic_partition)] = " ".join(
                f"{offset.topic_tag}:{offset.next}" for offset in kept
            )
            properties[self._property(topic_partition, "history")] = " ".join(
                ":".join(map(str, offset.history)) for offset in kept
            )
        return properties

    def write(self, batch: SinkBatch) -> None:
        self._load_for(batch.offsets)
        table = self._table
        maker = self._row_maker(batch)
        for _ in range(ATTEMPTS_MAX):
            metadata = table.metadata
            columns = metadata.schema().as_struct() if metadata else ice.StructType()
            rows = maker.rows_for(columns, metadata.last_column_id if metadata else 0)
            if metadata is None and not len(rows.data):
                return  # the columns of partition_by may still be unknown
            with catalog_errors():
                fits_table = rows.columns is columns
                if fits_table or table.give_columns(rows.columns, self.settings.partitioning()):
                    break
                table.load()
        else:
            raise RetriableError(f"other writers keep changing the columns of {self.settings.table}")
        self._commit(rows.data, batch.offsets)

    def write_parts(self, parts: Iterable[SinkBatch], offsets: Mapping[TopicPartition, range]) -> None:
        """Implements `PartwiseSink`. A new column needs the whole batch, since all its values decide its type."""
        self._load_for(offsets)
        if (metadata := self._table.metadata) is None:
            raise NeedsWholeBatch
        columns = metadata.schema().as_struct()
        converted = []
        for part in parts:
            rows = self._row_maker(part).rows_for(columns, metadata.last_column_id)
            if rows.columns is not columns:
                raise NeedsWholeBatch
            converted.append(rows.data)
        self._commit(pa.concat_tables(converted), offsets)

    def _load_for(self, offsets: Mapping[TopicPartition, range]) -> None:
        """Load the table. Fail before any file is written, if it has some of these offsets or is gone."""
        with catalog_errors():
            self._table.load()
        if self._table.metadata:
            self._advanced(offsets)
        else:
            self.context.ledger.check_stored(lambda _: {})

    def _row_maker(self, batch: SinkBatch) -> RowMaker:
        is_key_value = self.settings.mode == "key_value"
        return RowMaker(batch, self.settings.column_types(), self._times, is_key_value=is_key_value)

    def _commit(self, data: Any, offsets: Mapping[TopicPartition, range]) -> None:
        """Append an Arrow table that has the table's columns."""
        with catalog_errors():
            files = self._table.write_files(data)
            self._table.append(files, lambda: self._advanced(offsets))
        if len(files) > MANY_FILES:
            self.context.log(f"one commit has {len(files):,} files: the table's partitions may be too fine")
        self._expire()
        self._write_version_hint()

    def _write_version_hint(self) -> None:
        if self.settings.is_rest:
            # Readers ask a REST catalog for the current version, and it may forbid other files in its tables.
            return
        try:
            self._table.write_version_hint()
        except Exception as error:  # noqa: BLE001 – no row depends on the hint, and the next batch tries again
            self.context.log(f"{VERSION_HINT} was not updated: {str(error)[:200]}")

    def _expire(self) -> None:
        try:
            if self.settings.keep_snapshots:
                self._table.expire(self.settings.keep_snapshots)
        except Exception as error:  # noqa: BLE001 – the batch is committed, and the next one tries again
            self.context.log(f"old snapshots were not expired: {str(error)[:200]}")
