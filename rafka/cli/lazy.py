"""A group of commands that imports a command only when it runs, or when help lists it."""

import gc
import sys
from collections.abc import Mapping
from importlib import import_module
from types import ModuleType
from typing import Any

import click

from rafka.cli.command import CommandGroup


class LazyGroup(CommandGroup):
    """A group with commands in other modules. elsewhere: `module:attribute` by command name."""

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


def load(module: str) -> ModuleType:
    """Import a module with the garbage collector off: it would find nothing, and take a fifth of the time."""
    if module in sys.modules:
        return sys.modules[module]
    gc.disable()
    try:
        return import_module(module)
    finally:
        if not gc.get_freeze_count():
            gc.freeze()  # these two move the new objects to the oldest generation, without scanning them
            gc.unfreeze()
        gc.enable()
