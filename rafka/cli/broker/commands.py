"""`rafka broker`: the brokers of a running cluster, their settings and their disks."""

import re
from collections.abc import Iterator, Mapping, Sequence

import click

from rafka.cli.broker import configs
from rafka.cli.command import CommandGroup
from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import explain, run
from rafka.cli.options import with_broker
from rafka.cli.terminal.output import Size, show_json, show_listing
from rafka.client.errors import meaning
from rafka.client.reports.brokers import broker_versions, describe_brokers
from rafka.client.reports.usage import log_dirs
from rafka.common.formats.address import join_address
from rafka.core.api.describe_log_dirs_response import DescribeLogDirsResult
from rafka.core.config.loggers import NOTE_LEVELS
from rafka.core.config.resource_types import BROKER, BROKER_LOGGER
from rafka.core.errors import ErrorCode, RafkaError

Directories = Mapping[int, Sequence[DescribeLogDirsResult]]
UNDESCRIBED = re.compile(r"^listener\.name\.|\.throttled\.rate$|^replica\.alter\.log\.dirs\.io\.")
"""Valid settings that Apache Kafka describes only once they are set."""

with_broker_id = click.argument("node", metavar="[ID]", type=click.IntRange(min=0), required=False)


@click.group(
    cls=CommandGroup,
    examples=["rafka broker list", "rafka broker config 1", "rafka broker disks"],
)
def broker() -> None:
    """List the brokers of a cluster, show and change their settings, and show their disk usage."""


@broker.command(name="list", short_help="List the brokers.", examples=["rafka broker list"])
@with_broker
def list_brokers(*, bootstrap: str, as_json: bool) -> None:
    """List the brokers, including those that are down, with the replicas they hold and the partitions they lead.

    `version` is empty for a broker that does not answer, and for Apache Kafka, which reports none.
    """
    with ConnectionPool(bootstrap) as cluster:
        brokers = run(cluster, lambda _: describe_brokers(cluster.described))
        versions = run(cluster, lambda _: broker_versions([info.node_id for info in brokers if info.is_up]))
    rows = []
    for info in brokers:
        address = None if info.address is None else join_address(*info.address)
        state = "up" if info.is_up else "down"
        version = versions.get(info.node_id)
        rows.append([info.node_id, address, info.rack, state, info.replicas, info.leaders, version])
    columns = ["broker", "address", "rack", "state", "replicas", "leaders", "version"]
    show_listing(columns, rows, as_json=as_json)


@broker.command(
    short_help="Show or change broker settings.",
    examples=[
        "rafka broker config 1",
        "rafka broker config --set log.retention.ms=86400000",
        "rafka broker config 2 --delete log.retention.ms",
    ],
)
@with_broker_id
@configs.with_changes("broker_settings")
@with_broker
def config(
    *, node: int | None, pairs: tuple[str, ...], keys: tuple[str, ...], bootstrap: str, as_json: bool
) -> None:
    """Show the settings of the broker ID, its overrides first, or change dynamic settings without a restart.

    Without ID, changes set the default for all brokers, and the settings shown are those of the broker with the
    lowest id. Changes are stored in the cluster and take precedence over a broker's configuration file.
    """
    changes = configs.read_changes(pairs, keys)
    with ConnectionPool(bootstrap, []) as cluster:
        node_id = min(_selected(cluster, node))
        connection = cluster.node(node_id)
        resource = configs.ConfigTarget(BROKER, str(node_id))
        if changes:
            target = configs.ConfigTarget(BROKER, "") if node is None else resource
            _change(connection, target, resource, changes)
            if as_json:
                show_json({"broker": node, "changed": changes})
            else:
                click.echo(f"changed {', '.join(changes)} of {target}")
            return
        entries = sorted(
            configs.describe(connection, resource), key=lambda entry: (entry.config_source, entry.name)
        )
    if as_json:
        settings = [configs.as_data(entry) | {"read_only": entry.read_only} for entry in entries]
        show_json({"broker": node_id, "settings": settings})
        return
    configs.show_settings(entries)
    if node is None and len(cluster.nodes) > 1:
        click.echo(f"these are the settings of broker {node_id}; give an id to see another's", err=True)


