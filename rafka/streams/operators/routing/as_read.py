"""Writes keys and values that no step has replaced with the bytes that they were read with.

Decoding and encoding them again could lose digits and unknown fields. The bytes are taken from the task's current
input record. In a repartition topic, they are written after the byte `MARK`, in place of the packed value.
"""

from collections.abc import Callable
from typing import Any, Final

from rafka.serdes.plain import BYTES, INT32, INT64, TEXT
from rafka.serdes.serde import Serde
from rafka.streams.operators.operation import Outlet, TaskContext
from rafka.streams.operators.packing import PACKED, pack, unpack

MARK: Final = b"\xc1"
"""A byte with which no MessagePack value begins."""
_KEEP_BOTH: Final = {"filter", "filter_items", "filter_records", "branch", "merge", "peek", "route"} | {
    "set_headers",
    "set_time",
    "table",
}
_EXACT: Final = {serde.name for serde in (BYTES, TEXT, INT32, INT64)}
"""The formats that lose nothing when a value is decoded and encoded again."""
KEEP_KEYS: Final = _KEEP_BOTH | {"map", "map_with_key", "map_records", "flat_map"}
"""The kinds of operations that leave a record's key unchanged. KEEP_VALUES is the same for the value."""
KEEP_VALUES: Final = _KEEP_BOTH | {"key_by"}


def can_lose(form: Serde[Any] | None) -> bool:
    """Return whether a format's original bytes should be kept.

    Those of a registry's format are not, since they name a schema that the output topic may not have.
    """
    return form is not None and form.name not in _EXACT and not form.encoder_of_subject


def sources_of(outlet: Outlet, steps: set[str]) -> set[str] | None:
    """Return the user's topics whose records reach an outlet without a repartition.

    The result is None unless all records pass only through the kinds of operations in `steps`.
    """
    operation = outlet.operation
    if operation.intake and not operation.inputs:
        return {operation.topic or ""}
    if operation.intake:
        return set() if steps is KEEP_VALUES and operation.intake.value.name == "as read" else None
    if outlet.port in operation.held_ports:
        return None
    if outlet.port != "late" and operation.kind not in steps:
        return None
    upstream = [sources_of(above, steps) for above in operation.inputs]
    return None if None in upstream else {topic for topics in upstream for topic in topics or ()}


def carried(form: Serde[Any], *, is_as_read: bool) -> Serde[Any]:
    """Return the format of a repartition topic's values: packed, or with `is_as_read` also the original bytes of
    `form`.
    """
    if not is_as_read:
        return PACKED
    return Serde("as read", pack, lambda data: form.decode(data[1:]) if data[:1] == MARK else unpack(data))


def value_finder(context: TaskContext, sources: set[str], form: Serde[Any]) -> Callable[[Any], bytes | None]:
    """Return a function that gives the bytes to write for the current record's value, or None for a deletion."""

    def find(value: Any) -> bytes | None:
        data = context.row and context.row[1]
        # In a repartition topic, only a value that begins with MARK has its original bytes.
        if data is not None and context.topic not in sources:
            data = data[1:] if data[:1] == MARK else None
        if value is not None:
            return form.encode(value) if data is None else data
        # The JSON text `null` stays. A row that a table's filter has deleted does not.
        return data if data is not None and form.decode(data) is None else None

    return find
