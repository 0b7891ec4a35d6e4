"""A plugin that runs hot code as Python while a test has patched something that compiled code would not see.

Compiled functions call each other directly, and have constants and the places of fields built in. Without this plugin,
a test could pass only because its patch had no effect. It covers `monkeypatch` and `unittest.mock`. A test that
patches by a plain assignment, or in a child process, uses `speedups.interpreted()` itself.
"""

import builtins
from contextlib import ExitStack
from functools import cache, wraps
from pkgutil import resolve_name
from types import ModuleType
from unittest import mock

import pytest

from rafka import speedups
from rafka.compiled import read_manifest

_contexts: dict[object, ExitStack] = {}
"""The open contexts of `speedups.interpreted`, by the patcher that needs them."""


@cache
def translated_modules() -> set[str]:
    """Return the names of the modules that the C module was derived from."""
    paths = (line.split()[0] for line in read_manifest())
    return {path.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for path in paths}


def is_built_in(owner: object, name: str) -> bool:
    """Return whether compiled code may have an attribute built in."""
    if isinstance(owner, ModuleType):
        return owner is builtins or owner.__name__ in translated_modules()
    if isinstance(owner, type):
        return any(base.__module__ in translated_modules() for base in owner.__mro__)
    # An instance of an interpreted subclass can have an attribute that hides a hot method.
    field_names = getattr(type(owner), "__field_names__", None)
    return field_names is not None and name not in field_names


def _note_patch(patcher: object, owner: object, name: str) -> None:
    if is_built_in(owner, name):
        _contexts.setdefault(patcher, ExitStack()).enter_context(speedups.interpreted())


def _after_monkeypatch(patcher, target, name=None, *_, **__) -> None:
    if isinstance(target, str):
        path, _, name = target.rpartition(".")
        target = resolve_name(path)
    _note_patch(patcher, target, name)


def _after_mock(patcher) -> None:
    _note_patch(patcher, patcher.target, patcher.attribute)


def _after_undo(patcher, *_) -> None:
    if contexts := _contexts.pop(patcher, None):
        contexts.close()


def _follow(cls: type, method_name: str, follower) -> None:
    original = getattr(cls, method_name)

    @wraps(original)
    def followed(*arguments, **options):
        result = original(*arguments, **options)
        follower(*arguments, **options)
        return result

    setattr(cls, method_name, followed)


def pytest_configure() -> None:
    if speedups.MODULE is None:
        return
    translated_modules()  # before a test can patch `open`
    mock_patcher = type(mock.patch.object(builtins, "len"))
    _follow(pytest.MonkeyPatch, "setattr", _after_monkeypatch)
    _follow(pytest.MonkeyPatch, "delattr", _after_monkeypatch)
    _follow(pytest.MonkeyPatch, "undo", _after_undo)
    _follow(mock_patcher, "__enter__", _after_mock)
    _follow(mock_patcher, "__exit__", _after_undo)