@broker.command(
    short_help="Show or change log levels.",
    examples=[
        "rafka broker loggers",
        "rafka broker loggers 1 --set rafka.request=DEBUG",
        "rafka broker loggers --delete rafka.storage",
    ],
)
@with_broker_id
@click.option("--set", "pairs", multiple=True, metavar="LOGGER=LEVEL", help="Set a level. Repeatable.")
@click.option(
    "--delete",
    "keys",
    multiple=True,
    metavar="LOGGER",
    help="Reset a logger to the root logger's level. Repeatable.",
)
@with_broker
def loggers(
    *, node: int | None, pairs: tuple[str, ...], keys: tuple[str, ...], bootstrap: str, as_json: bool
) -> None:
    """Show or change the log levels of all running brokers, or of the broker ID.

    The levels are TRACE, DEBUG, INFO, WARN, ERROR and FATAL. A change lasts until the broker restarts.
    """
    changes = {
        name: level and NOTE_LEVELS.get(level.lower(), level.upper())
        for name, level in configs.read_changes(pairs, keys).items()
    }
    rows: list[list[object]] = []
    with ConnectionPool(bootstrap, []) as cluster:
        for node_id in sorted(_selected(cluster, node)):
            connection = cluster.node(node_id)
            resource = configs.ConfigTarget(BROKER_LOGGER, str(node_id))
            if changes:
                configs.alter(connection, resource, changes)
            rows += (
                [node_id, entry.name, entry.value]
                for entry in configs.describe(connection, resource, list(changes) or None)
            )
    show_listing(["broker", "logger", "level"], rows, as_json=as_json, keys=2)


@broker.command(
    short_help="Show disk usage by log directory or by topic.",
    examples=["rafka broker disks", "rafka broker disks 2 --topics"],
)
@with_broker_id
@click.option("-t", "--topics", "by_topic", is_flag=True, help="Show usage by topic, the largest first.")
@with_broker
def disks(*, node: int | None, by_topic: bool, bootstrap: str, as_json: bool) -> None:
    """Show the log directories of all running brokers, or of the broker ID.

    `bytes` is the size of the replicas in a directory; `free_bytes` and `total_bytes` describe its file system.
    If a broker does not answer, the others are still shown and the exit code is 1.
    """
    with ConnectionPool(bootstrap, []) as cluster:
        directories, errors = run(cluster, lambda _: log_dirs(_selected(cluster, node), None))
    if by_topic:
        show_listing(
            ["broker", "topic", "replicas", "bytes"], _topic_rows(directories), as_json=as_json, keys=2
        )
    else:
        columns = ["broker", "directory", "replicas", "bytes", "free_bytes", "total_bytes", "state"]
        show_listing(columns, _directory_rows(directories), as_json=as_json, keys=2)
    if errors:
        raise RafkaError("; ".join(f"broker {node_id}: {explain(why)}" for node_id, why in errors.items()))


def _change(
    wire: BrokerConnection,
    target: configs.ConfigTarget,
    connected: configs.ConfigTarget,
    changes: configs.ConfigChanges,
) -> None:
    """Change the settings of a target, and check their names against those that the connected broker describes.

    Apache Kafka stores any name, since a plugin may read it. So setting an unknown one is a warning, not an error.
    """
    overrides = {entry.name for entry in configs.describe(wire, target)}
    new = [key for key in changes if key not in overrides and not UNDESCRIBED.search(key)]
    configs.check_names(wire, connected, [key for key in new if changes[key] is None])
    unknown = configs.unknown_names(wire, connected, new)
    configs.alter(wire, target, changes)
    for sentence in unknown:
        click.echo(f"warning: the value was stored, but may have no effect: {sentence}", err=True)


def _selected(cluster: ConnectionPool, node: int | None) -> list[int]:
    """Return the id of one broker, or of all. Raises RafkaError if none of them runs."""
    node_ids = [node_id for node_id in cluster.nodes if node in (None, node_id)]
    if not node_ids:
        what = "no broker is running" if node is None else f"broker {node} is not running"
        raise RafkaError(f"{what}: `rafka broker list` shows the brokers")
    return node_ids


def _directory_rows(by_broker: Directories) -> Iterator[list[object]]:
    for node, directories in by_broker.items():
        for directory in sorted(directories, key=lambda directory: directory.log_dir):
            if directory.error_code:
                state = (
                    "offline"
                    if directory.error_code == ErrorCode.KAFKA_STORAGE_ERROR
                    else meaning(directory.error_code)
                )
                yield [node, directory.log_dir, None, None, None, None, state]
                continue
            sizes = [replica.partition_size for topic in directory.topics for replica in topic.partitions]
            space = [
                Size(size) if size >= 0 else None for size in (directory.usable_bytes, directory.total_bytes)
            ]
            state = "cordoned" if directory.is_cordoned else "online"
            yield [node, directory.log_dir, len(sizes), Size(sum(sizes)), *space, state]


def _topic_rows(by_broker: Directories) -> Iterator[list[object]]:
    for node, directories in by_broker.items():
        sizes: dict[str, list[int]] = {}
        for topic in (topic for directory in directories for topic in directory.topics):
            sizes.setdefault(topic.name, []).extend(replica.partition_size for replica in topic.partitions)
        for name in sorted(sizes, key=lambda name: (-sum(sizes[name]), name)):
            yield [node, name, len(sizes[name]), Size(sum(sizes[name]))]
