"""`rafka topic config`: show a topic's settings with their sources, or change some and leave the rest."""

import click

from rafka.cli.broker import configs
from rafka.cli.command import Command
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.options import suggested, with_broker
from rafka.client.safety import refuse
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.security.encryption import ENCRYPTION_KEY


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
    if key := configs.read_changes(pairs, keys).get(ENCRYPTION_KEY):
        from rafka.cli.network.scripts import perform
        from rafka.client.reports.coverage import copies_left_plain

        with ConnectionPool(bootstrap, []) as cluster:
            refuse(perform(cluster, copies_left_plain, {name: key}))
    configs.show_or_change(bootstrap, configs.ConfigTarget(TOPIC, name), pairs, keys, as_json=as_json)
