"""The sink `s3`, which writes files of Parquet or JSON lines to a bucket exactly once (see `manifest.py`)."""

import gzip
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import timedelta
from functools import partial
from itertools import accumulate, chain, pairwise, repeat
from operator import floordiv
from typing import Any, Literal, NamedTuple

import attrs

from rafka.client.offsets import TopicPartition
from rafka.common.formats.datatypes import DataType
from rafka.connect import (
    ByteSize,
    RejectedRecord,
    SettingError,
    SinkBatch,
    SinkConnector,
    SinkOffset,
)
from rafka.connect.column_loops import field_columns
from rafka.connect.connectors.endpoints import header_text
from rafka.connect.connectors.s3.arrow import EPOCH
from rafka.connect.connectors.s3.errors import connector_errors
from rafka.connect.connectors.s3.manifest import PartitionManifest, check_conditions
from rafka.connect.connectors.s3.parquet import ParquetType, looks_like_seconds, parquet_file, typed_cells
from rafka.connect.connectors.tombstones import Tombstones, without_tombstones
from rafka.connect.pipeline.field_types import runs_without_wrappers
from rafka.connect.pipeline.fields import all_opened_each
from rafka.connect.records import to_json_each
from rafka.connect.runs import (
    BatchRuns,
    ConnectRun,
    Rejections,
    column,
    convert_runs,
    in_order,
    layout_column,
    picked,
    split,
)
from rafka.connect.settings import check_range
from rafka.connect.typed.view_keys import PrimaryKey
from rafka.objects.bucket import BucketSettings, check_bucket

FOLDERS = {"none": {}, "day": {"date": "%Y-%m-%d"}, "hour": {"date": "%Y-%m-%d", "hour": "%H"}}
TIME_MS_MAX = 253_402_300_799_999
"""The end of the year 9999."""
HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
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


