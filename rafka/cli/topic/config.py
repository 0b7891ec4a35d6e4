"""`rafka topic config`: show a topic's settings with their sources, or change some and leave the rest."""

import click

from rafka.cli.broker import configs
from rafka.cli.command import Command
from rafka.cli.options import suggested, with_broker


@click.command(
    cls=Command,
    short_help="Show or change a topic's settings.",
    examples=[
        "rafka topic config orders",
        "rafka topic config orders --set retention.ms=86400000 --delete segment.ms",
    ],
)
@click.argument("name", shell_complete=suggested("topics"))
@configs.with_changes("topic_settings")
@with_broker
def config(
    *, name: str, pairs: tuple[str, ...], keys: tuple[str, ...], bootstrap: str, as_json: bool
) -> None:
    """Show the settings of the topic NAME, its overrides first, or change them.

    All changes of one command are applied together or not at all.
    """
    configs.show_or_change(bootstrap, configs.ConfigTarget(configs.TOPIC, name), pairs, keys, as_json=as_json)
