"""Translates the expressions of a hot function into Cython.

The translation keeps Python's meaning, and only chooses cheaper operations where the types are known:

    log.log_end_offset + 1     a field of a C struct, and an addition of C integers
    log.refuses(now)           a direct C call, if the method is hot
    ENTRY.pack(...)            a C function (`layouts.py`)

Local variables get the prefix `v_` and fields `f_`, so that no name is a keyword of Cython or C.
"""

import ast
import builtins
import copy
from dataclasses import dataclass, field

from tools.speedups import layouts
from tools.speedups.inference import (
    ARRAY,
    BOOL,
    BUFFER,
    INT,
    NONE,
    OBJECT,
    Scope,
    Type,
    annotated,
    assigned_names,
)
from tools.speedups.sources import Class, Function, UnsupportedSource

_CHECKED_OPERATIONS = {ast.Mult: "multiply", ast.LShift: "shift_left", ast.RShift: "shift_right"}
_ORDERINGS = (ast.Eq, ast.NotEq, ast.Lt, ast.LtE, ast.Gt, ast.GtE)


@dataclass
class Needs:
    """What the translated functions need from the rest of the library."""

    constructors: dict[Class, Function] = field(default_factory=dict)
    """The compiled `__init__` of each class that has one."""
    constructed: dict[Class, None] = field(default_factory=dict)
    fields: set[tuple[Class, str]] = field(default_factory=set)
    """The fields that hot code uses. Only these get C types."""
    struct_methods: dict[tuple[layouts.Layout, str], None] = field(default_factory=dict)
    constants: dict[tuple[str, str], int] = field(default_factory=dict)
    """The number of the cache for each class and constant, by module and name."""


def literal(number: int) -> str:
    if abs(number) < 1 << 31:
        return f"({number})"
    if abs(number) < 1 << 63:
        return f"(<wide>({number}LL))"
    return f"(<wide>({number >> 32}LL) * {1 << 32}LL + {number & 0xFFFFFFFF}LL)"


