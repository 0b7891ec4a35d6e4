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
from tools.speedups.order import Effect, effect_of, operands_of, order_matters, overtaken
from tools.speedups.sources import Class, Function, UnsupportedSource, is_constant_name

_CHECKED_OPERATIONS = {ast.Mult: "multiply", ast.LShift: "shift_left", ast.RShift: "shift_right"}
_ORDERINGS = (ast.Eq, ast.NotEq, ast.Lt, ast.LtE, ast.Gt, ast.GtE)
_WIDE_BITS = 96
"""The limit of an integer's size, as in `integers.h`."""
_KNOWN_FUNCTIONS = {"bool", "bytes", "isinstance", "len", "list", "max", "memoryview", "min", "sorted"}
_KNOWN_FUNCTIONS |= {"enumerate", "range", "reversed"}
"""The built-in functions that the translation recognises by their names."""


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
        """The operands whose value must be copied, because a later operand may change it (`order.py`)."""
        self._intermediate: set[ast.expr] = set()
        """The integers that are not stored anywhere. They may exceed the limit, since one expression adds few bits."""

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
                    self.widen(part)
                    self.narrow(part)

    def widen(self, node: ast.AST) -> None:
        """Give the variables that a piece of code assigns their declared types again."""
        self.scope.types |= {
            name: self.declared[name] for name in assigned_names(node) & self.declared.keys()
        }

    def text(self, node: ast.expr) -> str:
        is_stepwise = isinstance(node, ast.BoolOp | ast.IfExp | ast.NamedExpr | ast.JoinedStr)
        is_target = isinstance(node, ast.Tuple) and isinstance(node.ctx, ast.Store)
        if not (is_stepwise or is_target):  # Cython finishes each part of those before it begins the next
            self.keep_order(operands_of(node))
        text = self._plain_text(node)
        if node not in self._read_early:
            return text
        # Cython keeps the result of `or`, and that of a call, in a temporary variable.
        kind = self.scope.type_of(node)
        if kind in (INT, BOOL):
            return f"(<{kind.c_type}>{text} or <{kind.c_type}>0)"
        return f"(<{kind.c_type}>held({text}))" if self._has_c_type(node) else f"held({text})"

    def keep_order(self, operands: list[ast.expr]) -> None:
        """Note that Python evaluates some expressions in this order. They must not have been translated yet."""
        self._read_early.update(overtaken(self.scope, operands))

    def discarded(self, node: ast.expr) -> str:
        """Like `text`, for an expression whose value is not used."""
        if not isinstance(node, ast.Call):
            return self.text(node)
        self.keep_order(operands_of(node))
        return self._call(node)

    def _plain_text(self, node: ast.expr) -> str:
        if (number := self.scope.integer(node)) is not None:
            if number.bit_length() > _WIDE_BITS:
                raise self.unsupported(node, f"a constant of more than {_WIDE_BITS} bits")
            return literal(number)
        match node:
            case ast.Name(name):
                return self._name(node, name)
            case ast.Attribute(receiver, name):
                return self._attribute(receiver, name)
            case ast.Call() if self.scope.type_of(node) == NONE:
                return f"(None if {self._call(node)} else None)"  # the C function returns 0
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
            case ast.Dict(keys) if None in keys:
                raise self.unsupported(node, "`**`")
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

    def opaque(self, node: ast.expr) -> str:
        """Like `text`, but Cython does not get a written-out list or tuple, which it would take apart."""
        return f"held({self.text(node)})" if isinstance(node, ast.List | ast.Tuple) else self.text(node)

    def condition(self, node: ast.expr) -> str:
        """Like `text`, for a value of which only the truth counts."""
        if isinstance(node, ast.BoolOp):
            return _unparsed(ast.BoolOp(node.op, [ast.Name(self.condition(part)) for part in node.values]))
        kind = self.scope.type_of(node)
        if kind.is_int_tuple:  # Cython takes every C tuple for false, and does not even evaluate it
            return f"held({self.text(node)})"
        return f"({self.typed(node)} != 0)" if kind == INT else self.opaque(node)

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
        if is_constant_name(name) and name not in module.changing_names:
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
            if kind.name in ("list", "buffer") and self._has_integer_bounds(index):
                return f"{self.typed(container)}[{self._bound(index.lower)}:{self._bound(index.upper)}]"
            # Cython would convert the bounds to C integers, so that large ones failed or changed.
            bounds = ", ".join(
                self.boxed(part) if part else "None" for part in (index.lower, index.upper, index.step)
            )
            return f"{self.boxed(container)}[held(slice({bounds}))]"
        if isinstance(container, ast.Tuple | ast.List):
            return f"{self.opaque(container)}[{self.boxed(index)}]"
        if isinstance(node.ctx, ast.Load) and self.scope.type_of(index) == INT:
            self._intermediate.add(index)
            if isinstance(container, ast.Name) and container.id in self.pinned:
                return f"pinned_item(v_{container.id}, &pin_{container.id}, {self.text(index)})"
            if kind in (BUFFER, ARRAY):
                return f"number_at({self.text(container)}, {self.text(index)})"
        if kind.name in ("list", "tuple", "sequence"):
            return f"{self.typed(container)}[{self.text(index)}]"
        return f"{self.typed(container)}[{self.boxed(index)}]"

    def _bound(self, node: ast.expr | None) -> str:
        if node is None:
            return ""
        self._intermediate.add(node)
        return f"clamped({self.text(node)})"

    def _has_integer_bounds(self, index: ast.Slice) -> bool:
        """Return whether a slice has no step, and each of its bounds is absent or an integer."""
        return not index.step and all(self.scope.type_of(bound) == INT for bound in operands_of(index))

    def _bounds(self, index: ast.Slice) -> str | None:
        """Return the start and the stop of a slice as arguments, if they are integers and there is no step."""
        if not self._has_integer_bounds(index):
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
        if isinstance(sign, ast.FloorDiv | ast.Mod) and self.scope.integer(right) == 0:
            # Cython does not test such a divisor, so the process would crash instead of raising.
            raise self.unsupported(right, "a division by the constant 0")
        if type(sign) not in _CHECKED_OPERATIONS:
            self._intermediate |= {left, right}
        first, second = self.typed(left), self.typed(right)
        if function := _CHECKED_OPERATIONS.get(type(sign)):
            return f"{function}({first}, {second})"
        text = _unparsed(ast.BinOp(ast.Name(first), sign, ast.Name(second)))
        return f"limited{text}" if node not in self._intermediate and self._may_double(node) else text

    def _may_double(self, node: ast.expr) -> bool:
        """Return whether an integer may be twice as large as all that it is computed from, as even `(n + 1) | n` is."""
        if not isinstance(node, ast.BinOp) or type(node.op) in _CHECKED_OPERATIONS:
            return False
        if (
            isinstance(node.op, ast.FloorDiv | ast.Mod)
            or self._is_small(node.left)
            or self._is_small(node.right)
        ):
            return self._may_double(node.left) or self._may_double(node.right)
        return True

    def _is_small(self, node: ast.expr) -> bool:
        """Return whether an integer is known to have at most 64 bits."""
        if (number := self.scope.integer(node)) is not None:
            return number.bit_length() <= 64
        match node:
            case ast.Call(ast.Name("len")):
                return True
            case ast.Subscript(container):
                return self.scope.type_of(container) in (BUFFER, ARRAY)
        return self.scope.type_of(node) == BOOL

    def _comparison(self, node: ast.Compare) -> str:
        operands = [node.left, *node.comparators]
        kinds = [self.scope.type_of(operand) for operand in operands]
        if (
            any(isinstance(sign, ast.Is | ast.IsNot) for sign in node.ops)
            and INT in kinds
            and NONE not in kinds
        ):
            raise self.unsupported(node, "a number that is compared with `is`")
        if all(isinstance(sign, _ORDERINGS) for sign in node.ops) and set(kinds) == {INT}:
            self._intermediate.update(operands)
            texts = list(map(self.typed, operands))
        elif self._is_choice_of_numbers(node):
            texts = list(map(self.text, operands))
        else:
            # Cython would compare a C integer with a float or a character as C does.
            has_literal = any(
                isinstance(part, ast.Constant) and type(part.value) in (float, str, bytes)
                for part in ast.walk(node)
            )
            texts = [
                self.boxed(operand) if kind in (INT, BOOL) and has_literal else self.opaque(operand)
                for operand, kind in zip(operands, kinds, strict=True)
            ]
        left, *others = map(ast.Name, texts)
        return _unparsed(ast.Compare(left, node.ops, list(others)))

    def _is_choice_of_numbers(self, node: ast.Compare) -> bool:
        """Return whether `number in (first, second)` may become comparisons, which stop at the first match."""
        match node:
            case ast.Compare(left, [ast.In() | ast.NotIn()], [ast.Tuple(choices) as display]):
                return (
                    all(self.scope.type_of(operand) == INT for operand in (left, *choices))
                    and effect_of(self.scope, display) == Effect.NOTHING
                    and not order_matters(self.scope, [left, *choices])
                )
        return False

    def _choice(self, node: ast.IfExp) -> str:
        test = self.condition(node.test)
        operand = self.typed if self.scope.type_of(node) in (INT, BOOL) else self.boxed
        second = operand(node.orelse)
        types_before = dict(self.scope.types)
        self.narrow(node.test)
        first = operand(node.body)
        self.scope.types |= types_before
        self.widen(node)
        return f"({first} if {test} else {second})"

    def _comprehension(self, item: ast.expr, loop: ast.comprehension) -> str:
        """Translate a list comprehension. Its variables are its own, and are Python objects."""
        if any(map(assigned_names, [item, *loop.ifs])):
            raise self.unsupported(item, "`:=` or another comprehension in a comprehension")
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
        self._check_call(call)
        is_starred = any(isinstance(argument, ast.Starred) for argument in call.args)
        if not is_starred and (text := self._direct_call(call) or self._built_in_call(call)):
            return text
        arguments = [
            *(self.boxed(part) if self.scope.type_of(part) == INT else self.text(part) for part in call.args),
            *(f"{named.arg}={self.text(named.value)}" for named in call.keywords),
        ]
        match call.func:
            case ast.Attribute(receiver, "extend") if len(call.args) == 1 and not is_starred:
                callee, arguments = f"{self.typed(receiver)}.extend", [f"held({arguments[0]})"]
            case ast.Attribute(
                receiver, "insert"
            ):  # Cython would convert the index before it evaluates the item
                callee = f"{self.boxed(receiver)}.insert"
            case ast.Attribute(receiver, name) if self.scope.type_of(receiver).name in ("list", "dict"):
                callee = f"{self.typed(receiver)}.{name}"
            case ast.Name(name) if hasattr(builtins, name) and order_matters(
                self.scope, operands_of(call)[1:]
            ):
                callee = f"held({self.text(call.func)})"  # Cython then does not know the function
            case _:
                callee = self.text(call.func)
        return f"{callee}({', '.join(arguments)})"

    def _check_call(self, call: ast.Call) -> None:
        if any(named.arg is None for named in call.keywords):
            raise self.unsupported(call, "`**`")
        match call.func:
            case ast.Name(name) if name in _KNOWN_FUNCTIONS:
                if name in self.scope.local_names or name in self.scope.module.names:
                    raise self.unsupported(call, f"another function with the name of the built-in `{name}`")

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
        if list(named) != in_order and order_matters(
            self.scope, [argument.value for argument in call.keywords]
        ):
            raise self.unsupported(
                call, "keyword arguments with effects that are not in the order of the parameters"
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
            case function, [*_, value] if self.scope.is_conversion(function):
                return self.text(value)
            case ast.Name("min" | "max" as name), [first, second] if type_of(call) == INT:
                return f"{name}imum({self.text(first)}, {self.text(second)})"
            case ast.Name("isinstance"), [value, cls]:
                return self._instance_test(value, cls)
            case ast.Name("bytes"), [ast.Subscript(data, ast.Slice() as index) as part] if type_of(
                data
            ) == BUFFER and self._has_integer_bounds(index):
                self.keep_order(operands_of(part))
                return f"copied_slice({self.text(data)}, {self._bounds(index)})"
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
                if order_matters(self.scope, bounds) or any(type_of(bound) != INT for bound in bounds):
                    return f"held(range)({', '.join(map(self.boxed, bounds))})"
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


def _unparsed(node: ast.expr) -> str:
    return f"({ast.unparse(node)})"
