"""Finds the names that the previous manual shows and that are gone, or have another default.

Each function yields the name of a difference, and what has changed.
"""

import json
import os
import re
import runpy
import subprocess
import sys
from pathlib import Path

from tests.docs.pages import imports_in
from tests.previous_manual.manual import anchor
from tests.previous_manual.python_api import api_differences, package_in

REFERENCE_PAGES = (
    "configuration",
    "client-settings",
    "connector-settings",
    "metrics",
    "kubernetes",
    "project-file",
)
"""The pages whose tables list settings, metrics and fields. Other tests keep today's tables equal to the code."""
CODE = re.compile(r"^```.*?^```$|`[^`\n]+`", re.MULTILINE | re.DOTALL)
COMPOUND_WORD = re.compile(r"[A-Za-z]\w*(?:[_.-][A-Za-z0-9]+)+")
SOURCE_SUFFIXES = {".py", ".html", ".js", ".json", ".toml", ".tmpl", ".yaml"}


def changed_entries(old, new):
    """Compare two mappings from names to defaults."""
    for name, default in old.items():
        if name not in new:
            yield name, "removed"
        elif new[name] != default:
            yield name, f"the default was {default}, and is {new[name]}"


def command_line_of(tree):
    program = Path(__file__).with_name("command_line.py")
    environment = os.environ | {"PYTHONPATH": str(tree)}
    return json.loads(subprocess.check_output([sys.executable, "-P", program], env=environment))


def table_entries(page_name, text):
    """Return the default of each name in the first column of a page's tables, as in `page/heading/name`."""
    entries, heading, role, header = {}, "", "", None
    for line in text.splitlines():
        if not line.startswith("|"):
            header = None
            if line.startswith("#"):
                heading, role = anchor(line.lstrip("# ")), ""
            elif line in ("Source:", "Sink:"):
                role = f"/{anchor(line)}"
            continue
        cells = [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        header = header or [cell.lower() for cell in cells]
        default = cells[header.index("default")] if "default" in header else None
        for name in re.findall(r"`([^`]+)`", cells[0]):
            entries[f"{page_name}/{heading}{role}/{name}"] = default
    return entries


def changed_reference(old_pages, new_tree):
    for name in REFERENCE_PAGES:
        path = f"docs/reference/{name}.md"
        old, new = old_pages[path], (new_tree / path).read_text("utf-8")
        yield from changed_entries(table_entries(name, old), table_entries(name, new))


def changed_api(old_tree, new_tree):
    old, new = package_in(old_tree), package_in(new_tree)
    for module_name in runpy.run_path(old_tree / "tools/public_api.py")["PUBLIC"]:
        yield from api_differences(old, new, module_name)


def failing_imports(old_pages):
    for module, name in sorted(imports_in("\n".join(old_pages.values()))):
        try:
            getattr(__import__(module, fromlist=[name]), name)
        except (ImportError, AttributeError):
            yield f"{module}.{name}", "the import fails"


def _source_text(tree):
    """A migration may know a name only to convert or refuse it, so it does not count."""
    paths = [path for path in (tree / "rafka").rglob("*") if path.suffix in SOURCE_SUFFIXES]
    return "\n".join(path.read_text("utf-8") for path in paths if path.name != "migrations.py")


def vanished_words(old_pages, old_tree, new_tree):
    """Find the other names, such as variables, headers and JSON fields: those that only the old source spells."""
    shown = set(COMPOUND_WORD.findall(" ".join(CODE.findall("\n".join(old_pages.values())))))
    new_text = _source_text(new_tree)
    missing = shown.intersection(COMPOUND_WORD.findall(_source_text(old_tree)))
    missing.difference_update(COMPOUND_WORD.findall(new_text))
    return ((word, "the source no longer has this name") for word in sorted(missing) if word not in new_text)
