"""The base classes of all commands: help with examples, N for a number, and suggestions for misspelt names."""

from collections.abc import Sequence
from typing import Any

import click

BOOTSTRAP_NAMES = ("--bootstrap-server", "--bootstrap-servers", "--broker-list", "--brokers")
CONFIG_NAMES = (
    "--producer.config",
    "--consumer.config",
    "--security-protocol",
    "--sasl-mechanism",
    "-F",
    "-X",
)
ARGUMENT_NAMES = {"--topic": "topic", "-t": "topic", "--group": "group"}
"""Options of Kafka's tools, kcat and rpk that are arguments here."""
TAKES = {"topic": "topic", "produce": "topic", "consume": "topic", "group": "group"}
"""The argument of each top-level command and of its subcommands."""


class Command(click.Command):
    """A command whose help ends with examples.

    examples: command lines as a user types them, each of which must be accepted.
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
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            if hint := self._hint(ctx, error.option_name):
                raise click.UsageError(f"No such option '{error.option_name}': {hint}", ctx) from error
            raise

    def _hint(self, ctx: click.Context, option: str) -> str | None:
        if option in BOOTSTRAP_NAMES and any(one.name == "bootstrap" for one in self.params):
            return "use --bootstrap or -b"
        if option in CONFIG_NAMES and any(one.name == "command_config" for one in self.params):
            return "client properties go in a file, with --command-config"
        noun = ARGUMENT_NAMES.get(option)
        has_argument = any(isinstance(one, click.Argument) for one in self.params)
        if noun and has_argument and noun == TAKES.get(ctx.find_root().invoked_subcommand or ""):
            return f"the {noun} is an argument, as in `{ctx.command_path} my-{noun}`"
        return None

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

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the command; a usage error, with the nearest names, when there is none."""
        name = args[0]
        if not ctx.resilient_parsing and not name.startswith("-") and self.get_command(ctx, name) is None:
            from difflib import get_close_matches

            near = get_close_matches(name, self.list_commands(ctx))
            hint = f" Did you mean {' or '.join(near)}?" if near else ""
            raise click.UsageError(f"No such command '{name}'.{hint}", ctx)
        return super().resolve_command(ctx, args)