class Expressions:
    """The translator of one function's expressions. Each method returns the text of a Cython expression."""

    def __init__(self, scope: Scope, needs: Needs) -> None:
        self.scope = scope
        self.needs = needs
        self.declared: dict[str, Type] = dict(scope.types)
        """The variables' C types. `scope.types` may be narrower, after `isinstance`."""
        self.pinned: set[str] = set()
        """The buffers whose address is held for the whole call."""
        self._read_early: set[ast.expr] = set()
        """The operands with a field that a later operand may change. Cython would read such a field last."""

    def unsupported(self, node: ast.AST, what: str) -> UnsupportedSource:
        return UnsupportedSource(
            f"{self.scope.module.path}:{getattr(node, 'lineno', 0)}: hot code cannot have {what}"
        )

    def bind(self, target: ast.expr, value: Type) -> None:
        """Note an assignment, which declares a new variable and ends the narrowing of an old one."""
        match target:
            case ast.Name(name):
                is_open = value == NONE or name == "_"
                self.scope.types[name] = self.declared.setdefault(name, OBJECT if is_open else value)
            case ast.Tuple(targets):
                for index, part in enumerate(targets):
                    self.bind(part, value.argument(index) if value.name == "tuple" else value.item)
            case ast.Starred():
                raise self.unsupported(target, "a starred target")

    def narrow(self, test: ast.expr) -> None:
        """Narrow the variables whose class is known if a condition holds."""
        match test:
            case ast.Call(ast.Name("isinstance"), [ast.Name(name), ast.Name() as cls]):
                if (narrower := annotated(self.scope.module, cls)).cls is not None:
                    self.scope.types[name] = narrower
            case ast.BoolOp(ast.And(), parts):
                for part in parts:
                    self.narrow(part)

    def text(self, node: ast.expr) -> str:
        self._note_early_reads(node)
        text = self._plain_text(node)
        if node not in self._read_early:
            return text
        kind = self.scope.type_of(node)
        if kind in (INT, BOOL):
            self.declared[f"0{kind.name}"] = kind  # no Python variable has such a name
            return f"(v_0{kind.name} := {text})"
        return f"(<{kind.c_type}>held({text}))" if self._has_c_type(node) else text

    def _note_early_reads(self, node: ast.expr) -> None:
        if not isinstance(node, ast.BinOp | ast.Compare | ast.Call | ast.Tuple | ast.List | ast.Subscript):
            return
        if isinstance(node, ast.Call):
            operands = [*node.args, *(argument.value for argument in node.keywords)]
        else:
            operands = [part for part in ast.iter_child_nodes(node) if isinstance(part, ast.expr)]
        for index, operand in enumerate(operands):
            later = operands[index + 1 :]
            if isinstance(getattr(operand, "ctx", None), ast.Store) or not any(map(_may_change_state, later)):
                continue
            if self._reads_field(operand) or any(map(assigned_names, later)):
                self._read_early.add(operand)

    def _reads_field(self, node: ast.expr) -> bool:
        attributes = (part for part in ast.walk(node) if isinstance(part, ast.Attribute))
        return any(self.scope.type_of(attribute.value).is_hot for attribute in attributes)

    def _plain_text(self, node: ast.expr) -> str:
        if (number := self.scope.integer(node)) is not None:
            return literal(number)
        match node:
            case ast.Name(name):
                return self._name(node, name)
            case ast.Attribute(receiver, name):
                return self._attribute(receiver, name)
            case ast.Call():
                return self._call(node)
            case ast.Subscript(container, index):
                return self._item(node, container, index)
            case ast.BinOp(left, sign, right):
                return self._arithmetic(node, left, sign, right)
            case ast.Compare():
                return self._comparison(node)
            case ast.UnaryOp(ast.Not(), operand):
                return f"(not {self.condition(operand)})"
            case ast.IfExp():
                return self._choice(node)
            case ast.BoolOp(sign, parts):
                operand = self.typed if self.scope.type_of(node) in (INT, BOOL) else self.boxed
                return _unparsed(ast.BoolOp(sign, [ast.Name(operand(part)) for part in parts]))
            case ast.NamedExpr(target, value):
                value_text = self.text(value)
                self.bind(target, self.scope.type_of(value))
                return f"(v_{target.id} := {value_text})"
            case ast.ListComp(item, [loop]):
                return self._comprehension(item, loop)
            case ast.JoinedStr(parts):
                return f"''.join([{', '.join(map(self.text, parts))}])"
            case ast.FormattedValue(value, -1, None):
                return f"format({self.boxed(value)})"
            case ast.Starred(value):
                return f"*{self.text(value)}"
            case ast.Constant() | ast.Tuple() | ast.List() | ast.Dict() | ast.UnaryOp():
                return _unparsed(self._with_translated_parts(node))
        raise self.unsupported(node, f"this {type(node).__name__}")

    def typed(self, node: ast.expr) -> str:
        """Like `text`, with a checked conversion to the C type where the value is a Python object so far."""
        text, c_type = self.text(node), self.scope.type_of(node).c_type
        if c_type in ("wide", "bint"):
            return f"(<{c_type}>{text})"
        return text if c_type == "object" or self._has_c_type(node) else f"(<{c_type}?>{text})"

    def boxed(self, node: ast.expr) -> str:
        return f"(<object>{self.text(node)})"

    def condition(self, node: ast.expr) -> str:
        """Like `text`, for a value of which only the truth counts."""
        if isinstance(node, ast.BoolOp):
            return _unparsed(ast.BoolOp(node.op, [ast.Name(self.condition(part)) for part in node.values]))
        return f"({self.typed(node)} != 0)" if self.scope.type_of(node) == INT else self.text(node)

    def _with_translated_parts(self, node: ast.expr) -> ast.expr:
        result = copy.copy(node)
        for name, part in ast.iter_fields(node):
            if isinstance(part, ast.expr):
                setattr(result, name, ast.Name(self.text(part)))
            elif isinstance(part, list):
                setattr(result, name, [ast.Name(self.text(item)) for item in part])
        return result

    def _has_c_type(self, node: ast.expr) -> bool:
        match node:
            case ast.Name(name):
                return self.declared.get(name, OBJECT).c_type == self.scope.type_of(node).c_type
            case ast.Attribute(receiver, name):
                method = self.scope.method(receiver, name)
                return self.scope.type_of(receiver).is_hot and (method is None or method.is_hot)
        return isinstance(node, ast.List | ast.Dict | ast.ListComp)

    def _name(self, node: ast.expr, name: str) -> str:
        module = self.scope.module
        if name in self.scope.local_names:
            return f"v_{name}"
        if isinstance(cls := self.scope.resolve(node), Class) and cls.is_hot:
            return cls.c_name
        if name not in module.names and hasattr(builtins, name):
            return name
        if name.lstrip("_")[:1].isupper():
            number = self.needs.constants.setdefault((module.name, name), len(self.needs.constants))
            return f"constant_of({module.c_name}, {name!r}, &constant_caches[{number}])"
        return f"global_of({module.c_name}, {name!r})"

    def _attribute(self, receiver: ast.expr, name: str) -> str:
        cls, method = self.scope.type_of(receiver).cls, self.scope.method(receiver, name)
        if method is not None and method.is_hot and "property" in method.decorators:
            return f"{method.c_name}({self.text(receiver)})"
        if cls is not None and cls.is_hot and (owner := cls.owner_of(name)):
            self.needs.fields.add((owner, name))
            return f"{self.typed(receiver)}.f_{name}"
        return f"{self.boxed(receiver) if cls else self.text(receiver)}.{name}"

    def _item(self, node: ast.Subscript, container: ast.expr, index: ast.expr) -> str:
        kind = self.scope.type_of(container)
        if isinstance(index, ast.Slice):
            if kind == BUFFER and isinstance(node.ctx, ast.Load) and (bounds := self._bounds(index)):
                return f"buffer_slice({self.text(container)}, {bounds})"
            start, stop, step = map(self._bound, (index.lower, index.upper, index.step))
            return f"{self.typed(container)}[{start}:{stop}{':' if step else ''}{step}]"
        if isinstance(node.ctx, ast.Load) and self.scope.type_of(index) == INT:
            if isinstance(container, ast.Name) and container.id in self.pinned:
                return f"pinned_byte(&pin_{container.id}, {self.text(index)})"
            if kind in (BUFFER, ARRAY):
                return f"number_at({self.text(container)}, {self.text(index)})"
        if kind.name in ("list", "tuple", "sequence"):
            return f"{self.typed(container)}[{self.text(index)}]"
        return f"{self.typed(container)}[{self.boxed(index)}]"

    def _bound(self, node: ast.expr | None) -> str:
        if node is None:
            return ""
        return f"clamped({self.text(node)})" if self.scope.type_of(node) == INT else self.boxed(node)

    def _bounds(self, index: ast.Slice) -> str | None:
        """Return the start and the stop of a slice as arguments, if they are integers and there is no step."""
        if index.step or any(
            bound and self.scope.type_of(bound) != INT for bound in (index.lower, index.upper)
        ):
            return None
        return f"{self._bound(index.lower) or 0}, {self._bound(index.upper) or 'PY_SSIZE_T_MAX'}"

    def _instance_test(self, value: ast.expr, cls: ast.expr) -> str:
        """Translate `isinstance`. Python's own is slow to say no, because it then asks the object for its class."""
        match cls:
            case ast.BinOp(first, ast.BitOr(), second) | ast.Tuple([first, second]) if isinstance(
                value, ast.Name
            ):
                return f"({self._instance_test(value, first)} or {self._instance_test(value, second)})"
        definition = self.scope.resolve(cls)
        if isinstance(definition, Class) and not definition.is_hot and not definition.is_protocol:
            return f"has_class({self.text(value)}, {self.text(cls)})"
        return f"isinstance({self.text(value)}, {self.text(cls)})"

    def _arithmetic(self, node: ast.expr, left: ast.expr, sign: ast.operator, right: ast.expr) -> str:
        if isinstance(sign, ast.Add) and BUFFER in (self.scope.type_of(left), self.scope.type_of(right)):
            return f"concatenate({self.text(left)}, {self.text(right)})"
        if self.scope.type_of(node) != INT:
            return _unparsed(ast.BinOp(ast.Name(self.boxed(left)), sign, ast.Name(self.boxed(right))))
        first, second = self.typed(left), self.typed(right)
        if function := _CHECKED_OPERATIONS.get(type(sign)):
            return f"{function}({first}, {second})"
        return _unparsed(ast.BinOp(ast.Name(first), sign, ast.Name(second)))

    def _comparison(self, node: ast.Compare) -> str:
        operands = [node.left, *node.comparators]
        is_ordering = all(isinstance(sign, _ORDERINGS) for sign in node.ops)
        is_numeric = is_ordering and all(self.scope.type_of(operand) == INT for operand in operands)
        left, *others = map(ast.Name, map(self.typed if is_numeric else self.text, operands))
        return _unparsed(ast.Compare(left, node.ops, list(others)))

    def _choice(self, node: ast.IfExp) -> str:
        test = self.condition(node.test)
        operand = self.typed if self.scope.type_of(node) in (INT, BOOL) else self.boxed
        second = operand(node.orelse)
        types_before = dict(self.scope.types)
        self.narrow(node.test)
        first = operand(node.body)
        self.scope.types |= types_before
        return f"({first} if {test} else {second})"

    def _comprehension(self, item: ast.expr, loop: ast.comprehension) -> str:
        """Translate a list comprehension. Its variables are its own, and are Python objects."""
        items, item_type = self.typed(loop.iter), self.scope.type_of(loop.iter).item
        outer_types, outer_declared = dict(self.scope.types), self.declared
        self.declared = {}
        self.bind(loop.target, item_type)
        self.declared = outer_declared | dict.fromkeys(assigned_names(loop.target), OBJECT)
        filters = "".join(f" if {self.condition(test)}" for test in loop.ifs)
        text = f"[{self.text(item)} for {self.text(loop.target)} in {items}{filters}]"
        self.scope.types, self.declared = outer_types, outer_declared
        return text

    def _call(self, call: ast.Call) -> str:
        is_starred = any(isinstance(argument, ast.Starred) for argument in call.args)
        if not is_starred and (text := self._direct_call(call) or self._built_in_call(call)):
            return text
        arguments = [
            *(self.boxed(part) if self.scope.type_of(part) == INT else self.text(part) for part in call.args),
            *(f"{named.arg}={self.text(named.value)}" for named in call.keywords),
        ]
        match call.func:
            case ast.Attribute(receiver, name) if self.scope.type_of(receiver).name in ("list", "dict"):
                callee = f"{self.typed(receiver)}.{name}"
            case _:
                callee = self.text(call.func)
        return f"{callee}({', '.join(arguments)})"

    def _direct_call(self, call: ast.Call) -> str | None:
        """Translate the call of a hot function, method or class."""
        match self.scope.resolve(call.func), call.func:
            case Function(is_hot=True) as function, _:
                return f"{function.c_name}({self._arguments(call, function, [])})"
            case Class() as cls, _ if cls in self.needs.constructors:
                self.needs.constructed[cls] = None
                return f"new_{cls.c_name}({self._arguments(call, self.needs.constructors[cls], [None])})"
            case _, ast.Attribute(receiver, name) if self.scope.type_of(receiver).is_hot:
                method = self.scope.method(receiver, name)
                if method is not None and method.decorators == {"hot"}:
                    return f"{method.c_name}({self._arguments(call, method, [self.text(receiver)])})"
        return None

    def _arguments(self, call: ast.Call, callee: Function, receivers: list[str | None]) -> str:
        """Return the arguments in the order of the parameters. A receiver of None is left out."""
        texts = [*receivers, *map(self.text, call.args)]
        named = {argument.arg: self.text(argument.value) for argument in call.keywords}
        in_order = [parameter.arg for parameter in callee.parameters if parameter.arg in named]
        if list(named) != in_order and any(_may_change_state(argument.value) for argument in call.keywords):
            raise self.unsupported(
                call, "calls in keyword arguments that are not in the order of the parameters"
            )
        at_definition = Expressions(Scope(callee.module), self.needs)
        texts += [
            named.get(parameter.arg) or at_definition.text(callee.defaults[parameter.arg])
            for parameter in callee.parameters[len(texts) :]
        ]
        return ", ".join(filter(None, texts))

    def _built_in_call(self, call: ast.Call) -> str | None:
        if call.keywords:
            return None
        match self.scope.struct_member(call.func):
            case layout, method if method in layouts.METHODS:
                self.needs.struct_methods[layout, method] = None
                position = ["0"] if method == "unpack_from" and len(call.args) == 1 else []
                return f"{layout.c_name(method)}({', '.join([*map(self.text, call.args), *position])})"
        type_of = self.scope.type_of
        match call.func, call.args:
            case ast.Name("cast"), [_, value]:
                return self.text(value)
            case function, [value] if self.scope.is_global(function) and self.scope.module.is_new_type(
                function
            ):
                return self.text(value)
            case ast.Name("min" | "max" as name), [first, second] if type_of(call) == INT:
                return f"{name}imum({self.text(first)}, {self.text(second)})"
            case ast.Name("isinstance"), [value, cls]:
                return self._instance_test(value, cls)
            case ast.Name("bytes"), [ast.Subscript(data, ast.Slice() as index)] if type_of(
                data
            ) == BUFFER and (bounds := self._bounds(index)):
                return f"copied_slice({self.text(data)}, {bounds})"
            case ast.Attribute(numbers, "append"), [number] if (type_of(numbers), type_of(number)) == (
                ARRAY,
                INT,
            ):
                return f"append_number({self.text(numbers)}, {self.text(number)})"
            case ast.Attribute(items, "clear"), [] if type_of(items).name == "list":
                return f"clear_list({self.text(items)})"
            case ast.Name("len"), [value]:
                method = self.scope.method(value, "__len__")
                return f"{method.c_name if method and method.is_hot else 'len'}({self.text(value)})"
            case ast.Name("bool"), [value]:
                return f"(True if {self.condition(value)} else False)"
            case ast.Name("range"), bounds:
                return f"range({', '.join(map(self.text if len(bounds) == 3 else self.typed, bounds))})"
            case ast.Attribute(ast.Name("object"), "__new__"), [cls]:
                return f"blank_instance({self.text(cls)})"
            case ast.Attribute(ast.Name(), "__new__"), [cls] if type_of(call).is_hot:
                return f"{self.text(cls)}.__new__({self.text(cls)})"
            case ast.Name("bytes"), [data] if type_of(data) == BUFFER:
                return f"copied_buffer({self.text(data)})"
            case ast.Attribute(data, "startswith"), [word, position] if type_of(position) == INT:
                return f"starts_with({self.text(data)}, {self.text(word)}, {self.text(position)})"
            case ast.Attribute(number, "bit_length"), [] if type_of(number) == INT:
                return f"bit_length({self.text(number)})"
        return None


def _may_change_state(node: ast.expr) -> bool:
    return any(
        isinstance(part, ast.NamedExpr) or (isinstance(part, ast.Call) and ast.unparse(part.func) != "len")
        for part in ast.walk(node)
    )


def _unparsed(node: ast.expr) -> str:
    return f"({ast.unparse(node)})"
