"""Turns the stand-ins of a snapshot into today's objects, under the names that `renames.toml` gives them.

Shared objects stay shared, and cycles stay cycles. Names are resolved by the unpickler of `thaw`, so a migrated
snapshot can refer to no class or function that a current one cannot.
"""

import dis
import tomllib
from collections import deque
from collections.abc import Callable, Hashable, Mapping
from enum import Enum
from functools import cache
from importlib.resources import files
from inspect import isfunction
from itertools import pairwise
from typing import Any

import attrs

from rafka.core.metadata.image import Image
from rafka.core.recording.format import RecordingError
from rafka.core.recording.frozen import SnapshotUnpickler, method_of
from rafka.sim.snapshots.stand_ins import StandIn

RENAMES = tomllib.loads(files("rafka.sim.snapshots").joinpath("renames.toml").read_text("utf-8"))
PARTS = ("rafka.core.node.", "rafka.core.machine", "rafka.core.metadata.")
"""The modules of the objects that a node's constructor connects with each other."""

AddedFields = Mapping[type, Callable[[], dict[str, object]]]
Renames = Mapping[str, Any]
"""The tables `names`, `fields` and `methods` for one release."""


class Converter:
    """Converts one snapshot. added: by class, the initial values of new fields that have no attrs default.

    objects: the result for each stand-in that has fields.
    """

    def __init__(self, added: AddedFields, renames: Renames = RENAMES) -> None:
        self.objects: dict[StandIn, Any] = {}
        self._added = added
        self._renames = renames
        self._converted: dict[int, Any] = {}
        self._unfilled: deque[StandIn] = deque()

    def adopt(self, old: StandIn, new: object) -> None:
        """Let a constructed object and its parts receive the state of `old`. Their other fields keep their values."""
        self._register(old, new)
        for path, value in _renamed_fields(old, self._renames):
            if isinstance(value, StandIn) and id(value) not in self._converted:
                part = _follow(new, path)
                if _is_part(part) and type(part) is resolve(value.name, self._renames):
                    self.adopt(value, part)

    def convert(self, old: object) -> Any:
        """Return today's form of any value in the snapshot."""
        new = self._value(old)
        while self._unfilled:  # a queue, because chains of objects can be deeper than the stack
            self._fill(self._unfilled.popleft())
        return new

    def check(self, *gradual: type) -> None:
        """Raise RecordingError unless every object has all of today's fields.

        gradual: classes whose objects get their fields as their work proceeds.
        """
        for old, new in self.objects.items():
            for name in () if isinstance(new, gradual) else declared_fields(new.__class__):
                if not hasattr(new, name):
                    raise RecordingError(
                        f"{old.name} has no value for the new field {name}: "
                        "extend ADDED in rafka/sim/snapshots/migration.py"
                    )

    def _value(self, old: Any) -> Any:
        if id(old) in self._converted:
            return self._converted[id(old)]
        if isinstance(old, StandIn):
            new = self._object(old)
        elif isinstance(old, type) and issubclass(old, StandIn):
            new = resolve(old.name, self._renames)
        elif isinstance(old, dict):
            new = type(old)({self._value(key): self._value(value) for key, value in old.items()})
        elif isinstance(old, deque):
            new = deque(map(self._value, old), old.maxlen)
        elif isinstance(old, list | tuple | set | frozenset):
            new = type(old)(map(self._value, old))
        else:
            return old
        self._converted[id(old)] = new
        return new

    def _object(self, old: StandIn) -> object:
        kind = resolve(old.name, self._renames)
        if kind is method_of:
            return self._method(*old.arguments)
        arguments = map(self._value, old.arguments)
        new = kind(*arguments) if old.is_call else kind.__new__(kind, *arguments)
        if old.fields:
            for name, value in (_defaults(kind) | self._added.get(kind, dict)()).items():
                object.__setattr__(new, name, value)
            self._register(old, new)
        return new

    def _method(self, old_owner: StandIn, old_name: str) -> object:
        owner = self._value(old_owner)
        name = self._renames["methods"].get(old_owner.name, {}).get(old_name, old_name)
        if not hasattr(owner, name):
            raise _unknown(f"method {name}", f'methods."{old_owner.name}"')
        return method_of(owner, name)

    def _register(self, old: StandIn, new: object) -> None:
        self._converted[id(old)] = self.objects[old] = new
        self._unfilled.append(old)

    def _fill(self, old: StandIn) -> None:
        for path, value in _renamed_fields(old, self._renames):
            owner = _follow(self.objects[old], path[:-1])
            if path[-1] not in declared_fields(owner.__class__):
                raise _unknown(f"field {'.'.join(path)}", f'fields."{old.name}"')
            object.__setattr__(owner, path[-1], self._value(value))


def resolve(old_name: str, renames: Renames = RENAMES) -> Any:
    """Return today's class or function for a name in a snapshot. Raises: RecordingError."""
    module, _, name = renames["names"].get(old_name, old_name).rpartition(".")
    try:
        return SnapshotUnpickler(b"", None).find_class(f"rafka.{module}", name)
    except (AttributeError, ImportError, RecordingError) as error:
        raise _unknown(f"class or function {old_name}", "names") from error


@cache
def declared_fields(kind: type) -> dict[str, None]:
    """Return the fields of a class in order: its slots, and for a class without slots the targets of `self.x = …`."""
    names: list[str] = []
    for base in kind.__mro__:
        if "__slots__" in vars(base):
            names += vars(base)["__slots__"]
            continue
        for method in filter(isfunction, vars(base).values()):
            for load, store in pairwise(dis.get_instructions(method)):
                loaded = (
                    load.argval[-1:] if isinstance(load.argval, tuple) else (load.argval,)
                )  # fused in 3.13
                if store.opname == "STORE_ATTR" and loaded == ("self",):
                    names.append(store.argval)
    return dict.fromkeys(name for name in names if not name.startswith("__"))


def _is_part(one: object) -> bool:
    """Whether a constructed object may be overwritten. Enums and values may be constants of their modules."""
    has_identity = issubclass(type(one), Hashable) and not isinstance(one, Enum | tuple)
    return isinstance(one, Image) or (has_identity and type(one).__module__.startswith(PARTS))


def _follow(owner: object, path: list[str]) -> Any:
    for name in path:
        owner = getattr(owner, name, None)
    return owner


def _renamed_fields(old: StandIn, tables: Renames) -> list[tuple[list[str], object]]:
    """Return today's path and the value of each field that is kept."""
    renames = tables["fields"].get(old.name, {})
    return [
        (path.split("."), value) for name, value in old.fields.items() if (path := renames.get(name, name))
    ]


def _defaults(kind: type) -> dict[str, object]:
    defaults = {}
    for field in attrs.fields(kind) if attrs.has(kind) else ():
        default = field.default
        if hasattr(default, "takes_self"):  # an attrs.Factory
            default = attrs.NOTHING if default.takes_self else default.factory()
        if default is not attrs.NOTHING:
            defaults[field.name] = default
    return defaults


def _unknown(subject: str, table: str) -> RecordingError:
    return RecordingError(f"unknown {subject}: extend [{table}] in rafka/sim/snapshots/renames.toml")
