"""Data structures in a state store, for operators whose windows depend on the records: sessions, sliding windows,
joins.

Their entries are ordered by key and then by time. Each structure also has an `Agenda`, an index ordered by time,
that says what closes or expires next.

`stamp` encodes a number in eight bytes that sort like the number. The keys in the store are:

    Agenda         prefix, due time, item
    RecordBuffer   prefix, key length, key, time, sequence number    its agenda's item: sequence number, key
    WindowRows     ROWS, key length, key, window end, window start   its agendas' item: window start, key
    KeptHeaders    "h", item
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from rafka.core.record.reader import Headers
from rafka.streams.operators.keys import Windowed
from rafka.streams.operators.operation import Wiring
from rafka.streams.operators.packing import unpack, unpack_key, unpack_row
from rafka.streams.operators.state import END_OF_TIME, ROWS, CachedStore, entries, stamp
from rafka.streams.stores import ByteStore


def _sized(key: bytes) -> bytes:
    """Prefix a key with its length, so that no key is a prefix of another."""
    return len(key).to_bytes(4) + key


def _split_stamp(data: bytes) -> tuple[int, bytes]:
    """Return the number that some bytes begin with, and the rest."""
    return int.from_bytes(data[:8]), data[8:]


class SavedNumber:
    """A number that changes with nearly every record, and is therefore written only at a flush."""

    def __init__(self, wiring: Wiring, name: bytes) -> None:
        store = wiring.store
        self.value = store.number(name, 0)
        wiring.context.before_flush.append(lambda: store.set_number(name, self.value))


class KeptHeaders:
    """Stores the headers for a result that is emitted later: those of its latest input record that had any."""

    def __init__(self, wiring: Wiring) -> None:
        self._store = wiring.store
        self._context = wiring.context

    def keep(self, item: bytes) -> None:
        """Store the headers of the current record for an item."""
        if self._context.headers:
            self._store.set_number(b"headers", 1)  # until this flag is set, `take` need not read the store
            self._store.raw.put(b"h" + item, self._store.pack(list(map(list, self._context.headers))))

    def take(self, item: bytes) -> Headers:
        """Remove and return the headers of an item."""
        data = self._store.raw.get(b"h" + item) if self._store.number(b"headers", 0) else None
        if data is None:
            return ()
        self._store.raw.delete(b"h" + item)
        return tuple(map(tuple, unpack(data)))

    def push_with(self, item: bytes, push: Callable[..., None], *record: Any) -> None:
        """Forward an item's result with its headers, and forget them."""
        outer_headers = self._context.headers
        self._context.headers = self.take(item)
        push(*record)
        self._context.headers = outer_headers


class Agenda:
    """A priority queue in a store: items ordered by the time at which they are due, each with an optional note."""

    def __init__(self, store: ByteStore, prefix: bytes) -> None:
        self._store = store
        self._prefix = prefix
        self._earliest = 0
        """No item is due before this time. It saves most records a read of the store."""

    def add(self, time: int, item: bytes, note: bytes = b"") -> None:
        self._store.put(self._prefix + stamp(time) + item, note)
        self._earliest = min(self._earliest, time)

    def remove(self, time: int, item: bytes) -> None:
        key = self._prefix + stamp(time) + item
        if self._store.get(key) is not None:
            self._store.delete(key)

    def take_before(self, time: int) -> Iterator[tuple[int, bytes, bytes]]:
        """Remove the items that are due before a time, and yield each with its time and its note."""
        if time <= self._earliest:
            return
        size = len(self._prefix)
        bound = self._prefix + stamp(time)
        for key, note in entries(self._store, self._prefix + stamp(self._earliest), bound):
            self._store.delete(key)
            due, item = _split_stamp(key[size:])
            yield due, item, note
        following = self._store.range(bound, self._prefix + stamp(END_OF_TIME), 1)
        if following:
            next_key, _ = following[0]
            self._earliest, _ = _split_stamp(next_key[size:])
        else:
            self._earliest = END_OF_TIME


