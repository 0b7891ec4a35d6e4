"""The built-in transforms, which a pipeline file names in its `[[transform]]` tables.

The fields of each class are its settings. Calling an instance returns the records that one record becomes. `rafka
connect list` shows the docstrings of these classes and fields to users.

Tombstones pass every filter, and renames, casts and masks also apply to keys that are objects, so that a deletion
still finds its row. A record's declared types are changed together with its fields.
"""

import hmac
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import cached_property, partial
from inspect import signature
from itertools import repeat
from typing import Any, ClassVar, Literal

import attrs
from attrs import evolve

from rafka.common.formats.datatypes import DataType
from rafka.common.formats.table_header import PARTIAL_HEADER
from rafka.common.plugins import plugin_names
from rafka.connect.catalogue import installed_type, load_object
from rafka.connect.connector import ANY_NAME
from rafka.connect.errors import FatalError, RejectedRecord, SettingError
from rafka.connect.pipeline.encryption import DecryptFields, EncryptFields
from rafka.connect.pipeline.field_types import TypeChange, new_types, restored, type_change
from rafka.connect.pipeline.fields import (
    ABSENT,
    CAST_TYPES,
    all_opened,
    cast,
    field_at,
    number_of,
    opened,
    text_of_field,
    with_field,
)
from rafka.connect.records import UPDATE_HEADER, ConnectRecord, fields_of, from_json, with_content
from rafka.connect.runs import ConnectRun, changed_singly
from rafka.connect.settings import SettingsReader, suggestion
from rafka.connect.typed.embedded import has_schema, payload_of
from rafka.connect.typed.logical import is_placeholder
from rafka.connect.wasm.step import WasmStep, WasmStepSettings
from rafka.connect.worker.task import (
    KeepingTransform,
    LimitedTransform,
    PluginTransform,
    RecordTransform,
    rejecting_on_error,
)
from rafka.core.config.security.secret import Secret

HIDING_TYPES = frozenset({"mask", "select", "encrypt", "decrypt"})
"""The transforms that keep data from a pipeline's output, or that reveal data which its input hides."""
PLACE = re.compile(r"\{([^{}]+)\}")
"""Matches a placeholder such as {name} in a route's topic."""
ENVELOPE_PART = re.compile(r"^(?:before|after)\.")
"""The prefix of a row's fields in a Debezium envelope. The record's key has the same fields without it."""
TEXT = DataType("string")
CONDITIONS = ("equals", "one_of", "matches", "above", "below", "exists")


def _changed(
    record: ConnectRecord, change: Callable[[dict[str, Any]], Any], types: TypeChange, *, key: bool
) -> list[ConnectRecord]:
    """Apply a change to the value's fields and, if wanted, to those of the key."""
    value = None if record.value is None else change(fields_of(record))
    new_key, key_schema = record.key, record.key_schema
    if key and isinstance(new_key, dict):
        new_key, key_schema = change(new_key), types(key_schema)
    return [with_content(record, value, new_key, types(record.value_schema), key_schema)]


class _FieldChange(ABC):
    """A transform that changes the fields of each record in the same way, and so can take a whole run."""

    changes_keys: ClassVar[bool] = False

    @abstractmethod
    def _change(self, fields: dict[str, Any]) -> dict[str, Any]: ...

    @cached_property
    @abstractmethod
    def _types(self) -> TypeChange: ...

    def __call__(self, record: ConnectRecord) -> list[ConnectRecord]:
        return _changed(record, self._change, self._types, key=self.changes_keys)

    def change_run(self, run: ConnectRun) -> list[ConnectRun]:
        values = run.values if run.has_tombstones else list(map(self._change, run.rows()))
        keys, key_schema = run.keys, run.key_schema
        if self.changes_keys and isinstance(keys[0], dict):
            keys, key_schema = list(map(self._change, keys)), self._types(key_schema)
        value_schema = self._types(run.value_schema)
        return [run.replace(keys=keys, values=values, key_schema=key_schema, value_schema=value_schema)]


