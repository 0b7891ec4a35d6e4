"""The catalogue of fault kinds and knobs that a profile can name, with their descriptions and ranges.

The description of a knob is its docstring in `knobs.py`, or comes from its workload.
"""

import ast
import inspect
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

from rafka.core.shape import value
from rafka.sim import knobs
from rafka.sim.knob_ranges import bounds, knob_defaults, workload_knobs
from rafka.sim.profile import PROFILES
from rafka.sim.random_streams import RandomStream
from rafka.sim.workloads.table import fault_kinds


@value
class FaultEntry:
    """A fault kind. light, heavy: its probability at each decision; profiles: the profiles that enable it."""

    name: str
    text: str
    light: float
    heavy: float
    profiles: list[str]


@value
class KnobEntry:
    """A knob. lowest, highest: its range, None for a boolean; drawn: the values that seeds draw, [] if none."""

    name: str
    text: str
    default: object
    lowest: float | None
    highest: float | None
    drawn: list[object]


class _Choices(RandomStream):
    """A stream that returns all possible values instead of drawing one."""

    def one_of(self, *choices: Any) -> Any:
        return list(dict.fromkeys(choices))

    def happens(self, probability: float) -> Any:
        del probability
        return [False, True]


def faults() -> Iterator[FaultEntry]:
    """Yield all fault kinds, in the order of their groups."""
    for name, kind in fault_kinds().items():
        profiles = [profile.name for profile in PROFILES.values() if profile.faults.get(name)]
        yield FaultEntry(name, kind.text, *kind.rates, profiles)


def settable() -> Iterator[KnobEntry]:
    """Yield all knobs that a profile can set."""
    drawn, texts = knobs.as_dict(knobs.drawn(_Choices(0))), _texts()
    texts |= {name: f"{knob.text.rstrip('.')}; never drawn." for name, knob in workload_knobs().items()}
    for name, default in knob_defaults().items():
        if name == "nodes":  # set by a command-line option
            continue
        kind: Any = type(default)
        lowest, highest = (None, None) if kind is bool else map(kind, bounds(name, default))
        some = drawn.get(name)
        yield KnobEntry(name, texts[name], default, lowest, highest, some if isinstance(some, list) else [])


def _texts() -> dict[str, str]:
    """Read the docstring of each knob."""
    (found,) = ast.parse(inspect.getsource(knobs.Knobs)).body
    assert isinstance(found, ast.ClassDef)
    return {
        field.target.id: " ".join(below.value.value.split())
        for field, below in pairwise(found.body)
        if isinstance(field, ast.AnnAssign)
        and isinstance(field.target, ast.Name)
        and isinstance(below, ast.Expr)
        and isinstance(below.value, ast.Constant)
        and isinstance(below.value.value, str)
    }
