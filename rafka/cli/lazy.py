"""A group of commands that imports a command only when it runs, or when help lists it."""

from collections.abc import Mapping
from typing import Any

import click

from rafka.cli.command import CommandGroup
from rafka.cli.imports import load


class LazyGroup(CommandGroup):
    """A group with commands in other modules. `elsewhere` maps each such command's name to `module:attribute`."""

    def __init__(self, *args: Any, elsewhere: Mapping[str, str], **attributes: Any) -> None:
        super().__init__(*args, **attributes)
        self.elsewhere = elsewhere

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the names of all commands, sorted."""
        return sorted([*super().list_commands(ctx), *self.elsewhere])

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return a command, importing it when it is elsewhere; None when there is none of that name."""
        if cmd_name not in self.elsewhere:
            return super().get_command(ctx, cmd_name)
        module, _, attribute = self.elsewhere[cmd_name].partition(":")
        command = getattr(load(module), attribute)
        assert isinstance(command, click.Command)
        return command
