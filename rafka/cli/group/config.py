"""`rafka group config`: show or change the settings of a consumer, share or streams group."""

from contextlib import suppress

import click

from rafka.cli.broker import configs
from rafka.cli.command import Command
from rafka.cli.network.admin import admin_of
from rafka.cli.options import suggested, with_broker
from rafka.client.dead_letters.letters import QUEUE_SETTING
from rafka.client.errors import NotAuthorized
from rafka.client.share.declaration import prepare_dead_letters
from rafka.core.config.resource_types import GROUP
from rafka.core.tenant.names import name_beside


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
    """Show the settings of the group NAME, its overrides first, or change them. The group need not exist yet.

    A new dead-letter topic is created if it is missing, and is opened to share groups.
    """
    # `with_changes` passes the values of --set as `pairs`, and those of --delete as `keys`.
    if queue := configs.read_changes(pairs, keys).get(QUEUE_SETTING):
        with admin_of(bootstrap) as admin:
            # The letters hold the data of the topics that the group reads.
            origins: list[str] = []
            with suppress(NotAuthorized):
                origins = sorted({partition.topic for partition in admin.group_offsets(name)})
            changes = admin.perform(
                lambda cluster: prepare_dead_letters(cluster.topology, name_beside(name, queue), origins),
                f"preparing the topic {queue}",
            )
        for change in changes:
            click.echo(change, err=as_json)
    configs.show_or_change(bootstrap, configs.ConfigTarget(GROUP, name), pairs, keys, as_json=as_json)
