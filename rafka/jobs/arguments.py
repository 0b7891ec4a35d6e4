"""Turns a task's arguments and results into JSON and back, by the function's annotations."""

import inspect
import typing
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from functools import cached_property
from typing import Any, Final

import msgspec
from msgspec import Raw

from rafka.client.jobs.records import VALUE_BYTES_MAX

_BY_NAME: Final = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)
_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_PLAIN: Final = (dict, list, str, int, float, type(None))


def _dump(value: Any) -> Any:
    if hasattr(value, "model_dump"):  # pydantic
        return value.model_dump(mode="json", by_alias=True)
    raise TypeError(f"a {type(value).__name__} cannot be stored as JSON: pass its id, or a dataclass")


def _load(kind: Any, value: Any) -> Any:
    if hasattr(kind, "model_validate"):
        return kind.model_validate(value)
    raise TypeError(f"a {kind.__name__} cannot be read from JSON")


_encode: Final = msgspec.json.Encoder(enc_hook=_dump).encode
_decode_arguments: Final = msgspec.json.Decoder(dict[str, Raw]).decode


class TaskSignature:
    """The parameters and the result of a task's function. Raises TypeError if a job could not name its arguments."""

    def __init__(self, name: str, function: Callable[..., object]) -> None:
        self._name = name
        self._function = function
        self._signature = inspect.signature(function)
        self.names = list(self._signature.parameters)
        for parameter in self._signature.parameters.values():
            if parameter.kind not in _BY_NAME:
                raise TypeError(
                    f"a job passes its arguments by name, so {name} cannot have the parameter {parameter}"
                )

    @cached_property
    def _decoders(self) -> dict[str, Callable[[bytes | Raw], Any]]:
        """The decoder of each parameter and of "return". Annotations may name classes that are defined later."""
        try:
            hints = typing.get_type_hints(self._function, include_extras=True)
        except NameError as error:
            raise TypeError(f"the annotations of {self._name} are needed at run time, but {error}") from None
        kinds = {name: hints.get(name, Any) for name in (*self.names, "return")}
        if kinds["return"] in (typing.NoReturn, typing.Never):
            kinds["return"] = Any
        return {
            name: msgspec.json.Decoder(Any if kind is object else kind, dec_hook=_load).decode
            for name, kind in kinds.items()
        }

    def encode(
        self, args: Sequence[object], kwargs: Mapping[str, object], *, skips_first: bool = False
    ) -> dict[str, Raw]:
        """Return the JSON of a call's arguments. Raises TypeError for a wrong one, and ValueError for too much.

        With `skips_first`, the first parameter is left out, for the result of an earlier step.
        """
        try:
            bound = self._signature.bind(*[None] * skips_first, *args, **kwargs)
        except TypeError as error:
            raise TypeError(f"{self._name}(): {error}") from None
        given = list(bound.arguments.items())[skips_first:]
        encoded = {name: Raw(self._checked(name, value)) for name, value in given}
        _check_size(f"the arguments of {self._name} have", sum(map(len, encoded.values())))
        return encoded

    def normal_forms(self, args: Mapping[str, Raw], names: Sequence[str]) -> dict[str, Raw]:
        """Return JSON that is the same for equal values, for those of some parameters whose argument is not yet so.

        The dispatcher compares arguments without knowing their types or their defaults.
        """
        forms = {}
        for name in names:
            default = self._signature.parameters[name].default
            if name in args or default is not inspect.Parameter.empty:
                with suppress(TypeError):  # the job will fail in its worker
                    value = self._decoded(name, args[name] if name in args else _encode(default))
                    forms[name] = Raw(_normal_json(value))
        return {name: form for name, form in forms.items() if form != args.get(name)}

    def decode(self, args: bytes) -> dict[str, Any]:
        """Return the keyword arguments for a job's JSON. Raises TypeError."""
        given = _decode_arguments(args)
        try:
            self._signature.bind(**given)
            return {name: self._decoded(name, content) for name, content in given.items()}
        except TypeError as error:
            raise TypeError(f"the job does not fit {self._name}(): {error}") from None

    def encode_result(self, result: object) -> bytes:
        """Raises like `encode`."""
        encoded = self._checked("return", result)
        _check_size(f"the result of {self._name} has", len(encoded))
        return encoded

    def decode_result(self, result: Raw) -> Any:
        return self._decoded("return", result)

    def _checked(self, name: str, value: object) -> bytes:
        """Return a value's JSON, if the receiver would get the same value from it."""
        try:
            encoded = _encode(value)
        except (TypeError, ValueError, OverflowError, RecursionError) as error:
            raise TypeError(f"{self._describe(name)}: {error}") from None
        received = self._decoded(name, encoded)
        if isinstance(received, _PLAIN):
            is_changed = received != value and _with_lists(received) != _with_lists(value)
        else:  # as when a subclass loses its fields; many classes have no equality of their own
            is_changed = received != value and _normal_json(received) != _normal_json(value)
        if is_changed:
            raise TypeError(
                f"{self._describe(name)} is {value!r:.60}, and would arrive as {received!r:.60}: annotate its type"
            )
        return encoded

    def _decoded(self, name: str, content: bytes | Raw) -> Any:
        decode = self._decoders[name]
        try:
            return decode(content)
        except (msgspec.DecodeError, RecursionError) as error:
            raise TypeError(f"{self._describe(name)}: {error}") from None

    def _describe(self, name: str) -> str:
        return f"the result of {self._name}" if name == "return" else f"the argument {name} of {self._name}"


def _with_lists(value: object) -> object:
    """Replace tuples by lists, as JSON does."""
    if isinstance(value, list | tuple):
        return [_with_lists(item) for item in value]
    return {key: _with_lists(item) for key, item in value.items()} if isinstance(value, dict) else value


def _normal_json(value: object) -> bytes:
    def normal(item: object) -> object:
        match item:
            case list() | tuple():
                return [normal(part) for part in item]
            case dict():
                return {key: normal(part) for key, part in item.items()}
            case float() if item.is_integer():
                return int(item)
            case Decimal() if item.is_finite():
                return item.normalize(Context(MAX_PREC, Emax=MAX_EMAX, Emin=MIN_EMIN)) if item else Decimal(0)
            case datetime() if item.utcoffset() is not None:
                return [(item - _EPOCH) // timedelta(microseconds=1)]
        return item

    plain = msgspec.to_builtins(
        value, builtin_types=(Decimal, datetime), str_keys=True, enc_hook=_dump, order="sorted"
    )
    return _encode(normal(plain))


def _check_size(subject: str, size_bytes: int) -> None:
    if size_bytes > VALUE_BYTES_MAX:
        raise ValueError(
            f"{subject} {size_bytes:,} bytes of JSON, and the limit is {VALUE_BYTES_MAX:,}: store the data elsewhere, "
            "and pass a reference"
        )
