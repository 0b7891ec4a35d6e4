"""The JavaScript SDK, built outside the checkout's sources."""

import shutil

from tests.jvm.support import made
from tests.sdk.support import CACHE, ROOT, output_of

SOURCE = ROOT / "sdk" / "javascript"
BUILT = ("node_modules", "dist")


def package():
    """A copy of the package with its tools and its build, made again if a source has changed."""
    sources = sorted(
        path for pattern in ("*", "src/*", "test/*") for path in SOURCE.glob(pattern) if path.is_file()
    )
    with made("javascript", *sources, cache=CACHE) as (directory, empty):
        if empty:
            shutil.copytree(SOURCE, directory, ignore=shutil.ignore_patterns(*BUILT), dirs_exist_ok=True)
            (directory / "node_modules").unlink(missing_ok=True)
            (directory / "node_modules").symlink_to(".." / _tools().relative_to(CACHE))  # the cache may move
            output_of(["npm", "run", "build"], directory)
    return directory


def _tools():
    sources = [SOURCE / "package.json", SOURCE / "package-lock.json"]
    with made("javascript-tools", *sources, cache=CACHE) as (directory, empty):
        if empty:
            for path in sources:
                shutil.copy(path, directory)
            output_of(["npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"], directory)
    return directory / "node_modules"
