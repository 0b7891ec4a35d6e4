"""The two shapes of a class with fields, `@value` and `@mutable`. Both have slots and are cheap to define.

A value is frozen to the type checker only, and is never mutated once it is handed over. `attrs.frozen` would cost three
times as much per object, because it sets every field through `object.__setattr__`.

A starting broker defines over two hundred such classes, and attrs takes most of a millisecond for each. Here they share
one `__eq__` and one `__repr__`, and `__init__` is compiled when it is first needed. They remain attrs classes:
`attrs.fields` and `attrs.asdict` take them, and `__init__` ends by calling `__attrs_post_init__`. attrs itself makes a
class that uses `attrs.field`, `super()` or another kind of base.
"""

from collections.abc import Callable
from functools import cache, partial
from reprlib import recursive_repr
from types import CodeType, FunctionType
from typing import Any, ClassVar, Final, Generic, NamedTuple, TypeVar, dataclass_transform, overload

T = TypeVar("T")

_ABSENT: Final[Any] = object()


class _FieldOptions(NamedTuple):
    default: object = _ABSENT
    factory: Callable[[], object] | None = None
    init: bool = True
    eq: bool = True
    repr: bool = True


_REQUIRED: Final = _FieldOptions()


def field(
    *,
    default: T = _ABSENT,
    factory: Callable[[], T] | None = None,
    init: bool = True,
    eq: bool = True,
    repr: bool = True,
) -> T:
    """Describe a field.

    `factory` makes its default. `init`, `eq` and `repr` say whether the methods of those names include the field.
    """
    return _FieldOptions(default, factory, init, eq, repr)  # type: ignore[return-value]


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def value(cls: type[T]) -> type[T]:
    """Make `cls` a slotted value class with structural equality and, as a value is not hashable, no hash."""
    return _shaped(cls, eq=True, repr=True, is_weakly_referable=False)


@overload
def mutable(cls: type[T], /) -> type[T]: ...
@overload
def mutable(*, eq: bool = False, repr: bool = True) -> Callable[[type[T]], type[T]]: ...
@dataclass_transform(eq_default=False, field_specifiers=(field,))
def mutable(cls: type | None = None, /, *, eq: bool = False, repr: bool = True) -> object:
    """Make `cls` a slotted class whose fields may change.

    With `eq`, instances compare by their fields instead of their identity. With `repr`, their text shows the
    fields.
    """
    shape = partial(_shaped, eq=eq, repr=repr, is_weakly_referable=True)
    return shape if cls is None else shape(cls)


def evolve(original: T, **changes: object) -> T:
    """Return a new object with some fields changed."""
    names: tuple[str, ...] = original.__match_args__  # type: ignore[attr-defined]
    return type(original)(**{name: getattr(original, name) for name in names} | changes)


def _shaped(cls: type[T], *, eq: bool, repr: bool, is_weakly_referable: bool) -> type[T]:
    """Rebuild a class with slots, which Python takes only when a class is created."""
    own_fields = {
        name: _options_of(cls.__dict__.get(name, _ABSENT))
        for name, annotation in cls.__annotations__.items()
        if not _is_class_variable(annotation)
    }
    eq, repr = eq and "__eq__" not in cls.__dict__, repr and "__repr__" not in cls.__dict__
    if _needs_attrs(cls, own_fields):
        return _by_attrs(cls, own_fields, eq=eq, repr=repr)
    inherited: dict[str, _FieldOptions] = getattr(cls, "__field_options__", {})
    fields = inherited | own_fields
    content = {name: attribute for name, attribute in cls.__dict__.items() if name not in own_fields}
    content.pop("__dict__", None)
    content.pop("__weakref__", None)
    slots = [name for name in own_fields if name not in inherited]
    if is_weakly_referable and "__weakref__" in cls.__dict__:  # otherwise a base has it
        slots.append("__weakref__")
    content |= {
        "__qualname__": cls.__qualname__,
        "__slots__": tuple(slots),
        "__match_args__": _arguments(cls, fields),
        "__field_options__": fields,
        "__attrs_attrs__": _OnFirstUse(partial(_attributes, cls, own_fields)),
    }
    content.setdefault("__init__", _OnFirstUse(partial(_initializer, cls, fields)))
    if eq:
        content |= {"__eq__": _equal, "__hash__": None}
    if repr:
        content["__repr__"] = _text
    return type(cls.__name__, cls.__bases__, content)


def _options_of(default: object) -> _FieldOptions:
    if default is _ABSENT:
        return _REQUIRED
    return default if isinstance(default, _FieldOptions) else _FieldOptions(default)


def _is_class_variable(annotation: object) -> bool:
    if isinstance(annotation, str):
        return annotation.startswith("ClassVar")
    return getattr(annotation, "__origin__", annotation) is ClassVar


