"""Assembles the hot classes and functions of all modules into the source of one library.

The result has two parts: a Cython module, and tables in C with which `support.h` shows that module to the
interpreter. `rafka/speedups.py` puts its classes and functions in place of the Python ones.
"""

import ast
from dataclasses import dataclass
from pathlib import Path

from tools.speedups.direct_calls import callees_of, refuse_overrides, refuse_recursion
from tools.speedups.expressions import Needs
from tools.speedups.functions import FunctionTranslator, parameter_list
from tools.speedups.inference import NONE, field_type, result_type
from tools.speedups.sources import Class, Function, Package, UnsupportedSource

FREE_OBJECTS = 64
"""How many dead objects of a class are kept for reuse, if hot code creates such objects."""
PROLOGUE = Path(__file__).with_name("prologue.pyx")


@dataclass
class Translation:
    """The source of the library."""

    cython: str
    tables: str
    sources: dict[str, bytes]
    """The Python files that it was derived from, by path."""


def translate(root: Path) -> Translation:
    """Translate the package below `root`. Raises UnsupportedSource."""
    package = Package(root)
    library = Library(package)
    return Translation(
        "\n".join(library.lines) + "\n",
        library.tables(),
        {module.path: module.source for module in package.modules.values()},
    )


class Library:
    """The Cython module for a package."""

    def __init__(self, package: Package) -> None:
        self._root = package.root
        self._modules = package.hot_modules()
        definitions = [definition for module in self._modules for definition in module.names.values()]
        self._classes = sorted(
            (cls for cls in definitions if isinstance(cls, Class) and cls.is_hot),
            key=_depth,
        )
        definitions += [
            member for cls in definitions if isinstance(cls, Class) for member in cls.members.values()
        ]
        self._functions = [
            function for function in definitions if isinstance(function, Function) and function.is_hot
        ]
        self._needs = Needs({cls: constructor for cls in self._classes if (constructor := _constructor(cls))})
        self._origins: list[tuple[int, Function, int]] = []
        """For each translated line: its number, its function, and the number of the Python line."""
        self.lines = PROLOGUE.read_text("utf-8").splitlines()
        self._write()

    def _write(self) -> None:
        needs = self._needs
        for function in self._functions:
            if function.owner is not None and not function.owner.is_hot:
                raise UnsupportedSource(
                    f"{function.module.path}: {function.owner.node.name} must be hot, too"
                )
        bodies = {function: FunctionTranslator(function, needs).lines() for function in self._functions}
        while missing := [
            needs.constructors[cls] for cls in needs.constructed if needs.constructors[cls] not in bodies
        ]:
            bodies[missing[0]] = FunctionTranslator(missing[0], needs).lines()
        self._add("cdef enum:", *(module.c_name for module in self._modules))
        self._add(f"cdef PyObject *constant_caches[{len(needs.constants) + 1}]")
        callees = callees_of(bodies)
        refuse_recursion(callees)
        called = set().union(*callees.values())
        methods = {
            (function.owner, function.node.name)
            for function in bodies
            if function.owner and function.c_name in called
        }
        refuse_overrides(self._root, methods | needs.fields)
        for cls in self._classes:
            self._add_class(cls)
        for layout, method in needs.struct_methods:
            self._add(layout.definition(method))
        for cls in needs.constructed:
            self._add_factory(cls)
        for function, lines in bodies.items():
            for text, number in lines:
                self.lines.append(text)
                self._origins.append((len(self.lines), function, number))
        for function in self._functions:
            self._add_entry(function)

    def _add(self, head: str, *body: str) -> None:
        self.lines += [*head.splitlines(), *(f"    {line}" for line in body)]

    def _c_type(self, cls: Class, name: str) -> str:
        return field_type(cls, name).c_type if (cls, name) in self._needs.fields else "object"

    def _add_class(self, cls: Class) -> None:
        name, base = cls.c_name, f"({cls.base.c_name})" if cls.base else ""
        if cls.base is not None and not cls.base.is_hot:
            if cls.base.base is not None or set(cls.base.fields) - {"__slots__"}:
                raise UnsupportedSource(f"{cls.module.path}: the base of {cls.node.name} must be hot, too")
            base = "(WithPythonBase)"
        # C integers come first, so that their alignment wastes no space.
        fields = sorted(
            (f"cdef {self._c_type(cls, field)} f_{field}" for field in cls.fields), key=_alignment
        )
        if cls in self._needs.constructed and cls.base is None:
            self._add(f"@cython.freelist({FREE_OBJECTS})")
        self._add(
            f"cdef public class {name}{base} [object {name}_object, type {name}_type]:", *fields, "pass"
        )

    def _add_factory(self, cls: Class) -> None:
        constructor = self._needs.constructors[cls]
        arguments = ", ".join(f"v_{parameter.arg}" for parameter in constructor.parameters)
        self._add(
            f"cdef {cls.c_name} new_{cls.c_name}({parameter_list(constructor, skipped=1)}):",
            f"cdef {cls.c_name} v_self = {cls.c_name}.__new__({cls.c_name})",
            f"{constructor.c_name}({arguments})",
            "return v_self",
        )

    def _add_entry(self, function: Function) -> None:
        """Add the function through which the interpreter calls a compiled one."""
        arguments = ", ".join(f"<object>arguments[{index}]" for index in range(len(function.parameters)))
        self._add(
            f'cdef object enter_{function.c_name} "enter_{function.c_name}"(PyObject **arguments):',
            f"{'' if result_type(function) == NONE else 'return '}{function.c_name}({arguments})",
        )

    def tables(self) -> str:
        """Return the definitions of the tables that `support.h` declares."""
        rows = {
            "ModuleRow module_rows": [f'"{module.name}"' for module in self._modules],
            "FunctionRow function_rows": [
                f'"{function.c_name}", "{function.node.name}", enter_{function.c_name}, {len(function.parameters)}'
                for function in self._functions
            ],
            "FieldRow field_rows": [
                f'"{cls.c_name}", "{name}", "{self._c_type(cls, name)}", offsetof(struct {cls.c_name}_object, f_{name})'
                for cls in self._classes
                for name in cls.fields
            ],
            "LineRow line_rows": [
                f"{line}, {self._modules.index(function.module)}, {number}, "
                f"{self._functions.index(function) if function in self._functions else -1}"
                for line, function, number in self._origins
            ],
        }
        return "".join(
            f"{declaration}[] = {{\n" + "".join(f"    {{{row}}},\n" for row in [*table, "0"]) + "};\n"
            for declaration, table in rows.items()
        )


