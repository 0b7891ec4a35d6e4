"""Refuses what direct calls in C cannot do: recursion, and finding the method of a subclass."""

import ast
import re
from collections.abc import Iterator
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

from tools.speedups.functions import Line
from tools.speedups.sources import Class, Function, Package, UnsupportedSource


def callees_of(bodies: dict[Function, list[Line]]) -> dict[str, set[str]]:
    """Return the C names of the functions that each translated function calls."""
    return {
        function.c_name: {name for text, _ in lines[1:] for name in re.findall(r"(\w+)\(", text)}
        for function, lines in bodies.items()
    }


def refuse_recursion(callees: dict[str, set[str]]) -> None:
    """Raise if hot functions call each other in a cycle: nothing would stop them before the stack overflows."""
    try:
        TopologicalSorter(callees).prepare()
    except CycleError as error:
        raise UnsupportedSource(f"hot code cannot have recursion: {', '.join(error.args[1][1:])}") from None


def refuse_overrides(root: Path, bound: set[tuple[Class, str]]) -> None:
    """Raise if a subclass replaces one of the methods and fields that compiled code takes directly from a class."""
    bound_names = {(cls.c_name, name) for cls, name in bound}
    for cls in _subclasses(root, {cls.node.name for cls, _ in bound}):
        lineage = list(_lineage(cls))
        for index, heir in enumerate(lineage):
            for name, member in heir.members.items():
                if not isinstance(member, Function) and name in _declared_fields(heir):
                    continue
                for base in lineage[index + 1 :]:
                    if (base.c_name, name) in bound_names and base is not heir:
                        raise UnsupportedSource(
                            f"{cls.module.path}:{cls.node.lineno}: {cls.node.name} cannot override "
                            f"{base.node.name}.{name}, because hot code uses it directly"
                        )


def _declared_fields(cls: Class) -> set[str]:
    """Return the names that a class annotates. A subclass may declare a field of its base again."""
    return {ast.unparse(node.target) for node in cls.node.body if isinstance(node, ast.AnnAssign)}


def _lineage(cls: Class) -> Iterator[Class]:
    """Yield a class and its ancestors, each before its own bases."""
    yield cls
    for node in cls.node.bases:
        base = cls.module.resolve(node.value if isinstance(node, ast.Subscript) else node)
        if isinstance(base, Class):
            yield from _lineage(base)


def _base_names(text: str) -> set[str]:
    """Return the words in the brackets of a module's `class` statements, and the names that they are aliases of."""
    words = set(re.findall(r"\w+", " ".join(re.findall(r"class \w+\(([^:]*):", text))))
    aliases = [word for word in words if f" as {word}" in text]
    return words.union(*(re.findall(rf"(\w+) as {alias}\b", text) for alias in aliases))


def _subclasses(root: Path, names: set[str]) -> Iterator[Class]:
    """Yield the classes that may derive from classes with these names. Parsing every file would take too long."""
    package = Package(root)  # the library does not depend on the modules that are read here
    base_names = {module_name: _base_names(text) for module_name, text in package.texts()}
    while found := [module_name for module_name, bases in base_names.items() if bases & names]:
        for module_name in found:
            del base_names[module_name]
            module = package.module(module_name)
            assert module is not None
            classes = [
                Class(module, node) for node in ast.walk(module.tree) if isinstance(node, ast.ClassDef)
            ]
            names = names | {cls.node.name for cls in classes if cls.node.bases}
            yield from classes
