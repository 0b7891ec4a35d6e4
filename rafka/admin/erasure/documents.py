"""Compares keys by their content, whatever their format, spacing, field order or schema version.

A *document* is the JSON value that a key stands for. It is compared as a flat mapping from the path of each field to
the field's text. Null fields are left out, and a number equals the string with the same digits.
"""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from decimal import Decimal
from itertools import repeat
from typing import Any, Final

import attrs

DocumentPath = tuple[str, ...]
FlatDocument = frozenset[tuple[DocumentPath, str]]
_PROTOBUF_DEFAULTS: Final = ("", "0", "false", "[]")


def flattened(document: object) -> FlatDocument:
    """Return the fields of a document. A document that is no object has one field, whose path is empty."""
    if isinstance(document, dict) and document.keys() == {"schema", "payload"}:  # Kafka Connect's envelope
        document = document["payload"]
    return frozenset(_fields(document, ()))


def flattened_columns(columns: Mapping[DocumentPath, Sequence[str]]) -> Iterator[FlatDocument]:
    """Return documents that all have the same fields, from the texts of each field."""
    fields = (zip(repeat(path), texts) for path, texts in columns.items())
    return map(frozenset, zip(*fields, strict=True))


def _fields(content: object, path: DocumentPath) -> Iterator[tuple[DocumentPath, str]]:
    if isinstance(content, dict):
        for name, child in content.items():
            yield from _fields(child, (*path, name))
    elif isinstance(content, list):
        yield path, json.dumps([sorted(_fields(element, ())) for element in content])
    elif isinstance(content, float):
        number = Decimal(str(content))
        yield path, str(int(number)) if number == int(number) else str(number.normalize())
    elif type(content) is int:
        yield path, str(content)  # as JSON has it, in a tenth of the time
    elif content is not None:
        yield path, content if isinstance(content, str) else json.dumps(content)


@attrs.frozen
class SchemaRules:
    """The differences between two documents that a schema makes meaningless."""

    defaults: Mapping[DocumentPath, str] = attrs.Factory(dict)
    """The default of each field that has one. A field with its default value equals a missing field."""
    new_names: Mapping[DocumentPath, str] = attrs.Factory(dict)
    """The present name of each field that an Avro schema has renamed, by its earlier path."""
    is_protobuf: bool = False

    @classmethod
    def of(cls, schema: object) -> "SchemaRules":
        """Return the rules of a parsed Avro schema or JSON Schema."""
        defaults: dict[DocumentPath, str] = {}
        new_names: dict[DocumentPath, str] = {}
        for path, field in _declared_fields(schema, ()):
            defaults.update(_fields(field.get("default"), path))
            new_names |= {(*path[:-1], alias): path[-1] for alias in field.get("aliases", ())}
        return cls(defaults, new_names)

    def over(self, weaker: "SchemaRules") -> "SchemaRules":
        """Return these rules, completed by the defaults and names of another version of the schema."""
        defaults = {**weaker.defaults, **self.defaults}
        return SchemaRules(defaults, {**weaker.new_names, **self.new_names}, self.is_protobuf)

    def applied(self, document: FlatDocument) -> FlatDocument:
        """Return the form that all versions of a document share."""
        if self.defaults or self.new_names:
            document = frozenset(
                (self._renamed(path), text)
                for path, text in document
                if text != self.defaults.get(path, self.defaults.get(self._renamed(path)))
            )
        if self.is_protobuf:
            # Protobuf's JSON allows both customer_id and customerId.
            document = frozenset(
                (tuple(name.replace("_", "").lower() for name in path), text)
                for path, text in document
                if text not in _PROTOBUF_DEFAULTS
            )
        return document

    def _renamed(self, path: DocumentPath) -> DocumentPath:
        new_path: DocumentPath = ()
        for name in path:
            new_path += (self.new_names.get((*new_path, name), name),)
        return new_path


def _declared_fields(schema: Any, path: DocumentPath) -> Iterator[tuple[DocumentPath, dict[str, Any]]]:
    """Yield the path and the declaration of each field of an Avro record or a JSON Schema, at any depth."""
    if isinstance(schema, list):  # an Avro union
        for branch in schema:
            yield from _declared_fields(branch, path)
    elif isinstance(schema, dict) and schema.get("type") == "record":
        for field in schema["fields"]:
            yield (*path, field["name"]), field
            yield from _declared_fields(field["type"], (*path, field["name"]))
    elif isinstance(schema, dict):
        for name, field in schema.get("properties", {}).items():
            if isinstance(field, dict):
                yield (*path, name), field
                yield from _declared_fields(field, (*path, name))


class DocumentIndex:
    """The wanted documents, prepared for comparison with the keys that were written under one schema."""

    def __init__(self, wanted: Sequence[FlatDocument], rules: SchemaRules) -> None:
        self._rules = rules
        self._positions: dict[FlatDocument, list[int]] = {}
        for position, document in enumerate(wanted):
            if document:
                self._positions.setdefault(rules.applied(document), []).append(position)
        self._shapes = {frozenset(path for path, _ in document) for document in self._positions if document}
        """The set of field paths of each wanted document."""
        self._wanted_fields = {field for document in self._positions for field in document}
        self._single_values = {
            text for document in self._positions if len(document) == 1 for _, text in document
        }
        self._texts = {text for _, text in self._wanted_fields}

    def candidates(self, columns: Collection[Sequence[str]], count: int) -> set[int]:
        """Return the indices of those of `count` documents that may equal or resemble a wanted one.

        `columns` has the texts of each of their fields.
        """
        if frozenset() in self._positions:  # a wanted key has only defaults
            return set(range(count))
        return {
            index
            for texts in columns
            if not self._texts.isdisjoint(texts)
            for index, text in enumerate(texts)
            if text in self._texts
        }

    def positions_of(self, document: FlatDocument) -> list[int]:
        """Return the positions of the wanted documents that equal this one."""
        return self._positions.get(self._rules.applied(document), [])

    def resembles(self, document: FlatDocument) -> bool:
        """Whether a document is a wanted one with further fields, or is one wanted value in another wrapping.

        Such a key may belong to the same person, but also to another, so it is reported and never erased.
        """
        fields = self._rules.applied(document)
        if len(fields) == 1:
            ((path, text),) = fields
            return (path, text) in self._wanted_fields or text in self._single_values
        for shape in self._shapes:
            shared_fields = frozenset((path, text) for path, text in fields if path in shape)
            if shared_fields and shared_fields in self._positions:
                return True
        return False
