"""`rafka group config`: show or change the settings of a consumer, share or streams group."""

from contextlib import suppress

import click

from rafka.cli.broker import configs
from rafka.cli.command import Command
from rafka.cli.network.connection import BrokerConnection
from rafka.cli.options import suggested, with_broker
from rafka.client.network.topology import metadata_request
from rafka.client.reports.dead_letters import QUEUE_ENABLED, QUEUE_SETTING
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import ErrorCode, RafkaError
from rafka.formats.address import join_address

QUEUE_PREFIX = "errors.deadletterqueue.topic.name.prefix"
CREATES_QUEUES = "errors.deadletterqueue.auto.create.topics.enable"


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
            if problem := _queue_problem(connection, queue):
                click.echo(f"warning: the group's dead letters will be dropped, because {problem}", err=True)


def _queue_problem(connection: BrokerConnection, queue: str) -> str | None:
    """Return why the brokers would not write dead letters to a topic, or None if they would."""
    metadata = connection.call(metadata_request([queue]), MetadataResponse)
    if not metadata.brokers:
        return None
    node = metadata.brokers[0]
    with BrokerConnection(join_address(node.host, node.port)) as broker:
        target = configs.ConfigTarget(configs.BROKER, str(node.node_id))
        settings = {
            entry.name: entry.value
            for entry in configs.describe(broker, target, [QUEUE_PREFIX, CREATES_QUEUES])
        }
    prefix = settings.get(QUEUE_PREFIX) or ""
    if not queue.startswith(prefix):
        return f"{queue} does not begin with {prefix!r}, the brokers' {QUEUE_PREFIX}"
    if metadata.topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        if settings.get(CREATES_QUEUES) == "true":
            return None
        return f"{queue} does not exist; create it with {QUEUE_ENABLED}=true"
    entries = configs.describe(connection, configs.ConfigTarget(configs.TOPIC, queue), [QUEUE_ENABLED])
    return None if any(entry.value == "true" for entry in entries) else f"{queue} lacks {QUEUE_ENABLED}=true"
