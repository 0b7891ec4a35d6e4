"""Finds the snapshots that an Iceberg table's own retention policy keeps.

Source: "Snapshot Retention Policy" in Iceberg's table specification. Only settings that the table has count: where
it has none, the sink's `keep_snapshots` takes the place of Iceberg's defaults.
"""

from collections.abc import Iterator, Mapping

from pyiceberg.table.metadata import TableMetadata
from pyiceberg.table.refs import SnapshotRefType
from pyiceberg.table.snapshots import Snapshot

MAX_AGE = "history.expire.max-snapshot-age-ms"
MIN_COUNT = "history.expire.min-snapshots-to-keep"


def retained_snapshots(metadata: TableMetadata, now_ms: int) -> set[int]:
    """Return the ids of the snapshots that must not expire. Raises ValueError if a property is not a number."""
    table_age_ms, table_count = _number(metadata, MAX_AGE), _number(metadata, MIN_COUNT)
    snapshots = {snapshot.snapshot_id: snapshot for snapshot in metadata.snapshots}

    def is_young(snapshot: Snapshot, age_ms: int) -> bool:
        return age_ms > 0 and now_ms - snapshot.timestamp_ms <= age_ms

    retained = {ref.snapshot_id for ref in metadata.refs.values()}
    outside_branches = dict(snapshots)
    for ref in metadata.refs.values():
        if ref.snapshot_ref_type != SnapshotRefType.BRANCH:
            continue
        age_ms, count = ref.max_snapshot_age_ms or table_age_ms, ref.min_snapshots_to_keep or table_count
        for depth, snapshot in enumerate(_ancestors(snapshots, ref.snapshot_id)):
            outside_branches.pop(snapshot.snapshot_id, None)
            if depth < count or is_young(snapshot, age_ms):
                retained.add(snapshot.snapshot_id)
    return retained | {
        snapshot.snapshot_id for snapshot in outside_branches.values() if is_young(snapshot, table_age_ms)
    }


def _ancestors(snapshots: Mapping[int, Snapshot], snapshot_id: int | None) -> Iterator[Snapshot]:
    """Yield a snapshot and its ancestors, the newest first."""
    while snapshot_id is not None and (snapshot := snapshots.get(snapshot_id)):
        yield snapshot
        snapshot_id = snapshot.parent_snapshot_id


def _number(metadata: TableMetadata, name: str) -> int:
    try:
        return int(metadata.properties.get(name, 0))
    except ValueError:
        raise ValueError(f"the table's property {name} is not a whole number") from None
