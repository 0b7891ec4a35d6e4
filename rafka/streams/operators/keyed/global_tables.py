"""Global tables: every instance has a copy of each partition, and any task can look up any key in them.

A copy holds each value as it was written, under its packed key. A task finds the copies among its stores.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any, Final

from rafka.client.partitioner import partition_of
from rafka.streams.operators.operation import GlobalSource, Push, Wiring
from rafka.streams.operators.packing import pack_key
from rafka.streams.stores import ByteStore

REMEMBERED_KEYS: Final = 4096


def copy_name(topic: str, partition: int) -> str:
    """Return the name of a partition's copy, which no store can have."""
    return f"{topic}/{partition}"


def copies_of(topic: str, stores: Mapping[str, ByteStore]) -> list[ByteStore]:
    """Return the copies of a topic's partitions, in their order."""
    return [
        stores[name] for partition in range(len(stores)) if (name := copy_name(topic, partition)) in stores
    ]


def changes_of(
    source: GlobalSource, rows: Iterable[Sequence[Any]], left_out: list[Sequence[Any]]
) -> dict[bytes, bytes | None]:
    """Return the changes that records make to a copy.

    Records with a null or unreadable key could never be looked up, and are appended to `left_out`.
    """
    changes = {}
    for row in rows:
        key, value, headers, *_ = row
        try:
            store_key = None if key is None else _store_key(source, source.key.whole(key, headers, "key"))
        except ValueError:
            store_key = None
        if store_key is None:
            left_out.append(row)
        else:
            changes[store_key] = None if value is None else source.value.whole(value, headers)
    return changes


def apply_to(copy: ByteStore, source: GlobalSource, rows: Iterable[Sequence[Any]]) -> int:
    """Write records to a copy, and return how many are left out."""
    left_out: list[Sequence[Any]] = []
    for store_key, value in changes_of(source, rows, left_out).items():
        if value is None:
            copy.delete(store_key)
        else:
            copy.put(store_key, value)
    return len(left_out)


def _store_key(source: GlobalSource, key: bytes) -> bytes:
    return b"r" + pack_key(source.key.decode(key))


def look_up(
    source: GlobalSource,
    key_of: Callable[[Any], Any] | None,
    combine: Callable[[Any, Any], Any],
    keeps_unmatched: bool,
    wiring: Wiring,
) -> list[Push]:
    """Join each record with the row of its key, or of the key that `key_of` finds in its value."""
    copies, forward = wiring.context.global_copies[source.topic], wiring.forward
    encode = source.key.encoder(source.topic, "key")

    @lru_cache(REMEMBERED_KEYS)
    def whereabouts(written: bytes) -> tuple[bytes, Sequence[ByteStore]]:
        """Return a key's store key, and the copies to search. Any partitioner may have been used, but Java's is
        tried first.
        """
        first = partition_of(written, len(copies))
        return _store_key(source, written), (*copies[first:], *copies[:first])

    def row_of(key: Any) -> Any:
        store_key, candidates = whereabouts(encode(key))
        data = next((stored for copy in candidates if (stored := copy.get(store_key)) is not None), None)
        return None if data is None else source.value.decode(data)

    def push(key: Any, value: Any, time: int) -> None:
        wanted = key if key_of is None or value is None else key_of(value)
        if value is None or (wanted is None and not keeps_unmatched):
            wiring.context.drop("null", key, value, time)
        elif (row := None if wanted is None else row_of(wanted)) is not None or keeps_unmatched:
            forward(key, combine(value, row), time)

    return [push]
