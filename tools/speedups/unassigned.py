"""Finds the reads of variables that may have no value yet. A C variable cannot raise UnboundLocalError."""

import ast

from tools.speedups.inference import assigned_names
from tools.speedups.order import operands_of
from tools.speedups.sources import Function

Names = frozenset[str]


def unassigned_reads(function: Function) -> list[ast.Name]:
    parameters = {parameter.arg for parameter in function.parameters}
    search = _Search()
    search.block(function.node.body, assigned_names(function.node) - parameters)
    return search.reads


class _Search:
    """Follows all paths through a function. Each method takes the variables that may be unassigned before a piece of
    code, and returns those that may be unassigned after it. At a place that no path reaches, there are none."""

    def __init__(self) -> None:
        self.reads: list[ast.Name] = []
        self._at_breaks: list[Names] = []
        """One item for each enclosing loop."""

    def block(self, statements: list[ast.stmt], missing: Names) -> Names:
        for statement in statements:
            missing = self._statement(statement, missing)
        return missing

    def _statement(self, node: ast.stmt, missing: Names) -> Names:
        match node:
            case ast.If(test, body, otherwise):
                if_true, if_false = self._branches(test, missing)
                return self.block(body, if_true) | self.block(otherwise, if_false)
            case ast.While(test):
                return self._loop(node, *self._branches(test, missing))
            case ast.For(target, items):
                missing = self._values([items], missing)
                return self._loop(node, self._values([target], missing), missing)
            case ast.Try(body, handlers, otherwise):
                after = self.block(otherwise, self.block(body, missing))
                for handler in handlers:
                    name = {handler.name} if handler.name else set()
                    after |= self.block(handler.body, missing - name) | name
                return after
            case ast.Assert(test, message):
                self._values([message], self._branches(test, missing)[1])
                return missing  # `python -O` skips the assignments in the test
            case ast.Assign(targets, value):
                return self._values([value, *targets], missing)
            case ast.AnnAssign(target, _, value):
                return self._values([value, target], missing) if value else missing
            case ast.AugAssign(ast.Name(name) as target) if name in missing:
                self.reads.append(target)
            case ast.Break():
                self._at_breaks[-1] |= missing
        parts = [part for part in ast.iter_child_nodes(node) if isinstance(part, ast.expr)]
        missing = self._values([*parts], missing)
        return frozenset() if isinstance(node, ast.Return | ast.Raise | ast.Break | ast.Continue) else missing

    def _loop(self, node: ast.For | ast.While, in_body: Names, at_end: Names) -> Names:
        self._at_breaks.append(frozenset())
        self.block(node.body, in_body)
        return self._at_breaks.pop() | self.block(node.orelse, at_end)

    def _values(self, nodes: list[ast.expr | None], missing: Names) -> Names:
        for node in filter(None, nodes):
            missing = frozenset.union(*self._branches(node, missing))
        return missing

    def _branches(self, node: ast.expr, missing: Names) -> tuple[Names, Names]:
        """Return the variables that may be unassigned after an expression if it is true, and if it is false."""
        match node:
            case ast.Constant(True):
                return missing, frozenset()
            case ast.UnaryOp(ast.Not(), operand):
                return self._branches(operand, missing)[::-1]
            case ast.BoolOp(sign, parts):
                is_and = isinstance(sign, ast.And)
                at_early_ends: Names = frozenset()
                for part in parts:
                    if_true, if_false = self._branches(part, missing)
                    missing, at_early_end = (if_true, if_false) if is_and else (if_false, if_true)
                    at_early_ends |= at_early_end
                return (missing, at_early_ends) if is_and else (at_early_ends, missing)
            case ast.IfExp(test, first, second):
                if_true, if_false = self._branches(test, missing)
                missing = self._values([first], if_true) | self._values([second], if_false)
            case ast.Compare(left, _, [second, *others]):
                missing = self._values([left, second], missing)
                return self._values([*others], missing), missing
            case ast.ListComp(item, [loop]):
                missing = self._values([loop.iter], missing)
                self._values([loop.target, *loop.ifs, item], missing)
            case ast.NamedExpr(target, value):
                missing = self._values([value, target], missing)
            case ast.Name(name, ast.Store()):
                missing -= {name}
            case ast.Name(name) if name in missing:
                self.reads.append(node)
            case _:
                missing = self._values([*operands_of(node)], missing)
        return missing, missing
