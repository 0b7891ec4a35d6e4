"""The line of each key in a TOML document, which `tomllib` does not tell."""

import re
import tomllib
from collections import Counter
from collections.abc import Iterator
from typing import Any

TOKEN = re.compile(
    r'''"""(?:[^"\\]|\\.|"(?!""))*"{3,5}|'{3}.*?'{3,5}|"(?:[^"\\\n]|\\.)*+"|'[^'\n]*'|#[^\n]*|[][{}\n]''',
    re.DOTALL,
)


def _statements(text: str) -> Iterator[tuple[int, str]]:
    """Yield each header and each pair of key and value, with its first line."""
    line, start, depth = 1, 0, 0
    for token in TOKEN.finditer(text + "\n"):
        depth += (token[0] in ("[", "{")) - (token[0] in ("]", "}"))
        if token[0] == "\n" and depth == 0:
            statement = text[start : token.end()]
            yield line, statement
            line, start = line + statement.count("\n"), token.end()


def _paths(content: Any) -> Iterator[tuple[str, ...]]:
    for name, inner in content.items() if isinstance(content, dict) else ():
        yield (name,)
        yield from ((name, *rest) for rest in _paths(inner))


def line_of(text: str, path: tuple[str | int, ...]) -> int:
    """Return the line of a key in a valid document, or else that of the nearest table around it; else 1."""
    lines: dict[tuple[str | int, ...], int] = {}
    arrays = Counter[str]()
    table: tuple[str | int, ...] = ()
    for line, statement in _statements(text):
        paths = list(_paths(tomllib.loads(statement)))
        if statement.lstrip().startswith("["):
            first, *rest = paths[-1]
            arrays[first] += statement.lstrip().startswith("[[") and not rest
            table = (first, arrays[first] - 1, *rest) if arrays[first] else (first, *rest)
            lines.setdefault(table[:1], line)
            lines.setdefault(table, line)
        else:
            for one in paths:
                lines.setdefault((*table, *one), line)
    return next((lines[path[:size]] for size in range(len(path), 0, -1) if path[:size] in lines), 1)