def _depth(cls: Class) -> int:
    return 0 if cls.base is None else 1 + _depth(cls.base)


def _alignment(declaration: str) -> int:
    return {"wide": 0, "bint": 2}.get(declaration.split()[1], 1)


def _constructor(cls: Class) -> Function | None:
    """Return a class's hot `__init__`, or write out the one that `core/shape.py` makes from its fields."""
    written = cls.method("__init__")
    if written is not None:
        return written if written.is_hot else None
    if cls.is_shaped and cls.base is not None:
        return None
    parameters, body = ["self"], ["pass"]
    for name, variable in cls.fields.items() if cls.is_shaped else ():
        assert variable.annotation is not None
        options = {} if variable.value is None else {"default": ast.unparse(variable.value)}
        match variable.value:
            case ast.Call(ast.Name("field"), _, keywords):
                options = {str(keyword.arg): ast.unparse(keyword.value) for keyword in keywords}
        # A default is evaluated by each caller, so it can stand for a factory.
        default = f"{options['factory']}()" if "factory" in options else options.get("default")
        if options.get("init") != "False":
            parameters.append(
                f"{name}: {ast.unparse(variable.annotation)}" + (f" = {default}" if default else "")
            )
            body.append(f"self.{name} = {name}")
        elif default:
            body.append(f"self.{name} = {default}")
    if cls.method("__attrs_post_init__"):
        body.append("self.__attrs_post_init__()")
    node = ast.parse(f"def __init__({', '.join(parameters)}) -> None: {'; '.join(body)}").body[0]
    assert isinstance(node, ast.FunctionDef)
    return Function(cls.module, ast.increment_lineno(node, cls.node.lineno - 1), cls)