def _required(record: ConnectRecord, name: str) -> Any:
    """Return a field of the value; of a tombstone, that of its key."""
    fields = record.key if record.value is None else fields_of(record)
    content = field_at(fields, name)
    if content is ABSENT or opened(content) is None:
        raise RejectedRecord.plain(
            f"{'the key of a tombstone' if record.value is None else 'it'} has no field {name}"
        )
    return content


@attrs.frozen(kw_only=True)
class FilterTransform:
    """Keeps the records whose field meets all conditions."""

    field: str
    equals: Any = None
    """Text and numbers are compared as text, so that 3 equals "3"."""
    one_of: list[Any] | None = None
    matches: str | None = None
    """A regular expression that must occur in the field."""
    above: float | None = None
    below: float | None = None
    exists: bool | None = None
    """Whether the field is there, and not null."""
    drop: bool = False
    """Drops those records instead, and keeps the others."""
    old_rows: Literal["delete", "keep"] | None = None
    """By default a table's row that stops matching is deleted. With delete, any dropped record is a tombstone."""

    def __attrs_post_init__(self) -> None:
        if all(getattr(self, name) is None for name in CONDITIONS):
            raise SettingError("field", f"a filter needs a condition: {', '.join(CONDITIONS)}")
        try:
            re.compile(self.matches or "")
        except re.error as error:
            raise SettingError("matches", f"this is no regular expression: {error}") from None

    def __call__(self, record: ConnectRecord) -> list[ConnectRecord]:
        if record.value is None or self._holds(opened(field_at(fields_of(record), self.field))) != self.drop:
            return [record]
        if self.old_rows != "delete":
            return []
        if record.key is None:
            raise RejectedRecord.plain(
                "it has no key by which the filter could delete its row: put the transform key before the filter"
            )
        return [evolve(record, value=None, value_schema=None)]

    def change_run(self, run: ConnectRun) -> list[ConnectRun]:
        if run.has_tombstones or self.old_rows == "delete":
            return changed_singly(self, run)
        contents = map(field_at, run.rows(), repeat(self.field))
        kept = [index for index, content in enumerate(contents) if self._holds(opened(content)) != self.drop]
        return [run.select(kept)] if kept else []

    @cached_property
    def _bounds(self) -> tuple[Decimal | None, Decimal | None]:
        above, below = (None if bound is None else number_of(bound) for bound in (self.above, self.below))
        return above, below

    def _holds(self, content: Any) -> bool:
        if content is ABSENT or content is None:
            return self.exists is False
        text = text_of_field(content)
        if self.above is not None or self.below is not None:
            is_plain = type(content) is int and len(text) < 20
            number = content if is_plain else cast(self.field, content, "decimal", ".")
            above, below = self._bounds
            if number is None or (above is not None and number <= above):
                return False
            if below is not None and number >= below:
                return False
        return (
            self.exists is not False
            and (self.equals is None or _is_same(content, self.equals))
            and (self.one_of is None or any(_is_same(content, choice) for choice in self.one_of))
            and (self.matches is None or re.search(self.matches, text) is not None)
        )


def _is_same(left: Any, right: Any) -> bool:
    return bool(left == right) or text_of_field(left) == text_of_field(right)


@attrs.frozen(kw_only=True)
class _Select(_FieldChange):
    """Keeps some fields, or removes some."""

    fields: tuple[str, ...] = ()
    """The fields to keep, in this order. One from within an object is named by its last part."""
    without: tuple[str, ...] = ()
    """The fields to remove."""

    def __attrs_post_init__(self) -> None:
        if bool(self.fields) == bool(self.without):
            raise SettingError("fields", "give either fields or without")

    @cached_property
    def _types(self) -> TypeChange:
        return type_change(self._change)

    def _change(self, fields: dict[str, Any]) -> dict[str, Any]:
        for name in self.without:
            fields = with_field(fields, name, ABSENT)
        if self.without:
            return fields
        selected = {
            name if name in fields else name.rpartition(".")[2]: field_at(fields, name)
            for name in self.fields
        }
        if len(selected) < len(set(self.fields)):
            raise RejectedRecord.plain("two selected fields would get the same name: rename one first")
        return {name: content for name, content in selected.items() if content is not ABSENT}


