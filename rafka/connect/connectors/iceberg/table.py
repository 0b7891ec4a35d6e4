"""Commits to an Iceberg table: schema changes, appends, and the expiry of old snapshots.

The sink's offsets are table properties, which outlive snapshots. They change only together with a new snapshot, and
the catalog accepts that snapshot only on top of the one at which the offsets were checked. So no records are
committed twice.
"""

import random
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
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
from rafka.connect.connectors.iceberg.retention import retained_snapshots
from rafka.core.backoff import Backoff

ATTEMPTS_MAX = 10
BACKOFF_S = Backoff(0.01, 1.28)
PIPELINE = "rafka.pipeline"
"""The property of a snapshot that says who wrote it."""
VERSION_HINT = "version-hint.text"
"""The file that names the current metadata file, for readers that use no catalog."""
NEW_TABLE = {
    "format-version": "2",
    "write.metadata.delete-after-commit.enabled": "true",
    "write.metadata.previous-versions-max": "20",
    "commit.manifest-merge.enabled": "true",
    "commit.manifest.min-count-to-merge": "20",
    "commit.manifest.target-size-bytes": str(1 << 20),  # a merge is done in Python, and in memory
}


class _SingleCommit(Transaction):
    """A transaction that tries to commit only once.

    After a conflict, pyiceberg's own would retry on top of the other writer's commit, without checking the offsets.
    """

    _staged: tuple[int, TableMetadata] | None = None

    @property
    def table_metadata(self) -> TableMetadata:
        """The metadata with the staged updates. It is cached, because pyiceberg makes a deep copy for each call."""
        if self._staged is None or self._staged[0] != len(self._updates):
            self._staged = len(self._updates), super().table_metadata
        return self._staged[1]

    def commit_transaction(self) -> Table:
        same_table = updates.AssertTableUUID(uuid=self._table.metadata.table_uuid)
        changes = tuple(map(self._with_retention, self._updates))
        self._table._do_commit(changes, (*self._requirements, same_table))
        return self._table

    def _with_retention(self, update: updates.TableUpdate) -> updates.TableUpdate:
        """Add a branch's retention settings to an update that moves the branch, which would otherwise erase them."""
        if not isinstance(update, updates.SetSnapshotRefUpdate):
            return update
        branch = self._table.metadata.refs.get(update.ref_name)
        if branch is None:
            return update
        settings = ("min_snapshots_to_keep", "max_snapshot_age_ms", "max_ref_age_ms")
        return update.model_copy(update={name: getattr(branch, name) for name in settings})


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
        source_type = source.field_type
        if not transform.can_transform(source_type) or isinstance(
            source_type, ice.FloatType | ice.DoubleType
        ):
            raise FatalError(
                f"partition_by: {transform} does not apply to {name}, which is of type {source_type}"
            )
        suffix = "" if isinstance(transform, IdentityTransform) else f"_{str(transform).partition('[')[0]}"
        fields.append(PartitionField(source.field_id, field_id, transform, name + suffix))
    return PartitionSpec(*fields)


