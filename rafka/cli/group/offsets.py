"""`rafka group export-offsets` and `rafka group delete-offsets`."""

import click

from rafka.cli.command import Command
from rafka.cli.group.offsets_file import offsets_text
from rafka.cli.group.reset_offsets import Offsets, group_offsets, read_topic, selected
from rafka.cli.network.coordinator import CoordinatorConnection
from rafka.cli.network.errors import check
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import run
from rafka.cli.options import F, suggested, with_broker
from rafka.cli.terminal.output import show_listing
from rafka.client.dead_letters.progress import check_deletable
from rafka.client.reports import offset_reset
from rafka.client.reports.groups import SHARE, describe_any_group
from rafka.core.errors import ErrorCode, RafkaError


def with_topics(command: F) -> F:
    """Give a command `--topic`, as `topics`."""
    return click.option(
        "-t",
        "--topic",
        "topics",
        multiple=True,
        metavar="TOPIC[:P,P...]",
        help="This topic, or these partitions of it. Repeatable.",
        shell_complete=suggested("topics"),
    )(command)


@click.command(
    cls=Command,
    short_help="Print a group's offsets, to restore them later.",
    examples=["rafka group export-offsets billing > saved.csv"],
)
@click.argument("name", shell_complete=suggested("groups"))
@with_topics
@with_broker
def export_offsets(*, name: str, topics: tuple[str, ...], bootstrap: str, as_json: bool) -> None:
    """Print the committed offsets of the group NAME as lines of topic,partition,offset. The group may be active.

    `reset-offsets --from-file` reads them, and so does kafka-consumer-groups.
    """
    wanted = [read_topic(text) for text in topics]
    with ConnectionPool(bootstrap) as cluster:
        offsets = selected(group_offsets(cluster, name), wanted)
    if as_json:
        show_offsets(offsets, "offset", as_json=True)
    else:
        click.echo(offsets_text(offsets), nl=False)


@click.command(
    cls=Command,
    short_help="Delete a group's offsets in some topics.",
    examples=["rafka group delete-offsets billing -t old-orders"],
)
@click.argument("name", shell_complete=suggested("groups"))
@with_topics
@with_broker
def delete_offsets(*, name: str, topics: tuple[str, ...], bootstrap: str, as_json: bool) -> None:
    """Delete the offsets of the group NAME in topics that none of its members reads, and show what they were.

    If one topic is refused, the offsets of the others are still deleted. A share group must have no members.
    """
    wanted = [read_topic(text) for text in topics]
    if not wanted:
        raise click.UsageError("name a topic with --topic; `rafka group delete` deletes all offsets")
    with ConnectionPool(bootstrap) as cluster:
        run(cluster, lambda _: check_deletable(name))
        offsets = selected(group_offsets(cluster, name), wanted)
        coordinator = CoordinatorConnection(cluster, name)
        described = coordinator.perform(lambda node: describe_any_group(node, name))
        is_share = described is not None and described.type == SHARE
        if is_share and any(partitions for _, partitions in wanted):
            raise RafkaError(f"{name} is a share group, whose offsets are deleted only for whole topics")
        refusals = coordinator.perform(
            lambda node: offset_reset.delete_offsets(node, name, offsets, is_share=is_share)
        )
    if deleted := {
        partition: offset for partition, offset in offsets.items() if partition[0] not in refusals
    }:
        show_offsets(deleted, "deleted", as_json=as_json)
    for topic, (code, message) in refusals.items():
        if code == ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC:
            raise RafkaError(f"a member of {name} reads {topic}: stop it first")
        check(code, topic, message)


def show_offsets(offsets: Offsets, column: str, *, as_json: bool) -> None:
    """Print a row for each partition."""
    rows = [(*partition, offset) for partition, offset in sorted(offsets.items())]
    show_listing(["topic", "partition", column], rows, as_json=as_json, keys=2)