@attrs.frozen(kw_only=True)
class _Rename(_FieldChange):
    """Renames fields."""

    fields: dict[str, str]
    """New names by old ones."""

    changes_keys: ClassVar[bool] = True

    @cached_property
    def _types(self) -> TypeChange:
        moved = new_types({new: None for old, new in self.fields.items() if "." in old})
        renamed = type_change(self._change)
        return lambda declared: renamed(moved(declared))

    def _change(self, fields: dict[str, Any]) -> dict[str, Any]:
        new_name = self.fields.get
        renamed = {new_name(name, name): content for name, content in fields.items()}
        if len(renamed) < len(fields):
            raise RejectedRecord.plain("a rename gives two of its fields the same name")
        for old, new in self.fields.items():
            if "." in old and old not in fields and (content := field_at(renamed, old)) is not ABSENT:
                renamed = with_field(with_field(renamed, old, ABSENT), new, content)
        return renamed


@attrs.frozen(kw_only=True)
class _Set(_FieldChange):
    """Sets fields to constants."""

    fields: dict[str, Any]

    @cached_property
    def _types(self) -> TypeChange:
        return new_types(dict.fromkeys(self.fields))

    def _change(self, fields: dict[str, Any]) -> dict[str, Any]:
        for name, content in self.fields.items():
            fields = with_field(fields, name, content)
        return fields


@attrs.frozen(kw_only=True)
class _Mask:
    """Hides the content of fields."""

    fields: tuple[str, ...]
    text: str = "***"
    """The text that replaces each field's content."""
    hash_key: Secret | None = None
    """Replaces each content by its HMAC-SHA256 instead, so that equal contents stay equal."""
    optional: bool = False
    """Whether a record may lack the fields. By default it is rejected, so that a misspelt name leaks nothing."""
    plain_keys: Literal["auto", "hash", "keep"] = "auto"
    """For keys that are no objects. With auto, one that equals a masked field is hashed."""

    def __call__(self, record: ConnectRecord) -> list[ConnectRecord]:
        if record.value is not None and not self.optional:
            self._check(fields_of(record))
        # A masked field may also be the key, or a part of it. It is then hidden there too.
        key = _readable(record.key)
        names = self._key_names
        hides_whole_key = not isinstance(key, dict | None) and self._hides(text_of_field(key), record)
        if hides_whole_key or any(field_at(key, name) is not ABSENT for name in names):
            if self.hash_key is None:
                raise FatalError(
                    "a masked field is part of the key, so all keys would be equal: set hash_key"
                )
            hidden = self._hidden(key) if hides_whole_key else self._mask(names, key)
            record = evolve(
                record, key=hidden, key_schema=None if hides_whole_key else self._key_types(record.key_schema)
            )
        return _changed(record, partial(self._mask, self.fields), self._types, key=False)

    def change_run(self, run: ConnectRun) -> list[ConnectRun]:
        is_key_safe = isinstance(run.keys[0], dict | None) and all(
            field_at(key, name) is ABSENT for name in self._key_names for key in run.keys
        )
        if run.has_tombstones or not is_key_safe:
            return changed_singly(self, run)
        rows = run.rows()
        for fields in rows:
            self._check(fields)
        values = list(map(self._mask, repeat(self.fields), rows))
        return [run.replace(values=values, value_schema=self._types(run.value_schema))]

    def _check(self, fields: dict[str, Any]) -> None:
        for name in () if self.optional else self.fields:
            if field_at(fields, name) is ABSENT:
                reason = f"it has no field {name} to mask"
                raise RejectedRecord(f"{reason}; {suggestion(name, fields)}", without_data=reason)

    @cached_property
    def _key_names(self) -> list[str]:
        return list({ENVELOPE_PART.sub("", name): None for name in self.fields})

    @cached_property
    def _types(self) -> TypeChange:
        change = new_types(dict.fromkeys(self.fields, TEXT))
        return lambda declared: declared and change(declared)

    @cached_property
    def _key_types(self) -> TypeChange:
        return new_types(dict.fromkeys(self._key_names, TEXT))

    def _hides(self, key: str, record: ConnectRecord) -> bool:
        """Return whether a key that is no object must be hashed. By default it must if it equals a masked field."""
        if self.plain_keys != "auto":
            return self.plain_keys == "hash"
        if record.value is not None:
            contents = (field_at(fields_of(record), name) for name in self.fields)
            return any(content is not ABSENT and text_of_field(content) == key for content in contents)
        if self.hash_key is not None:
            raise FatalError('a tombstone\'s key may be a masked field: set plain_keys to "hash" or "keep"')
        return False

    def _mask(self, names: Iterable[str], fields: dict[str, Any]) -> dict[str, Any]:
        for name in names:
            content = field_at(fields, name)
            if content is not ABSENT and opened(content) is not None:
                fields = with_field(fields, name, self._hidden(content))
        return fields

    def _hidden(self, content: Any) -> str:
        if self.hash_key is None:
            return self.text
        data = text_of_field(content).encode(errors="surrogatepass")
        return hmac.digest(self.hash_key.reveal().encode(errors="surrogateescape"), data, "sha256").hex()


