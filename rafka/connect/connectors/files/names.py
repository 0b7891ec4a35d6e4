"""What the name of a file says about its format and its rotation."""

import re
from collections import defaultdict
from collections.abc import Iterable
from posixpath import splitext

from rafka.connect.connectors.files.packed import unpacked_name

NUMBER = re.compile(r"(?<=[^/])(?=[._-]\d[\d._T-]*\Z)")
"""Matches, without consuming anything, just before a trailing number or date, such as ".1" or "-2026-05-01"."""


def unnumbered(name: str) -> str:
    """Return app.log for app.log.1 and app.log-20260501.gz; nothing for a name that ends in no number."""
    match = NUMBER.search(unpacked_name(name))
    return name[: match.start()] if match else ""


def suffix_of(name: str) -> str:
    """Return the extension that tells a file's format: .csv also for a.csv.gz and a.csv.1."""
    return splitext(unnumbered(name) or unpacked_name(name))[1].lower()


def rotations(names: Iterable[str]) -> defaultdict[str, list[str]]:
    """Group rotated names, such as app.log.1 and app-2026-05-01.log.gz, under each original name they may have."""
    by_original = defaultdict[str, list[str]](list)
    for name in names:
        plain = unpacked_name(name)
        for stem, suffix in {(plain, ""), splitext(plain)}:
            for number in NUMBER.finditer(stem):
                by_original[stem[: number.start()] + suffix].append(name)
    return by_original


def are_related(old: str, new: str) -> bool:
    """Return whether one name begins with the stem of the other, as is usual after a rename."""
    return new.startswith(splitext(old)[0]) or old.startswith(splitext(new)[0])
