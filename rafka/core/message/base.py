"""The base of every protocol message: a slotted class with a table of its fields.

A message class describes all versions of a Kafka message at once. Its SCHEMA lists the fields in wire order
with the versions that have them; `compiler` turns a class and a version into a codec. The classes themselves
are written by tools/generate_messages.py. They are plain classes, not attrs ones, because creating an attrs
class costs a few hundred microseconds at import and a broker imports dozens before its first answer.

A row of a SCHEMA, in Kafka's terms ("0+", "3-7" and "" are version ranges):

    name       the attribute, in snake case
    type       int8 int16 uint16 int32 uint32 int64 float64 bool uuid string bytes records struct, or [] and
               one of them; `legacy_string` is a string that keeps its two-byte length in flexible versions too
    struct     the class of a struct, or of an array's structs; None for other types
    versions   the versions that have the field
    nullable   the versions in which it may be null
    tagged     "" or "tag:versions", the versions that carry it in the tagged section (KIP-482)
    default    the value when absent; () is an empty array or a struct of defaults
    ignorable  whether a value other than the default may be dropped when the version lacks the field

Sources: KIP-482 and the README beside Kafka's message definitions.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import ClassVar, Final, TypeVar

from rafka.core.types import Buffer, Piece

Default = int | float | str | bytes | tuple[()] | None
Records = Buffer | Sequence[Piece]
"""The record batches of a message: a view of the received bytes when decoded, possibly pieces when encoded."""
SchemaRow = tuple[str, str, "type[Message] | None", str, str, str, Default, bool]
Schema = tuple[SchemaRow, ...]

NEVER: Final = 0x7FFF
"""The FLEXIBLE_FROM of a message that has no flexible version."""
SECRET_FIELDS: Final = frozenset(
    ("auth_bytes", "entity_content", "hmac", "salt", "salted_password", "server_key", "stored_key")
)
"""The fields that the text of a message leaves out."""


class Unset:
    """The type of UNSET, which marks a constructor's argument as not given. None cannot, because it means null."""

    __slots__ = ()


UNSET: Final = Unset()


class Message:  # noqa: PLW1641  # no hash: see its docstring
    """One message of Kafka's protocol, or one struct inside a message, in all its versions.

    Two messages are equal if they have the same class and equal fields. They are mutable, and so have no hash.
    """

    __slots__: tuple[str, ...] = ()
    VERSIONS: ClassVar[range] = range(0)
    """The versions that Kafka still serves."""
    FLEXIBLE_FROM: ClassVar[int] = NEVER
    """The first version with compact lengths and tagged fields."""
    SCHEMA: ClassVar[Schema] = ()

    def __eq__(self, other: object) -> bool:
        if other.__class__ is not self.__class__:
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in self.__slots__)

    def __repr__(self) -> str:
        fields = ", ".join(
            f"{name}=[hidden]" if name in SECRET_FIELDS else f"{name}={getattr(self, name)!r}"
            for name in self.__slots__
        )
        return f"{self.__class__.__name__}({fields})"


M = TypeVar("M", bound=Message)


class EncodedArray(list[M]):
    """An array of structs together with its encoding in one version, so that an encoder only copies the bytes.

    The array must never be modified, or the two would differ.
    """

    __slots__ = ("data", "version")

    def __init__(self, items: Iterable[M], version: int, data: bytes) -> None:
        super().__init__(items)
        self.version = version
        self.data = data


def replaced(message: M, **changes: object) -> M:
    """Return a shallow copy of a message with some fields changed."""
    copy = message.__new__(message.__class__)
    for name in message.__slots__:
        setattr(copy, name, getattr(message, name))
    for name, changed in changes.items():
        setattr(copy, name, changed)
    return copy
