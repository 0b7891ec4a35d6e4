"""Reads a state store for interactive queries: finds the partition of a key, and decodes the key's entries.

Only the stored bytes are used, so a standby copy can answer as well as an active task's store after a flush.
"""

from itertools import islice
from typing import Any

import attrs

from rafka.client.partitioner import partition_of
from rafka.serdes.plain import JSON
from rafka.streams.operators import fixed_windows, timeline
from rafka.streams.operators.packing import pack_key, unpack_key, unpack_row
from rafka.streams.operators.state import END_OF_TIME, ROWS, ROWS_END, entries
from rafka.streams.plan import StorePlan
from rafka.streams.stores import ByteStore


@attrs.frozen
class StateRow:
    """An entry of a store, as a query returns it. All times are in milliseconds."""

    key: Any
    value: Any
    time: int
    """The time of the entry's last change."""
    start: int | None = None
    """The start of the entry's window, or None if the store has no windows."""
    end: int | None = None


def partition_of_key(plan: StorePlan, key: Any, partitions: int) -> int:
    """Return the partition that holds a key. `partitions` is the number of tasks in the store's subtopology."""
    return partition_of(plan.key_bytes(key), partitions)


def keys_spelled(plan: StorePlan, text: str) -> list[Any]:
    """Return the keys that a text, as in a URL, may stand for: itself, its bytes, and its value as JSON."""
    candidates: list[Any] = [text, text.encode()]
    try:
        parsed = JSON.decode(text.encode())
    except ValueError:
        parsed = None
    if parsed is not None:
        candidates += [parsed, tuple(parsed)] if isinstance(parsed, list) else [parsed]
    return [key for key in candidates if _fits(plan, key)]


def _fits(plan: StorePlan, key: Any) -> bool:
    try:
        plan.key_bytes(key)
    except (ValueError, TypeError):
        return False
    return True


def lookup(
    plan: StorePlan, store: ByteStore, key: Any, since: int = 0, until: int = END_OF_TIME
) -> list[StateRow]:
    """Return a key's row, or its windows with since <= start < until, oldest first."""
    return _finished(plan, _stored_rows(plan, store, key, since, until))


def _finished(plan: StorePlan, rows: list[StateRow]) -> list[StateRow]:
    """Turn stored accumulators into results, if the store's aggregate has such a final step."""
    if (finish := plan.finish) is None:
        return rows
    return [attrs.evolve(row, value=value) for row in rows if (value := finish(row.value)) is not None]


def _stored_rows(plan: StorePlan, store: ByteStore, key: Any, since: int, until: int) -> list[StateRow]:
    packed = pack_key(key)
    since, until = (min(max(bound, 0), END_OF_TIME) for bound in (since, until))
    match _layout(plan):
        case "table":
            data = store.get(ROWS + packed)
            return [] if data is None else [StateRow(key, *unpack_row(data))]
        case "windows":
            windows = fixed_windows.windows_of(store, packed, since, until)
        case _:
            windows = timeline.windows_of(store, packed, since, until)
    return [StateRow(key, value, time, start, end) for start, end, value, time in windows]


def scan(plan: StorePlan, store: ByteStore, limit: int) -> list[StateRow]:
    """Return the first rows of one partition's store."""
    return _finished(plan, _first_rows(plan, store, limit))


def _first_rows(plan: StorePlan, store: ByteStore, limit: int) -> list[StateRow]:
    layout = _layout(plan)
    rows = islice(entries(store, ROWS, ROWS_END), limit)
    if layout == "table":
        return [StateRow(unpack_key(key[1:]), *unpack_row(data)) for key, data in rows]
    windows = fixed_windows.read_all(rows) if layout == "windows" else timeline.read_all(rows)
    return [StateRow(unpack_key(key), value, time, start, end) for key, start, end, value, time in windows]


def _layout(plan: StorePlan) -> str:
    if plan.layout == "private":
        raise ValueError(f"The store {plan.name} belongs to a join or a regrouping, and answers no queries")
    return plan.layout
