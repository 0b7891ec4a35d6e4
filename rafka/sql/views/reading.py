"""The first step of a continuous query, which turns a topic's records into the changes that `steps.py` describes.

A change is a row with the weight 1, which adds it, or -1, which retracts it. A row is a JSON object whose keys are the
columns' indexes. A "carrier" converts a field's value to the form that DuckDB casts to the column's type. The `watch`
compares each record's schema with the one that the query was planned for.
"""

from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any

from rafka.client.views import ViewSource
from rafka.connect.records import NEW_COLUMNS_HEADER
from rafka.core.errors import RafkaError
from rafka.core.record.reader import Headers, RecordRow
from rafka.formats.table_header import table_header
from rafka.sql.carriers import Columns, carrier_of
from rafka.sql.declared import RowSchema, SchemaWatch
from rafka.sql.records import (
    SchemaReaders,
    encode,
    framed,
    key_text,
    looks_like_object,
    read_json,
    spelled,
    text_of,
)
from rafka.sql.views.steps import write_dead_letter
from rafka.streams.operators.operation import Push, Wiring

EXPIRING_MAX = 20_000
"""The most expired rows that one wall-clock tick retracts."""
_EPOCH = datetime.fromtimestamp(0, UTC)


def row_reader(
    source: ViewSource,
    columns: Columns,
    schemas: SchemaReaders | None,
    watch: SchemaWatch | None,
    partition: Callable[[], int],
) -> Callable[[RecordRow], bytes]:
    """Return the function that turns a record into a row. It raises ValueError if the record does not fit."""
    schemas = schemas and schemas.of_topic(source.topic)
    column_keys = {name: str(index) for index, name in enumerate(columns)}
    fields = [
        (column_keys[name], source.fields[name], carrier_of(columns[name]))
        for name in columns
        if name in source.fields
    ]
    # A record is the tuple (key, value, headers, timestamp, offset).
    built_in: dict[str, Callable[[Any, Any], Any]] = {
        "_partition": lambda *_: str(partition()),
        "_offset": lambda record, _: str(record[4]),
        "_time": lambda record, _: (_EPOCH + timedelta(milliseconds=record[3])).isoformat(),
        "_key": lambda record, _: (
            None if record[0] is None else key_text(record[0], record[2], source.key_format, schemas)
        ),
        "_headers": lambda record, _: {name: text_of(content) for name, content in record[2]},
        "_value": lambda record, value: (
            spelled(value) if framed(record[1], record[2]) else text_of(record[1])
        ),
    }
    cells = [(column_keys[name], built_in[name]) for name in columns if name not in source.fields]

    def read_row(record: RecordRow) -> bytes:
        key, data, headers, time, _ = record
        value, schema = _value_of(data, headers, schemas, has_fields=bool(fields))
        if watch and schema and type(value) is dict:
            watch.check(value, schema, time)
        if watch and watch.key_fields and key:
            watch.check_key(key_text(key, headers, "text", schemas))
        row = {}
        for column_key, cell in cells:
            row[column_key] = cell(record, value)
        if type(value) is dict:
            for column_key, field, carry in fields:
                if (content := value.get(field)) is not None:
                    row[column_key] = carry(content)
        return encode(row)

    return read_row


def read(
    source: ViewSource,
    columns: Columns,
    schemas: SchemaReaders | None,
    watch: SchemaWatch | None,
    check_size: Callable[[str], None],
    wiring: Wiring,
) -> list[Push]:
    """Build the operator that turns a topic's records into rows.

    In a `latest()` table, each record also retracts the previous row of its key.
    """
    context = wiring.context
    forward = _expiring(source.keep_ms, wiring) if source.keep_ms else wiring.forward
    key_schemas = schemas and schemas.of_topic(source.topic)
    read_row = row_reader(source, columns, schemas, watch, lambda: context.partition)

    def current_row() -> str:
        assert context.row is not None
        text = read_row(context.row).decode()
        check_size(text)
        return text

    def push(key: bytes | None, data: bytes | None, time: int) -> None:
        if source.keep_ms and time < source.start_ms:
            return
        if source.is_latest and key is None and watch is None:
            # A query of release 0.2.0, which has no watch, has never written dead letters for such records.
            context.count_drop("no key", lambda: f"in {source.topic}, which latest() reads")
            return
        if data is None and key and watch and (new_columns := dict(context.headers).get(NEW_COLUMNS_HEADER)):
            with suppress(ValueError):
                watch.check_new_columns(
                    key_text(key, context.headers, "text", key_schemas), new_columns, time
                )
        try:
            if source.is_latest and key is None:
                raise ValueError("the record has no key, which latest() needs")  # noqa: TRY301
            row = None if source.is_latest and data is None else current_row()
        except (ValueError, OverflowError, RecursionError) as error:
            location = {
                "topic": source.topic,
                "partition": context.partition,
                "offset": context.row and context.row[4],
            }
            write_dead_letter(wiring, str(error), location, time)
            row = None
        if source.is_latest and key is not None:
            store = wiring.store.raw
            entry_key = b"k" + key
            if (old := store.get(entry_key)) is not None:
                forward(None, (old.decode(), -1), time)
                store.delete(entry_key)
            if row is not None:
                store.put(entry_key, row.encode())
        if row is not None:
            forward(None, (row, 1), time)

    return [push]


def _expiring(keep_ms: int, wiring: Wiring) -> Push:
    """Return a function that forwards a record's row, and retracts it once the record is older than `keep_ms`."""
    store = wiring.store.raw
    context = wiring.context

    def push(key: None, change: tuple[str, int], time: int) -> None:
        assert context.row is not None
        row, _ = change
        offset = context.row[4]
        store.put(b"t" + time.to_bytes(8) + offset.to_bytes(8), row.encode())
        wiring.forward(key, change, time)

    def expire(wall_ms: int) -> None:
        for entry_key, row in store.range(b"t", b"t" + max(wall_ms - keep_ms, 0).to_bytes(8), EXPIRING_MAX):
            store.delete(entry_key)
            wiring.forward(None, (row.decode(), -1), wall_ms)

    context.on_tick.append(expire)
    return push


def _value_of(
    data: bytes | None, headers: Headers, schemas: SchemaReaders | None, *, has_fields: bool
) -> tuple[Any, RowSchema | None]:
    """Return a record's decoded value, and what its schema or its table header declares."""
    if data is None:
        return None, None
    if (with_schema := framed(data, headers)) and (schemas or has_fields):
        if schemas is None:
            raise RafkaError("a record has a schema id: run the views with --registry")
        value, declared = schemas.read(with_schema)
        return value, RowSchema.of(declared)
    if has_fields and looks_like_object(data):
        return read_json(data, is_exact=True), RowSchema.of(table_header(headers))
    return None, None
