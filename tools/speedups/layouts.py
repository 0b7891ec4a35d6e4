"""Turns the methods of a constant `Struct` into C functions, which create no Python integers."""

import ast
import re
import struct
from dataclasses import dataclass

from tools.speedups.sources import Module, Variable

METHODS = ("pack", "pack_into", "unpack_from")


@dataclass(frozen=True)
class Layout:
    """The format of a `Struct` that has only integers, and an explicit byte order."""

    format: str

    @property
    def size(self) -> int:
        return struct.calcsize(self.format)

    @property
    def field_count(self) -> int:
        return len(self.format) - 1

    def c_name(self, method: str) -> str:
        return f"{method}_{'big' if self.format[0] == '>' else 'little'}_{self.format[1:]}"

    def definition(self, method: str) -> str:
        """Return the Cython function for a method. After a failed check, `struct` raises its own exception."""
        order, codes = self.format[0], self.format[1:]
        places = [
            f"raw + {struct.calcsize(order + codes[:index])}, {struct.calcsize(order + code)}, "
            f"{code.islower()}, {order == '>'}"
            for index, code in enumerate(codes)
        ]
        numbers = [f"number{index}" for index in range(len(codes))]
        parameters = ", ".join(f"wide {number}" for number in numbers)
        steps = [f"store_number({place}, {number})" for place, number in zip(places, numbers, strict=True)]
        if method == "pack":
            signature = f"bytes {self.c_name(method)}({parameters})"
            arguments, result = numbers, f"raw[:{self.size}]"
        elif method == "pack_into":
            signature = f"object {self.c_name(method)}(data, wide position, {parameters})"
            steps.append(f"copy_into(data, position, raw, {self.size})")
            arguments, result = ["data", "position", *numbers], "None"
        else:
            signature = f"({'wide, ' * len(codes)}) {self.c_name(method)}(data, wide position)"
            steps = [f"copy_from(data, position, raw, {self.size})"]
            arguments, result = ["data", "position"], "".join(f"load_number({place}), " for place in places)
        lines = [
            f"cdef {signature}:",
            f"cdef unsigned char[{self.size}] raw",
            f"if not ({' and '.join(steps)}):",
            f"    raise_like_struct({self.format!r}, {method!r}, ({', '.join(arguments)},))",
            f"return ({result})",
        ]
        return "\n    ".join(lines)


def layout_of(module: Module, node: ast.expr) -> Layout | None:
    """Return the layout of a `Struct`, or of a constant that holds one."""
    match node, module.resolve(node):
        case ast.Call(ast.Name("Struct"), [ast.Constant(str(text))]), _:
            return Layout(text) if re.fullmatch("[<>][bBhHiIqQ]+", text) else None
        case _, Variable(home, ast.expr() as value):
            return layout_of(home, value)
    return None


def member_of(module: Module, node: ast.expr) -> tuple[Layout, str] | None:
    """Return the layout and the attribute's name for `STRUCT.name`, or for a constant that holds such a value."""
    match node, module.resolve(node):
        case _, Variable(home, ast.expr() as value):
            return member_of(home, value)
        case ast.Attribute(owner, name), _ if layout := layout_of(module, owner):
            return layout, name
    return None
