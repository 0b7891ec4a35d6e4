"""Runs in a package with generated functions, and prints as JSON how they differ from the interpreter."""

import ast
import faulthandler
import json
import operator
import sys
from inspect import signature
from pathlib import Path
from random import Random

from rafka import speedups
from rafka.core import sample

CALLS = 24
SMALL = [0, 0, 1, 1, 2, 3, -1, -2]
LARGE = [
    sign * (1 << bits) + step for bits in (31, 32, 53, 63, 64) for sign in (1, -1) for step in (-1, 0, 1)
]
EXACT_BITS = 93
"""Compiled code may raise OverflowError once a call has met a larger integer."""
OPERATORS = ("add", "sub", "mul", "lshift", "and", "or", "xor")


class RunawayNumber(BaseException):
    """An integer has become so large that the call might never end."""


class Watcher(ast.NodeTransformer):
    """Rewrites a module so that it reports the size of the largest operand or result of its arithmetic."""

    def __init__(self) -> None:
        self.most_bits = 0
        methods = {f"__r{name}__": self._reflected(getattr(operator, f"__{name}__")) for name in OPERATORS}
        self._operand_class = type("Operand", (int,), methods)

    def _reflected(self, operation):
        return lambda right, left: self.measured(operation(self.measured(left), int(right)))

    def measured(self, number):
        if isinstance(number, int):
            self.most_bits = max(self.most_bits, number.bit_length())
            if self.most_bits > 5000:
                raise RunawayNumber
        return number

    def operand(self, number):
        """Return an integer that measures the result of the augmented assignment whose right side it is."""
        return self._operand_class(number) if type(number) is int else number

    def visit_BinOp(self, node):
        return self._wrapped("measured", self.generic_visit(node))

    def visit_AugAssign(self, node):
        self.generic_visit(node)
        node.value = self._wrapped("operand", node.value)
        return node

    def _wrapped(self, method: str, node: ast.expr) -> ast.expr:
        return ast.Call(ast.Attribute(ast.Name("watcher", ast.Load()), method, ast.Load()), [node], [])


def interpreted(tree: ast.Module, **names) -> dict:
    """Run the module's source without `@hot`, so that nothing of the C module takes part."""
    tree.body = [node for node in tree.body if getattr(node, "module", "") != "rafka.speedups"]
    names |= {"hot": lambda definition: definition, "__name__": sample.__name__}
    exec(compile(ast.fix_missing_locations(tree), sample.__file__, "exec"), names)
    return names


def outcome(module: dict, name: str, call_number: int) -> dict:
    """Call a function with the arguments that a number stands for, and return all that can be observed."""
    random = Random(call_number)
    numbers = SMALL if call_number % 3 else SMALL + LARGE
    box = module["Box"](random.choice(numbers), module["Box"](1))
    data = bytes([2, 0, 255, 1, 128, 3])
    values = {
        "a": random.choice(numbers),
        "b": random.choice(numbers),
        "flag": random.random() < 0.5,
        "items": random.choice([box.items, [1, 0, 2, random.choice(numbers), 5], [2, 1]]),
        "data": random.choice([data, bytearray(data), memoryview(data), memoryview(data * 2)[::2]]),
        "box": box,
        "plain": module["Plain"](box),
        "thing": random.choice([None, 1, "a", box]),
    }
    arguments = {parameter: values[parameter] for parameter in signature(module[name]).parameters}
    module["EVENTS"].clear()
    module["tick_count"] = 0
    observed = {"arguments": repr(arguments).partition(" at 0x")[0]}
    try:
        observed["result"] = repr(module[name](*arguments.values()))
    except Exception as error:
        is_own = isinstance(error, AssertionError | KeyError)  # other messages are the interpreter's
        observed["result"] = repr(error) if is_own else type(error).__name__
    state = [values["items"], bytes(values["data"]), box, box.child, values["plain"]]
    return observed | {"events": module["EVENTS"][:], "state": repr(state)}


def is_stopped_at_the_limit(compiled: dict, expected: dict) -> bool:
    events = compiled["events"]
    return compiled["result"] == "OverflowError" and events == expected["events"][: len(events)]


def compare() -> dict:
    """Return the first difference of each function, and the number of calls that ended without an exception."""
    source, watcher = Path(sample.__file__).read_text("utf-8"), Watcher()
    reference = interpreted(ast.parse(source))
    watched = interpreted(watcher.visit(ast.parse(source)), watcher=watcher)
    differences, returned_count = {}, 0
    for name in [name for name in reference if name.startswith("case_")]:
        print(name, file=sys.stderr)  # for the report of a crash
        for call_number in range(CALLS):
            watcher.most_bits = 0
            try:
                outcome(watched, name, call_number)
            except RunawayNumber:
                continue
            expected = outcome(reference, name, call_number)

            compiled = outcome(vars(sample), name, call_number)
            returned_count += "error" not in compiled["result"].lower()
            if compiled == expected or (
                watcher.most_bits > EXACT_BITS and is_stopped_at_the_limit(compiled, expected)
            ):
                continue
            aspect = next(aspect for aspect in expected if compiled[aspect] != expected[aspect])
            differences[name] = (
                f"with {expected['arguments']}:\n"
                f"compiled {aspect}:    {compiled[aspect]}\ninterpreted {aspect}: {expected[aspect]}"
            )
            break
    return {"differences": differences, "returned_count": returned_count}


if __name__ == "__main__":
    faulthandler.enable()
    is_compiled = speedups.MODULE is not None and hasattr(sample.mix, "__wrapped__")
    print(json.dumps({"is_compiled": is_compiled, "result": compare()}))
