"""Compares two versions of a topology, to tell which state stores the new version can keep.

A store's "meaning" is a text that describes its entries, such as "count in tumbling(1m) by text keys, of orders". A
store is kept only if both its name and its meaning stay the same.
"""

from collections.abc import Mapping
from typing import Any, Literal

import attrs


@attrs.frozen
class StoreFate:
    """What becomes of a store. A "conflict" must be settled before the new topology runs."""

    store: str
    fate: Literal["kept", "new", "unused", "conflict"]
    reason: str


def _meanings(description: Mapping[Any, Any]) -> dict[str, str]:
    return {
        name: meaning for part in description["subtopologies"] for name, meaning in part["stores"].items()
    }


def compare(old: Mapping[Any, Any], new: Mapping[Any, Any]) -> list[StoreFate]:
    """Return the fate of every store, given the `description()` of two plans. Functions' bodies are not compared."""
    before, after = _meanings(old), _meanings(new)
    fates = []
    for name, meaning in after.items():
        if name not in before:
            former = [
                old_name for old_name in before if old_name not in after and before[old_name] == meaning
            ]
            hint = f'; to keep the state of {former[0]}, write name="{former[0]}"' if former else ""
            fates.append(StoreFate(name, "new", f"starts empty, without the records already processed{hint}"))
        elif before[name] == meaning:
            fates.append(StoreFate(name, "kept", meaning))
        else:
            reason = (
                f"holds {before[name]}, and would be read as {meaning}: rename it, or reset the application"
            )
            fates.append(StoreFate(name, "conflict", reason))
    fates += [StoreFate(name, "unused", "no step reads it any more") for name in before if name not in after]
    return fates
