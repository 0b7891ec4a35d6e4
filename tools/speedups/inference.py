"""Derives the types of expressions from the annotations.

mypy has checked the source, so this only looks types up. As in mypy, a variable has the type of its first assignment.
Whatever is not recognised is an OBJECT, for which Cython does what the interpreter would do.
"""

import ast
from dataclasses import dataclass
from functools import cache

from tools.speedups import layouts
from tools.speedups.sources import Class, Definition, Function, Module, Variable


@dataclass(frozen=True)
class Type:
    """A static type. Every type but INT, BOOL and tuples of INT includes None."""

    name: str
    arguments: tuple["Type", ...] = ()
    cls: Class | None = None

    @property
    def is_hot(self) -> bool:
        return self.cls is not None and self.cls.is_hot

    @property
    def c_type(self) -> str:
        if self.cls is not None and self.cls.is_hot:
            return self.cls.c_name
        return {"int": "wide", "bool": "bint", "list": "list", "dict": "dict"}.get(self.name, "object")

    @property
    def optional(self) -> "Type":
        return OBJECT if self in (INT, BOOL) or self.is_int_tuple else self

    @property
    def is_int_tuple(self) -> bool:
        """Whether a function returns such a value as a C struct."""
        return self.name == "tuple" and set(self.arguments) == {INT}

    @property
    def item(self) -> "Type":
        """The type that an iteration gives."""
        return self.argument(0) if self.name != "tuple" or len(set(self.arguments)) == 1 else OBJECT

    def argument(self, index: int) -> "Type":
        return self.arguments[index] if -len(self.arguments) <= index < len(self.arguments) else OBJECT


OBJECT, NONE, INT, BOOL = Type("object"), Type("none"), Type("int"), Type("bool")
BUFFER, ARRAY = Type("buffer", (INT,)), Type("array", (INT,))
_BUILT_IN = {"int": INT, "bool": BOOL, "array": ARRAY} | dict.fromkeys(
    ("bytes", "bytearray", "memoryview"), BUFFER
)
_CONTAINERS = {
    "list": "list",
    "dict": "dict",
    "tuple": "tuple",
    "OrderedDict": "mapping",
    "Mapping": "mapping",
}
_CONTAINERS |= dict.fromkeys(("deque", "Sequence", "Iterable"), "sequence")
_UNBOUNDED = "BitSet"
"""The annotation of an integer that may have any number of bits, and so stays a Python object."""


def join(first: Type, second: Type) -> Type:
    """Return the type of a value that has one of two types."""
    if NONE in (first, second):
        return (second if first == NONE else first).optional
    if first.name == second.name and first.cls is second.cls and not (first.arguments and second.arguments):
        return first if first.arguments else second
    return first if first == second else OBJECT


def instance_of(cls: Class) -> Type:
    return Type("instance", cls=cls)


def annotated(module: Module, node: ast.expr | None) -> Type:
    """Return the type that an annotation stands for."""
    match node:
        case None:
            return OBJECT
        case ast.Constant(None):
            return NONE
        case ast.Constant(str(text)):
            return annotated(module, ast.parse(text, mode="eval").body)
        case ast.BinOp(left, ast.BitOr(), right):
            return join(annotated(module, left), annotated(module, right))
        case ast.Subscript(ast.Name(name), ast.Tuple([item, ast.Constant()])) if name == "tuple":
            return Type("sequence", (annotated(module, item),)) if "..." in ast.unparse(node) else OBJECT
        case ast.Subscript(ast.Name(name), inner) if name in _CONTAINERS:
            arguments = inner.elts if isinstance(inner, ast.Tuple) else [inner]
            return Type(_CONTAINERS[name], tuple(annotated(module, argument) for argument in arguments))
        case ast.Subscript(generic) | ast.Call(ast.Name("NewType"), [_, generic]):
            return annotated(module, generic)
        case ast.Name(name) if name in _BUILT_IN or name == _UNBOUNDED:
            return _BUILT_IN.get(name, OBJECT)
    match module.resolve(node):
        case Class() as cls:
            return instance_of(cls)
        case Variable(home, alias):
            return annotated(home, alias)
    return OBJECT


