"""The names that `expand.py` uses in the code that it writes. It is compiled as `rafka._support`."""

from typing import TYPE_CHECKING, Any, ClassVar, Final, final  # noqa: F401

if TYPE_CHECKING:
    from mypy_extensions import mypyc_attr  # noqa: F401
    from rafka._structs import *  # noqa: F403 – the stub that the build writes


def _no_decorator(**_options: bool) -> object:
    return lambda cls: cls


# A protocol's decorator is also called at run time, where mypy_extensions is not installed.
globals()["mypyc_attr"] = _no_decorator


class NativeValue:
    """The base of compiled classes that compare by their fields."""

    def __eq__(self, other: object) -> Any:
        if type(other) is not type(self):
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in _arguments(self))

    def __repr__(self) -> str:
        fields = ", ".join([f"{name}={getattr(self, name)!r}" for name in _arguments(self)])
        return f"{type(self).__qualname__}({fields})"

    def __copy__(self) -> Any:
        kind: Any = type(self)
        return kind(*[getattr(self, name) for name in _arguments(self)])


def _arguments(instance: Any) -> Any:
    return instance.__match_args__


class NativeFields:
    """The metadata for `attrs.evolve` and `attrs.asdict`, made on first use. fields: whether `__init__` takes each."""

    def __init__(self, fields: dict[str, bool]) -> None:
        self._fields = fields
        self._found: object = None

    def __get__(self, instance: object, owner: object) -> object:
        if self._found is None:
            import attrs

            fields = {name: attrs.field(init=is_taken) for name, is_taken in self._fields.items()}
            made: Any = attrs.make_class("Fields", fields)
            self._found = made.__attrs_attrs__
        return self._found
