"""Hashes that do not depend on addresses, so that a set of objects has the same order in every process.

Python hashes an object without a `__hash__` of its own by its address, so a simulated test would not repeat
exactly. Here such an object gets the next number of a counter when it is first hashed.
"""

import gc
import sys
import weakref
from contextlib import suppress
from itertools import count
from typing import Any

HEAP_TYPE, TRACKED = 1 << 9, 1 << 14
"""Type flags of CPython: the type can be changed, and the garbage collector tracks its instances."""
UNCHANGED = sys.stdlib_module_names - {"asyncio"} | {"rafka"}
"""Packages whose behaviour does not depend on the order of such sets."""
_numbers = count(1)
_hashes: dict[int, tuple[int, object]] = {}
"""By an object's id: its hash, and a weak or strong reference that keeps a reused id from getting the old hash."""


def numbered(thing: object) -> int:
    """Return an object's number."""
    key = id(thing)
    if key not in _hashes:
        try:
            guard: object = weakref.ref(thing, lambda _: _hashes.pop(key))
        except TypeError:
            guard = thing
        _hashes[key] = next(_numbers), guard
    return _hashes[key][0]


def number_objects() -> None:
    """Number the future instances of the classes that exist now. Present instances keep their hashes."""
    gc.unfreeze()
    everything = gc.get_objects()
    classes = sorted(
        (candidate for candidate in everything if issubclass(type(candidate), type)),
        key=lambda candidate: len(candidate.__mro__),
    )
    plain = {id(kind) for kind in classes if _hashes_by_address(kind)}
    for kind in classes:  # bases come first, and their subclasses inherit
        package = str(kind.__module__).partition(".")[0]
        can_change = kind.__flags__ & HEAP_TYPE and kind.__flags__ & TRACKED and not issubclass(kind, type)
        if can_change and package not in UNCHANGED and _hashes_by_address(kind):
            with suppress(TypeError):  # an immutable type of an extension
                _number(kind)
    # An existing instance may be in a set or dict already, so its hash must not change.
    changed = {id(kind) for kind in classes if id(kind) in plain and not _hashes_by_address(kind)}
    _hashes.update(
        {
            id(instance): (object.__hash__(instance), instance)
            for instance in everything
            if id(type(instance)) in changed
        }
    )


def _hashes_by_address(kind: Any) -> bool:
    return kind.__hash__ is object.__hash__


def _number(kind: Any) -> None:
    """Give a class a `__hash__` that numbers its instances."""

    def hash_of(self: Any) -> int:
        inherited: Any = super(kind, self).__hash__  # a subclass may have a base with a hash of its own
        return numbered(self) if getattr(inherited, "__objclass__", None) is object else inherited()

    type.__setattr__(kind, "__hash__", hash_of)