def _readable(key: Any) -> Any:
    """Return a key of bytes or text as the JSON object that it holds, or else as text."""
    text = key.decode(errors="surrogateescape") if isinstance(key, bytes) else key
    if isinstance(text, str) and text.startswith("{"):
        with suppress(RejectedRecord):
            return from_json(text)
    return text


@attrs.frozen(kw_only=True)
class _Route:
    """Chooses each record's topic or table."""

    topic: str
    """{name} in it stands for that field, and {topic} for the present name."""
    old_rows: Literal["keep"] | None = None
    """Set it if the fields of a table's row never change, or if the row should stay in its old place too."""

    def __call__(self, record: ConnectRecord) -> list[ConnectRecord]:
        def fill(placeholder: re.Match[str]) -> str:
            return (
                record.topic
                if placeholder[1] == "topic"
                else text_of_field(_required(record, placeholder[1]))
            )

        return [evolve(record, topic=PLACE.sub(fill, self.topic))]


@attrs.frozen(kw_only=True)
class _Key:
    """Takes the key from the value."""

    field: str | None = None
    """The key is this field as text."""
    fields: tuple[str, ...] = ()
    """The key is an object of these fields."""
    old_rows: Literal["keep"] | None = None
    """Set it if the fields of a table's row never change, or if the row should stay under its old key too."""

    def __attrs_post_init__(self) -> None:
        if bool(self.field) == bool(self.fields):
            raise SettingError("field", "give either field or fields")

    def __call__(self, record: ConnectRecord) -> list[ConnectRecord]:
        if record.value is None and not isinstance(record.key, dict):
            return [record]
        if self.field:
            return [evolve(record, key=text_of_field(_required(record, self.field)), key_schema=TEXT)]
        key = {name: _required(record, name) for name in self.fields}
        declared = record.key_schema if record.value is None else record.value_schema
        return [evolve(record, key=key, key_schema=self._types(declared))]

    @cached_property
    def _types(self) -> TypeChange:
        return type_change(
            lambda tree: {
                name: field_type for name in self.fields if (field_type := field_at(tree, name)) is not ABSENT
            }
        )


@attrs.frozen(kw_only=True)
class _Cast(_FieldChange):
    """Converts fields, such as the text of a CSV file."""

    fields: dict[str, Literal["int", "float", "decimal", "bool", "text", "json"]]
    """Types by field. Empty text becomes null."""
    decimal_mark: Literal[".", ","] = "."

    changes_keys: ClassVar[bool] = True

    @cached_property
    def _types(self) -> TypeChange:
        return new_types({name: CAST_TYPES[kind] for name, kind in self.fields.items()})

    def _change(self, fields: dict[str, Any]) -> dict[str, Any]:
        for name, kind in self.fields.items():
            content = field_at(fields, name)
            if content is not ABSENT:
                fields = with_field(fields, name, cast(name, content, kind, self.decimal_mark))
        return fields