class _FilePart(NamedTuple):
    """What a run adds to one file: its lines of JSON, or for Parquet the cells of each column."""

    run: ConnectRun
    folder: str
    lines: Sequence[bytes] = ()
    cells: Mapping[Any, list[Any]] = {}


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
        settings = self.settings
        has_tombstones = settings.metadata and settings.tombstones != "skip"
        runs = batch.runs if has_tombstones else without_tombstones(batch, settings.tombstones)
        rejected: Rejections = {}
        runs = BatchRuns(convert_runs(self._by_file, runs, rejected)).runs
        parts: dict[tuple[str, int], dict[str, list[_FilePart]]] = defaultdict(lambda: defaultdict(list))
        for part in convert_runs(partial(self._file_part, defaultdict(set)), runs, rejected):
            origin = part.run.origins[0]
            parts[origin.topic, origin.partition][part.folder].append(part)
        batch.reject_numbers(rejected)
        for topic_partition, covered in batch.offsets.items():
            manifest = self._manifests[topic_partition]
            offset = self.context.ledger.advanced(topic_partition, covered, manifest.offset)
            # The generation rises when the same offsets are written again, so that the files get new names.
            generation = manifest.generation_of(offset, covered.start)
            stem = f"{self.context.pipeline}+{topic_partition.topic}+{topic_partition.partition}+{covered.start:020}"
            stem += f"+{generation}" if generation else ""
            files = (
                (f"{folder}{stem}.{self.settings.format}", self._file(file_parts))
                for folder, file_parts in parts[topic_partition].items()
            )
            with connector_errors():
                manifest.commit(files, offset, covered.start)

    def _by_file(self, whole: ConnectRun) -> Iterator[ConnectRun]:
        """Yield the runs that each go to one file, and have the same fields. Raises RejectedRecord."""
        settings = self.settings
        keeps_types = settings.source_types and settings.format == "parquet"
        for run in [whole] if keeps_types else runs_without_wrappers(whole):
            values = run.values
            if settings.format == "parquet" or settings.metadata:
                values = [{}] * len(run) if run.has_tombstones else run.rows()
            times = _times_ms(run)
            yield from split(
                run.replace(values=values, timestamps=times),
                column(run.origins, "topic"),
                column(run.origins, "partition"),
                map(floordiv, times, repeat(DAY_MS if settings.folders == "day" else HOUR_MS)),
                layout_column(values),
            )

    def _folder(self, topic: str, hour: int, names: Iterable[Any]) -> str:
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

    def _file_part(self, names_by_topic: Mapping[str, set[str]], run: ConnectRun) -> list[_FilePart]:
        """Convert a run of `_by_file`. Raises RejectedRecord.

        `names_by_topic` has the Parquet columns of this batch so far, and is extended with the run's.
        """
        fields = list(run.values[0]) if isinstance(run.values[0], dict) else []
        metadata: dict[str, list[Any]] = {}
        if self.settings.metadata:
            if taken := METADATA.keys() & fields:
                raise RejectedRecord(
                    f"its field {min(taken)} is a column of the metadata: rename it, or set metadata = false"
                )
            places = column(run.origins, "partition"), column(run.origins, "offset")
            metadata = dict(zip(METADATA, (_key_cells(run.keys), run.timestamps, *places), strict=True))
        folder = self._folder(run.topic, (run.timestamps[0] or 0) // HOUR_MS, fields)
        if self.settings.format == "parquet":
            return [
                _FilePart(run, folder, cells=self._cells(run, fields, metadata, names_by_topic[run.topic]))
            ]
        rows = run.values
        if metadata:
            extras = zip(*metadata.values(), strict=True)
            rows = [
                row | dict(zip(METADATA, extra, strict=True)) for row, extra in zip(rows, extras, strict=True)
            ]
        return [_FilePart(run, folder, lines=to_json_each(rows))]

    def _cells(
        self, run: ConnectRun, fields: list[Any], metadata: dict[str, list[Any]], names: set[str]
    ) -> dict[Any, list[Any]]:
        """Return the Parquet columns of a run, and add their names to `names`. Raises RejectedRecord."""
        if not fields and not self._columns:
            raise RejectedRecord("it has no fields")
        cells = field_columns(run.values, COLUMNS_MAX)
        if cells is None or len(names.union(fields, metadata)) > COLUMNS_MAX:
            raise RejectedRecord(f"its fields would give a file more than {COLUMNS_MAX} columns")
        to_json_each([cells])  # this shows that each cell can be written
        for name, kind in self.settings.columns.items():
            if kind == "timestamp" and any(map(looks_like_seconds, cells.get(name, ()))):
                raise RejectedRecord(
                    f"its field {name} is in 1970 if it counts milliseconds: in a transform, multiply seconds by 1000,"
                    " or give the time in ISO 8601"
                )
            if name in cells:
                cells[name] = typed_cells(name, cells[name], kind)
        if metadata:
            microseconds = [1000 * time_ms for time_ms in metadata["_timestamp"]]
            cells |= metadata | {"_key": _key_texts(metadata["_key"]), "_timestamp": microseconds}
        names.update(cells)
        return cells

    def _file(self, parts: list[_FilePart]) -> bytes:
        runs = [part.run for part in parts]
        if self.settings.format != "parquet":
            lines = b"\n".join([*in_order(runs, [part.lines for part in parts]), b""])
            return lines if self.settings.format == "jsonl" else gzip.compress(lines, 6, mtime=0)
        order = in_order(
            runs, [range(start, end) for start, end in pairwise(accumulate(map(len, runs), initial=0))]
        )
        cells = {}
        for name in dict.fromkeys(chain(self._columns, *(part.cells for part in parts))):
            merged = list(
                chain.from_iterable(part.cells.get(name) or [None] * len(part.run) for part in parts)
            )
            cells[name] = picked(merged, order) if len(parts) > 1 else merged
        types = _types([run.value_schema for run in runs]) if self.settings.source_types else None
        return parquet_file(cells, self._columns, types)


def _types(schemas: Sequence[DataType | None]) -> dict[str, DataType]:
    """Return the type of each field. A field with conflicting types becomes a union, so its values decide."""
    types: dict[str, DataType] = {}
    for schema in dict.fromkeys(schemas):
        for name, declared in schema.fields if schema else ():
            types[name] = declared if types.get(name, declared) == declared else DataType("union")
    return types


def _key_cells(keys: list[Any]) -> list[Any]:
    """Return the content of the column `_key`. A view's key stays the text that it is in the topic."""
    if isinstance(keys[0], PrimaryKey):
        return column(keys, "text")
    return list(map(header_text, keys)) if isinstance(keys[0], bytes) else keys


def _key_texts(keys: list[Any]) -> list[Any]:
    """Return the cells of `_key` as Parquet has them. Raises RejectedRecord."""
    documents = to_json_each(keys := all_opened_each(keys))  # this also shows that each can be written
    return (
        list(map(bytes.decode, documents)) if isinstance(keys[0], dict) else typed_cells("_key", keys, "text")
    )


def _times_ms(run: ConnectRun) -> list[int]:
    """Return the timestamps, within the range that a folder's name and Parquet can express."""
    times = [time_ms or 0 for time_ms in run.timestamps]
    is_in_range = min(times) >= 0 and max(times) <= TIME_MS_MAX
    return times if is_in_range else [min(max(0, time_ms), TIME_MS_MAX) for time_ms in times]
