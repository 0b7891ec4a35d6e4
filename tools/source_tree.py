"""The project's Python files, parsed, and the imports between them."""

import ast
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[1]
Modules = Mapping[str, ast.Module]
"""Syntax trees by dotted module name."""

_CHILD_FIELDS: dict[type, list[str]] = {
    kind: [field for field in kind._fields if field not in ("ctx", "id", "attr", "type_comment")]
    for kind in vars(ast).values()
    if isinstance(kind, type) and issubclass(kind, ast.AST)
} | {ast.Constant: []}
"""The fields that a walk follows. Leaving out the most common ones that hold no nodes of interest makes it faster."""


def module_name(path: Path) -> str:
    return ".".join(path.relative_to(ROOT).with_suffix("").parts).removesuffix(".__init__")


@cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(path.read_bytes(), path)


def parse(*folders: str) -> dict[str, ast.Module]:
    paths = sorted(path for folder in folders for path in (ROOT / folder).rglob("*.py"))
    return {module_name(path): tree_of(path) for path in paths}


def nodes(tree: ast.AST, *kinds: type[ast.AST]) -> list[Any]:
    """Return a tree's nodes of these classes. A tree is walked once: that takes longer than parsing it."""
    by_kind = _by_kind(tree)
    return [node for kind in kinds for node in by_kind.get(kind, ())]


@cache
def _by_kind(tree: ast.AST) -> dict[type, list[ast.AST]]:
    by_kind = defaultdict(list)
    queue: list[Any] = [tree]
    for node in queue:
        kind = type(node)
        if kind is list:
            queue += node
        elif (fields := _CHILD_FIELDS.get(kind)) is not None:
            by_kind[kind].append(node)
            for field in fields:
                if child := getattr(node, field):
                    queue.append(child)
    return by_kind


def forget_trees() -> None:
    """Free the parsed files."""
    tree_of.cache_clear()
    _by_kind.cache_clear()


def import_graph(modules: Modules) -> dict[str, set[str]]:
    """Map each module to the given modules that it imports, also in functions and under TYPE_CHECKING."""

    def imported(tree: ast.Module) -> Iterator[str | None]:
        for node in nodes(tree, ast.Import, ast.ImportFrom):
            if isinstance(node, ast.Import):
                yield from (alias.name for alias in node.names)
            else:
                for alias in node.names:
                    submodule = f"{node.module}.{alias.name}"
                    yield submodule if submodule in modules else node.module

    return {name: modules.keys() & set(imported(tree)) - {name} for name, tree in modules.items()}
