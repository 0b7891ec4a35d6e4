"""The base classes of all commands: help with examples, N for a number, and hints for names that do not exist."""

import os
from collections.abc import Sequence
from typing import Any

import click

WORDS = "rafka.words"
"""The key of the whole command line in a context's `meta`."""


class Command(click.Command):
    """A command whose help ends with examples.

    `examples` are whole command lines as a user types them. Each must be accepted by the parser.
    """

    def __init__(self, *args: Any, examples: Sequence[str] = (), **attributes: Any) -> None:
        super().__init__(*args, **attributes)
        self.examples = examples
        for parameter in self.params:
            is_number = isinstance(parameter.type, click.types.IntParamType | click.types.FloatParamType)
            if is_number and isinstance(parameter, click.Option) and parameter.metavar is None:
                parameter.metavar = "N"

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Parse as usual, and explain options that users know from other Kafka tools."""
        ctx.meta.setdefault(WORDS, tuple(args))
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            from rafka.cli.spellings import option_hint

            if hint := option_hint(ctx, error.option_name, ctx.meta[WORDS]):
                raise click.UsageError(f"No such option '{error.option_name}': {hint}", ctx) from error
            raise
        except click.BadParameter as error:
            parameter = error.param
            if parameter and isinstance(parameter.envvar, str) and not os.environ.get(parameter.envvar):
                error.param_hint = error.param_hint or parameter.opts  # click would name the variable too
            raise

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the examples last, unwrapped, so that they can be copied."""
        super().format_epilog(ctx, formatter)
        if self.examples:
            with formatter.section("Examples"):
                for line in self.examples:
                    formatter.write(f"{'':>{formatter.current_indent}}{line}\n")


class CommandGroup(Command, click.Group):
    """A group of commands that suggests the nearest name for an unknown one."""

    command_class: type[click.Command] | None = Command

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Take `help COMMAND` for `COMMAND --help`."""
        return super().parse_args(ctx, [*args[1:], "--help"] if args[:1] == ["help"] else args)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command; a usage error, with the nearest names, when there is none."""
        name = args[0]
        if not ctx.resilient_parsing and not name.startswith("-") and self.get_command(ctx, name) is None:
            from rafka.cli.spellings import command_hint

            hint = command_hint(name, self.list_commands(ctx), ctx.meta.get(WORDS, ()))
            raise click.UsageError(f"No such command '{name}'.{hint}", ctx)
        return super().resolve_command(ctx, args)
