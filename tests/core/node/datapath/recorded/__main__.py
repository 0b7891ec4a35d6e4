"""Records the responses of the previous release to the scripts, or shows where those of this checkout differ.

python -m tests.core.node.datapath.recorded record          rewrite digests.txt, after a change of the scripts
python -m tests.core.node.datapath.recorded diff NAME...    show the first difference; any seed may be named
python -m tests.core.node.datapath.recorded show NAME...    print this checkout's transcripts
"""

import argparse
import os
import shutil
import subprocess
import sys
from itertools import zip_longest
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.core.node.datapath.recorded.script import (
    DIGESTS,
    SCENARIOS,
    SEEDS,
    digest_of,
    transcript,
)

CONTEXT_LINES = 12


def released_transcripts(names):
    """Run today's scripts with the release's `rafka` and test helpers, and return their lines by name."""
    from tests.releases import PREVIOUS, ROOT, source_of  # which that process could not import

    with TemporaryDirectory() as directory:
        source, scripts = source_of(PREVIOUS, Path(directory), with_tests=True), Path(__file__).parent
        shutil.copytree(scripts, source / scripts.relative_to(ROOT), dirs_exist_ok=True)
        output = subprocess.check_output(
            [sys.executable, "-m", __package__, "show", *names],
            cwd=source,
            env=os.environ | {"PYTHONPATH": str(source), "RAFKA_PURE": "1"},
            text=True,
        )
    return dict(zip(names, map(str.splitlines, output.rstrip().split("\n\n")), strict=True))


def first_difference(name, released):
    """Return the first line that differs, after the lines before it; None if all are equal."""
    for number, (old, new) in enumerate(zip_longest(released, transcript(name))):
        if old != new:
            return "\n".join([f"== {name}", *released[:number][-CONTEXT_LINES:], f"- {old}", f"+ {new}"])
    return None


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("command", choices=["record", "diff", "show"])
    parser.add_argument("names", nargs="*")
    arguments = parser.parse_args()
    all_names = [f"{scenario}-{seed}" for scenario in SCENARIOS for seed in SEEDS]
    names = arguments.names or all_names
    if arguments.command == "show":
        for name in names:
            sys.stdout.write("\n".join(transcript(name)) + "\n\n")
    elif arguments.command == "record":
        rows = [f"{name} {digest_of(lines)}\n" for name, lines in released_transcripts(all_names).items()]
        DIGESTS.write_text("".join([f"# Written by `python -m {__package__} record`.\n", *rows]), "utf-8")
    else:
        differences = [first_difference(name, lines) for name, lines in released_transcripts(names).items()]
        sys.exit("\n".join(filter(None, differences)) or None)


if __name__ == "__main__":
    main()
