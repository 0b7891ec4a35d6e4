"""A processor's timers and the expiries of its rows. They share one index by time, so the store is never scanned.

    "t"  name  key          the time of a key's timer is the value
    "T"  time  name  key    the agenda: everything that is due, in time order

An expiry has the name 0xFF, and so comes after the timers of the same time.
"""

from typing import Final

from rafka.streams.operators.state import END_OF_TIME, stamp
from rafka.streams.stores import ByteStore

NAME_BYTES: Final = 200
_TIMES = b"t"
_AGENDA = b"T"
_EXPIRY = b"\xff"
_AGENDA_END: Final = _AGENDA + stamp(END_OF_TIME)


def _item(key: bytes, name: str) -> bytes:
    """Return the part of a store key that names a timer: the length of the name, the name, and the packed key."""
    written = name.encode()
    if len(written) > NAME_BYTES:
        raise ValueError(f"the name of a timer may have {NAME_BYTES} bytes: put the rest into its key")
    return bytes([len(written)]) + written + key


class KeyTimers:
    """The timers and expiries in one store. All keys are packed keys."""

    def __init__(self, store: ByteStore) -> None:
        self._store = store
        self._next = _AGENDA
        """No entry of the agenda sorts before this store key. It saves most records a read of the store."""

    def time_of(self, key: bytes, name: str) -> int | None:
        data = self._store.get(_TIMES + _item(key, name))
        return None if data is None else int.from_bytes(data)

    def set(self, key: bytes, name: str, time: int | None) -> None:
        """Give a timer another time. None cancels it."""
        item = _item(key, name)
        old_time = self.time_of(key, name)
        if time == old_time:
            return
        if old_time is not None:
            self._store.delete(_AGENDA + stamp(old_time) + item)
        if time is None:
            self._store.delete(_TIMES + item)
        else:
            self._store.put(_TIMES + item, stamp(time))
            self._add(time, item)

    def add_expiry(self, key: bytes, time: int) -> None:
        self._add(time, _EXPIRY + key)

    def _add(self, time: int, item: bytes) -> None:
        store_key = _AGENDA + stamp(time) + item
        self._store.put(store_key, b"")
        self._next = min(self._next, store_key)

    def take_before(self, time: int) -> tuple[int, bytes, str | None] | None:
        """Remove the first entry if it is due before a time, and return its time, key and name. An expiry's name is
        None.
        """
        bound = _AGENDA + stamp(time)
        if self._next >= bound:
            return None
        first = self._store.range(self._next, _AGENDA_END, 1)
        store_key = self._next = first[0][0] if first else _AGENDA_END
        if store_key >= bound:
            return None
        self._store.delete(store_key)
        due = int.from_bytes(store_key[1:9])
        item = store_key[9:]
        if item[:1] == _EXPIRY:
            return due, item[1:], None
        self._store.delete(_TIMES + item)
        return due, item[1 + item[0] :], item[1 : 1 + item[0]].decode()
