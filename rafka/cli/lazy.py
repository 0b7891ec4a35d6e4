"""A group of commands that imports a command only when it runs, or when help lists it."""

import sys
from collections.abc import Mapping
from importlib import import_module
from typing import Any

import click

from rafka.cli.command import CommandGroup
from rafka.cli.imports import load, without_collections


class LazyGroup(CommandGroup):
    """A group with commands in other modules. `elsewhere` maps each such command's name to `module:attribute`."""

    def __init__(self, *args: Any, elsewhere: Mapping[str, str], **attributes: Any) -> None:
        super().__init__(*args, **attributes)
        self.elsewhere = elsewhere

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of all commands, sorted."""
        return sorted([*super().list_commands(ctx), *self.elsewhere])

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command that is to run."""
        if args[0] in self.elsewhere:
            load(self.elsewhere[args[0]].partition(":")[0])
        return super().resolve_command(ctx, args)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return a command, importing it when it is elsewhere; None when there is none of that name."""
        if cmd_name not in self.elsewhere:
            return super().get_command(ctx, cmd_name)
        module, _, attribute = self.elsewhere[cmd_name].partition(":")
        if module not in sys.modules:
            with without_collections():  # help imports all commands, whose caches would overlap
                import_module(module)
        command = getattr(sys.modules[module], attribute)
        assert isinstance(command, click.Command)
        return command
