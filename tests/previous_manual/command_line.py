"""Prints what `rafka --help` and the help of every command show, as JSON, for whichever Rafka is on the path."""

import json

import click

from rafka.cli.main import rafka


def shown_names(command, parent, name):
    """Yield each command, option and choice, with the default that a user gets. Only options have one."""
    context = click.Context(command, parent, info_name=name)
    yield context.command_path, None
    for option in command.params:
        if not isinstance(option, click.Option) or option.hidden:
            continue
        has_plain_default = isinstance(option.default, str | int | float) and option.default is not False
        default = "required" if option.required else option.default if has_plain_default else None
        for spelling in (*option.opts, *option.secondary_opts):
            yield f"{context.command_path} {spelling}", default
            for choice in getattr(option.type, "choices", ()):
                yield f"{context.command_path} {spelling} {choice}", None
    if isinstance(command, click.Group):
        for subcommand_name in command.list_commands(context):
            if not (subcommand := command.get_command(context, subcommand_name)).hidden:
                yield from shown_names(subcommand, context, subcommand_name)


if __name__ == "__main__":
    print(json.dumps(dict(shown_names(rafka, None, "rafka"))))
