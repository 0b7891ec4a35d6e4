"""Finds the value of a field that a released snapshot lacks, by evaluating what today's constructor assigns to it."""

import ast
import inspect
import sys
from collections.abc import Iterator
from functools import cache
from textwrap import dedent
from types import FunctionType
from typing import Any

import attrs

CONSTRUCTORS = ("__init__", "__attrs_post_init__")


def initial_value(instance: Any, field: str) -> object:
    """Return the value that the constructor would give a field of a migrated object.

    The constructor's expression may use constants, `self`, and each parameter that the object keeps in a field of
    the same name or that has a default. Raises: LookupError if there is no such expression.
    """
    instance_type: type = type(instance)
    if attrs.has(instance_type):
        default: Any = getattr(attrs.fields_dict(instance_type).get(field), "default", None)
        if getattr(default, "takes_self", False):
            return default.factory(instance)
    for constructor in _constructors(instance_type):
        if (expression := _assignments(constructor).get(field)) is not None:
            try:
                return eval(expression, constructor.__globals__ | _arguments(constructor, instance))  # noqa: S307
            except (NameError, AttributeError) as error:
                raise LookupError(field) from error
    raise LookupError(field)


def evaluate(expression: str, instance: object) -> object:
    """Evaluate an expression of `changes.toml` in the module of an object's class, with the object as `self`."""
    return eval(expression, vars(sys.modules[type(instance).__module__]) | {"self": instance})  # noqa: S307


def assigned_fields(statement: ast.stmt) -> Iterator[tuple[str, ast.expr]]:
    """Yield the name and the expression of each `self.name = …` in one statement."""
    if isinstance(statement, ast.Assign):
        pairs = [(target, statement.value) for target in statement.targets]
    elif isinstance(statement, ast.AnnAssign) and statement.value is not None:
        pairs = [(statement.target, statement.value)]
    else:
        return
    while pairs:
        match pairs.pop(0):
            case ast.Attribute(value=ast.Name(id="self"), attr=name), value:
                yield name, value
            case ast.Tuple(elts=targets), ast.Tuple(elts=values):
                pairs += zip(targets, values, strict=False)
            case _:
                pass


def _constructors(instance_type: type) -> Iterator[FunctionType]:
    for base in instance_type.__mro__:
        for name in CONSTRUCTORS:
            constructor = vars(base).get(name)
            # A constructor that attrs has generated has no source file.
            if inspect.isfunction(constructor) and not constructor.__code__.co_filename.startswith("<"):
                yield constructor


@cache
def _assignments(constructor: FunctionType) -> dict[str, str]:
    """Return the expression of each field that a constructor assigns unconditionally."""
    (definition,) = ast.parse(dedent(inspect.getsource(constructor))).body
    assert isinstance(definition, ast.FunctionDef)
    return {
        name: ast.unparse(value)
        for statement in definition.body
        for name, value in assigned_fields(statement)
    }


def _arguments(constructor: FunctionType, instance: object) -> dict[str, object]:
    arguments = {"self": instance}
    for name, parameter in inspect.signature(constructor).parameters.items():
        if hasattr(instance, name):
            arguments[name] = getattr(instance, name)
        elif hasattr(instance, f"_{name}"):
            arguments[name] = getattr(instance, f"_{name}")
        elif parameter.default is not parameter.empty:
            arguments[name] = parameter.default
    return arguments
