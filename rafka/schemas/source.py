"""A schema as text, and the interface of a parsed one."""

import json
from typing import Any, Protocol, Self

import attrs

from rafka.formats.strict_json import without_space

AVRO, JSON, PROTOBUF = KINDS = ("AVRO", "JSON", "PROTOBUF")
DEPENDENCIES_MAX = 1000


@attrs.frozen
class SchemaSource:
    """A self-contained schema.

    dependencies: the name and text of all that it references, directly or not. Each follows its own dependencies.
    """

    kind: str
    text: str
    dependencies: tuple[tuple[str, str], ...] = ()


class ParsedSchema(Protocol):
    """A valid schema of one format. The methods raise ValueError, or an error of the format's library."""

    def text(self, *, normalize: bool) -> str:
        """Return the text that a registry stores."""

    def canonical(self) -> str:
        """Return a text that is equal for all spellings of this schema."""

    def problems_reading(self, writer: Self, *, is_lenient: bool) -> list[str]:
        """Return the reasons that this schema cannot read all data that was written with `writer`."""

    def encode(self, value: Any, message: str | None) -> bytes:
        """Serialize a JSON value. message: the name of a Protobuf message, by default the first."""

    def decode(self, data: bytes) -> Any:
        """Return serialized data as a JSON value."""


def compact_json(text: str, *, normalize: bool) -> str:
    """Remove the spaces from valid JSON. normalize: also sort its keys."""
    if normalize:
        return json.dumps(json.loads(text), sort_keys=True, separators=(",", ":"))
    return without_space(text)
