"""Commits to a table.

Offsets are table properties, which outlive snapshots. They change only together with a new snapshot, and a catalog
takes that only on top of the snapshot at which the offsets were checked. So no two commits have the same records.
"""

import random
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from pyiceberg import exceptions
from pyiceberg import types as ice
from pyiceberg.catalog import Catalog
from pyiceberg.manifest import DataFile
from pyiceberg.partitioning import PARTITION_FIELD_ID_START, PartitionField, PartitionSpec
from pyiceberg.schema import Schema
from pyiceberg.table import Table, Transaction
from pyiceberg.table import update as updates
from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.snapshots import Snapshot
from pyiceberg.transforms import IdentityTransform, Transform

from rafka.connect import FatalError, RetriableError
from rafka.connect.connectors.iceberg.data_files import write_data_files

ATTEMPTS_MAX = 10
PIPELINE = "rafka.pipeline"
"""The property of a snapshot that says who wrote it."""
NEW_TABLE = {
    "format-version": "2",
    "write.metadata.delete-after-commit.enabled": "true",
    "write.metadata.previous-versions-max": "20",
    "commit.manifest-merge.enabled": "true",
    "commit.manifest.min-count-to-merge": "20",
    "commit.manifest.target-size-bytes": str(1 << 20),  # a merge is done in Python, and in memory
}


class _SingleCommit(Transaction):
    """Tries once. pyiceberg's own would put the files on top of a rival's commit, without a look at its offsets."""

    _staged: tuple[int, TableMetadata] | None = None

    @property
    def table_metadata(self) -> TableMetadata:
        """It is often asked for, and each answer is a deep copy."""
        if self._staged is None or self._staged[0] != len(self._updates):
            self._staged = len(self._updates), super().table_metadata
        return self._staged[1]

    def commit_transaction(self) -> Table:
        same_table = updates.AssertTableUUID(uuid=self._table.metadata.table_uuid)
        self._table._do_commit(self._updates, (*self._requirements, same_table))
        return self._table


def _partition_spec(schema: Schema, wanted: Sequence[tuple[str, Transform[Any, Any]]]) -> PartitionSpec:
    fields = []
    for field_id, (name, transform) in enumerate(wanted, PARTITION_FIELD_ID_START):
        try:
            source = schema.find_field(name)
            schema.accessor_for_field(source.field_id)  # there is none within a list or a map
        except ValueError:
            raise FatalError(
                f"partition_by: the records have no field {name}; declare it in columns"
            ) from None
        kind = source.field_type
        if not transform.can_transform(kind) or isinstance(kind, ice.FloatType | ice.DoubleType):
            raise FatalError(f"partition_by: {transform} does not apply to {name}, which is of type {kind}")
        suffix = "" if isinstance(transform, IdentityTransform) else f"_{str(transform).partition('[')[0]}"
        fields.append(PartitionField(source.field_id, field_id, transform, name + suffix))
    return PartitionSpec(*fields)