def _arguments(cls: type, fields: dict[str, _FieldOptions]) -> tuple[str, ...]:
    """Return the names of the fields that `__init__` takes."""
    taken = {name: options for name, options in fields.items() if options.init}
    is_optional = [
        options.default is not _ABSENT or options.factory is not None for options in taken.values()
    ]
    # False sorts before True, so the list is sorted exactly if all required fields come first.
    if is_optional != sorted(is_optional):
        raise TypeError(f"{cls.__qualname__}: a field without a default follows one with a default")
    return tuple(taken)


def _initializer(cls: type, fields: dict[str, _FieldOptions]) -> FunctionType:
    """Make `__init__`. It is compiled with numbered fields and then renamed, so that similar classes compile once."""
    variables: dict[str, Any] = {"ABSENT": _ABSENT}
    parameters, defaults, body = ["self"], [], []
    real_names = {}
    for number, (real_name, options) in enumerate(fields.items()):
        name = f"field{number}"
        real_names[name] = real_name
        variables[f"{name}_default"], variables[f"{name}_factory"] = options.default, options.factory
        if options.init and options.factory:
            parameters.append(name)
            defaults.append(_ABSENT)
            body.append(f"self.{name} = {name}_factory() if {name} is ABSENT else {name}")
        elif options.init:
            parameters.append(name)
            if options.default is not _ABSENT:
                defaults.append(options.default)
            body.append(f"self.{name} = {name}")
        elif options.factory:
            body.append(f"self.{name} = {name}_factory()")
        elif options.default is not _ABSENT:
            body.append(f"self.{name} = {name}_default")
    if hasattr(cls, "__attrs_post_init__"):
        body.append("self.__attrs_post_init__()")
    numbered = _code_of(f"def __init__({', '.join(parameters)}): {'; '.join(body) or 'pass'}")
    code = numbered.replace(
        co_qualname=f"{cls.__qualname__}.__init__",
        co_varnames=tuple(real_names.get(name, name) for name in numbered.co_varnames),
        co_names=tuple(real_names.get(name, name) for name in numbered.co_names),
    )
    return FunctionType(code, variables, argdefs=tuple(defaults) or None)


@cache
def _code_of(function_source: str) -> CodeType:
    module = compile(function_source, "<string>", "exec")
    return next(constant for constant in module.co_consts if isinstance(constant, CodeType))


class _OnFirstUse:
    """An attribute of a class that replaces itself with the result of `make` when it is first read."""

    __slots__ = ("_make", "_name", "_owner")

    def __init__(self, make: Callable[[], object]) -> None:
        self._make = make

    def __set_name__(self, owner: type, name: str) -> None:
        self._owner, self._name = owner, name

    def __get__(self, instance: object, owner: type | None = None) -> object:
        made = self._make()
        setattr(self._owner, self._name, made)
        return made.__get__(instance, owner) if isinstance(made, FunctionType) else made


def _needs_attrs(cls: type, own_fields: dict[str, _FieldOptions]) -> bool:
    """Whether a class has a foreign base, a field that attrs describes, or a method that says `super()`."""
    functions = (attribute for attribute in cls.__dict__.values() if isinstance(attribute, FunctionType))
    return (
        any(base not in (object, Generic) and "__field_options__" not in vars(base) for base in cls.__bases__)
        or any(_is_of_attrs(options.default) for options in own_fields.values())
        # A function that calls `super()` has a hidden variable `__class__`, which would refer to the old class.
        or any("__class__" in function.__code__.co_freevars for function in functions)
    )


def _is_of_attrs(default: object) -> bool:
    return default is not _ABSENT and type(default).__module__.startswith(("attr.", "attrs."))


def _by_attrs(cls: type[T], own_fields: dict[str, _FieldOptions], *, eq: bool, repr: bool) -> type[T]:
    """Let attrs make a class. The argument of a private field keeps its underscore, as the type checker expects."""
    import attrs

    for name, field_options in own_fields.items():
        if not _is_of_attrs(field_options.default):
            options: dict[str, Any] = {
                key: option for key, option in field_options._asdict().items() if option is not _ABSENT
            }
            setattr(cls, name, attrs.field(alias=name, **options))
    return attrs.define(cls, eq=eq, repr=repr)


def _attributes(cls: type, own_fields: dict[str, _FieldOptions]) -> object:
    """Return the metadata of attrs."""
    import attrs

    return attrs.fields(_by_attrs(cls, own_fields, eq=False, repr=False))


def _equal(self: Any, other: object) -> bool:
    """Compare field by field; values of other classes are different, derived ones too."""
    fields = self.__field_options__.items()
    if other.__class__ is not self.__class__:
        return NotImplemented  # type: ignore[no-any-return]
    return all(getattr(self, name) == getattr(other, name) for name, options in fields if options.eq)


@recursive_repr()
def _text(self: Any) -> str:
    """Write an object as the call that makes it."""
    shown = (name for name, options in self.__field_options__.items() if options.repr)
    fields = (f"{name}={getattr(self, name, ...)!r}" for name in shown)
    return f"{type(self).__qualname__}({', '.join(fields)})"
