"""The formats that need no registry: bytes, text, integers and JSON."""

from typing import Any, TypeVar, overload

from rafka.serdes.errors import Unreadable, Unwritable
from rafka.serdes.serde import Serde

try:
    import msgspec
except ModuleNotFoundError as error:
    from rafka.hosting.extras import missing_extra

    raise ModuleNotFoundError(missing_extra(error, "streams"), name=error.name) from None

T = TypeVar("T")


def _refusal(value: object, form: str) -> Unwritable:
    return Unwritable(
        f"{value!r:.60} is of type {type(value).__name__}, and the format is {form}: "
        "convert it, or choose another format"
    )


def _write_bytes(value: bytes) -> bytes:
    if not isinstance(value, bytes | bytearray | memoryview):
        raise _refusal(value, "bytes")
    return bytes(value)


def _write_text(value: str) -> bytes:
    try:
        return value.encode()
    except AttributeError:
        raise _refusal(value, "text") from None


def _integers(size: int) -> Serde[int]:
    name = f"int{8 * size}"

    def encode(value: int) -> bytes:
        try:
            return value.to_bytes(size, signed=True)
        except AttributeError:
            raise _refusal(value, name) from None
        except OverflowError:
            raise Unwritable(f"{value} is too large for {name}") from None

    def decode(data: bytes) -> int:
        if len(data) != size:
            raise Unreadable(f"an {name} has {size} bytes, not {len(data)}")
        return int.from_bytes(data, signed=True)

    return Serde(name, encode, decode)


@overload
def json_serde() -> Serde[Any]: ...
@overload
def json_serde(record: type[T]) -> Serde[T]: ...
def json_serde(record: Any = Any) -> Serde[Any]:
    """Return JSON, read as plain values or checked against a dataclass, an attrs class or a msgspec struct."""
    read = msgspec.json.Decoder(record).decode

    def decode(data: bytes) -> Any:
        try:
            return read(data)
        except (msgspec.DecodeError, RecursionError) as error:
            if data.startswith(b"\xef\xbb\xbf"):  # the first line of a file that was saved with a BOM
                return decode(data.lstrip(b"\xef\xbb\xbf"))
            hint = "; it may be written by a schema registry's serializer" if data[:1] == b"\0" else ""
            raise Unreadable(f"{error}{hint}") from None

    return Serde("json", msgspec.json.Encoder().encode, decode)


BYTES: Serde[bytes] = Serde("bytes", _write_bytes, bytes)
TEXT: Serde[str] = Serde("text", _write_text, bytes.decode)
INT32 = _integers(4)
INT64 = _integers(8)
JSON = json_serde()
_BY_NAME: dict[str, Serde[Any]] = {one.name: one for one in (BYTES, TEXT, JSON, INT32, INT64)}


def serde_of(form: Serde[Any] | type | str) -> Serde[Any]:
    """Return the serde that a user means by a format's name, by `str` or `bytes`, or by a class of records."""
    if isinstance(form, Serde):
        return form
    if isinstance(form, str):
        if form.lower() not in _BY_NAME:
            raise ValueError(
                f"{form!r} is not a format: use {', '.join(_BY_NAME)}, a class of records, "
                "or a format of a rafka.serdes.SchemaRegistry"
            )
        return _BY_NAME[form.lower()]
    return TEXT if form is str else BYTES if form is bytes else json_serde(form)
