"""Reads a snapshot of another version as inert data: every class and function that it names becomes a stand-in."""

from typing import Any, ClassVar, Self

from rafka.core.machine import Entropy
from rafka.core.recording.frozen import CONTAINERS, SnapshotUnpickler


class StandIn:
    """An object as it was pickled. name: its class, or the function that built it, below `rafka.`.

    is_call: whether it was built by a call with `arguments`, as enums and exceptions are, and not only allocated.
    """

    name: ClassVar[str]
    arguments: tuple[Any, ...]
    fields: dict[str, Any]
    is_call = False
    everything: list["StandIn"]
    """Only in the root: all stand-ins of the snapshot."""

    def __new__(cls, *arguments: object) -> Self:
        """Keep the arguments; a named tuple has its items there."""
        self = super().__new__(cls)
        self.arguments, self.fields = arguments, {}
        return self

    def __init__(self, *_: object) -> None:
        self.is_call = True

    def __setstate__(self, state: dict[str, Any] | tuple[dict[str, Any] | None, ...]) -> None:
        """Keep the fields. Pickle gives a dict, or one for `__dict__` and one for the slots."""
        for part in state if isinstance(state, tuple) else (state,):
            self.fields.update(part or {})


_COMPILED: dict[str, object] = {"instance_of": StandIn.__new__, "set_fields": StandIn.__setstate__}
"""The two steps in which a snapshot of the compiled build makes an object."""


class _StandInUnpickler(SnapshotUnpickler):
    def find_class(self, module: str, name: str, /) -> object:
        if name in _COMPILED and module == SnapshotUnpickler.__module__:
            return _COMPILED[name]
        path = f"{module.removeprefix('rafka.')}.{name}"
        return CONTAINERS.get((module, name)) or type(name, (StandIn,), {"name": path})


def read_stand_ins(data: bytes | memoryview, entropy: Entropy) -> StandIn:
    """Return the root of a snapshot. Raises: RecordingError, or one of `frozen.BROKEN`."""
    unpickler = _StandInUnpickler(data, entropy)
    root: StandIn = unpickler.load()
    memo: dict[int, Any] = unpickler.memo.copy()
    root.everything = [loaded for loaded in memo.values() if isinstance(loaded, StandIn)]
    return root
