"""Pickles and restores a broker's whole state machine, for flight recordings.

A flight recording holds the inputs of a machine, so that its run can be replayed. A snapshot lets a recording of
bounded size start in the middle of a process's life.

A machine is plain data except for its scripts, the generators that do sequential work on files, which cannot be
serialised. While a script runs, `freeze` fails, and the recorder tries again a few turns of the event loop later.
The source of randomness is left out and supplied again by `thaw`. Either build loads the snapshots of the other.

A recording is untrusted input. `thaw` builds only classes of `rafka.core` and `rafka.net` and the containers listed
here, and calls only the listed functions, so a recording cannot run code of its own.
"""

import pickle
from collections import Counter, OrderedDict, deque
from enum import Enum
from struct import Struct
from types import BuiltinMethodType, GeneratorType, MethodType
from typing import Any

from rafka.core.machine import Entropy, Machine
from rafka.core.recording.format import RecordingError

RINGS = ("rafka.core.", "rafka.net.")
"""The packages whose classes a snapshot may contain."""
CONTAINERS: dict[tuple[str, str], Any] = {
    ("builtins", "bytearray"): bytearray,
    ("builtins", "range"): range,
    ("builtins", "set"): set,
    ("builtins", "frozenset"): frozenset,
    ("collections", "deque"): deque,
    ("collections", "Counter"): Counter,
    ("collections", "OrderedDict"): OrderedDict,
}
FUNCTIONS = {
    "rafka.core.coordinator.group.partitioner": ("partition_for",),
    "rafka.net.kafka.produce": ("decode_request", "encode_response"),
    "rafka.net.kafka.fetch": ("decode_request", "encode_response"),
    "rafka.net.kafka.share_fetch": ("encode_response",),
}
"""The functions that a machine's state may refer to."""
PACKING = ("pack", "pack_into", "unpack", "unpack_from")
"""The methods of a Struct that a machine's state may refer to."""
CHANCE = "chance"
"""The name that stands in a snapshot for the source of randomness."""


BROKEN = (
    pickle.UnpicklingError, AttributeError, EOFError, ImportError, IndexError, KeyError, TypeError, ValueError
)  # fmt: skip
"""The exceptions that an invalid snapshot raises."""


class FreezeError(Exception):
    """The machine cannot be serialised now. The message has the reason, usually a running script."""


class FinishedScript:
    """Stands for a script that has ended."""

    __slots__ = ()


def freeze(machine: Machine, entropy: Entropy) -> bytes:
    """Serialise a machine without its source of randomness. Raises: FreezeError."""
    out = _Bytes()
    try:
        _Pickler(out, entropy).dump(machine)
    except (pickle.PicklingError, AttributeError, RecursionError, TypeError, ValueError) as error:
        raise FreezeError(f"{type(error).__name__}: {error}") from error
    return bytes(out.data)


def thaw(data: bytes | memoryview, entropy: Entropy) -> Machine:
    """Rebuild a machine from the output of `freeze`. Raises: RecordingError."""
    try:
        machine = _Unpickler(data, entropy).load()
    except BROKEN as error:
        raise RecordingError(f"incompatible state: {error}") from error
    return machine  # type: ignore[no-any-return]


class _Bytes:
    """The pickler's output; the core may not import `io`."""

    def __init__(self) -> None:
        self.data = bytearray()

    def write(self, data: bytes) -> int:
        self.data += data
        return len(data)


class _Source:
    """The unpickler's input."""

    def __init__(self, data: bytes | memoryview) -> None:
        self._data = memoryview(data)
        self._at = 0

    def read(self, count: int) -> bytes:
        start = self._at
        self._at = min(len(self._data), start + count)
        return bytes(self._data[start : self._at])

    def readline(self) -> bytes:
        rest = bytes(self._data[self._at :])
        end = rest.find(b"\n") + 1 or len(rest)
        self._at += end
        return rest[:end]


