"""Turns the calls of a constant `Struct` into C functions, which need no object for each number.

    _HEAD = Struct(">ih")
    _HEAD.unpack_from(data)     becomes     _support.unpack_from_big_ih(data, 0)

Such a function exists only in C: mypy gets a stub for it, and mypyc a rule. It leaves anything unusual, and every
error, to the module `struct`. Calls with keywords or a star, and formats with other codes, stay as they are.
"""

import ast
import re
import struct
from collections.abc import Callable, Iterator
from typing import NamedTuple

STUB = "_structs"
METHODS = ("pack", "pack_into", "unpack_from")
PREAMBLE = """#include <Python.h>
#include <CPy.h>

Py_buffer *rafka_bytes_of_view(PyObject *object);

/* Return the address of `size` bytes at a position; NULL if `struct` must decide. */
static unsigned char *address_of(PyObject *data, CPyTagged position, Py_ssize_t size, int is_written) {
    Py_buffer other, *buffer = rafka_bytes_of_view(data);
    if (!buffer) {
        if (PyObject_GetBuffer(data, buffer = &other, PyBUF_SIMPLE) < 0) {
            PyErr_Clear();
            return NULL;
        }
        Py_buffer held = other;
        PyBuffer_Release(&held); /* the caller holds `data`, and runs no Python code before it is done */
    }
    Py_ssize_t start = CPyTagged_CheckShort(position) ? CPyTagged_ShortAsSsize_t(position) : -1;
    if (start < 0 || start > buffer->len - size || (is_written && buffer->readonly))
        return NULL;
    return (unsigned char *)buffer->buf + start;
}

static inline int fits(CPyTagged number, int64_t low, int64_t high) {
    int64_t plain = CPyTagged_ShortAsSsize_t(number);
    return CPyTagged_CheckShort(number) && low <= plain && plain <= high;
}

static inline CPyTagged tagged(int64_t number) {
    if (CPY_TAGGED_MIN <= number && number <= CPY_TAGGED_MAX)
        return (CPyTagged)number << 1;
    return CPyTagged_StealFromObject(PyLong_FromLongLong(number));
}

static inline CPyTagged tagged_unsigned(uint64_t number) {
    return number <= INT64_MAX ? tagged(number) : CPyTagged_StealFromObject(PyLong_FromUnsignedLongLong(number));
}

static PyObject *module(void) {
    static PyObject *found;
    return found ? found : (found = PyImport_ImportModule("struct"));
}
"""


class Field(NamedTuple):
    """code: a letter of `struct`."""

    code: str
    start: int
    size: int


