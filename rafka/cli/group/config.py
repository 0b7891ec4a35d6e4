"""`rafka group config`: show or change the settings of a consumer, share or streams group."""

from contextlib import suppress

import click

from rafka.cli.broker import configs
from rafka.cli.command import Command
from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.scripts import run
from rafka.cli.options import suggested, with_broker
from rafka.client.dead_letters.letters import QUEUE_SETTING
from rafka.client.dead_letters.share_groups import queue_problems
from rafka.core.errors import RafkaError


@click.command(
    cls=Command,
    short_help="Show or change a group's settings.",
    examples=[
        "rafka group config billing",
        "rafka group config workers --set share.auto.offset.reset=earliest",
    ],
)
@click.argument("name", shell_complete=suggested("groups"))
@configs.with_changes("group_settings")
@with_broker
def config(
    *, name: str, pairs: tuple[str, ...], keys: tuple[str, ...], bootstrap: str, as_json: bool
) -> None:
    """Show the settings of the group NAME, its overrides first, or change them. The group need not exist yet."""
    # `with_changes` passes the values of --set as `pairs`, and those of --delete as `keys`.
    configs.show_or_change(bootstrap, configs.ConfigTarget(configs.GROUP, name), pairs, keys, as_json=as_json)
    if not as_json and (queue := configs.read_changes(pairs, keys).get(QUEUE_SETTING)):
        # The change is made, even if the user may not read the settings that this check needs.
        with suppress(RafkaError), BrokerConnection(bootstrap) as connection:
            if problem := run(connection, lambda topology: queue_problems(topology, [queue])).get(queue):
                click.echo(f"warning: the group's dead letters will be dropped, because {problem}", err=True)
