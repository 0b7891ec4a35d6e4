"""Write the archives of frozen data, each with the code of its release from the git history.

    python -m tests.frozen.write [RELEASE...] [--part broker|programs]

Run this once for each new release. An archive stands for the data that users have, so never write it again to make a
test pass.
"""

import argparse
import subprocess
import sys
import tarfile
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.frozen.archives import ARCHIVES, PARTS, RELEASES, Release, unpack

ROOT = Path(__file__).parents[2]


def unpack_source(release: Release, directory: Path) -> Path:
    """Put a release's package `rafka` into a new directory, and return that directory."""
    directory.mkdir(parents=True)
    archive = subprocess.check_output(["git", "archive", release.commit, "rafka"], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=directory, check=True)
    subprocess.run([sys.executable, "-m", "compileall", "-q", directory], check=True)
    return directory


def without_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    member.mtime = int(member.mtime)  # a fraction would need an extended header for each file
    return member


def write_archive(release: Release, parts: tuple[str, ...]) -> None:
    """Write some folders of a release's archive, and keep its others."""
    with TemporaryDirectory(prefix="frozen-") as name:
        directory = Path(name)
        source = unpack_source(release, directory / "source")
        for part in PARTS:
            if part in parts:
                (directory / part).mkdir()
                import_module(f"tests.frozen.{part}.writer").write(release, source, directory / part)
            elif release.archive.exists():
                unpack(release, part, directory)
        ARCHIVES.mkdir(exist_ok=True)
        with tarfile.open(release.archive, "w:xz") as archive:
            for part in PARTS:
                if (directory / part).exists():
                    archive.add(directory / part, part, filter=without_owner)
    print(f"{release.archive.name}: {release.archive.stat().st_size} bytes")


def main() -> None:
    releases = {release.name: release for release in RELEASES}
    parser = argparse.ArgumentParser(description="Write the archives of frozen data.")
    parser.add_argument(
        "names", nargs="*", metavar="RELEASE", help=f"By default, all: {', '.join(releases)}."
    )
    parser.add_argument("--part", choices=PARTS, help="Write only this folder, and keep the other.")
    options = parser.parse_args()
    if unknown := sorted(set(options.names) - set(releases)):
        parser.error(f"there is no release {unknown[0]}: add it to tests/frozen/archives.py")
    for name in options.names or releases:
        write_archive(releases[name], (options.part,) if options.part else PARTS)


if __name__ == "__main__":
    main()
