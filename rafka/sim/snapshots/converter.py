"""Turns the stand-ins of a snapshot into today's objects.

A snapshot is the pickled state of a broker, taken by an older release. It is first loaded as stand-ins, which hold an
object's old class `name`, its constructor's `arguments` and its `fields`, because that class may no longer exist.

A name is translated in two steps. `renames.toml` gives the name that it had in release 0.2.0, and does not change
any more. `changes.toml`, which a tool writes, leads from that release to today's code.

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
from rafka.sim.snapshots.initial_values import evaluate, initial_value
from rafka.sim.snapshots.stand_ins import StandIn

RENAMES = tomllib.loads(files("rafka.sim.snapshots").joinpath("renames.toml").read_text("utf-8"))
CHANGES = tomllib.loads(files("rafka.sim.snapshots").joinpath("changes.toml").read_text("utf-8"))
PARTS = ("rafka.core.node.", "rafka.core.machine", "rafka.core.metadata.")
"""The modules of the objects that a node's constructor connects with each other."""

AddedFields = Mapping[type, Callable[[], dict[str, object]]]
Renames = Mapping[str, Any]
"""The tables `names`, `fields` and `methods` for one release."""


class MissingRow(RecordingError):
    """A snapshot does not fit today's classes, because `changes.toml` lacks the row `name` in its table `table`."""

    def __init__(self, subject: str, table: str, name: str, owner: type | None = None) -> None:
        super().__init__(f"{subject}: run `python -m tools.migrate_snapshots` in Rafka's source tree")
        self.subject = subject
        self.table = table
        self.name = name
        self.owner = owner
        """The class of the field or method. None if the row is about a class or a function."""


class Removed:
    """An object of a class whose row in `changes.toml` is empty. It keeps all its fields, for code to translate."""


class Converter:
    """Converts one snapshot.

    `added` gives, by class, the initial values of new fields that have no attrs default. `objects` has the result for
    each stand-in that has fields.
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
                if part is not None and _is_part(part) and type(part) is resolve(value.name, self._renames):
                    self.adopt(value, part)

    def convert(self, old: object) -> Any:
        """Return today's form of any value in the snapshot."""
        new = self._value(old)
        while self._unfilled:  # a queue, because chains of objects can be deeper than the stack
            self._fill(self._unfilled.popleft())
        return new

    def removed(self, class_name: str) -> list[Any]:
        """Return the objects of a removed class, by its short name in release 0.2.0."""
        return [
            new
            for new in self.objects.values()
            if isinstance(new, Removed) and type(new).__name__ == class_name
        ]

    def complete(self, *gradual: type) -> None:
        """Give every object the fields that it still lacks. Raises: MissingRow.

        gradual: classes whose objects get their fields as their work proceeds.
        """
        for new in self.objects.values():
            for name in () if isinstance(new, gradual) else declared_fields(new.__class__):
                if not hasattr(new, name):
                    object.__setattr__(new, name, _value_of_new_field(new, name))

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
        """Create today's object for a stand-in, with default values. `_fill` copies the old fields later."""
        kind = resolve(old.name, self._renames)
        # A bound method is pickled as a call of `method_of` with its owner and its name.
        if kind is method_of:
            return self._method(*old.arguments)
        arguments = map(self._value, old.arguments)
        new = kind(*arguments) if old.is_call else kind.__new__(kind, *arguments)
        if old.fields:
            added = {today(kind, name): value for name, value in self._added.get(kind, dict)().items()}
            for name, value in (_defaults(kind) | added).items():
                if name in declared_fields(kind):
                    object.__setattr__(new, name, value)
            self._register(old, new)
        return new

    def _method(self, old_owner: StandIn, old_name: str) -> object:
        owner = self._value(old_owner)
        name = self._renames["methods"].get(old_owner.name, {}).get(old_name, old_name)
        kind = type(owner)
        current_name = today(kind, name, "methods")
        if not current_name or isinstance(owner, Removed):
            return None  # the method is gone, and `migration.py` replaces the state that refers to it
        *parts, current_name = current_name.split(".")
        for part in parts:  # the method has moved into a part of its owner
            owner = getattr(owner, part)
        if not hasattr(owner, current_name):
            raise MissingRow(f"unknown method {kind.__name__}.{name}", "methods", name, kind)
        return method_of(owner, current_name)

    def _register(self, old: StandIn, new: object) -> None:
        self._converted[id(old)] = self.objects[old] = new
        self._unfilled.append(old)

    def _fill(self, old: StandIn) -> None:
        for path, value in _renamed_fields(old, self._renames):
            if (target := _locate(self.objects[old], path)) is not None:
                object.__setattr__(*target, self._value(value))