@attrs.frozen
class _Unwrap:
    """Makes a plain row of Debezium's envelope, and a tombstone of a deletion."""

    decode_connect_types: bool = True
    """Whether dates, times and decimals are decoded by the schema that Kafka Connect's JSON converter adds."""

    def _payload(self, content: dict[str, Any]) -> tuple[Any, DataType | None]:
        return payload_of(content) if self.decode_connect_types else (content["payload"], None)

    def __call__(self, record: ConnectRecord) -> list[ConnectRecord]:
        key = record.key
        key_type = record.key_schema
        if has_schema(readable := _readable(key)):
            key, key_type = self._payload(readable)
        envelope: Any = None if record.value is None else fields_of(record)
        declared = record.value_schema
        if has_schema(envelope):
            envelope, declared = self._payload(envelope)
        if envelope is None:
            return [evolve(record, key=key, value=None, key_schema=key_type, value_schema=None)]
        if not isinstance(envelope, dict) or "op" not in envelope:
            raise RejectedRecord.plain("it is no envelope: it has no field op")
        # Debezium's truncate events and logical messages have no row.
        if envelope["op"] in ("t", "m"):
            return []
        if isinstance(row := envelope.get("after"), dict):
            row = {name: content for name, content in row.items() if not is_placeholder(content)}
            if len(row) < len(envelope["after"]):
                record = evolve(record, headers=(*record.headers, PARTIAL_HEADER))
        row_type = declared.by_name.get("after") if declared else None
        if key is None and envelope["op"] == "u":
            record = evolve(record, headers=(*record.headers, UPDATE_HEADER))
        return [evolve(record, key=key, value=row, key_schema=key_type, value_schema=row_type)]


@attrs.frozen(kw_only=True)
class _Python:
    """Calls a function with each record."""

    function: str
    """As "file.py:name" or "module:name". It returns a record, a new value as a dict, several of these, or None."""

    def load(self, reader: SettingsReader) -> RecordTransform:
        function = load_object("function", self.function, reader.folder)
        if not callable(function):
            raise SettingError("function", "this is not a function")

        def transform(record: ConnectRecord) -> list[ConnectRecord]:
            value = record.value
            if isinstance(value, bytes) and value.startswith(b"{"):
                with suppress(RejectedRecord):
                    value = fields_of(record)
            argument = evolve(record, value=all_opened(value), key=all_opened(record.key))
            with rejecting_on_error(self.function):
                result = function(argument)
                results = (
                    [result] if isinstance(result, ConnectRecord | dict | str | bytes) else list(result or ())
                )
            return [
                _after_function(
                    record,
                    value,
                    output if isinstance(output, ConnectRecord) else evolve(argument, value=output),
                )
                for output in results
            ]

        return transform


def _after_function(old: ConnectRecord, old_value: Any, new: ConnectRecord) -> ConnectRecord:
    """Give a record that a user's function returned its origin, and the types of its unchanged parts.

    `old_value` is the value as it was parsed for the function. A type that the function has set itself is kept.
    """
    value, value_type = (new.value, new.value_schema)
    key, key_type = (new.key, new.key_schema)
    with suppress(RejectedRecord):  # it has made something that cannot be compared as JSON
        if value_type in (None, old.value_schema):
            value, value_type = restored(old_value, old.value_schema, value)
        if key_type in (None, old.key_schema):
            key, key_type = restored(old.key, old.key_schema, key)
    value = old.value if value is old_value else value
    return evolve(new, value=value, key=key, origin=old.origin, value_schema=value_type, key_schema=key_type)


TRANSFORMS: Mapping[str, type[Any]] = (
    {"filter": FilterTransform}
    | {
        kind.__name__[1:].lower(): kind
        for kind in (_Select, _Rename, _Set, _Mask, _Route, _Key, _Cast, _Unwrap, _Python)
    }
    | {"wasm": WasmStepSettings, "encrypt": EncryptFields, "decrypt": DecryptFields}
)


@attrs.frozen
class _Scope:
    """The setting `only`, which every transform accepts."""

    only: tuple[str, ...] = ()


@attrs.frozen
class _OldRows:
    """The setting `old_rows` of the transforms that run the user's code."""

    old_rows: Literal["keep"] | None = None


def sought_fields(transform: RecordTransform) -> Iterable[str]:
    """Return the fields that a transform names, and that it silently ignores if a record lacks them."""
    match transform:
        case FilterTransform(exists=None):
            return [transform.field]
        case _Select():
            return (*transform.fields, *transform.without)
        case _Rename() | _Cast():
            return transform.fields
        case _:
            return ()


