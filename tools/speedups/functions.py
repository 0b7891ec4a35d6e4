"""Translates a hot function into a C function in Cython, statement by statement."""

import ast
import copy

from tools.speedups.expressions import Expressions, Needs
from tools.speedups.inference import BUFFER, INT, NONE, Scope, Type, annotated, assigned_names, result_type
from tools.speedups.sources import Function

Line = tuple[str, int]
"""A line of Cython, and the number of the Python line that it comes from."""


def parameter_list(function: Function, skipped: int = 0) -> str:
    types = list(Scope(function.module, function).types.items())
    return ", ".join(f"{kind.c_type} v_{name}" for name, kind in types[skipped:])


def _indented(lines: list[Line]) -> list[Line]:
    return [(f"    {text}", number) for text, number in lines]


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
        self._widen(statements)
        return lines

    def _widen(self, statements: list[ast.stmt]) -> None:
        """Give the variables that these statements assign their declared types again."""
        declared = self._expressions.declared
        for statement in statements:
            self._scope.types |= {
                name: declared[name] for name in assigned_names(statement) & declared.keys()
            }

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
                self._widen([node])
                lines = self._clause(f"while {expressions.condition(test)}", node, body)
            case ast.For(target, items, body, otherwise):
                items_text, item_type = expressions.typed(items), self._scope.type_of(items).item
                self._widen([node])
                expressions.bind(target, item_type)
                lines = self._clause(f"for {self._target(target)} in {items_text}", node, body)
            case ast.Try(body, handlers, otherwise, []):
                lines = self._clause("try", node, body)
                for handler in handlers:
                    assert handler.type is not None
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
                return expressions.text(value)
            case ast.Break() | ast.Continue() | ast.Raise(None):
                return ast.unparse(node)
            case ast.Raise(ast.expr() as error, cause):
                return f"raise {expressions.text(error)}" + (
                    f" from {expressions.text(cause)}" if cause else ""
                )
            case ast.Return(value):
                text = expressions.text(value) if value else "None"
                if result_type(self._function) != NONE:
                    return f"return {text}"
                return f"{text}; return 0" if value else "return 0"
            case ast.Assert(test, message):
                text = f"assert {expressions.condition(test)}" + (
                    f", {expressions.text(message)}" if message else ""
                )
                expressions.narrow(test)
                return text
            case ast.Delete(targets):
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
        value_text = expressions.text(value)
        for target in targets:
            expressions.bind(target, kind)
        return " = ".join([*map(self._target, targets), value_text])

    def _update(self, node: ast.AugAssign) -> str:
        current = copy.copy(node.target)
        current.ctx = ast.Load()
        result = ast.BinOp(current, node.op, node.value)
        # The target is evaluated twice, so it must have no call.
        has_call = any(isinstance(part, ast.Call) for part in ast.walk(current))
        if self._scope.type_of(current) == INT and not has_call:
            return self._assignment([node.target], result, INT)
        if (
            isinstance(current, ast.Name)
            and self._scope.type_of(current) == BUFFER
            and isinstance(node.op, ast.Add)
        ):
            name = self._expressions.text(current)
            return f"{name} = extend_buffer({name}, {self._expressions.text(node.value)})"
        target, value = ast.Name(self._target(node.target)), ast.Name(self._expressions.boxed(node.value))
        return ast.unparse(ast.AugAssign(target, node.op, value))

    def _target(self, node: ast.expr) -> str:
        match node:
            case ast.Tuple(parts):
                return f"({', '.join(map(self._target, parts))},)"
            case ast.Attribute(receiver, name) if not self._scope.type_of(receiver).is_hot:
                return f"{self._expressions.text(receiver)}.{name}"
        return self._expressions.text(node)
