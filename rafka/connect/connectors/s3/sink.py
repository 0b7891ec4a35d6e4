"""The sink `s3`, which writes files of Parquet or JSON lines to a bucket exactly once (see `manifest.py`)."""

import gzip
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from datetime import timedelta
from functools import cache
from typing import Any, Literal

import attrs

from rafka.client.offsets import TopicPartition
from rafka.connect import (
    ByteSize,
    ConnectRecord,
    RejectedRecord,
    SettingError,
    SinkBatch,
    SinkConnector,
    SinkOffset,
    fields_of,
    to_bytes,
)
from rafka.connect.connectors.endpoints import header_text
from rafka.connect.connectors.s3.arrow import EPOCH
from rafka.connect.connectors.s3.errors import connector_errors
from rafka.connect.connectors.s3.manifest import PartitionManifest, check_conditions
from rafka.connect.connectors.s3.parquet import ParquetType, looks_like_seconds, parquet_file, typed_row
from rafka.connect.connectors.tombstones import Tombstones, refuse_tombstone
from rafka.connect.pipeline.field_types import without_wrappers
from rafka.connect.records import to_json
from rafka.connect.settings import check_range
from rafka.connect.typed.view_keys import PrimaryKey
from rafka.formats.datatypes import DataType
from rafka.objects.bucket import BucketSettings, check_bucket

FOLDERS = {"none": {}, "day": {"date": "%Y-%m-%d"}, "hour": {"date": "%Y-%m-%d", "hour": "%H"}}
TIME_MS_MAX = 253_402_300_799_999
"""The end of the year 9999."""
HOUR_MS = 3_600_000
COLUMNS_MAX = 500
METADATA: dict[str, ParquetType] = {
    "_key": "text",
    "_timestamp": "timestamp",
    "_partition": "integer",
    "_offset": "integer",
}


@attrs.frozen(kw_only=True)
class S3SinkSettings(BucketSettings):
    """The settings of the sink `s3`."""

    format: Literal["parquet", "jsonl", "jsonl.gz"] = "parquet"
    folders: Literal["none", "day", "hour"] = "day"
    """Folders below each topic's, by the records' timestamps in UTC."""
    rename_folders: bool = True
    """Whether the folders become record_date=… and record_hour=… if a record has a field date or hour."""
    columns: dict[str, ParquetType] = attrs.field(factory=dict)
    """Parquet: the types of some columns, such as { celsius = "double" }. Those of the others are inferred."""
    source_types: bool = True
    """Parquet: whether the other columns get the types that their source or schema declares."""
    metadata: bool = True
    """Whether rows get _key, _timestamp, _partition and _offset. A tombstone is then a row with only these."""
    tombstones: Tombstones = "reject"
    """With skip, tombstones are left out. Otherwise they are rejected if rows have no metadata."""
    every: timedelta = timedelta(minutes=1)
    """The longest time that a record waits for its file."""
    max_records: int = 100_000
    """Files are written sooner if this many records wait."""
    max_bytes: ByteSize = ByteSize(32 << 20)
    """Like `max_records`, but counted in bytes."""

    def __attrs_post_init__(self) -> None:
        with connector_errors():
            super().__attrs_post_init__()
        check_range("max_records", self.max_records, 1, 10_000_000)
        check_range("max_bytes", self.max_bytes, 1, 1 << 30)
        if self.columns and self.format != "parquet":
            raise SettingError("columns", "only Parquet has columns")


