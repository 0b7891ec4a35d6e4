"""The shape of a value: data that is frozen to the type checker and cheap at run time.

`attrs.frozen` costs three times what `attrs.define` does per object, because every field is set through
`object.__setattr__`. mypy sees values as frozen (assigning to a field is an error); at run time they are
ordinary slotted objects. A value is never mutated once it is handed over.

All values share one `__eq__` and one `__repr__`. The slots and `__init__` of a simple value are generated here: a
starting broker defines over a hundred such classes, and attrs would compile code for each. They remain attrs
classes: the field metadata is computed on first access.
"""

from functools import cache
from types import CodeType, FunctionType
from typing import Any, TypeVar, dataclass_transform

import attrs

T = TypeVar("T")


@dataclass_transform(frozen_default=True, eq_default=True)
def value(cls: type[T]) -> type[T]:
    """Make `cls` a slotted value class with structural equality and, as a value is not hashable, no hash."""
    if "__eq__" not in cls.__dict__:
        cls.__eq__ = _equal  # type: ignore[method-assign]
        cls.__hash__ = None  # type: ignore[assignment]
    if "__repr__" not in cls.__dict__:
        cls.__repr__ = _text  # type: ignore[method-assign]
    if _is_plain(cls):
        return _made(cls)
    return attrs.define(cls, slots=True, eq=False, repr=False, order=False)


def _is_plain(cls: type) -> bool:
    """Whether a class has fields with or without a default, methods that do not say `super()`, and no base."""
    content = cls.__dict__
    fields = cls.__annotations__
    if cls.__bases__ != (object,) or any("ClassVar" in str(kind) for kind in fields.values()):
        return False
    if any(type(content.get(name)).__name__ == "_CountingAttr" for name in fields):
        return False  # attrs.field
    functions = [one for one in content.values() if isinstance(one, FunctionType)]
    return not any("__class__" in one.__code__.co_freevars for one in functions)


def _made(cls: type[T]) -> type[T]:
    """Rebuild a class with slots and a generated `__init__`."""
    fields = tuple(cls.__annotations__)
    defaults = tuple(cls.__dict__[name] for name in fields if name in cls.__dict__)
    if any(name not in cls.__dict__ for name in fields[len(fields) - len(defaults) :]):
        raise TypeError(f"{cls.__qualname__}: a field without a default follows one with a default")
    code = _initializer(len(fields)).replace(co_varnames=("self", *fields), co_names=fields)
    content: dict[str, Any] = {
        name: one
        for name, one in cls.__dict__.items()
        if name not in fields and name not in ("__dict__", "__weakref__")
    }
    content["__init__"] = FunctionType(code, {}, "__init__", defaults)
    content["__init__"].__qualname__ = f"{cls.__qualname__}.__init__"
    content["__qualname__"] = cls.__qualname__
    content["__slots__"] = content["__match_args__"] = fields
    content["__attrs_attrs__"] = _Attributes(cls)
    return type(cls.__name__, cls.__bases__, content)


@cache
def _initializer(count: int) -> CodeType:
    """Compile an `__init__` that stores `count` arguments. Renaming them is much cheaper than compiling again."""
    fields = [f"field{index}" for index in range(count)]
    body = "; ".join(f"self.{name} = {name}" for name in fields) or "pass"
    names: dict[str, FunctionType] = {}
    exec(f"def __init__(self, {', '.join(fields)}): {body}", names)  # noqa: S102 – no input but a number
    return names["__init__"].__code__


class _Attributes:
    """The attrs field metadata of a class, computed on first access."""

    def __init__(self, plain: type) -> None:
        self._plain = plain
        self._found: object = None

    def __get__(self, instance: object, owner: type) -> object:
        if self._found is None:
            self._found = attrs.fields(
                attrs.define(self._plain, slots=True, eq=False, repr=False, order=False)
            )
        return self._found


def _equal(self: object, other: object) -> bool:
    """Compare field by field; values of other classes are different, derived ones too."""
    if other.__class__ is not self.__class__:
        return NotImplemented  # type: ignore[no-any-return]
    names: tuple[str, ...] = self.__match_args__  # type: ignore[attr-defined]
    return all(getattr(self, name) == getattr(other, name) for name in names)


def _text(self: object) -> str:
    """Write a value as the call that makes it."""
    fields = (f"{name}={getattr(self, name)!r}" for name in self.__match_args__)  # type: ignore[attr-defined]
    return f"{type(self).__qualname__}({', '.join(fields)})"
