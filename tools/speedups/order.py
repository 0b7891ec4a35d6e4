"""Finds the places where Cython would evaluate the operands of an expression in another order than Python does.

Cython reads a variable or a C field only when it needs the value, which is after it has evaluated all other operands.
It also rewrites some operations, such as `min` and `in`, without regard to the order. Neither can be noticed unless an
operand has an effect, so most hot code keeps the cheaper translation.
"""

import ast
from enum import IntEnum

from tools.speedups.inference import ARRAY, BOOL, BUFFER, INT, NONE, Scope, assigned_names
from tools.speedups.sources import Class, Module


class Effect(IntEnum):
    """The most that an expression may do besides giving its value. Errors of types and OverflowError do not count."""

    NOTHING = 0
    RAISES = 1
    CHANGES_STATE = 2


def operands_of(node: ast.expr) -> list[ast.expr]:
    """Return the direct parts of an expression, in the order in which Python evaluates them."""
    match node:
        case ast.Call(function, arguments, keywords):
            callee = function.value if isinstance(function, ast.Attribute) else function
            return [callee, *arguments, *(argument.value for argument in keywords)]
        case ast.Subscript(container, ast.Slice() as bounds):
            return [container, *operands_of(bounds)]
        case ast.Dict(keys, values):
            return [part for pair in zip(keys, values, strict=True) for part in pair if part is not None]
    return [part for part in ast.iter_child_nodes(node) if isinstance(part, ast.expr)]


def effect_of(scope: Scope, node: ast.expr) -> Effect:
    if isinstance(node, ast.Name | ast.Constant) or scope.integer(node) is not None:
        return Effect.NOTHING
    effect = _own_effect(scope, node)
    if effect == Effect.CHANGES_STATE:
        return effect
    return max([effect, *(effect_of(scope, operand) for operand in operands_of(node))])


def _own_effect(scope: Scope, node: ast.expr) -> Effect:
    """Return the effect of an operation without that of its operands. Any object's methods may change anything."""

    def if_built_in(effect: Effect, *operands: ast.expr) -> Effect:
        kinds = map(scope.type_of, operands)
        is_built_in = all(
            kind in (INT, BOOL, NONE, BUFFER, ARRAY) or kind.name in ("list", "dict", "tuple")
            for kind in kinds
        )
        return effect if is_built_in else Effect.CHANGES_STATE

    match node:
        case ast.Tuple() | ast.List() | ast.Compare(ops=[ast.Is() | ast.IsNot()]):
            return Effect.NOTHING
        case ast.Attribute(receiver, name):
            cls = scope.type_of(receiver).cls
            is_field = cls and not cls.is_protocol and not cls.method(name) and cls.owner_of(name)
            if is_field or isinstance(scope.resolve(receiver), Class | Module):
                return Effect.NOTHING
        case ast.BinOp(op=ast.Add() | ast.Sub() | ast.Mult()) | ast.UnaryOp() | ast.BoolOp() | ast.Compare():
            return if_built_in(Effect.NOTHING, *operands_of(node))
        case ast.BinOp() | ast.Subscript():
            return if_built_in(Effect.RAISES, *operands_of(node))
        case ast.IfExp(test):
            return if_built_in(Effect.NOTHING, test)
        case ast.Call(ast.Name("len" | "min" | "max"), arguments, []) if scope.type_of(node) == INT:
            return if_built_in(Effect.NOTHING, *arguments)
        case ast.Call(function) if scope.is_conversion(function):
            return Effect.NOTHING
        case ast.Call(function, _, []) if (member := scope.struct_member(function)) and member[
            1
        ] != "pack_into":
            return Effect.RAISES
    return Effect.CHANGES_STATE


def order_matters(scope: Scope, operands: list[ast.expr]) -> bool:
    """Return whether a program could tell in which order some operands are evaluated."""
    effects = [
        effect_of(scope, operand)
        for operand in operands
        if not isinstance(operand, ast.Constant) and scope.integer(operand) is None
    ]
    return len(effects) > 1 and (Effect.CHANGES_STATE in effects or effects.count(Effect.RAISES) > 1)


def overtaken(scope: Scope, operands: list[ast.expr]) -> list[ast.expr]:
    """Return the operands that Cython would read only after a later one, which may change them."""
    result = []
    for index, operand in enumerate(operands[:-1]):
        later = operands[index + 1 :]
        for read in _late_reads(scope, operand):
            if isinstance(read, ast.Name):
                may_change = any(read.id in assigned_names(other) for other in later)
            else:
                may_change = any(effect_of(scope, other) == Effect.CHANGES_STATE for other in later)
            if may_change:
                result.append(operand)
                break
    return result


def _late_reads(scope: Scope, node: ast.expr) -> list[ast.expr]:
    """Return the variables and C fields that may be left in an operand's C expression."""
    match node:
        case ast.Name():
            return [node]
        case ast.Attribute(receiver, name):
            is_c_field = scope.type_of(receiver).is_hot and not scope.method(receiver, name)
            return [node, *_late_reads(scope, receiver)] if is_c_field else []
        case ast.NamedExpr(target):
            return [target]
        case ast.Call(function, [*_, value]) if scope.is_conversion(function):
            return _late_reads(scope, value)
    kind = scope.type_of(node)
    if kind in (INT, BOOL) or kind.name == "tuple" or isinstance(node, ast.UnaryOp | ast.BinOp):
        return [read for operand in operands_of(node) for read in _late_reads(scope, operand)]
    return []
