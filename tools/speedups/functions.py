"""Translates a hot function into a C function in Cython, statement by statement."""

import ast
import copy

from tools.speedups.expressions import Expressions, Needs
from tools.speedups.inference import (
    BOOL,
    BUFFER,
    INT,
    NONE,
    Scope,
    Type,
    annotated,
    assigned_names,
    result_type,
)
from tools.speedups.order import Effect, effect_of, operands_of, overtaken
from tools.speedups.sources import Function, is_constant_name
from tools.speedups.unassigned import unassigned_reads

Line = tuple[str, int]
"""A line of Cython, and the number of the Python line that it comes from."""


def parameter_list(function: Function, skipped: int = 0) -> str:
    types = list(Scope(function.module, function).types.items())
    return ", ".join(f"{kind.c_type} v_{name}" for name, kind in types[skipped:])


def _indented(lines: list[Line]) -> list[Line]:
    return [(f"    {text}", number) for text, number in lines]


def _is_constant(scope: Scope, node: ast.expr) -> bool:
    """Return whether an expression gives the same object each time. A default is evaluated by each caller."""
    if isinstance(node, ast.Name | ast.Attribute):
        return is_constant_name(ast.unparse(node)) and ast.unparse(node) not in scope.module.changing_names
    if isinstance(node, ast.Tuple | ast.UnaryOp):
        return all(_is_constant(scope, part) for part in operands_of(node))
    return isinstance(node, ast.Constant) or scope.module.integer(node) is not None


