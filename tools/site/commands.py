"""The reference of the command line, written from the commands' own help when the site is built."""

import inspect
import re
from collections.abc import Iterator
from pathlib import Path

import click

from rafka.cli.command import Command
from rafka.cli.command_table import COMMANDS, GROUPS
from rafka.cli.main import rafka
from tools.site.navigation import Entry
from tools.site.pages import Page
from tools.source_tree import ROOT

CODE_OR_MARKUP = re.compile(r"(`[^`]+`)|[\\`*_<>\[\]&~]")
UNWRAPPED = "\b\n"
"""Click's mark for a paragraph whose line breaks matter."""


def command_pages() -> dict[Path, Page]:
    """A page for each top-level command, with a heading for each of its subcommands."""
    root = click.Context(rafka, info_name="rafka")
    pages = {}
    for name in COMMANDS:
        path = ROOT / _file_name(name)
        pages[path] = Page(path, "\n\n".join(_sections(root, name)) + "\n")
    return pages


def command_navigation() -> list[Entry]:
    """The commands in the groups that `rafka --help` shows."""
    return [
        {heading: [{f"rafka {name}": _file_name(name)} for name in names]}
        for heading, names in GROUPS.items()
    ]


def _file_name(command_name: str) -> str:
    return f"commands/{command_name}.md"


def _sections(parent: click.Context, name: str, level: int = 1) -> Iterator[str]:
    command = parent.command.get_command(parent, name)
    if command.hidden:
        return
    context = click.Context(command, parent, info_name=name)
    yield f"{'#' * level} {context.command_path}"
    yield from _paragraphs(command.help)
    yield _fence("text", " ".join([context.command_path, *command.collect_usage_pieces(context)]))
    if command.examples:
        yield "Examples:"
        yield _fence("bash", "\n".join(command.examples))
    if rows := list(_option_rows(command, context)):
        yield "\n".join(["| Option | Meaning |", "|---|---|", *rows])
    yield from _paragraphs(command.epilog)
    if isinstance(command, click.Group):
        for subcommand in command.list_commands(context):
            yield from _sections(context, subcommand, level + 1)


def _option_rows(command: Command, context: click.Context) -> Iterator[str]:
    for parameter in command.params:
        if record := parameter.get_help_record(context):
            spelling, meaning = record
            cells = [f"`{spelling}`", _escaped(meaning)]
            yield "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"


def _paragraphs(help_text: str | None) -> Iterator[str]:
    for paragraph in inspect.cleandoc(help_text or "").split("\n\n"):
        if paragraph.startswith(UNWRAPPED):
            yield _fence("text", paragraph.removeprefix(UNWRAPPED))
        else:
            yield _escaped(paragraph)


def _escaped(help_text: str) -> str:
    """One line of Markdown. Help is plain text, except that it has code in backticks."""
    return CODE_OR_MARKUP.sub(lambda match: match[1] or "\\" + match[0], " ".join(help_text.split()))


def _fence(language: str, code: str) -> str:
    return f"```{language}\n{code}\n```"
