"""Runs in the package that holds `sample.py`, and prints what its functions do as JSON."""

import gc
import json
import pickle
import sys
from collections.abc import Iterator
from inspect import signature
from itertools import product

from rafka import speedups
from rafka.core import sample

EDGES = [
    sign * (1 << bits) + step
    for bits in (7, 8, 15, 16, 30, 31, 32, 63, 64)
    for sign in (1, -1)
    for step in (-1, 0)
]
NUMBERS = [*range(-6, 7), *EDGES, 63, 64, (1 << 64) + 1, 1 << 70]
DATA = b"\x80\x01\xff\x7f\x00"


def accounts() -> list:
    subclassed = sample.Interpreted(1 << 64)
    subclassed.note = "kept"
    return [sample.Account(), sample.Savings(-5, parent=sample.Account(3)), subclassed]


VALUES = {
    int: lambda: NUMBERS,
    bool: lambda: [False, True],
    int | None: lambda: [None, 0, 1 << 64],
    bytes: lambda: [b"", DATA, bytearray(DATA), memoryview(bytearray(DATA))[1:-1]],
    list[int]: lambda: [[], [1000, 2000, 1 << 64]],
    object: lambda: [None, sample.Plain(1000), *accounts()],
    sample.Account: accounts,
    sample.Plain: lambda: [sample.Plain(1000)],
}
"""For each annotation, a function that returns new arguments."""
FUNCTIONS = {
    name: function
    for name, function in vars(sample).items()
    if hasattr(function, "__code__") and function.__module__ == sample.__name__ and not name.startswith("_")
}


def outcomes_of(function) -> Iterator[tuple[str, str]]:
    """Yield the arguments of each call, and the result or the class of the exception."""
    makers = [VALUES[parameter.annotation] for parameter in signature(function).parameters.values()]
    for choices in product(*(range(len(make())) for make in makers)):
        arguments = [make()[choice] for make, choice in zip(makers, choices, strict=True)]
        call = repr(
            [argument.tolist() if isinstance(argument, memoryview) else argument for argument in arguments]
        )
        try:
            yield call, repr(function(*arguments))
        except Exception as error:
            yield call, type(error).__name__


def outcomes() -> object:
    return {name: dict(outcomes_of(function)) for name, function in FUNCTIONS.items()}


def leaks() -> object:
    """Return the functions after whose calls objects or references are left over, or are missing."""

    def counts_after(function, calls: int) -> list[int]:
        while calls > 0:
            calls -= len(list(outcomes_of(function)))
        gc.collect()
        sys._clear_type_cache()  # it keeps up to 4,096 names alive
        shared = (None, True, False, DATA, sample.Account, sample.Plain, *NUMBERS)
        return [sys.getallocatedblocks(), *map(sys.getrefcount, shared)]

    def largest_change(function) -> int:
        pairs = zip(counts_after(function, 1000), counts_after(function, 1000), strict=True)
        return max(abs(after - before) for before, after in pairs)

    kept = []
    functions = FUNCTIONS | {"planted leak": lambda: kept.append(object())}
    return [name for name, function in functions.items() if largest_change(function) > 200]


def pickled() -> object:
    return pickle.dumps(accounts()).hex()


def unpickled(digits: str) -> object:
    loaded = pickle.loads(bytes.fromhex(digits))
    return repr(loaded) == repr(accounts()), loaded[-1].note


if __name__ == "__main__":
    result = globals()[sys.argv[1]](*sys.argv[2:])
    is_compiled = speedups.MODULE is not None and hasattr(sample.product, "__wrapped__")
    print(json.dumps({"is_compiled": is_compiled, "result": result}))
