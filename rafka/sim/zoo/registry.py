"""The bug zoo: small mutations of the correct code, planted from outside, for the simulator to find.

    @bug("L21", "etcd#14370", "a record is acknowledged before it is synced", "LO1")
    def acks_before_sync(plant: Plant) -> None:
        def promise(original: Any, log: Any) -> None: ...
        plant.patch(writer, "_advance_durable_offset", promise)

A bug patches a method, a function or a constant for the duration of a run (`planted`). Production code neither
knows nor imports the zoo. A mutation calls `plant.hit()` whenever it changes behaviour, so that a run without a
violation shows whether the bug took effect.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import attrs

from rafka.compiled import FINDER
from rafka.core.shape import value

Mutation = Callable[..., Any]
"""The replacement of a function. It receives the original function, and then the call's arguments."""


class Plant:
    """The patches of one bug in one run. hits: how often the bug took effect."""

    def __init__(self) -> None:
        self.hits = 0
        self.undo: list[tuple[Any, str, Any]] = []

    def hit(self) -> None:
        """Count one occasion on which the bug took effect."""
        self.hits += 1

    def patch(self, owner: Any, name: str, change: Mutation) -> None:
        """Replace a method of a class, or a function of a module, with `change`."""
        original = vars(owner)[name]

        def changed(*args: Any, **options: Any) -> Any:
            return change(original, *args, **options)

        self.put(owner, name, changed)

    def replace_result(self, owner: Any, name: str, wrong: Callable[..., Any]) -> None:
        """Let a function return `wrong(its result, *its arguments)`, and count when that differs."""

        def change(original: Any, *args: Any, **options: Any) -> Any:
            right = original(*args, **options)
            result = wrong(right, *args)
            if result != right:
                self.hit()
            return result

        self.patch(owner, name, change)

    def patch_property(self, owner: Any, name: str, change: Mutation) -> None:
        """Replace a property of a class with `change`."""
        original = vars(owner)[name].fget
        self.put(owner, name, property(lambda one: change(original, one)))

    def put(self, owner: Any, name: str, thing: Any) -> None:
        """Replace an attribute of a class or a module."""
        self.undo.append((owner, name, vars(owner)[name]))
        setattr(owner, name, thing)

    def uproot(self, left: int = 0) -> None:
        """Undo all patches except the first `left`."""
        while len(self.undo) > left:
            setattr(*self.undo.pop())


@value
class Bug:
    """One bug. source: where it first occurred; expects: the checkers of which one must report it.

    profile: the adversary that exposes it; knobs, faults: fixed values, where drawn ones seldom expose it.
    """

    id: str
    source: str
    what: str
    expects: tuple[str, ...]
    plant: Callable[[Plant], None]
    family: str
    profile: str = "default"
    knobs: Mapping[str, object] = attrs.field(factory=dict)
    faults: tuple[str, ...] = ()
    """Kinds of faults that are heavy in every run."""


Bugs = dict[str, Bug]
PACKETS = "packets"
"""The adversary of the Raft machine alone: the packet world of `rafka sim raft`, which no profile describes."""
BUSY: Mapping[str, object] = {
    "nodes": 3,
    "segment_bytes": 4000,
    "moves": True,
    "topics": 2,
    "partitions": 1,
    "producers": 3,
    "think_ms": 10,
    "client_timeout_ms": 300,
    "respite_ms": 300,
    "readers": 1,
    "fetch_bytes": 1 << 20,
    "partition_fetch_bytes": 1 << 20,
    "groups": 0,
    "has_admin": False,
}
"""The knobs for cluster bugs: few partitions with heavy traffic, and no other clients."""
UNANSWERED = ("proc.kill", "node.unanswered")
"""Faults that make AlterPartition requests fail. They are used alone: only a working cluster sends such requests."""


def family(
    name: str, profile: str = "default", **common: object
) -> tuple[Bugs, Callable[..., Callable[[Callable[[Plant], None]], None]]]:
    """Return the bug table of a family, and the decorator that adds a bug to it.

    profile, common: the family's default profile and knobs, which a bug can override.
    """
    usual = profile
    bugs: Bugs = {}

    def bug(
        bug_id: str,
        source: str,
        what: str,
        *expects: str,
        profile: str = usual,
        faults: tuple[str, ...] = (),
        **knobs: object,
    ) -> Callable[[Callable[[Plant], None]], None]:
        def enter(plant: Callable[[Plant], None]) -> None:
            assert bug_id not in bugs, f"{bug_id} is there twice"
            bugs[bug_id] = Bug(
                bug_id, source, what, expects, plant, name, profile, {**common, **knobs}, faults
            )

        return enter

    return bugs, bug


@contextmanager
def planted(bug: Bug) -> Iterator[Plant]:
    """Plant a bug for as long as the context lasts."""
    FINDER.require_pure("planting a bug")
    plant = Plant()
    try:
        bug.plant(plant)
        yield plant
    finally:
        plant.uproot()


def without(script: Any, *kinds: type) -> Any:
    """Run a script and leave out its effects of some kinds, as if they had been done."""
    answer = None
    try:
        effect = next(script)
        while True:
            while isinstance(effect, kinds):
                effect = script.send(None)
            answer = yield effect
            effect = script.send(answer)
    except StopIteration as stop:
        return stop.value