class _Pickler(pickle.Pickler):
    """A pickler that leaves out the source of randomness, and handles the types that `pickle` alone cannot."""

    def __init__(self, out: _Bytes, entropy: Entropy) -> None:
        super().__init__(out, 5)
        self._entropy = entropy

    def persistent_id(self, obj: object) -> str | None:
        return CHANCE if obj is self._entropy else None

    def reducer_override(self, obj: Any) -> Any:
        """Return the function and arguments that rebuild an object, or NotImplemented for pickle's own way."""
        obj_class = type(obj)
        if obj_class is memoryview:
            return (view_of, (bytes(obj) if obj.readonly else bytearray(obj),))
        if obj_class is MethodType or (obj_class is BuiltinMethodType and _is_part(type(obj.__self__))):
            return (method_of, (obj.__self__, obj.__name__))
        if isinstance(obj, Enum):
            return (obj_class, (obj.value,))
        if obj_class is Struct:
            return (struct_of, (obj.format,))
        if obj_class is BuiltinMethodType and type(obj.__self__) is Struct:
            return (packing_of, (obj.__self__.format, obj.__name__))
        if obj_class.__name__ == "array":
            return (array_of, (obj.typecode, obj.tobytes()))
        if obj_class is GeneratorType:
            # A generator that has ended has no frame.
            if obj.gi_frame is not None:
                raise FreezeError("a script is under way")
            return (FinishedScript, ())
        return NotImplemented


class _Unpickler(pickle.Unpickler):
    """Loads only the classes and functions that a snapshot may refer to."""

    def __init__(self, data: bytes | memoryview, entropy: Entropy | None) -> None:
        super().__init__(_Source(data))
        self._entropy = entropy

    def persistent_load(self, name: Any) -> Entropy | None:
        """Supply the source of randomness."""
        if name != CHANCE:
            raise RecordingError("forbidden reference to an external object")
        return self._entropy

    def find_class(self, module: str, name: str, /) -> Any:
        """Return a permitted class or function. Raises: RecordingError."""
        container = CONTAINERS.get((module, name))
        if container is not None:
            return container
        if module == __name__ and name in OURS:
            return OURS[name]
        if name in FUNCTIONS.get(module, ()):
            return super().find_class(module, name)
        if module.startswith(RINGS) and "." not in name:
            candidate = super().find_class(module, name)
            if isinstance(candidate, type) and candidate.__module__ == module:
                return candidate
        raise RecordingError(f"forbidden class or function: {module}.{name}")


def _is_part(kind: type) -> bool:
    """Return whether a class is from one of the packages that a snapshot may contain."""
    return kind.__module__.startswith(RINGS)


def view_of(data: bytes | bytearray) -> memoryview:
    """Rebuild a memoryview."""
    return memoryview(data)


def method_of(owner: object, name: str) -> Any:
    """Rebuild a bound method of a machine."""
    method = getattr(owner, name)
    if not isinstance(method, MethodType) or not method.__func__.__module__.startswith(RINGS):
        raise RecordingError(f"forbidden method: {name}")
    return method


def struct_of(text: str) -> Struct:
    """Rebuild a Struct."""
    return Struct(text)


def packing_of(text: str, name: str) -> Any:
    """Rebuild a bound pack or unpack method of a Struct."""
    if name not in PACKING:
        raise RecordingError(f"forbidden method of a struct: {name}")
    return getattr(Struct(text), name)


def array_of(typecode: str, data: bytes) -> Any:
    """Rebuild an array."""
    from array import array

    rebuilt = array(typecode)
    rebuilt.frombytes(data)
    return rebuilt


def unwrapped(machine: Machine) -> Machine:
    """Rebuild a wrapper that only watches a machine, as that machine."""
    return machine


OURS: dict[str, Any] = {
    "unwrapped": unwrapped,
    "view_of": view_of,
    "method_of": method_of,
    "struct_of": struct_of,
    "packing_of": packing_of,
    "array_of": array_of,
    "FinishedScript": FinishedScript,
}
"""The names of this module that a snapshot may refer to."""
