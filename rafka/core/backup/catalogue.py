"""Lists the restore points in a store, and deletes those that have expired.

Points belong to chains, each of which is a full copy followed by incremental points. A chain counts only while its
marker object exists. Only whole chains are deleted, marker first, and only those with a lower number than a chain
that has a restore point. So the highest chain with a point always stays whole, whoever deletes, however late, and
by whatever clock.
"""

from rafka.core.backup.names import CHAINS, DATA, POINTS, ROOT, SOURCE, ChainId, PointId, chain_of, point_of
from rafka.core.backup.reads import RefusedDeletion, delete, each_entry, page_of
from rafka.core.effects import OBJECTS_MAX
from rafka.core.grouping import grouped
from rafka.core.script import Script
from rafka.core.shape import value


@value
class Catalogue:
    """The chains and restore points in the backup of one cluster, both oldest first."""

    source: str
    """The name of the cluster's folder in the store."""
    chains: list[ChainId]
    points: list[PointId]
    """The points of `chains`. Points of a chain without a marker are left out."""

    def at(self, time_ms: int | None) -> PointId | None:
        """Return the last restore point that has nothing from after a time; without a time, the last of all.

        The offsets and the time of a chain's first point are fixed before its full copy is made, and the previous
        chain goes on adding points during that copy. The previous chain's last point may therefore be the newer
        one.
        """
        candidates = [point for point in self.points if time_ms is None or point.time_ms <= time_ms]
        if not candidates:
            return None
        last = candidates[-1]
        begins_chain = last.number == 0
        if begins_chain and len(candidates) > 1 and candidates[-2].time_ms > last.time_ms:
            return candidates[-2]
        return last


def read_sources() -> Script[list[str]]:
    """Return the folders of all clusters that have a backup, with one request for each. Raises BackupError."""
    sources, after = [], ""
    while page := (yield from page_of(ROOT, after)):
        folder = page[0].name.split("/")[1]
        if SOURCE.fullmatch(folder):
            sources.append(folder)
        # Skip the rest of this cluster's folder: "z" sorts after the names of all its subfolders.
        after = max(f"{ROOT}/{folder}/z", page[0].name)
    return sources


def read_catalogue(source: str) -> Script[Catalogue]:
    """List a cluster's backup. Raises BackupError."""
    points: list[PointId | None] = []
    yield from each_entry(f"{ROOT}/{source}/{POINTS}", lambda entry: points.append(point_of(entry.name)))
    markers: dict[ChainId | None, None] = {}
    yield from each_entry(f"{ROOT}/{source}/{CHAINS}", lambda entry: markers.setdefault(chain_of(entry.name)))
    counted = sorted(point for point in points if point is not None and point.chain in markers)
    return Catalogue(source, [chain for chain in markers if chain is not None], counted)


def expire(catalogue: Catalogue, oldest_ms: int) -> Script[None]:
    """Delete the chains that no restore to `oldest_ms` or later needs, and the remains of deleted ones.

    Raises BackupError. If the store refuses a deletion, RefusedDeletion is raised only after all older objects have
    been tried, because a store that locks objects for a time releases the oldest first.
    """
    oldest = catalogue.at(oldest_ms)
    if oldest is None:
        return
    first_kept, refusal = oldest.chain, None
    for chain in catalogue.chains:
        if chain < first_kept:
            try:
                yield from delete([chain.folder(CHAINS)])
            except RefusedDeletion as error:
                first_kept, refusal = chain, error
    for folder in (POINTS, DATA):
        try:
            yield from _delete_before(first_kept, folder)
        except RefusedDeletion as error:
            refusal = refusal or error
    if refusal is not None:
        raise refusal


def _delete_before(first_kept: ChainId, folder: str) -> Script[None]:
    """Delete the objects that earlier chains have in one of the backup's folders."""
    after = ""
    while page := (yield from page_of(f"{ROOT}/{first_kept.source}/{folder}", after)):
        objects = [(chain, entry.name) for entry in page if (chain := chain_of(entry.name)) is not None]
        for chain, names in grouped(objects).items():
            if chain < first_kept:
                # The chain may have begun since the markers were listed, and its marker must be deleted first too.
                yield from delete([chain.folder(CHAINS)])
                yield from delete(names)
        # Names sort by chain, so nothing after the first chain that is kept has expired.
        if len(page) < OBJECTS_MAX or (objects and objects[-1][0] >= first_kept):
            return
        after = page[-1].name
