"""What the tests of the SDKs in Rust and Java share."""

import shutil

from tests.sdk.support import FENCE

BUILT = "target"


def sources_in(project):
    """The files of a project that no build has written, by their relative paths."""
    entries = [entry for entry in project.iterdir() if entry.name != BUILT and not entry.name.startswith(".")]
    paths = sorted(path for entry in entries for path in (entry, *entry.rglob("*")) if path.is_file())
    return {path.relative_to(project): path for path in paths}


def mirror(source, copy):
    """Give a copy the sources of a project, and no others. Only the files that differ get a new time."""
    wanted, present = sources_in(source), sources_in(copy)
    for name in present.keys() - wanted.keys():
        present[name].unlink()
    for name, path in wanted.items():
        if name not in present or present[name].read_bytes() != path.read_bytes():
            (copy / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, copy / name)


def later_examples(readme, language):
    """A README's blocks in a language after the first: statements that may use `client` and `orders`."""
    return [code for kind, code in FENCE.findall(readme.read_text("utf-8")) if kind == language][1:]