def name_of(kind: type) -> str:
    """Return the name of a class as the tables spell it."""
    return f"{kind.__module__.removeprefix('rafka.')}.{kind.__name__}"


def today(kind: type, name: str, table: str = "fields") -> str:
    """Return today's name for a field or method of release 0.2.0. It may be a dotted path or empty."""
    current_name: str = CHANGES[table].get(name_of(kind), {}).get(name, name)
    return current_name


def resolve(old_name: str, renames: Renames = RENAMES) -> Any:
    """Return today's class or function for a name in a snapshot. Raises: RecordingError."""
    released_name = renames["names"].get(old_name, old_name)
    module, _, name = CHANGES["names"].get(released_name, released_name).rpartition(".")
    if not name:
        return type(released_name.rpartition(".")[2], (Removed,), {})
    try:
        return SnapshotUnpickler(b"", None).find_class(f"rafka.{module}", name)
    except (AttributeError, ImportError, RecordingError) as error:
        raise MissingRow(f"unknown class or function {released_name}", "names", released_name) from error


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
                # Python 3.13 fuses two loads into one instruction, whose argument is a tuple of both names.
                loaded = load.argval[-1:] if isinstance(load.argval, tuple) else (load.argval,)
                if store.opname == "STORE_ATTR" and loaded == ("self",):
                    names.append(store.argval)
    return dict.fromkeys(name for name in names if not name.startswith("__"))


def _is_part(instance: object) -> bool:
    """Whether a constructed object may be overwritten. Enums and values may be constants of their modules."""
    has_identity = issubclass(type(instance), Hashable) and not isinstance(instance, Enum | tuple)
    return isinstance(instance, Image) or (has_identity and type(instance).__module__.startswith(PARTS))


def _locate(root: Any, path: list[str]) -> tuple[Any, str] | None:
    """Return the object and the field that a path of release 0.2.0 means today, or None if the field is obsolete."""
    owner, field = root, ""
    for released_name in path:
        if field:
            owner = getattr(owner, field)
        kind = type(owner)
        *parts, field = today(kind, released_name).split(".")
        if not field:
            return None
        for part in parts:
            if not hasattr(owner, part):  # the value has moved into a part that the release lacked
                object.__setattr__(owner, part, _value_of_new_field(owner, part))
            owner = getattr(owner, part)
        if not isinstance(owner, Removed) and field not in declared_fields(owner.__class__):
            raise MissingRow(f"unknown field {kind.__name__}.{released_name}", "fields", released_name, kind)
    return owner, field


def _follow(root: object, path: list[str]) -> Any:
    """Return the value at a path of release 0.2.0, or None if there is none."""
    target = _locate(root, path)
    return None if target is None else getattr(*target, None)


def _value_of_new_field(instance: object, name: str) -> object:
    kind = type(instance)
    if (expression := CHANGES["initial"].get(name_of(kind), {}).get(name)) is not None:
        return evaluate(expression, instance)
    try:
        return initial_value(instance, name)
    except LookupError as error:
        raise MissingRow(
            f"no value for the new field {kind.__name__}.{name}", "initial", name, kind
        ) from error


def _renamed_fields(old: StandIn, tables: Renames) -> list[tuple[list[str], object]]:
    """Return the path in release 0.2.0 and the value of each field that is kept."""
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
