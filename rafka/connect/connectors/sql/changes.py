"""A changed row as records: plain, in Debezium's envelope, or as an event of an outbox."""

import re
import time
from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

from rafka.connect.errors import FatalError
from rafka.connect.pipeline.fields import text_of_field
from rafka.connect.records import ConnectRecord, to_bytes

ChangeFormat = Literal["rows", "debezium", "outbox"]
OUTBOX_COLUMNS = ("aggregatetype", "aggregateid", "payload")


def topic_of_table(name: str) -> str:
    """Return a name that a topic can have."""
    return re.sub(r"[^\w.-]", "_", name, flags=re.ASCII)


class ChangedRow(NamedTuple):
    """op: Debezium's letter for a row that a snapshot has read, or one created, updated or deleted."""

    topic: str
    op: Literal["r", "c", "u", "d"]
    key: dict[str, Any] | None
    before: dict[str, Any] | None
    after: dict[str, Any] | None
    source: Mapping[str, Any]
    """The envelope's field of that name."""


def records_of(change: ChangedRow, form: ChangeFormat) -> list[ConnectRecord]:
    """Return a change's records. Raises FatalError for a table that is no outbox."""
    if form == "rows":
        return [ConnectRecord(change.after, change.key, change.topic)]
    if form == "outbox":
        return [_event(change.after, change.topic)] if change.after and change.op in ("r", "c") else []
    envelope = {
        "before": change.before,
        "after": change.after,
        "source": change.source,
        "op": change.op,
        "ts_ms": time.time_ns() // 1_000_000,
    }
    tombstone = [ConnectRecord(None, change.key, change.topic)] if change.op == "d" else []
    return [ConnectRecord(envelope, change.key, change.topic), *tombstone]


def _event(row: dict[str, Any], table: str) -> ConnectRecord:
    """Route as Debezium's outbox event router does by default. A column may also be spelt with underscores."""
    fields = {name.replace("_", "").lower(): content for name, content in row.items()}
    if missing := [name for name in OUTBOX_COLUMNS if name not in fields]:
        raise FatalError(f"{table} is no outbox: it has no column {missing[0]}")
    kind, key, payload = (fields[name] for name in OUTBOX_COLUMNS)
    headers = tuple(
        (name, to_bytes(text_of_field(fields[name]))) for name in ("id", "type") if name in fields
    )
    topic = f"outbox.event.{topic_of_table(text_of_field(kind))}"
    return ConnectRecord(payload, None if key is None else text_of_field(key), topic, headers)