class IcebergTable:
    """A table as of its last `load` or commit. It need not exist yet."""

    def __init__(self, catalog: Catalog, name: str, pipeline: str) -> None:
        self._catalog = catalog
        self._name = name
        self._pipeline = pipeline
        self._table: Table | None = None

    @property
    def metadata(self) -> TableMetadata | None:
        return None if self._table is None else self._table.metadata

    @property
    def properties(self) -> Mapping[str, str]:
        return {} if self._table is None else self._table.properties

    def load(self) -> None:
        """Reload the table. Raises RetriableError if it was dropped, since the worker must then start again."""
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
        """Create the table with these columns, or change its schema. Return False if another writer got there
        first.
        """
        try:
            if self._table is None:
                spec = _partition_spec(schema := Schema(*columns.fields), partitioning)
                create = partial(
                    self._catalog.create_table,
                    self._name,
                    schema,
                    partition_spec=spec,
                    properties=dict(NEW_TABLE),
                )
                try:
                    self._table = create()
                except (
                    exceptions.NoSuchNamespaceError
                ):  # only then does the role need the right to create one
                    self._catalog.create_namespace_if_not_exists(self._name.rpartition(".")[0])
                    self._table = create()
            else:
                self._change_schema(self._table, columns)
        except (exceptions.TableAlreadyExistsError, exceptions.CommitFailedException):
            return False
        return True

    def _change_schema(self, table: Table, columns: ice.StructType) -> None:
        old = table.metadata
        schema = Schema(
            *columns.fields,
            schema_id=1 + max(earlier.schema_id for earlier in old.schemas),
            identifier_field_ids=old.schema().identifier_field_ids,
        )
        table._do_commit(
            (
                updates.AddSchemaUpdate(schema=schema),
                # In Iceberg's protocol, the schema id -1 means the schema that this commit has just added.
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
        if sum(file.record_count for file in files) != len(data):
            raise FatalError(
                f"some rows fit no partition of {self._name}, as with NaN: change its partitioning"
            )
        return files

    def append(self, files: Sequence[DataFile], offsets: Callable[[], Mapping[str, str]]) -> None:
        """Commit data files as a new snapshot, and retry after conflicts with other writers.

        `offsets` is called before each attempt. It checks the table's current `properties`, and returns those to
        set.
        """
        assert self._table is not None
        spec_id = self._table.metadata.default_spec_id
        orphaned_files = list[str]()
        for attempt in range(ATTEMPTS_MAX):
            table = self._table
            new_offsets = offsets()
            self._delete(orphaned_files)  # only now is it sure that the last attempt has not landed
            if table.metadata.default_spec_id != spec_id:
                raise RetriableError(f"the partitioning of {self._name} has changed")
            commit = _SingleCommit(table)
            with commit._append_snapshot_producer({PIPELINE: self._pipeline}) as snapshot:
                for file in files:
                    snapshot.append_data_file(file)
            commit.set_properties(dict(new_offsets))
            try:
                commit.commit_transaction()
            except (exceptions.CommitFailedException, exceptions.NoSuchTableError):
                orphaned_files = snapshot._written_manifests + snapshot._written_manifest_lists
                time.sleep(random.uniform(0, BACKOFF_S.pause(attempt)))  # noqa: S311
                self.load()
                continue
            if len(written := set(snapshot._written_manifests)) > 1:  # a merge has made one of them needless
                added = table.metadata.snapshot_by_id(snapshot.snapshot_id)
                assert added is not None
                self._delete(written - self._files_of([added]))
            return
        raise RetriableError(f"other writers of {self._name} were faster {ATTEMPTS_MAX} times in a row")

    def expire(self, keep: int) -> None:
        """Remove this pipeline's snapshots beyond the newest `keep`, and their metadata files.

        Snapshots that the table's own retention keeps stay. Expiry reads the manifest lists of all remaining
        snapshots, so nothing is removed until more than a quarter of their number can go at once.
        """
        table = self._table
        if table is None or table.properties.get("gc.enabled", "true").lower() != "true":
            return
        refs = table.metadata.refs
        retained = retained_snapshots(table.metadata, int(time.time() * 1000))
        pipeline_snapshots = [
            snapshot
            for snapshot in table.snapshots()
            if snapshot.summary and snapshot.summary[PIPELINE] == self._pipeline
        ]
        pipeline_snapshots.sort(key=lambda snapshot: (snapshot.sequence_number or 0, snapshot.timestamp_ms))
        old = [snapshot for snapshot in pipeline_snapshots[:-keep] if snapshot.snapshot_id not in retained]
        if len(old) <= (len(pipeline_snapshots) - len(old)) // 4:
            return
        files = self._files_of(old)
        unmoved = (
            updates.AssertRefSnapshotId.model_validate({"ref": name, "snapshot-id": ref.snapshot_id})
            for name, ref in refs.items()
        )
        with suppress(exceptions.CommitFailedException):  # the next batch tries again
            table._do_commit(
                (
                    updates.RemoveSnapshotsUpdate.model_validate(
                        {"snapshot-ids": [snapshot.snapshot_id for snapshot in old]}
                    ),
                ),
                (updates.AssertTableUUID(uuid=table.metadata.table_uuid), *unmoved),
            )
            self._delete(files - self._files_of(table.snapshots()))

    def write_version_hint(self) -> None:
        """Store the name of the current metadata file in `VERSION_HINT`, which is in the same folder.

        The table is loaded again afterwards, because this write may have replaced the hint of a newer commit.
        """
        hinted = None
        for _ in range(ATTEMPTS_MAX):
            if self._table is None or self._table.metadata_location == hinted:
                return
            hinted = self._table.metadata_location
            folder, _, name = hinted.rpartition("/")
            with self._table.io.new_output(f"{folder}/{VERSION_HINT}").create(overwrite=True) as hint:
                hint.write(name.removesuffix(".metadata.json").encode())
            self.load()

    def _files_of(self, snapshots: Sequence[Snapshot]) -> set[str]:
        """Return the paths of these snapshots' manifests and manifest lists."""
        assert self._table is not None
        manifests = {
            manifest.manifest_path
            for snapshot in snapshots
            for manifest in snapshot.manifests(self._table.io)
        }
        return manifests | {snapshot.manifest_list for snapshot in snapshots}

    def _delete(self, locations: Iterable[str]) -> None:
        assert self._table is not None
        for location in locations:
            self._table.io.delete(location)
