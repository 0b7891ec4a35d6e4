"""Decides which record keys stand for one of the keys that are to be erased.

The cluster erases exact bytes. One key can have several *spellings*: its bytes under each version of its schema, or
the same JSON with other spacing. `documents.py` has the rules by which two spellings are equal.

Keys are compared as *documents*: sets of their fields' paths and values. A schema's *rules* are its defaults and
renamed fields, which must not make two documents differ. A `DocumentIndex` finds the wanted documents under one
schema's rules. The *position* of a wanted key is its index in the user's list.
"""

from collections.abc import Sequence
from contextlib import suppress
from itertools import chain
from operator import itemgetter
from string import whitespace
from typing import TYPE_CHECKING, Final, NamedTuple, cast
from uuid import UUID

import msgspec

from rafka.admin.erasure.documents import (
    DocumentIndex,
    DocumentPath,
    FlatDocument,
    SchemaRules,
    flattened,
    flattened_columns,
)
from rafka.common.formats.strict_json import load_json
from rafka.core.errors import RafkaError
from rafka.core.record.reader import Headers, RecordRow
from rafka.core.record.schema_id import schema_id_of
from rafka.serdes.schemas.wire import ID_HEADERS, SchemaData, schema_data

if TYPE_CHECKING:
    from rafka.admin.erasure.registry import KeyRegistry

_LONG_BYTES: Final = 8
_SPECIAL_STARTS: Final = frozenset(bytes([byte]) for byte in b'\0{["' + whitespace.encode())
"""The first bytes of the keys that may be JSON, or may name a schema."""
_decode_simple_object = msgspec.json.Decoder(dict[str, str | int]).decode


class WantedKey(NamedTuple):
    """A key that the user has asked to erase."""

    data: bytes
    label: str
    """Where the key was given, such as "line 3". Reports use the label in place of the key."""
    text: str = ""
    """The key as it was typed, if it is from the command line."""


class KeyMatch(NamedTuple):
    """The result of comparing one record's key with the wanted keys."""

    identity: object
    """A value that is equal for the spellings of one key."""
    positions: Sequence[int] = ()
    """The positions of the wanted keys that the key stands for."""
    is_similar: bool = False
    """Whether the key equals no wanted key, but has a wanted key's values among other fields."""
    problem: str = ""
    """Why the key cannot be compared, if it names a schema that is not available."""


