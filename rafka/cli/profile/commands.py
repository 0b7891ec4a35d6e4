"""`rafka profile`: names for clusters, so that their addresses need not be typed."""

import os

import click

from rafka.cli.command import CommandGroup
from rafka.cli.encodings import with_client_encoding
from rafka.cli.options import DEFAULT_BOOTSTRAP, read_bootstrap, suggested, with_json
from rafka.cli.profile import store
from rafka.cli.settings.client import ClientFile, read_command_config, security_of
from rafka.cli.terminal.output import show_json, show_table
from rafka.core.errors import RafkaError


@click.group(
    cls=CommandGroup,
    examples=[
        "rafka profile add prod --bootstrap broker-1:9092,broker-2:9092",
        "rafka topic list --profile prod",
        "rafka profile use prod",
    ],
)
def profile() -> None:
    """Save the connection settings of clusters as profiles, and choose the profile that commands use.

    The first of these applies: --bootstrap, --profile, --command-config, RAFKA_BOOTSTRAP, RAFKA_COMMAND_CONFIG,
    RAFKA_PROFILE, the profile in use.
    """


@profile.command(
    short_help="Add a profile for a cluster.",
    examples=[
        "rafka profile add prod --bootstrap broker-1:9092,broker-2:9092",
        "rafka profile add hosted --command-config client.properties",
    ],
)
@click.argument("name")
@click.option(
    "-b",
    "--bootstrap",
    metavar="HOST:PORT,…",
    callback=lambda ctx, param, text: None if text is None else read_bootstrap(ctx, param, text),
    help="Bootstrap servers; the default port is 9092.",
)
@click.option(
    "--command-config",
    type=click.Path(),
    metavar="FILE",
    help="Copy the addresses and the settings of TLS and SASL from these client properties.",
)
@with_client_encoding
@with_json
def add(*, name: str, bootstrap: str | None, command_config: str | None, as_json: bool) -> None:
    """Add the profile NAME. It is stored in a file that you can edit. No broker is contacted."""
    settings = ClientFile()
    if command_config is not None:
        settings = read_command_config(command_config, lambda text: click.echo(f"warning: {text}", err=True))
        security_of(settings, is_typed=True)
    if not (bootstrap := bootstrap or settings.servers):
        raise click.UsageError("give --bootstrap, or --command-config with bootstrap.servers")
    path = store.add(name, bootstrap, settings)
    if as_json:
        show_json({"name": name, "bootstrap": bootstrap, "file": str(path)})
    else:
        click.echo(f"added {name}: {path}")
        if store.in_use() is None:
            click.echo(f"`rafka profile use {name}` makes it the default", err=True)


@profile.command(name="list", short_help="List the profiles.", examples=["rafka profile list"])
@with_json
def list_profiles(*, as_json: bool) -> None:
    """List the profiles, with their addresses, and mark the one in use."""
    rows = []
    for name in store.names():
        try:
            servers, trouble = store.servers_of(name), None
        except RafkaError as error:
            servers, trouble = None, str(error)
        rows.append(
            {"name": name, "in_use": name == store.in_use(), "bootstrap": servers, "problem": trouble}
        )
    if as_json:
        show_json(rows)
    else:
        cells = [
            [row["name"], "yes" if row["in_use"] else None, row["bootstrap"] or row["problem"]]
            for row in rows
        ]
        show_table(["profile", "in_use", "bootstrap"], cells)


@profile.command(
    short_help="Choose the profile that all commands use.",
    examples=["rafka profile use prod", "rafka profile use --none"],
)
@click.argument("name", required=False, shell_complete=suggested("profiles"))
@click.option(
    "--none", "is_none", is_flag=True, help=f"Use no profile: commands talk to {DEFAULT_BOOTSTRAP} again."
)
@with_json
def use(*, name: str | None, is_none: bool, as_json: bool) -> None:
    """Make the profile NAME the default for all commands."""
    if (name is None) != is_none:
        raise click.UsageError("give the name of a profile, or --none")
    servers = DEFAULT_BOOTSTRAP if name is None else store.servers_of(name)
    store.use(name)
    if as_json:
        show_json({"name": name, "bootstrap": servers})
    else:
        click.echo(f"commands talk to {servers} now")
        for variable in filter(os.environ.get, ("RAFKA_BOOTSTRAP", "RAFKA_COMMAND_CONFIG", "RAFKA_PROFILE")):
            click.echo(f"warning: {variable} is set and takes precedence in this shell", err=True)


@profile.command(short_help="Delete profiles.", examples=["rafka profile delete prod"])
@click.argument("names", nargs=-1, required=True, metavar="NAME...", shell_complete=suggested("profiles"))
@with_json
def delete(*, names: tuple[str, ...], as_json: bool) -> None:
    """Delete profiles. The clusters themselves are not touched."""
    for name in names:
        store.delete(name)
    if as_json:
        show_json({"deleted": list(names)})
    else:
        click.echo(f"deleted {', '.join(names)}")
