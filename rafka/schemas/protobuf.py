"""Protobuf schemas, given as source or as a FileDescriptorProto in base64.

Serialized data starts with the position of its message in the file: a count and that many indexes, as zigzag varints.
A count of 0 stands for the first message.
"""

import re
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator
from typing import Any, Self

from google.protobuf import json_format
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass

from rafka.core.record.varint import read_varint, write_varint
from rafka.schemas.protobuf_compatibility import file_problems
from rafka.schemas.protobuf_text import ProtoPrinter
from rafka.schemas.protoc import ROOT_NAME, built_in_files, compile_proto
from rafka.schemas.source import SchemaSource

_IMPORT = re.compile(r"""\bimport\b[^"';]{0,200}["']([^"'\n]+)["']\s*;""")
_BASE64 = re.compile(r"[A-Za-z0-9+/]+={0,2}")


class ProtobufSchema:
    """See `ParsedSchema`."""

    def __init__(self, source: SchemaSource) -> None:
        self._files = dict(built_in_files())
        for name, text in (*source.dependencies, (ROOT_NAME, source.text)):
            if _BASE64.fullmatch(text):
                self._files[name] = FileDescriptorProto.FromString(b64decode(text))
                self._files[name].name = name
                self._text = ProtoPrinter(self._files[name], self._pool_of(name)).text()
            else:
                self._text = text
            imports = [one for one in _IMPORT.findall(self._text) if one in self._files and one != name]
            self._files[name] = compile_proto(name, self._text, self._with_imports(imports, set()))
        self._pool = self._pool_of(ROOT_NAME)
        self.file = self._pool.FindFileByName(ROOT_NAME)
        self._messages: dict[tuple[int, ...], Any] = {}
        for index, message in enumerate(self._files[ROOT_NAME].message_type):
            self._index((index,), self.file.message_types_by_name[message.name])

    def text(self, *, normalize: bool) -> str:
        return self.canonical() if normalize else self._text

    def canonical(self) -> str:
        return ProtoPrinter(self._files[ROOT_NAME], self._pool).text()

    def serialized(self) -> str:
        """Return the file's descriptor in base64, under the name that Confluent's registry gives it."""
        file = FileDescriptorProto()
        file.CopyFrom(self._files[ROOT_NAME])
        file.name = "default"
        return b64encode(file.SerializeToString()).decode()

    def problems_reading(self, writer: Self, *, is_lenient: bool) -> list[str]:  # noqa: ARG002 – for JSON Schema
        return list(file_problems(writer.file, self.file))

    def encode(self, value: Any, message: str | None) -> bytes:
        indexes = self.indexes_of(message)
        found = self._messages[indexes]
        if not isinstance(value, dict):
            raise TypeError(f"a {found.full_name} is a JSON object")
        parsed = json_format.ParseDict(value, GetMessageClass(found)(), descriptor_pool=self._pool)
        out = bytearray()
        for number in indexes if indexes == (0,) else (len(indexes), *indexes):
            write_varint(out, number)
        return bytes(out + parsed.SerializeToString())

    def decode(self, data: bytes) -> Any:
        return json_format.MessageToDict(
            self.message_of(data),
            always_print_fields_with_no_presence=True,
            preserving_proto_field_name=True,
            descriptor_pool=self._pool,
        )

    def message_of(self, data: bytes) -> Any:
        """Return serialized data as a message of the library."""
        count, at = read_varint(data, 0)
        indexes = []
        for _ in range(count):
            index, at = read_varint(data, at)
            indexes.append(index)
        if (found := self._messages.get(tuple(indexes) if count else (0,))) is None:
            raise ValueError(f"the schema has no message at {indexes}")
        return GetMessageClass(found).FromString(data[at:])

    def indexes_of(self, name: str | None) -> tuple[int, ...]:
        """Find a message by its full name, with or without the package, or else by a short name that only it has."""
        for indexes, one in self._messages.items():
            if name is None or one.full_name in (name, f"{self.file.package}.{name}"):
                return indexes
        found = {one.full_name: indexes for indexes, one in self._messages.items() if one.name == name}
        if not found:
            raise ValueError(f"the schema has no message {name or ''}")
        if len(found) > 1:
            raise ValueError(f"the message {name} is ambiguous: write {' or '.join(found)}")
        return found.popitem()[1]

    def _index(self, indexes: tuple[int, ...], message: Any) -> None:
        self._messages[indexes] = message
        for index, nested in enumerate(message.nested_types):
            self._index((*indexes, index), nested)

    def _pool_of(self, name: str) -> Any:
        pool: Any = DescriptorPool()
        for file in self._with_imports([name], set()):
            pool.Add(file)
        return pool

    def _with_imports(self, names: Iterable[str], seen: set[str]) -> Iterator[FileDescriptorProto]:
        for name in names:
            if name not in self._files:
                raise ValueError(f'Import "{name}" is not among the references.')
            if name not in seen:
                seen.add(name)
                yield from self._with_imports(self._files[name].dependency, seen)
                yield self._files[name]
