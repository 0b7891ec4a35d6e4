"""Runs a workload on a given build of the C module, and compares each call with the function's Python twin.

    python -m tests.speedups.checked LIBRARY fuzz FRAME_SEEDS BATCH_SEEDS
    python -m tests.speedups.checked LIBRARY simulate NODES SEEDS

It prints a JSON object with the workload's result, and with how often each function accepted and refused its input.
"""

import json
import sys
from array import array
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

from tools.build_speedups import load_library

REFUSALS = {"count_items": -1, "decode_partitions": None, "scan_batch": -1, "split_partitions": None}


def exact_copy(data):
    """Copy bytes into an allocation of their own size, so that AddressSanitizer notices a read beyond either end.

    A `bytes` object has a zero after its content, and a request is usually a part of a larger buffer.
    """
    copy = memoryview(array("B", [0]) * len(data))
    copy[:] = data
    return copy


def checked(c_function, calls):
    name = c_function.__name__

    def call(data, *numbers):
        from rafka.speedups import PYTHON_TWINS

        expected = PYTHON_TWINS[name](data, *numbers)
        assert c_function(exact_copy(data), *numbers) == expected, (name, bytes(data), numbers)
        calls[f"{name} {'refused' if expected == REFUSALS[name] else 'accepted'}"] += 1
        return c_function(data, *numbers)

    return call


def compared(c_function, calls):
    """Like `checked`, for a function whose first argument is not a buffer from the network."""
    name = c_function.__name__

    def call(*arguments):
        from rafka.speedups import PYTHON_TWINS

        result = c_function(*arguments)
        assert result == PYTHON_TWINS[name](*arguments), (name, arguments)
        calls[f"{name} {'refused' if result is None else 'accepted'}"] += 1
        return result

    return call


def fuzz(frame_seeds, batch_seeds):
    from fuzz import batches, frames
    from rafka.core.log.formats.chain import chained

    for seed in range(frame_seeds):
        frames.attack(seed)
    for seed in range(batch_seeds):
        batches.attack(seed)
        chained(seed, exact_copy(bytes(seed % 30)))


def simulate(nodes, seeds):
    from rafka.sim.profile import profile_of, with_nodes
    from rafka.sim.run import run

    profile = with_nodes(profile_of("default"), nodes)
    return [run(seed, profile, time_ms=400).trace_hash for seed in range(1, seeds + 1)]


def main(library, workload, *numbers):
    module, calls = load_library(Path(library)), Counter()
    functions = {name: checked(getattr(module, name), calls) for name in REFUSALS}
    functions |= {
        name: compared(getattr(module, name), calls) for name in ("chained", "encode_partitions", "sizes_of")
    }
    sys.modules["rafka._speedups"] = SimpleNamespace(VERSION=module.VERSION, **functions)
    result = {"fuzz": fuzz, "simulate": simulate}[workload](*map(int, numbers))
    print(json.dumps({"result": result, "calls": calls}))


if __name__ == "__main__":
    main(*sys.argv[1:])