class FunctionTranslator:
    """The translator of one function."""

    def __init__(self, function: Function, needs: Needs) -> None:
        self._function = function
        self._scope = Scope(function.module, function)
        self._expressions = Expressions(self._scope, needs)

    def lines(self) -> list[Line]:
        function, expressions = self._function, self._expressions
        node, parameters = function.node, set(self._scope.types)
        if node.args.vararg or node.args.kwarg or function.decorators - {"hot", "property"}:
            raise expressions.unsupported(node, "variable arguments or further decorators")
        expressions.pinned = self._scanned_buffers()
        body = self._block(node.body)
        for variable in unassigned_reads(function):
            raise expressions.unsupported(
                variable, f"a read of `{variable.id}`, which may not have been assigned"
            )
        for default in function.defaults.values() if function.is_hot else ():
            if not _is_constant(self._scope, default):
                raise expressions.unsupported(default, "a default that is not a constant")
        declarations = [
            f"cdef {kind.c_type} v_{name}"
            for name, kind in expressions.declared.items()
            if name not in parameters
        ]
        for name in sorted(expressions.pinned):
            declarations.append(f"cdef Py_buffer pin_{name}")
            opening = [(f"pin(v_{name}, &pin_{name})", node.lineno), ("try:", node.lineno)]
            body = [*opening, *_indented(body), (f"finally: unpin(&pin_{name})", node.lineno)]
        return [
            (self._signature(), node.lineno),
            *_indented([(text, node.lineno) for text in declarations] + body),
        ]

    def _signature(self) -> str:
        result = result_type(self._function)
        head = f"{self._function.c_name}({parameter_list(self._function)})"
        if result == NONE:
            return f"cdef int {head} except -1:"
        if result.is_int_tuple:
            return f"cdef ({'wide, ' * len(result.arguments)}) {head}:"
        return f"cdef {result.c_type} {head}:"

    def _scanned_buffers(self) -> set[str]:
        """Return the parameters that are buffers, and of which a loop reads many single bytes."""
        node = self._function.node
        reads = [
            part.value.id
            for loop in ast.walk(node)
            if isinstance(loop, ast.For | ast.While)
            for part in ast.walk(loop)
            if isinstance(part, ast.Subscript) and isinstance(part.value, ast.Name)
        ]
        buffers = {
            name for name, kind in self._scope.types.items() if kind == BUFFER and reads.count(name) > 4
        }
        return buffers - assigned_names(node)

    def _block(self, statements: list[ast.stmt], condition: ast.expr | None = None) -> list[Line]:
        """Translate statements that run if a condition holds. What they narrow is forgotten at their end."""
        expressions, scope = self._expressions, self._scope
        types_before = dict(scope.types)
        if condition is not None:
            expressions.narrow(condition)
        lines = [line for statement in statements for line in self._statement(statement)]
        scope.types = expressions.declared | types_before
        for statement in statements:
            expressions.widen(statement)
        return lines

    def _clause(
        self, head: str, node: ast.stmt, body: list[ast.stmt], test: ast.expr | None = None
    ) -> list[Line]:
        return [(f"{head}:", node.lineno), *_indented(self._block(body, test))] if body else []

    def _statement(self, node: ast.stmt) -> list[Line]:
        expressions = self._expressions
        match node:
            case ast.If(test, body, otherwise):
                lines = self._clause(f"if {expressions.condition(test)}", node, body, test)
            case ast.While(test, body, otherwise):
                expressions.widen(node)
                lines = self._clause(f"while {expressions.condition(test)}", node, body)
            case ast.For(target, items, body, otherwise):
                items_text, item_type = expressions.typed(items), self._scope.type_of(items).item
                expressions.widen(node)
                expressions.bind(target, item_type)
                lines = self._clause(f"for {self._target(target)} in {items_text}", node, body)
            case ast.Try(body, handlers, otherwise, []):
                lines = self._clause("try", node, body)
                for handler in handlers:
                    if handler.type is None:
                        raise expressions.unsupported(handler, "a bare `except`")
                    name = f" as v_{handler.name}" if handler.name else ""
                    lines += self._clause(
                        f"except {expressions.text(handler.type)}{name}", node, handler.body
                    )
            case _:
                return [(self._simple_statement(node), node.lineno)]
        return lines + self._clause("else", node, otherwise)

    def _simple_statement(self, node: ast.stmt) -> str:
        expressions = self._expressions
        match node:
            case ast.Expr(ast.Constant()) | ast.Pass():
                return "pass"
            case ast.Expr(value):
                return expressions.discarded(value)
            case ast.Break() | ast.Continue() | ast.Raise(None):
                return ast.unparse(node)
            case ast.Raise(ast.expr() as error, cause):
                expressions.keep_order([error, cause] if cause else [])
                return f"raise {expressions.text(error)}" + (
                    f" from {expressions.text(cause)}" if cause else ""
                )
            case ast.Return(value) if result_type(self._function) == NONE:
                return f"{expressions.discarded(value)}; return 0" if value else "return 0"
            case ast.Return(value):
                return f"return {expressions.text(value) if value else 'None'}"
            case ast.Assert(test, message):
                text = f"assert {expressions.condition(test)}" + (
                    f", {expressions.text(message)}" if message else ""
                )
                expressions.narrow(test)
                return text
            case ast.Delete(targets) if all(
                isinstance(target, ast.Subscript | ast.Attribute) for target in targets
            ):
                return f"del {', '.join(map(expressions.text, targets))}"
            case ast.AnnAssign(target, annotation, value):
                kind = annotated(self._scope.module, annotation)
                expressions.bind(target, kind)
                return "pass" if value is None else self._assignment([target], value, kind)
            case ast.Assign(targets, value):
                return self._assignment(targets, value, self._scope.type_of(value))
            case ast.AugAssign():
                return self._update(node)
        raise expressions.unsupported(node, f"this {type(node).__name__}")

    def _assignment(self, targets: list[ast.expr], value: ast.expr, kind: Type) -> str:
        expressions = self._expressions
        for target in targets:
            expressions.keep_order([] if isinstance(target, ast.Tuple) else [value, *operands_of(target)])
        value_text = expressions.text(value)
        is_starred = any(isinstance(part, ast.Starred) for part in operands_of(value))
        if any(isinstance(target, ast.Tuple) for target in targets) and (kind.name == "list" or is_starred):
            value_text = f"held({value_text})"  # Cython fails when it tries to take a slice or a `*` apart
        for target in targets:
            expressions.bind(target, kind)
        return " = ".join([*map(self._target, targets), value_text])

    def _update(self, node: ast.AugAssign) -> str:
        """Translate `+=` and the like. The target is evaluated twice, so variables take the parts that may change."""
        scope, target = self._scope, copy.copy(node.target)
        before: list[str] = []
        after: list[str] = []

        def in_variable(part: ast.expr) -> ast.Name:
            name = f"0part{len(scope.local_names)}"  # no Python variable has such a name
            scope.local_names.add(name)
            before.append(self._assignment([ast.Name(name, ast.Store())], part, scope.type_of(part)))
            if scope.type_of(part) not in (INT, BOOL):
                after.append(f"v_{name} = None")
            return ast.Name(name, ast.Load())

        if self._may_move(target, node.value):
            assert isinstance(target, ast.Attribute | ast.Subscript)
            target.value = in_variable(target.value)
            if isinstance(target, ast.Subscript):
                target.slice = in_variable(target.slice)
        current = copy.copy(target)
        current.ctx = ast.Load()
        if scope.type_of(current) == INT:
            update = self._assignment([target], ast.BinOp(current, node.op, node.value), INT)
        elif overtaken(scope, [current, node.value]):
            variable = in_variable(current)
            before.append(self._update_of_object(variable, node.op, node.value))
            update = self._assignment([target], variable, scope.type_of(current))
        else:
            update = self._update_of_object(target, node.op, node.value)
        return "; ".join([*before, update, *after])

    def _may_move(self, target: ast.expr, value: ast.expr) -> bool:
        """Return whether evaluating a target again, after the value, may have an effect or find another place."""
        parts = operands_of(target)
        if all(isinstance(part, ast.Name | ast.Constant) for part in parts):
            return any(isinstance(part, ast.Name) and part.id in assigned_names(value) for part in parts)
        return any(effect_of(self._scope, part) == Effect.CHANGES_STATE for part in (*parts, value))

    def _update_of_object(self, target: ast.expr, sign: ast.operator, value: ast.expr) -> str:
        expressions = self._expressions
        if (
            isinstance(target, ast.Name)
            and self._scope.type_of(target) == BUFFER
            and isinstance(sign, ast.Add)
        ):
            return f"v_{target.id} = extend_buffer(v_{target.id}, {expressions.text(value)})"
        return ast.unparse(
            ast.AugAssign(ast.Name(self._target(target)), sign, ast.Name(expressions.boxed(value)))
        )

    def _target(self, node: ast.expr) -> str:
        match node:
            case ast.Tuple(parts):
                return f"({', '.join(map(self._target, parts))},)"
            case ast.Attribute(receiver, name) if not self._scope.type_of(receiver).is_hot:
                return f"{self._expressions.text(receiver)}.{name}"
        return self._expressions.text(node)
