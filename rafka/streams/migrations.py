"""Converts the state that earlier releases have stored for a stream application, as it is loaded."""

from collections.abc import Callable
from typing import Any, Final

from rafka.streams.errors import ProcessingFailed
from rafka.streams.operators.operation import StoreLayout
from rafka.streams.operators.packing import pack, pack_key, unpack_key, unpack_row
from rafka.streams.operators.state import ROWS, ROWS_END, entries
from rafka.streams.stores import ByteStore

CHECKPOINTS_QUERY: Final = (
    "SELECT copies.*, coalesce(leader_epoch, -1) FROM copies"
    " LEFT JOIN epochs USING (number, topic_id, position)"
)
"""Reads the checkpoints of a state file.

Release 0.2.0 updated the table `copies` without `epochs`, so a row of `epochs` counts only if it still matches.
"""
_SIZED: Final = 0
"""Used in place of an offset if the record's key is not at the end: it follows the first byte and a 4-byte length."""
_OFFSETS: Final = {
    **dict.fromkeys((b"a", b"b", b"e", b"s"), _SIZED),  # buffered records, and subscriptions
    **dict.fromkeys((b"A", b"B", b"E", b"c", b"x"), 17),  # their agendas, and those of windows
    b"u": 18,  # the agenda of unmatched records
}
"""The offset of the record's key within a store key, by the store key's first byte."""
_ROW_OFFSETS: Final = {"table": 1, "private": 1, "windows": 17, "sessions": _SIZED, "sliding": _SIZED}
"""The offset of the record's key within the store key of a row, by the store's layout."""


def _converted_key(store_key: bytes, offset: int) -> bytes:
    """Return a store key with the record's key, which is at `offset`, in the current encoding."""
    start = offset or 5
    end = len(store_key) if offset else start + int.from_bytes(store_key[1:5])
    # A packed key that does not begin with 0xFF is plain text, whose encoding has not changed.
    if store_key[start : start + 1] != b"\xff":
        return store_key
    try:
        key = pack_key(unpack_key(store_key[start:end]))
    except ValueError:  # its class is gone, so no record can have this key
        return store_key
    return (
        store_key[:offset] + key if offset else store_key[:1] + len(key).to_bytes(4) + key + store_key[end:]
    )


def _merged_rows(first: bytes, second: bytes, merge: Callable[[Any, Any], Any] | None) -> bytes:
    """Combine two stored rows that now have the same key, in the order of their times."""
    try:
        (earlier, _), (later, time) = sorted(map(unpack_row, (first, second)), key=lambda row: row[1])
        return pack([later if merge is None else merge(earlier, later), time])
    except Exception as error:
        raise ProcessingFailed(
            f"Two rows of equal keys could not be merged: {type(error).__name__}: {error}"
        ) from error


def rekey(store: ByteStore, layout: StoreLayout, merge: Callable[[Any, Any], Any] | None) -> int:
    """Convert the keys of a store that release 0.1.0 has written, and return how many have changed.

    That release kept the order of a dict, told a set from a frozenset, and named the program's own classes after
    `__main__`. None of this affected a key's partition, so each store partition can be converted on its own. A second
    run changes nothing.

    Two rows that turn out to have the same key are combined with `merge`. Without it, the later row is kept.
    """
    offsets, moved = {**_OFFSETS, ROWS: _ROW_OFFSETS[layout]}, 0
    start, end = (ROWS + b"\xff", ROWS_END) if layout == "table" else (b"", b"\xff")
    for store_key, _ in entries(store, start, end):
        if (
            store_key[:1] in offsets
            and (mended := _converted_key(store_key, offsets[store_key[:1]])) != store_key
        ):
            data, present = store.get(store_key) or b"", store.get(mended)
            if store_key[:1] == b"u":
                data = store_key[offsets[b"u"] :]  # the key as it was given
            store.delete(store_key)
            store.put(
                mended, _merged_rows(present, data, merge) if present and store_key[:1] == ROWS else data
            )
            moved += 1
    return moved
