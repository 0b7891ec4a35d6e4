"""Java's properties syntax, in which Kafka's settings and meta.properties are written.

Source: the documentation of `java.util.Properties.load`.
"""

import re
from collections.abc import Iterator, Mapping

_BLANKS = " \t\f"
_ENTRY = r"((?:\\.|[^\\=: \t\f])*+)[ \t\f]*[=:]?[ \t\f]*(.*)"
_UNSAFE = r"\\|[^ -~]|^ "
_ESCAPES = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}


def read_properties(text: str) -> dict[str, str]:
    """Return the entries; the last of a name wins. Raises ValueError, naming the line, for a malformed escape."""
    properties: dict[str, str] = {}
    for number, line in _logical_lines(text):
        entry = re.fullmatch(_ENTRY, line)
        assert entry is not None, "every part is optional"
        try:
            properties[_unescaped(entry[1])] = _unescaped(entry[2])
        except ValueError:
            why = f"line {number} has a malformed \\u escape: write a backslash as \\\\, or / in a path"
            raise ValueError(why) from None
    return properties


def write_properties(entries: Mapping[str, str]) -> str:
    """Return a file in ASCII that Java reads as these entries. The names must need no escapes."""
    return "".join(f"{name}={re.sub(_UNSAFE, _escaped, text)}\n" for name, text in entries.items())


def _escaped(character: re.Match[str]) -> str:
    units = character[0].encode("utf-16-be", "surrogatepass").hex(" ", 2).split()
    return r"\\" if character[0] == "\\" else "".join(rf"\u{unit}" for unit in units)


def _logical_lines(text: str) -> Iterator[tuple[int, str]]:
    """Yield each entry with the number of its first line. An odd number of backslashes continues a line."""
    parts: list[str] = []
    for number, physical_line in enumerate([*re.split(r"\r\n|\r|\n", text), ""], 1):
        line = physical_line.lstrip(_BLANKS)
        if not parts and line[:1] in ("", "#", "!"):
            continue
        if (len(line) - len(line.rstrip("\\"))) % 2 == 0:
            yield number - len(parts), "".join([*parts, line])
            parts = []
        elif line[:-1]:
            parts.append(line[:-1])


def _unescaped(text: str) -> str:
    if "\\" not in text:
        return text
    units = re.sub(r"\\(u[0-9a-fA-F]{4}|.)", _character, text)
    return units.encode("utf-16", "surrogatepass").decode("utf-16")  # joins surrogate pairs


def _character(escape: re.Match[str]) -> str:
    code = escape[1]
    return chr(int(code[1:], 16)) if code[0] == "u" else _ESCAPES.get(code, code)
