"""Chooses a command's cluster and credentials among its options, the environment and the profile in use.

An option takes precedence over an environment variable, since a deletion could otherwise reach the wrong cluster. A
profile's credentials are sent only to the profile's own addresses, unless --profile is on the command line.
"""

from functools import partial

import click
from click.core import ParameterSource

from rafka.cli.network import credentials
from rafka.cli.settings.client import ClientFile, read_command_config, security_of


def choose_target(ctx: click.Context, bootstrap: str | None) -> str:
    """Use the chosen credentials until the command ends; return the addresses, or "". Raises RafkaError."""
    on_command_line = partial(_is_on_command_line, ctx)
    # The callbacks of --profile and --command-config have stored their values, which may come from the environment.
    name, path = ctx.meta.get("rafka.profile"), ctx.meta.get("rafka.command_config")
    if on_command_line("profile") and not on_command_line("command_config"):
        path = None
    file = read_command_config(path, partial(_warn, ctx)) if path else ClientFile()
    if on_command_line("profile"):
        profile = _profile(name)
        servers = bootstrap if on_command_line("bootstrap") else profile.servers
    elif on_command_line("command_config") and file.servers and not on_command_line("bootstrap"):
        profile, servers = ClientFile(), file.servers
    else:
        if name and bootstrap and not on_command_line("bootstrap"):
            _warn(ctx, f"RAFKA_BOOTSTRAP={bootstrap} overrides RAFKA_PROFILE={name}")
        elif name and file.servers and not bootstrap:
            _warn(ctx, f"RAFKA_COMMAND_CONFIG={path} overrides RAFKA_PROFILE={name}")
        profile = ClientFile() if bootstrap or file.servers else _profile(name)
        servers = bootstrap or file.servers or profile.servers
    chosen = file if path else profile
    security = security_of(chosen, is_typed=on_command_line("command_config") or on_command_line("profile"))
    ctx.meta["rafka.security"] = security
    if not ctx.resilient_parsing:
        ctx.find_root().with_resource(credentials.using(security, chosen.client_id))
    return servers or ""


def _profile(name: str | None) -> ClientFile:
    from rafka.cli.profile import store

    name = name or store.in_use()
    return store.read(name) if name else ClientFile()


def _is_on_command_line(ctx: click.Context, parameter: str) -> bool:
    return ctx.get_parameter_source(parameter) is ParameterSource.COMMANDLINE


def _warn(ctx: click.Context, sentence: str) -> None:
    if not ctx.resilient_parsing:
        click.echo(f"warning: {sentence}", err=True)