class StructCall(NamedTuple):
    """One method of one format."""

    method: str
    layout: str

    @property
    def name(self) -> str:
        return f"{self.method}_{'big' if self.layout[0] == '>' else 'little'}_{self.layout[1:]}"

    @property
    def fields(self) -> list[Field]:
        fields, start = [], 0
        for code in re.findall(r"\d*\D", self.layout[1:]):
            fields.append(Field(code[-1], start, struct.calcsize(f">{code}")))
            start += fields[-1].size
        return fields

    @property
    def parameters(self) -> dict[str, bool]:
        """Whether each is a number."""
        values = {f"v{index}": one.code != "s" for index, one in enumerate(self.fields)}
        place = {"data": False, "position": True}
        return {"pack": values, "pack_into": place | values, "unpack_from": place}[self.method]

    @property
    def result(self) -> str:
        """The C type; mypyc names a tuple's struct after its items."""
        if self.method != "unpack_from":
            return "PyObject *"
        return f"tuple_T{len(self.fields)}{''.join('O' if one.code == 's' else 'I' for one in self.fields)}"

    def stub(self) -> str:
        items = ", ".join("Any" if one.code == "s" else "int" for one in self.fields)
        result = {"pack": "bytes", "pack_into": "object", "unpack_from": f"tuple[{items}]"}[self.method]
        return f"def {self.name}({', '.join(f'{one}: Any' for one in self.parameters)}) -> {result}: ...\n"

    def declaration(self) -> str:
        """Return the C prototype without its semicolon, after the type that it needs."""
        kinds = {True: "CPyTagged ", False: "PyObject *"}
        parameters = ", ".join(kinds[is_number] + name for name, is_number in self.parameters.items())
        prototype = f"{self.result} rafka_{self.name}({parameters})"
        if self.method != "unpack_from":
            return prototype
        members = " ".join(f"{kinds[one.code != 's']}f{index};" for index, one in enumerate(self.fields))
        guard, kind = f"MYPYC_DECLARED_{self.result}", self.result
        return f"#ifndef {guard}\n#define {guard}\ntypedef struct {kind} {{ {members} }} {kind};\n#endif\n{prototype}"

    def definition(self) -> str:
        body = self._unpacking() if self.method == "unpack_from" else self._packing()
        return "\n    ".join([f"{self.declaration()} {{", *body]) + "\n}\n"

    def _fallback(self) -> str:
        codes = "".join("N" if is_number else "O" for is_number in self.parameters.values())
        boxed = [
            f"CPyTagged_AsObject({name})" if is_number else name
            for name, is_number in self.parameters.items()
        ]
        return (
            f'PyObject_CallMethod(module(), "{self.method}", "s{codes}", "{self.layout}", {", ".join(boxed)})'
        )

    def _shifts(self, field: Field) -> Iterator[tuple[int, int]]:
        """Yield the position and the shift of each byte of a number."""
        for index in range(field.size):
            yield field.start + index, 8 * (field.size - 1 - index if self.layout[0] == ">" else index)

    def _unpacking(self) -> list[str]:
        read, taken = [], []
        for index, field in enumerate(self.fields):
            item = f"PyTuple_GET_ITEM(found, {index})"
            if field.code == "s":
                read.append(f"PyBytes_FromStringAndSize((char *)at + {field.start}, {field.size})")
                taken.append(f"Py_NewRef({item})")
                continue
            bits = " | ".join(f"(uint64_t)at[{at}] << {shift}" for at, shift in self._shifts(field))
            convert = "tagged_unsigned(" if field.code.isupper() else f"tagged((int{8 * field.size}_t)"
            read.append(f"{convert}({bits}))")
            taken.append(f"CPyTagged_FromObject({item})")
        return [
            f"unsigned char *at = address_of(data, position, {struct.calcsize(self.layout)}, 0);",
            f"if (at) return ({self.result}){{{', '.join(read)}}};",
            f"PyObject *found = {self._fallback()};",
            f"if (!found) return ({self.result}){{CPY_INT_TAG}};",
            f"{self.result} result = {{{', '.join(taken)}}};",
            "Py_DECREF(found);",
            "return result;",
        ]

    def _packing(self) -> list[str]:
        checks, writes, size = [], [], struct.calcsize(self.layout)
        for index, field in enumerate(self.fields):
            if field.code == "s":
                checks.append(f"PyBytes_Check(v{index}) && PyBytes_GET_SIZE(v{index}) == {field.size}")
                writes.append(f"memcpy(at + {field.start}, PyBytes_AS_STRING(v{index}), {field.size});")
                continue
            low = "0" if field.code.isupper() else f"INT{8 * field.size}_MIN"
            high = f"{'U' * (field.code in 'BHI')}INT{8 * field.size}_MAX"
            checks.append(f"fits(v{index}, {low}, {high})")
            number = f"(uint64_t)CPyTagged_ShortAsSsize_t(v{index})"
            writes += [
                f"at[{at}] = (unsigned char)({number} >> {shift});" for at, shift in self._shifts(field)
            ]
        if self.method == "pack_into":
            start = [f"unsigned char *at = address_of(data, position, {size}, 1);"]
            start.append(f"if (!at || !({' && '.join(checks)})) return {self._fallback()};")
            return [*start, *writes, "Py_RETURN_NONE;"]
        return [
            f"if (!({' && '.join(checks)})) return {self._fallback()};",
            f"PyObject *result = PyBytes_FromStringAndSize(NULL, {size});",
            "if (!result) return NULL;",
            "unsigned char *at = (unsigned char *)PyBytes_AS_STRING(result);",
            *writes,
            "return result;",
        ]

    def register(self) -> None:
        """Tell mypyc to call the C function."""
        from mypyc.ir.ops import ERR_MAGIC
        from mypyc.ir.rtypes import RTuple, bytes_rprimitive, int_rprimitive, object_rprimitive
        from mypyc.irbuild.specialize import specialize_function
        from mypyc.primitives.registry import custom_op

        kinds = {True: int_rprimitive, False: object_rprimitive}
        items = RTuple([kinds[one.code != "s"] for one in self.fields])
        result = {"pack": bytes_rprimitive, "pack_into": object_rprimitive, "unpack_from": items}[self.method]
        call = custom_op(
            [kinds[one] for one in self.parameters.values()], result, f"rafka_{self.name}", ERR_MAGIC
        )
        specialize_function(f"rafka.{STUB}.{self.name}")(
            lambda builder, node, _: builder.call_c(
                call, [builder.accept(one) for one in node.args], node.line
            )
        )


def constants_of(
    tree: ast.Module, tree_of: Callable[[str], ast.Module | None]
) -> dict[str, str | StructCall]:
    """Return a module's names for formats, and for the methods of formats. tree_of: gives a compiled module."""
    found: dict[str, str | StructCall] = {}
    for statement in tree.body:
        match statement:
            case ast.ImportFrom(str(module), names) if other := tree_of(module):
                known = constants_of(other, lambda _: None)
                found |= {one.asname or one.name: known[one.name] for one in names if one.name in known}
            case ast.Assign([ast.Name(name)], value) | ast.AnnAssign(ast.Name(name), _, value):
                if meaning := meaning_of(value, found):
                    found[name] = meaning
    return found


def meaning_of(node: ast.expr | None, constants: dict[str, str | StructCall]) -> str | StructCall | None:
    """Return the format or the method that an expression stands for."""
    match node:
        case ast.Name(name):
            return constants.get(name)
        case ast.Call(ast.Name("Struct"), [ast.Constant(str(layout))]):
            return layout if re.fullmatch(r"[<>][bBhHiIqQ]([bBhHiIqQ]|\d+s)*", layout) else None
        case ast.Attribute(owner, method) if method in METHODS:
            if isinstance(layout := meaning_of(owner, constants), str):
                return StructCall(method, layout)
    return None


def calls_in(code: str) -> list[StructCall]:
    """Return the functions that expanded Python, or the C made of it, names."""
    found = re.findall(rf"[._]({'|'.join(METHODS)})_(big|little)_(\w+)\(", code)
    return sorted({StructCall(method, "><"[order == "little"] + codes) for method, order, codes in found})