def undecided_fields(transform: RecordTransform) -> Sequence[str]:
    """Return the fields by which a transform without the setting `old_rows` decides where a row goes."""
    match transform:
        case _Route(old_rows=None):
            return [name for name in PLACE.findall(transform.topic) if name != "topic"]
        case _Key(old_rows=None):
            return [transform.field] if transform.field else transform.fields
        case _:
            return ()


def is_code(transform: RecordTransform) -> bool:
    """Whether a transform runs the user's code."""
    return not isinstance(transform, tuple(TRANSFORMS.values()))


def keyed_by(names: tuple[str, ...], record: ConnectRecord) -> ConnectRecord:
    """Return a record whose key is an object of these fields of its value. Raises RejectedRecord."""
    return _Key(fields=names)(record)[0]


def may_merge_keys(transform: RecordTransform) -> bool:
    """Whether a transform may give two rows of a table the same key."""
    if isinstance(transform, LimitedTransform):
        return may_merge_keys(transform.transform)
    return isinstance(transform, _Key | KeepingTransform | WasmStep)


def may_merge_topics(transform: RecordTransform) -> bool:
    """Whether a transform may send the rows of two tables to the same topic."""
    if isinstance(transform, LimitedTransform):
        return may_merge_topics(transform.transform)
    return isinstance(transform, _Route) and "topic" not in PLACE.findall(transform.topic)


def names_after(transform: RecordTransform, name: str) -> list[str]:
    """Return the names that a record may have after a transform. Each may contain ANY_NAME, as `name` may."""
    if isinstance(transform, LimitedTransform):
        changed = names_after(transform.transform, name)
        if transform.applies_to(name):
            return changed
        return [name, *changed] if ANY_NAME in name else [name]
    if isinstance(transform, _Route):
        return [PLACE.sub(lambda place: name if place[1] == "topic" else ANY_NAME, transform.topic)]
    return [name, ANY_NAME] if is_code(transform) else [name]


def hides_fields(transform: RecordTransform) -> bool:
    """Whether a transform keeps fields from a pipeline's output."""
    return isinstance(transform, _Mask | _Select | EncryptFields)


def is_reshaping(transform: RecordTransform) -> bool:
    """Whether a transform only changes a record's fields, key or topic, without side effects."""
    return isinstance(transform, _Select | _Rename | _Set | _Mask | _Route | _Key | _Cast | _Unwrap)


def find_transform(name: str) -> type[Any]:
    """Return the class of a type: one of Rafka's own, or a plug-in. Raises SettingError."""
    if name in TRANSFORMS:
        return TRANSFORMS[name]
    transform_class = installed_type("transform", name)
    if transform_class is None:
        names = [*TRANSFORMS, *plugin_names("transform")]
        raise SettingError("type", f"there is no such transform; {suggestion(name, names)}")
    if not issubclass(transform_class, Callable):  # type: ignore[arg-type]  # it is a class at run time
        raise SettingError("type", f"the transform {name} lacks the method __call__")
    return transform_class


def read_transform(name: str, table: dict[str, Any], reader: SettingsReader) -> RecordTransform:
    """Return a transform. Its setting `only` limits it to some topics, by patterns. Raises SettingError."""
    transform_class = find_transform(name)
    only = reader.read(_Scope, {"only": table.pop("only", ())}).only
    old_rows = None
    runs_code = name in ("python", "wasm") or name not in TRANSFORMS
    if runs_code and "old_rows" in table and "old_rows" not in signature(transform_class).parameters:
        old_rows = reader.read(_OldRows, {"old_rows": table.pop("old_rows")}).old_rows
    settings = reader.read(transform_class, table)
    transform: RecordTransform = (
        settings.load(reader) if isinstance(settings, _Python | WasmStepSettings) else settings
    )
    if name not in TRANSFORMS:
        transform = PluginTransform(transform, name)
    if old_rows:
        transform = KeepingTransform(transform)
    return LimitedTransform(transform, only) if only else transform
