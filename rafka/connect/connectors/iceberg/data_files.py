"""Writes rows as Parquet data files, which become part of the table only when a snapshot is committed."""

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.io import FileIO
from pyiceberg.io import pyarrow as arrow_io
from pyiceberg.manifest import DataFile
from pyiceberg.partitioning import PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.table.locations import LocationProvider
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.transforms import TimeTransform

DICTIONARY_BYTES = 128 << 10
"""Arrow gives up a column's dictionary only at this size. With the usual 2 MiB, unique values take twice the time and
space.
"""


class FlatLocations(LocationProvider):
    """Puts all data files into one folder. Partition values in their paths could make those too long."""

    def new_data_location(self, data_file_name: str, partition_key: object = None) -> str:
        del partition_key
        return f"{self.data_path}/{data_file_name}"


class _NullKeepingProjection(arrow_io.ArrowProjectionVisitor):
    """Keeps a null list or map of structs null, where pyiceberg's visitor turns it into an empty one.

    pyiceberg has no hook for this, so its class is replaced below.
    """

    def list(self, list_type: Any, list_array: Any, value_array: Any) -> Any:
        return _with_nulls_of(list_array, super().list(list_type, list_array, value_array))

    def map(self, map_type: Any, map_array: Any, key_result: Any, value_result: Any) -> Any:
        return _with_nulls_of(map_array, super().map(map_type, map_array, key_result, value_result))


arrow_io.ArrowProjectionVisitor = _NullKeepingProjection  # type: ignore[misc]


def _with_nulls_of(original: Any, projected: Any) -> Any:
    if projected is None or projected.null_count == original.null_count:
        return projected
    return projected.take(pc.if_else(original.is_valid(), pa.arange(0, len(original)), None))


_divide_by_partition = arrow_io._determine_partitions


def _partitions(spec: PartitionSpec, schema: Schema, arrow_table: Any) -> Iterable[Any]:
    """Divide rows as pyiceberg does, but without filtering them if they are all of one partition, as most batches are.

    Each transform of times is monotonic, so the earliest and the latest row decide.
    """
    if len(spec.fields) == 1 and isinstance((field := spec.fields[0]).transform, TimeTransform):
        cells = arrow_io._get_field_from_arrow_table(
            arrow_table, schema.find_column_name(field.source_id) or ""
        )
        if not cells.null_count:
            ends = [arrow_table.slice(pc.index(cells, end).as_py(), 1) for end in pc.min_max(cells).values()]
            first, *others = _divide_by_partition(spec, schema, pa.concat_tables(ends))
            if not others:
                return [replace(first, arrow_table_partition=arrow_table.combine_chunks())]
    return _divide_by_partition(spec, schema, arrow_table)


arrow_io._determine_partitions = _partitions


def write_data_files(metadata: TableMetadata, io: FileIO, rows: Any) -> list[DataFile]:
    """Write an Arrow table, with one file for each partition."""
    properties = {"write.parquet.dict-size-bytes": str(DICTIONARY_BYTES), **metadata.properties}
    if properties.get("write.object-storage.enabled") != "true":
        properties["write.py-location-provider.impl"] = f"{FlatLocations.__module__}.{FlatLocations.__name__}"
    metadata = metadata.model_copy(update={"properties": properties})
    if metadata.spec().is_unpartitioned():
        rows = rows.combine_chunks()  # pyiceberg would convert each chunk separately
    return list(arrow_io._dataframe_to_data_files(metadata, rows, io)) if len(rows) else []