@cache
def field_type(cls: Class, name: str) -> Type:
    """Return the type of one of a class's own fields."""
    variable, constructor = cls.fields[name], cls.method("__init__")
    if variable.annotation is not None or variable.value is None or constructor is None:
        return annotated(cls.module, variable.annotation)
    if variable.value not in ast.walk(constructor.node):
        return OBJECT
    return Scope(constructor.module, constructor).type_of(variable.value)


@cache
def result_type(function: Function) -> Type:
    return annotated(function.module, function.node.returns)


class Scope:
    """The names that are visible in a function, or at the top of a module."""

    def __init__(self, module: Module, function: Function | None = None) -> None:
        self.module = module
        self.local_names: set[str] = set()
        self.types: dict[str, Type] = {}
        """The present type of each local variable that has been assigned so far."""
        if function is not None:
            for parameter in function.parameters:
                self.types[parameter.arg] = annotated(module, parameter.annotation)
            if function.owner is not None and "self" in self.types:
                self.types["self"] = instance_of(function.owner)
            self.local_names = set(self.types) | assigned_names(function.node)

    def is_global(self, node: ast.expr) -> bool:
        """Return whether an expression uses no local variable."""
        return self.local_names.isdisjoint(_names_in(node))

    def resolve(self, node: ast.expr) -> Definition | None:
        return self.module.resolve(node) if self.is_global(node) else None

    def struct_member(self, node: ast.expr) -> tuple[layouts.Layout, str] | None:
        return layouts.member_of(self.module, node) if self.is_global(node) else None

    def integer(self, node: ast.expr) -> int | None:
        match self.struct_member(node):
            case layout, "size":
                return layout.size
        return self.module.integer(node) if self.is_global(node) else None

    def is_conversion(self, function: ast.expr) -> bool:
        """Return whether a function is `cast` or a NewType, which only return their last argument."""
        is_cast = isinstance(function, ast.Name) and function.id == "cast"
        return self.is_global(function) and (is_cast or self.module.is_new_type(function))

    def method(self, receiver: ast.expr, name: str) -> Function | None:
        cls = self.type_of(receiver).cls
        return cls and cls.method(name)

    def type_of(self, node: ast.expr) -> Type:
        match node:
            case ast.Name(name) if name in self.local_names:
                return self.types.get(name, OBJECT)
            case _ if self.integer(node) is not None:
                return INT
            case ast.Constant(bool()) | ast.Compare() | ast.UnaryOp(ast.Not()):
                return BOOL
            case ast.Constant(None):
                return NONE
            case ast.Name() if isinstance(variable := self.resolve(node), Variable):
                return _variable_type(variable)
            case ast.Attribute(receiver, name):
                return self._attribute_type(receiver, name)
            case ast.Subscript(container, index):
                return self._item_type(self.type_of(container), index)
            case ast.Call():
                return self._call_type(node)
            case ast.BinOp(left, sign, right) if not isinstance(sign, ast.Div | ast.Pow):
                return INT if {self.type_of(left), self.type_of(right)} in ({INT}, {INT, BOOL}) else OBJECT
            case ast.UnaryOp(_, operand):
                return join(self.type_of(operand), INT)
            case ast.NamedExpr(_, value) | ast.BoolOp(_, [value]):
                return self.type_of(value)
            case ast.BoolOp(sign, [first, *others]):
                return join(self.type_of(first), self.type_of(ast.BoolOp(sign, others)))
            case ast.IfExp(_, first, second):
                return join(self.type_of(first), self.type_of(second))
            case ast.Tuple(items) if not any(isinstance(item, ast.Starred) for item in items):
                return Type("tuple", tuple(map(self.type_of, items)))
            case ast.List() | ast.ListComp():
                return Type("list")
            case ast.Dict():
                return Type("dict")
        return OBJECT

    def _attribute_type(self, receiver: ast.expr, name: str) -> Type:
        cls = self.type_of(receiver).cls
        if cls is None:
            return OBJECT
        if method := cls.method(name):
            return result_type(method) if "property" in method.decorators else OBJECT
        owner = cls.owner_of(name)
        return OBJECT if owner is None else field_type(owner, name)

    def _item_type(self, container: Type, index: ast.expr) -> Type:
        if isinstance(index, ast.Slice):
            return container if container.name in ("list", "buffer") else OBJECT
        if container.name in ("dict", "mapping"):
            return container.argument(1)
        position = self.integer(index)
        return (
            container.argument(position)
            if container.name == "tuple" and position is not None
            else container.item
        )

    def _call_type(self, call: ast.Call) -> Type:
        match self.struct_member(call.func), self.resolve(call.func):
            case (layout, "unpack_from"), _:
                return Type("tuple", (INT,) * layout.field_count)
            case (_, "pack"), _:
                return BUFFER
            case _, Function() as function:
                return result_type(function)
            case _, Class() | Variable(value=ast.Call(ast.Name("NewType"))):
                return annotated(self.module, call.func)
        match call.func, call.args:
            case ast.Name("len"), _:
                return INT
            case ast.Name("isinstance" | "bool"), _:
                return BOOL
            case ast.Name("array"), _:
                return ARRAY
            case ast.Name("min" | "max"), [first, second]:
                return join(self.type_of(first), self.type_of(second))
            case ast.Name("range"), _:
                return Type("sequence", (INT,))
            case ast.Name("memoryview" | "bytes"), _:
                return BUFFER
            case ast.Name("reversed"), [items]:
                return Type("sequence", (self.type_of(items).item,))
            case ast.Name("list" | "sorted"), [items]:
                return Type("list", (self.type_of(items).item,))
            case ast.Name("enumerate"), [items]:
                return Type("sequence", (Type("tuple", (INT, self.type_of(items).item)),))
            case ast.Name("cast") | ast.Attribute(ast.Name(), "__new__"), [annotation, *_]:
                return annotated(self.module, annotation)
            case ast.Attribute(receiver, name), arguments:
                return self._method_type(receiver, name, arguments)
        return OBJECT

    def _method_type(self, receiver: ast.expr, name: str, arguments: list[ast.expr]) -> Type:
        if (method := self.method(receiver, name)) and "property" not in method.decorators:
            return result_type(method)
        container = self.type_of(receiver)
        match container.name, name, arguments:
            case "dict" | "mapping", "get" | "pop", [_, default]:
                return join(container.argument(1), self.type_of(default))
            case "dict" | "mapping", "get" | "pop", _:
                return container.argument(1).optional
            case "dict" | "mapping", "values", _:
                return Type("sequence", (container.argument(1),))
            case "dict" | "mapping", "items", _:
                return Type("sequence", (Type("tuple", container.arguments),))
            case "list" | "sequence", "pop" | "popleft", _:
                return container.item
            case "int", "bit_length", _:
                return INT
        return OBJECT


@cache
def _names_in(node: ast.AST) -> frozenset[str]:
    if isinstance(node, ast.Name):
        return frozenset([node.id])
    return frozenset().union(*map(_names_in, ast.iter_child_nodes(node)))


def _variable_type(variable: Variable) -> Type:
    if variable.value is None or (variable.annotation and ast.unparse(variable.annotation) != "Final"):
        return annotated(variable.module, variable.annotation)
    return Scope(variable.module).type_of(variable.value)


@cache
def assigned_names(tree: ast.AST) -> frozenset[str]:
    """Return the variables that are assigned anywhere within a node."""
    names = set()
    for node in ast.walk(tree):
        match node:
            case ast.Name(name, ast.Store()) | ast.ExceptHandler(name=str(name)):
                names.add(name)
    return frozenset(names)
