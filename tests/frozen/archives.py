"""The released versions, and the archives of the data that each of them wrote."""

import tarfile
from dataclasses import dataclass
from pathlib import Path

ARCHIVES = Path(__file__).with_name("archives")
PARTS = ("broker", "programs")
"""The folders of an archive. The package of the same name beside this module writes and checks each."""


@dataclass(frozen=True)
class Release:
    name: str
    commit: str
    number: int
    """The release's level of the feature `rafka.release`."""

    @property
    def archive(self) -> Path:
        return ARCHIVES / f"{self.name}.tar.xz"


RELEASES = (
    Release("0.1.0-first", "d79be88", 100),
    Release("0.1.0", "cd8a2fb", 101),
    Release("0.2.0", "56d6f019", 200),
    Release("0.3.0", "0a3c58e0", 300),
    Release("0.4.0", "5ec66af3", 400),
    Release("0.5.0", "18c328f06", 500),
)


def unpack(release: Release, part: str, directory: Path) -> Path:
    """Unpack one folder of a release's archive into a directory, and return the folder."""
    with tarfile.open(release.archive) as archive:
        members = [member for member in archive if member.name.partition("/")[0] == part]
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # new in Python 3.11.4
        archive.extractall(directory, members)
    return directory / part
