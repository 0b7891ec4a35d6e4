"""Writes rows as Parquet data files, which become part of the table only when a snapshot is committed."""

from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg.io import FileIO
from pyiceberg.io import pyarrow as arrow_io
from pyiceberg.manifest import DataFile
from pyiceberg.table.locations import LocationProvider
from pyiceberg.table.metadata import TableMetadata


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


def write_data_files(metadata: TableMetadata, io: FileIO, rows: Any) -> list[DataFile]:
    """Write an Arrow table, with one file for each partition."""
    if metadata.properties.get("write.object-storage.enabled") != "true":
        flat = {"write.py-location-provider.impl": f"{FlatLocations.__module__}.{FlatLocations.__name__}"}
        metadata = metadata.model_copy(update={"properties": metadata.properties | flat})
    return list(arrow_io._dataframe_to_data_files(metadata, rows, io)) if len(rows) else []
