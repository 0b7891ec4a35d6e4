"""The records of the schemas topic, as Confluent's registry and Karapace write them.

Compaction compares keys as bytes, so their fields have Confluent's order.
"""

from base64 import b64decode
from functools import cached_property
from hashlib import md5
from json import dumps
from typing import NamedTuple
from uuid import UUID

import attrs

from rafka.core.record.builder import Record
from rafka.web.json_api import JsonObject, json_object, optional, required
from rafka.web.schemas.source import AVRO
from rafka.web.strict_json import dump_json


class SchemaReference(NamedTuple):
    """name: a type's name in Avro, a `$ref` in JSON Schema, an import in Protobuf."""

    name: str
    subject: str
    version: int


@attrs.frozen
class SchemaContent:
    """All that an id stands for. contract: `metadata` and `ruleSet`, which only clients interpret."""

    kind: str
    text: str
    references: tuple[SchemaReference, ...] = ()
    contract: JsonObject = attrs.field(factory=dict, hash=False)
    stored_md5: str | None = attrs.field(default=None, eq=False)

    @classmethod
    def from_json(cls, body: JsonObject) -> "SchemaContent":
        """Read a request, a response or a stored value. Raises HttpError."""
        listed = [json_object(one, "A reference") for one in optional(body, "references", list) or ()]
        return cls(
            (optional(body, "schemaType", str) or AVRO).upper(),
            optional(body, "schema", str) or "",
            tuple(
                SchemaReference(
                    required(one, "name", str), required(one, "subject", str), required(one, "version", int)
                )
                for one in listed
            ),
            {name: body[name] for name in ("metadata", "ruleSet") if optional(body, name, dict) is not None},
        )

    def to_json(self) -> JsonObject:
        kind = {} if self.kind == AVRO else {"schemaType": self.kind}
        references = {"references": [one._asdict() for one in self.references]} if self.references else {}
        return {**kind, **references, **self.contract, "schema": self.text}

    @cached_property
    def guid(self) -> str:
        """The id that clients may put in a record header. Without a contract it equals Confluent's."""
        digest = md5(self.text.encode(), usedforsecurity=False)
        for name, subject, version in self.references:
            digest.update((name + subject).encode() + version.to_bytes(4, signed=True))
        if self.contract:
            digest.update(dumps(self.contract, sort_keys=True).encode())
        return str(UUID(bytes=b64decode(self.stored_md5) if self.stored_md5 else digest.digest()))

    def metadata_property(self, name: str) -> object:
        properties = self.contract.get("metadata", {}).get("properties")
        return properties.get(name) if isinstance(properties, dict) else None


@attrs.frozen
class SubjectVersion:
    subject: str
    version: int
    schema_id: int
    content: SchemaContent
    is_deleted: bool = False

    @classmethod
    def from_json(cls, body: JsonObject) -> "SubjectVersion":
        """Read a response or a stored value. Raises HttpError."""
        content = attrs.evolve(SchemaContent.from_json(body), stored_md5=optional(body, "md5", str))
        numbers = required(body, "version", int), required(body, "id", int)
        return cls(required(body, "subject", str), *numbers, content, bool(body.get("deleted")))

    def to_json(self) -> JsonObject:
        return {
            "subject": self.subject,
            "version": self.version,
            "id": self.schema_id,
            **self.content.to_json(),
        }

    def record(self) -> Record:
        digest = {"md5": self.content.stored_md5} if self.content.stored_md5 else {}
        return Record(
            self.tombstone().key, dump_json({**self.to_json(), **digest, "deleted": self.is_deleted})
        )

    def tombstone(self) -> Record:
        key = {"keytype": "SCHEMA", "subject": self.subject, "version": self.version, "magic": 1}
        return Record(dump_json(key), None)


def subject_record(keytype: str, subject: str | None, value: JsonObject | None) -> Record:
    """Return a CONFIG, MODE or DELETE_SUBJECT record. subject: None for the whole registry."""
    key = dump_json({"keytype": keytype, "subject": subject, "magic": 0})
    return Record(key, None if value is None else dump_json({"subject": subject, **value}))


def max_id_record(max_id: int) -> Record:
    """Return a record that keeps an id from being reused after compaction. Other registries skip it."""
    return Record(dump_json({"keytype": "NOOP", "magic": 0}), dump_json({"maxId": max_id}))