class S3Sink(SinkConnector):
    """Writes each batch as one file for each partition and folder, and commits each partition by its manifest."""

    settings: S3SinkSettings
    takes_types = takes_table_headers = True

    # `open` sets the other fields, and the connection `_store`.
    _columns: dict[str, ParquetType]
    """The columns whose types are fixed by the settings, and not inferred."""
    _manifests: dict[TopicPartition, PartitionManifest]
    """The manifests of the assigned partitions. `stored_offsets` replaces them at each assignment."""

    def check(self) -> None:
        with connector_errors():
            check_bucket(self.settings)

    def open(self) -> None:
        settings = self.settings
        self.batch_records, self.batch_bytes = settings.max_records, settings.max_bytes
        self.batch_s = settings.every.total_seconds()
        self._columns = settings.columns | (METADATA if settings.metadata else {})
        with connector_errors():
            self._store = settings.store()
        self._manifests = {}
        with connector_errors():
            check_conditions(self._store, self.context.pipeline)

    def stored_offsets(self, partitions: Sequence[TopicPartition]) -> Mapping[TopicPartition, SinkOffset]:
        offsets = {}
        self._manifests = {}
        for topic_partition in partitions:
            manifest = self._manifests[topic_partition] = PartitionManifest(
                self._store, self.context.pipeline, topic_partition
            )
            with connector_errors():
                manifest.take_over()
            if manifest.offset is not None:
                offsets[topic_partition] = manifest.offset
        return offsets

    def check_destination(self) -> None:
        with connector_errors():
            for manifest in self._manifests.values():
                manifest.check_unchanged()

    def write(self, batch: SinkBatch) -> None:
        # For each partition and folder: the rows of one file, each with its record's schema.
        rows: dict[tuple[str, int], dict[str, list[Any]]] = {
            topic_partition: defaultdict(list) for topic_partition in batch.offsets
        }
        names: dict[str, set[str]] = defaultdict(set)
        self._folder_of = cache(self._new_folder)
        settings = self.settings
        keeps_types = settings.source_types and settings.format == "parquet"
        for record in batch.records:
            assert record.origin is not None
            if record.value is None and (settings.tombstones == "skip" or not settings.metadata):
                refuse_tombstone(batch, record, settings.tombstones)
                continue
            try:
                plain = record if keeps_types else without_wrappers(record)
                row, folder = self._row(plain, names[record.topic]), self._folder(plain)
            except RejectedRecord as error:
                batch.reject(record, str(error))
            else:
                rows[record.origin.topic, record.origin.partition][folder].append((row, record.value_schema))
        for topic_partition, covered in batch.offsets.items():
            manifest = self._manifests[topic_partition]
            offset = self.context.ledger.advanced(topic_partition, covered, manifest.offset)
            # The generation rises when the same offsets are written again, so that the files get new names.
            generation = manifest.generation_of(offset, covered.start)
            stem = f"{self.context.pipeline}+{topic_partition.topic}+{topic_partition.partition}+{covered.start:020}"
            stem += f"+{generation}" if generation else ""
            files = (
                (f"{folder}{stem}.{self.settings.format}", self._file(folder_rows))
                for folder, folder_rows in rows[topic_partition].items()
            )
            with connector_errors():
                manifest.commit(files, offset, covered.start)

    def _folder(self, record: ConnectRecord) -> str:
        names = tuple(record.value) if isinstance(record.value, dict) else ()
        return self._folder_of(record.topic, _time_ms(record) // HOUR_MS, names)

    def _new_folder(self, topic: str, hour: int, names: tuple[Any, ...]) -> str:
        # Readers such as Spark skip a folder whose name begins with a dot or an underscore.
        topic = re.sub(r"^[._]|[^\w.-]", "-", topic[:249], flags=re.ASCII) or "-"
        when = EPOCH + timedelta(hours=hour)
        keys = FOLDERS[self.settings.folders]
        taken = (
            {str(name).lower() for name in (*self._columns, *names)}
            if self.settings.rename_folders
            else set()
        )
        # Readers take a folder such as date=2026-05-01 for a column, which would hide a field of that name. The
        # folders then get the prefix "record_".
        prefix = next(
            (candidate for candidate in ("", "record_") if taken.isdisjoint(candidate + key for key in keys)),
            None,
        )
        if prefix is None:
            raise RejectedRecord('its fields have the names of its folders: set folders = "none"')
        return f"{topic}/" + "".join(f"{prefix}{key}={when:{pattern}}/" for key, pattern in keys.items())

    def _row(self, record: ConnectRecord, names: set[str]) -> Any:
        """Return a record as a line of JSON, or as a Parquet row. Raises RejectedRecord.

        `names` has the Parquet columns of this batch so far, and is extended with the record's.
        """
        is_parquet, content = self.settings.format == "parquet", record.value
        if is_parquet or self.settings.metadata:
            content = {} if content is None else fields_of(record)
        if self.settings.metadata:
            assert record.origin is not None
            if taken := content.keys() & METADATA.keys():
                raise RejectedRecord(
                    f"its field {min(taken)} is a column of the metadata: rename it, or set metadata = false"
                )
            metadata = (
                _key_cell(record.key),
                _time_ms(record),
                record.origin.partition,
                record.origin.offset,
            )
            content = content | dict(zip(METADATA, metadata, strict=True))
        line = to_bytes(to_json(content) + "\n")  # for Parquet it shows that each cell can be written
        if not is_parquet:
            return line
        if not content and not self._columns:
            raise RejectedRecord("it has no fields")
        if not names.issuperset(content):
            if len(names.union(content)) > COLUMNS_MAX:
                raise RejectedRecord(f"its fields would give a file more than {COLUMNS_MAX} columns")
            names.update(content)
        for name, kind in self.settings.columns.items():
            if kind == "timestamp" and looks_like_seconds(content.get(name)):
                raise RejectedRecord(
                    f"its field {name} is in 1970 if it counts milliseconds: in a transform, multiply seconds by 1000,"
                    " or give the time in ISO 8601"
                )
        return typed_row(content, self._columns)

    def _file(self, typed_rows: list[tuple[Any, DataType | None]]) -> bytes:
        rows, schemas = zip(*typed_rows, strict=True)
        if self.settings.format == "parquet":
            return parquet_file(rows, self._columns, _types(schemas) if self.settings.source_types else None)
        lines = b"".join(rows)
        return lines if self.settings.format == "jsonl" else gzip.compress(lines, 6, mtime=0)


def _types(schemas: Sequence[DataType | None]) -> dict[str, DataType]:
    """Return the type of each field. A field with conflicting types becomes a union, so its values decide."""
    types: dict[str, DataType] = {}
    for schema in dict.fromkeys(schemas):
        for name, declared in schema.fields if schema else ():
            types[name] = declared if types.get(name, declared) == declared else DataType("union")
    return types


def _key_cell(key: Any) -> Any:
    """Return the content of the column `_key`. A view's key stays the text that it is in the topic."""
    if isinstance(key, PrimaryKey):
        return key.text
    return header_text(key) if isinstance(key, bytes) else key


def _time_ms(record: ConnectRecord) -> int:
    return min(max(0, record.timestamp or 0), TIME_MS_MAX)
