"""The names of a backup's objects. `<source>` stands for the cluster that is backed up.

    backups/<source>/chains/<chain>                            the marker; without it the chain does not count
    backups/<source>/points/<chain>/<number>-<time>-<nonce>    a restore point (`points.py`)
    backups/<source>/data/<chain>/<nonce>                      a bundle: batches that one broker has copied at once
    backups/<source>/segments/<maker>/…                        a copy of a tiered object (`store/extents.py`)
    backups/<source>/pins/<home>                               the segments that a restored cluster still needs
    backups/<source>/owners/<nonce>                            says whose the folder is (`store/owners.py`)

A restore point is a consistent state of the cluster. A chain, named `<number>-<time>-<nonce>`, is a series of
restore points: a full copy, and then what was appended to the logs since. The names of chains sort by their
numbers. A nonce is a random number that keeps names unique. A home is the id that marks the objects of one cluster
in a store.

A segment's maker is the chain that copied it. Of other chains, a chain needs only the segments that its marker
lists (`segments.py`). Objects never change, and no name is used twice.
"""

import re
from hashlib import blake2b
from typing import Final, NamedTuple

ROOT: Final = "backups"
CHAINS, POINTS, DATA, SEGMENTS, PINS = "chains", "points", "data", "segments", "pins"
CHAIN: Final = re.compile(r"(\d{8})-(\d{13})-[0-9a-f]{8}")
SOURCE: Final = re.compile(r"[0-9a-f]{16}")
_BUNDLE: Final = re.compile(rf"{ROOT}/\w+/{DATA}/[\w-]+/([0-9a-f]{{16}})")
_POINT: Final = re.compile(rf"{ROOT}/(\w+)/{POINTS}/([\w-]+)/(\d{{10}})-(\d{{13}})-([0-9a-f]{{8}})")


class ChainId(NamedTuple):
    """Identifies a chain of restore points."""

    source: str
    text: str
    """The chain's name: `<number>-<time>-<nonce>`."""

    @property
    def number(self) -> int:
        """One more than the number of the newest chain that the coordinator knew when it began this one."""
        return int(self.text[:8])

    @property
    def begun_ms(self) -> int:
        """When its full copy began."""
        return int(self.text[9:22])

    @property
    def home(self) -> bytes:
        """The 16 bytes that the chain's segments have in place of a cluster's home (`Extent.home`).

        They are the source in 8 bytes, and then the chain's number and nonce in 4 bytes each.
        """
        return bytes.fromhex(f"{self.source}{self.number:08x}{self.text[-8:]}")

    def folder(self, kind: str) -> str:
        """Return the folder of its points or bundles, or for CHAINS the name of its marker."""
        return f"{ROOT}/{self.source}/{kind}/{self.text}"

    def bundle(self, nonce: int) -> str:
        """Return the name of a bundle."""
        return f"{self.folder(DATA)}/{nonce:016x}"


class PointId(NamedTuple):
    """Identifies a restore point. Points sort in the order in which they were made, even if a clock was wrong."""

    chain: ChainId
    number: int
    """How many points it builds on; 0 for the first point of a chain."""
    time_ms: int
    """The point has nothing that happened after this time."""
    nonce: int

    @property
    def name(self) -> str:
        """The name in the store."""
        return f"{self.chain.folder(POINTS)}/{self.number:010d}-{self.time_ms:013d}-{self.nonce:08x}"


def source_of(cluster_id: str, first_producer_id: int, backup_id: str = "") -> str:
    """Return the name of a cluster's folder.

    Clusters with the same id get different folders: a restore changes `first_producer_id`, and a newly formatted
    cluster has a random `backup_id`.
    """
    return blake2b(f"{first_producer_id} {cluster_id}{backup_id}".encode(), digest_size=8).hexdigest()


def backup_folder(source: str) -> str:
    """Return the folder with all objects of a cluster's backup."""
    return f"{ROOT}/{source}"


def pin_of(source: str, home: bytes) -> str:
    """Return the name of a restored cluster's pin."""
    return f"{ROOT}/{source}/{PINS}/{home.hex()}"


def new_chain(source: str, number: int, wall_ms: int, nonce: int) -> ChainId:
    """Return the id of a chain that begins now."""
    return ChainId(source, f"{number:08d}-{wall_ms:013d}-{nonce:08x}")


def chain_of(name: str) -> ChainId | None:
    """Return the chain to which an object belongs; None if it belongs to none."""
    parts = name.split("/")
    # The parts are ROOT, the source, the kind of folder and the chain.
    return ChainId(parts[1], parts[3]) if len(parts) > 3 and CHAIN.fullmatch(parts[3]) else None


def bundle_of(name: str) -> int | None:
    """Return the nonce of a bundle; None if the name is no bundle's."""
    parts = _BUNDLE.fullmatch(name)
    return None if parts is None else int(parts[1], 16)


def point_of(name: str) -> PointId | None:
    """Parse an object's name; None if it is no restore point's."""
    parts, chain = _POINT.fullmatch(name), chain_of(name)
    if parts is None or chain is None:
        return None
    number, time_ms, nonce = parts.group(3, 4, 5)
    return PointId(chain, int(number), int(time_ms), int(nonce, 16))