class KeyMatcher:
    """Compares record keys with the wanted keys. With `is_exact`, only equal bytes match."""

    def __init__(self, keys: Sequence[WantedKey], registry: "KeyRegistry | None", *, is_exact: bool) -> None:
        self.keys = keys
        self._registry = registry
        self._is_exact = is_exact
        self._positions: dict[bytes, list[int]] = {}
        for position, key in enumerate(keys):
            self._positions.setdefault(key.data, []).append(position)
        self._given_rules = SchemaRules()
        """The rules of the schemas that the wanted keys name."""
        documents = [frozenset() if is_exact else self._wanted_document(key) for key in keys]
        self._has_documents = any(documents)
        self.compares_content = not is_exact and (self._has_documents or registry is not None)
        """Whether a key may have other spellings, which only a search of the topic can find."""
        self.needs_registry = not is_exact and not registry and any(_names_schema(key.data) for key in keys)
        """Whether a wanted key begins with a schema id, and there is no registry to decode it."""
        self._documents = [
            document or flattened(key.data.decode(errors="surrogateescape"))
            for key, document in zip(keys, documents, strict=True)
        ]
        self._json_index = DocumentIndex(self._documents, self._given_rules)
        self._schema_indexes: dict[tuple[int | UUID, str], DocumentIndex] = {}

    def sift(self, rows: Sequence[RecordRow]) -> tuple[Sequence[RecordRow], list[object]]:
        """Return the records whose keys need `match`, and the identities of the other keys, which are unrelated.

        All records must have keys. Most batches have keys of one plain form, which are examined a field at a time.
        """
        keys = cast("list[bytes]", list(map(itemgetter(0), rows)))
        header_names = map(itemgetter(0), chain.from_iterable(map(itemgetter(2), rows)))
        if not keys or ID_HEADERS["key"] in header_names or not (columns := _plain_columns(keys)):
            return rows, []
        identities: list[object] = list(flattened_columns(columns))
        candidates = self._json_index.candidates(columns.values(), len(keys))
        if not self._positions.keys().isdisjoint(keys):
            candidates.update(index for index, key in enumerate(keys) if key in self._positions)
        if candidates:
            identities = [identity for index, identity in enumerate(identities) if index not in candidates]
        return [rows[index] for index in sorted(candidates)], identities

    def match(self, topic: str, key: bytes, headers: Headers) -> KeyMatch:
        """Compare the key of one record."""
        exact = self._positions.get(key, ())
        index = self._json_index
        if (encoded := schema_data(key, headers, topic, "key")) and self.compares_content:
            try:
                document, index = self._decoded(encoded)
            except RafkaError as error:
                # Among plain keys, bytes that begin with a zero are usually a binary number and no schema id.
                is_relevant = self._has_documents or bool(self._registry and self._registry.failure)
                return KeyMatch(key, exact, problem=str(error) if is_relevant and not exact else "")
        else:
            document = _json_document(key) or flattened(key.decode(errors="surrogateescape"))
        positions = sorted({*exact, *index.positions_of(document)}) if self.compares_content else exact
        is_similar = not positions and not self._is_exact and index.resembles(document)
        return KeyMatch(document, positions, is_similar)

    def _decoded(self, encoded: SchemaData) -> tuple[FlatDocument, DocumentIndex]:
        if self._registry is None:
            raise RafkaError("give --registry")
        document = flattened(self._registry.document(encoded))
        schema = encoded.schema_id, encoded.subject
        if schema not in self._schema_indexes:
            rules = self._registry.rules(encoded).over(self._given_rules)
            self._schema_indexes[schema] = DocumentIndex(self._documents, rules)
        return document, self._schema_indexes[schema]

    def _wanted_document(self, key: WantedKey) -> FlatDocument:
        """Return the fields of a wanted key, or none if it is plain text or unreadable."""
        encoded = schema_data(key.data)
        if encoded is None or self._registry is None:
            return _json_document(key.data)
        try:
            document = flattened(self._registry.document(encoded))
        except RafkaError as error:
            if _names_schema(key.data) and self._registry.failure:
                raise RafkaError(f"{key.label} begins with a schema id, but {error}") from error
            return frozenset()
        self._given_rules = self._given_rules.over(self._registry.rules(encoded))
        return document


def _plain_columns(keys: Sequence[bytes]) -> dict[DocumentPath, list[str]]:
    """Return the texts of each field, if all keys are plain text, or else objects with the same simple fields."""
    if _SPECIAL_STARTS.isdisjoint(map(itemgetter(slice(1)), keys)):
        return {(): [key.decode(errors="surrogateescape") for key in keys]}
    with suppress(ValueError, KeyError, msgspec.DecodeError):
        objects = list(map(_decode_simple_object, keys))
        names = objects[0].keys()
        if len(set(map(len, objects))) == 1 and names != {"schema", "payload"}:
            return {(name,): list(map(str, map(itemgetter(name), objects))) for name in names}
    return {}


def _json_document(key: bytes) -> FlatDocument:
    """Return the fields of a key that is a JSON object, array or string, and none for any other key."""
    if key.lstrip().startswith((b"{", b"[", b'"')):
        with suppress(ValueError, RecursionError):
            return flattened(load_json(key.decode(), is_exact=True))
    return frozenset()


def _names_schema(key: bytes) -> bool:
    """Whether a key looks like the wire format of a registry. A 64-bit integer often does so by chance."""
    return bool(schema_id_of(key)) and len(key) != _LONG_BYTES