class RecordBuffer:
    """Buffered records in a store, ordered by key, time and a sequence number that tells records of one time apart."""

    def __init__(self, store: ByteStore, prefix: bytes) -> None:
        self._store = store
        self._prefix = prefix
        self._expiry = Agenda(store, prefix.upper())

    def _store_key(self, key: bytes, time: int, sequence: int = 0) -> bytes:
        return self._prefix + _sized(key) + stamp(max(time, 0)) + stamp(sequence)

    def add(self, key: bytes, time: int, sequence: int, data: bytes) -> None:
        self._store.put(self._store_key(key, time, sequence), data)
        self._expiry.add(time, stamp(sequence) + key)

    def get(self, key: bytes, time: int, sequence: int) -> bytes | None:
        return self._store.get(self._store_key(key, time, sequence))

    def between(self, key: bytes, first: int, last: int) -> Iterator[tuple[int, int, bytes]]:
        """Yield time, sequence number and value of a key's records with first <= time <= last."""
        for store_key, data in entries(
            self._store, self._store_key(key, first), self._store_key(key, last + 1)
        ):
            yield int.from_bytes(store_key[-16:-8]), int.from_bytes(store_key[-8:]), data

    def expire_before(self, time: int) -> None:
        for due, item, _ in self._expiry.take_before(time):
            sequence, key = _split_stamp(item)
            self._store.delete(self._store_key(key, due, sequence))


class WindowRows:
    """The results of session or sliding windows, ordered by key and window end.

    It also emits them: each new result to the ordinary output, and that of a closing window to the port "final".
    A closed window stays in the store for `kept` ms, for queries.
    """

    def __init__(self, wiring: Wiring, kept: int) -> None:
        self._store = wiring.store.raw
        self._pack = wiring.store.pack
        self._kept = kept
        self._watched = wiring.store if wiring.store.is_watched else None
        """The store, if a step downstream reads from its `previous` which result an update has replaced."""
        self._closing = Agenda(self._store, b"c")
        self._expiry = Agenda(self._store, b"x")
        self._update = wiring.forward
        self._final = wiring.outputs.get("final")
        self.refuse_late = wiring.drop_late
        self._headers = KeptHeaders(wiring)

    @staticmethod
    def _store_key(key: bytes, start: int, end: int) -> bytes:
        return ROWS + _sized(key) + stamp(end) + stamp(start)

    def ending(self, key: bytes, first: int, last: int) -> Iterator[tuple[int, int, bytes]]:
        """Yield start, end and the packed result and time of a key's windows with first <= end <= last."""
        for store_key, data in entries(
            self._store, self._store_key(key, 0, max(first, 0)), self._store_key(key, 0, last + 1)
        ):
            yield int.from_bytes(store_key[-8:]), int.from_bytes(store_key[-16:-8]), data

    def put(self, window: Windowed[Any], key: bytes, result: Any, time: int, *, is_new: bool) -> None:
        store_key = self._store_key(key, window.start, window.end)
        if self._watched:
            self._note_previous(self._watched, store_key)
        self._store.put(store_key, self._pack([result, time]))
        if self._final:
            self._headers.keep(store_key)
        if is_new:
            self._closing.add(window.end, stamp(window.start) + key)
        self._update(window, result, time)

    def retract(self, window: Windowed[Any], key: bytes, time: int) -> None:
        """Delete an open window that has become part of another."""
        store_key = self._store_key(key, window.start, window.end)
        if self._watched:
            self._note_previous(self._watched, store_key)
        self._store.delete(store_key)
        self._headers.take(store_key)
        self._closing.remove(window.end, stamp(window.start) + key)
        self._update(window, None, time)

    def _note_previous(self, watched: CachedStore, store_key: bytes) -> None:
        data = self._store.get(store_key)
        watched.previous = None if data is None else unpack_row(data)[0]

    def close_before(self, time: int) -> None:
        """Close the windows that end before a time, and delete those that have been kept long enough."""
        for end, item, _ in self._closing.take_before(time):
            start, key = _split_stamp(item)
            store_key = self._store_key(key, start, end)
            if self._final and (data := self._store.get(store_key)):
                self._headers.push_with(
                    store_key, self._final, Windowed(unpack_key(key), start, end), *unpack_row(data)
                )
            if self._kept:
                self._expiry.add(end, item)
            else:
                self._store.delete(store_key)
        for end, item, _ in self._expiry.take_before(time - self._kept):
            start, key = _split_stamp(item)
            self._store.delete(self._store_key(key, start, end))


def read_all(rows: Iterable[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, int, int, Any, int]]:
    """Yield key, start, end, result and time of the entries of `WindowRows`."""
    for store_key, data in rows:
        key = store_key[len(ROWS) + 4 : -16]
        end = int.from_bytes(store_key[-16:-8])
        start = int.from_bytes(store_key[-8:])
        yield key, start, end, *unpack_row(data)


def windows_of(store: ByteStore, key: bytes, since: int, until: int) -> Iterator[tuple[int, int, Any, int]]:
    """Yield start, end, result and time of a key's windows with since <= start < until."""
    prefix = ROWS + _sized(key)
    rows = entries(store, prefix + stamp(since), prefix + stamp(END_OF_TIME))
    for _, start, end, result, time in read_all(rows):
        if since <= start < until:
            yield start, end, result, time
