"""Copies the files of a template into a user's folder, for every command that starts a project."""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path

import click

from rafka.cli.terminal.output import show_json
from rafka.core.errors import RafkaError

SUFFIX = ".tmpl"
"""Keeps tools from taking a template's file for one of Rafka's own. It is left out of the copy's name."""


def project_name(folder: Path) -> str:
    """Return a folder's name, if a package may have it. Raises a usage error."""
    if not re.fullmatch(r"[a-z][a-z0-9]*([_-][a-z0-9]+)*", name := folder.resolve().name) or len(name) > 60:
        raise click.UsageError(
            f"{name!r} cannot name a project: begin with a-z, and go on with a-z, digits, '-' and '_'"
        )
    return name


def write_project(
    sources: Iterable[Path], folder: Path, words: Mapping[str, str] | None = None, *, as_json: bool
) -> None:
    """Copy the files of the source folders into `folder`. If any of them exists there, write none.

    Each key of `words` is replaced by its value, in file names and in contents.
    """

    def filled(text: bytes) -> bytes:
        for old, new in (words or {}).items():
            text = text.replace(old.encode(), new.encode())
        return text

    files = {
        filled(file.relative_to(source).as_posix().removesuffix(SUFFIX).encode()).decode(): file
        for source in sources
        for file in source.rglob("*")
        if file.is_file() and "__pycache__" not in file.relative_to(source).parts
    }
    names = sorted(files)
    if taken := [path for name in names if (path := folder / name).exists() or path.is_symlink()]:
        raise RafkaError(f"{taken[0]} exists, so nothing is written: name another folder")
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(filled(files[name].read_bytes()))
    if as_json:
        show_json({"folder": str(folder), "files": names})
    else:
        click.echo(f"wrote {', '.join(names)}")
        click.echo(f"{folder / 'README.md'} says how to run it")