class IcebergTable:
    """A table as of its last `load` or commit. It need not exist yet."""

    def __init__(self, catalog: Catalog, name: str, pipeline: str) -> None:
        self._catalog, self._name, self._pipeline = catalog, name, pipeline
        self._table: Table | None = None

    @property
    def metadata(self) -> TableMetadata | None:
        return None if self._table is None else self._table.metadata

    @property
    def properties(self) -> Mapping[str, str]:
        return {} if self._table is None else self._table.properties

    def load(self) -> None:
        """Raises RetriableError if the table was dropped, since the worker must then begin anew."""
        try:
            table = self._catalog.load_table(self._name)
        except (exceptions.NoSuchTableError, exceptions.NoSuchNamespaceError):
            table = None
        if self._table and (table is None or table.metadata.table_uuid != self._table.metadata.table_uuid):
            raise RetriableError(f"the table {self._name} was dropped, and is filled anew")
        if table and table.format_version > 2:
            raise FatalError(f"the table {self._name} has format version {table.format_version}, not 1 or 2")
        self._table = table

    def give_columns(
        self, columns: ice.StructType, partitioning: Sequence[tuple[str, Transform[Any, Any]]]
    ) -> bool:
        """Create or change the table. Return False if somebody else was faster."""
        try:
            if self._table is None:
                spec = _partition_spec(schema := Schema(*columns.fields), partitioning)
                self._catalog.create_namespace_if_not_exists(self._name.rpartition(".")[0])
                self._table = self._catalog.create_table(
                    self._name, schema, partition_spec=spec, properties=dict(NEW_TABLE)
                )
            else:
                self._change_schema(self._table, columns)
        except (exceptions.TableAlreadyExistsError, exceptions.CommitFailedException):
            return False
        return True

    def _change_schema(self, table: Table, columns: ice.StructType) -> None:
        old = table.metadata
        schema = Schema(
            *columns.fields,
            schema_id=1 + max(one.schema_id for one in old.schemas),
            identifier_field_ids=old.schema().identifier_field_ids,
        )
        table._do_commit(
            (
                updates.AddSchemaUpdate(schema=schema),
                updates.SetCurrentSchemaUpdate.model_validate({"schema-id": -1}),
            ),
            (
                updates.AssertTableUUID(uuid=old.table_uuid),
                updates.AssertCurrentSchemaId.model_validate({"current-schema-id": old.current_schema_id}),
                updates.AssertLastAssignedFieldId.model_validate(
                    {"last-assigned-field-id": old.last_column_id}
                ),
            ),
        )

    def write_files(self, data: Any) -> list[DataFile]:
        """Write an Arrow table as files that no snapshot has yet."""
        assert self._table is not None
        files = write_data_files(self._table.metadata, self._table.io, data)
        if sum(one.record_count for one in files) != len(data):
            raise FatalError(
                f"some rows fit no partition of {self._name}, as with NaN: change its partitioning"
            )
        return files

    def append(self, files: Sequence[DataFile], offsets: Callable[[], Mapping[str, str]]) -> None:
        """Commit files. offsets: checks `properties` before each attempt, and returns those to set."""
        assert self._table is not None
        spec_id, lost = self._table.metadata.default_spec_id, list[str]()
        for attempt in range(ATTEMPTS_MAX):
            table, moved = self._table, offsets()
            self._delete(lost)  # only now is it sure that the last attempt has not landed
            if table.metadata.default_spec_id != spec_id:
                raise RetriableError(f"the partitioning of {self._name} has changed")
            commit = _SingleCommit(table)
            with commit._append_snapshot_producer({PIPELINE: self._pipeline}) as snapshot:
                for one in files:
                    snapshot.append_data_file(one)
            commit.set_properties(dict(moved))
            try:
                commit.commit_transaction()
            except (exceptions.CommitFailedException, exceptions.NoSuchTableError):
                lost = snapshot._written_manifests + snapshot._written_manifest_lists
                time.sleep(random.uniform(0, 0.01 * 2 ** min(attempt, 7)))  # noqa: S311
                self.load()
                continue
            if len(written := set(snapshot._written_manifests)) > 1:  # a merge has made one of them needless
                added = table.metadata.snapshot_by_id(snapshot.snapshot_id)
                assert added is not None
                self._delete(written - self._files_of([added]))
            return
        raise RetriableError(f"other writers of {self._name} were faster {ATTEMPTS_MAX} times in a row")

    def expire(self, keep: int) -> None:
        """Remove the pipeline's oldest snapshots and their metadata files, once there are a quarter too many."""
        table = self._table
        if table is None or table.properties.get("gc.enabled", "true").lower() != "true":
            return
        refs = table.metadata.refs
        named = {one.snapshot_id for one in refs.values()}
        own = [one for one in table.snapshots() if one.summary and one.summary[PIPELINE] == self._pipeline]
        own.sort(key=lambda one: (one.sequence_number or 0, one.timestamp_ms))
        old = [one for one in own[:-keep] if one.snapshot_id not in named]
        if len(old) <= keep // 4:
            return
        files = self._files_of(old)
        unmoved = (
            updates.AssertRefSnapshotId.model_validate({"ref": name, "snapshot-id": one.snapshot_id})
            for name, one in refs.items()
        )
        with suppress(exceptions.CommitFailedException):  # the next batch tries again
            table._do_commit(
                (
                    updates.RemoveSnapshotsUpdate.model_validate(
                        {"snapshot-ids": [one.snapshot_id for one in old]}
                    ),
                ),
                (updates.AssertTableUUID(uuid=table.metadata.table_uuid), *unmoved),
            )
            self._delete(files - self._files_of(table.snapshots()))

    def _files_of(self, snapshots: Sequence[Snapshot]) -> set[str]:
        """Return their manifests and the lists of those."""
        assert self._table is not None
        manifests = {
            manifest.manifest_path for one in snapshots for manifest in one.manifests(self._table.io)
        }
        return manifests | {one.manifest_list for one in snapshots}

    def _delete(self, locations: Iterable[str]) -> None:
        assert self._table is not None
        for location in locations:
            self._table.io.delete(location)
