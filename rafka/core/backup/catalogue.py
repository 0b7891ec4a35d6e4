"""The restore points that a store has, and the deletion of those that have expired.

Only whole chains are deleted, each beginning with its marker, and only those with a lower number than a chain that has
a restore point. So whoever deletes, however late and by whatever clock, the highest such chain stays whole.
"""

from rafka.core.backup.names import CHAINS, DATA, POINTS, ROOT, SOURCE, ChainId, PointId, chain_of, point_of
from rafka.core.backup.reads import delete, each_entry, page_of
from rafka.core.effects import OBJECTS_MAX
from rafka.core.script import Script
from rafka.core.shape import value


@value
class Catalogue:
    """The backup of one cluster. points: those of `chains`. Both are oldest first."""

    source: str
    chains: list[ChainId]
    points: list[PointId]

    def at(self, time_ms: int | None) -> PointId | None:
        """Return the last restore point that has nothing from after a time; without a time, the last of all.

        A chain's first point is cut before its full copy, during which the chain before it has gone on.
        """
        found = [one for one in self.points if time_ms is None or one.time_ms <= time_ms][-2:]
        if len(found) == 2 and not found[1].number and found[0].time_ms > found[1].time_ms:
            return found[0]
        return found[-1] if found else None


def read_sources() -> Script[list[str]]:
    """Return the folders of all clusters that have a backup, with one request for each. Raises BackupError."""
    sources, after = [], ""
    while page := (yield from page_of(ROOT, after)):
        folder = page[0].name.split("/")[1]
        if SOURCE.fullmatch(folder):
            sources.append(folder)
        after = max(f"{ROOT}/{folder}/z", page[0].name)
    return sources


def read_catalogue(source: str) -> Script[Catalogue]:
    """List a cluster's backup. Raises BackupError."""
    points: list[PointId | None] = []
    yield from each_entry(f"{ROOT}/{source}/{POINTS}", lambda one: points.append(point_of(one.name)))
    markers: dict[ChainId | None, None] = {}
    yield from each_entry(f"{ROOT}/{source}/{CHAINS}", lambda one: markers.setdefault(chain_of(one.name)))
    counted = sorted(one for one in points if one is not None and one.chain in markers)
    return Catalogue(source, [one for one in markers if one is not None], counted)


def expire(catalogue: Catalogue, oldest_ms: int) -> Script[None]:
    """Delete the chains that no restore to `oldest_ms` or later needs, and what is left of any. Raises BackupError."""
    oldest = catalogue.at(oldest_ms)
    if oldest is None:
        return
    for kind in (CHAINS, POINTS, DATA):
        after = ""
        while page := (yield from page_of(f"{ROOT}/{catalogue.source}/{kind}", after)):
            found = [(chain, one.name) for one in page if (chain := chain_of(one.name)) is not None]
            doomed = [(chain, name) for chain, name in found if chain < oldest.chain]
            if kind != CHAINS:  # a chain may have begun since the markers were listed
                yield from delete(list(dict.fromkeys(chain.folder(CHAINS) for chain, _ in doomed)))
            yield from delete([name for _, name in doomed])
            if len(page) < OBJECTS_MAX or (found and found[-1][0] >= oldest.chain):
                break
            after = page[-1].name
