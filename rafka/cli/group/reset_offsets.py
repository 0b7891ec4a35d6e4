"""`rafka group reset-offsets`: move a group's committed offsets, which only a group without members allows.

A dry run unless told otherwise.
"""

from collections.abc import Iterable, Mapping
from functools import partial

import click

from rafka.cli.command import Command
from rafka.cli.network.coordinator import CoordinatorConnection
from rafka.cli.network.errors import check
from rafka.cli.network.offsets import PartitionKey
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import perform
from rafka.cli.options import suggested, with_broker
from rafka.cli.terminal.output import show_json, show_table
from rafka.cli.timestamps import read_moment
from rafka.client.offsets import TopicPartition
from rafka.client.reports.groups import SHARE, describe_any_group
from rafka.client.reports.offset_reset import ResetGoal, reset_targets
from rafka.client.share.offsets import alter_start_offsets, start_offsets
from rafka.core.errors import RafkaError


@click.command(
    cls=Command,
    short_help="Reset a group's committed offsets.",
    examples=[
        "rafka group reset-offsets billing --to-earliest",
        "rafka group reset-offsets billing -t orders:0,1 --to-datetime 2h --execute",
    ],
)
@click.argument("name", shell_complete=suggested("groups"))
@click.option(
    "-t",
    "--topic",
    "topics",
    multiple=True,
    metavar="TOPIC[:P,P...]",
    help="Reset this topic or these partitions instead of all with committed offsets. Repeatable.",
    shell_complete=suggested("topics"),
)
@click.option("--to-earliest", is_flag=True, help="Reset to the log start offset.")
@click.option("--to-latest", is_flag=True, help="Reset to the end.")
@click.option("--to-offset", type=click.IntRange(min=0), help="Reset to this offset.")
@click.option("--shift-by", type=int, help="Shift by N offsets; a negative N goes back.")
@click.option(
    "--to-datetime",
    callback=read_moment,
    metavar="TIME",
    help="Reset to the first record at or after TIME: ISO 8601 (UTC without a zone), or an age such as 15m.",
)
@click.option("--execute", is_flag=True, help="Commit the new offsets.")
@with_broker
def reset_offsets(  # noqa: PLR0913 – one parameter for each option
    *,
    name: str,
    topics: tuple[str, ...],
    to_earliest: bool,
    to_latest: bool,
    to_offset: int | None,
    shift_by: int | None,
    to_datetime: int | None,
    execute: bool,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Reset the committed offsets of the group NAME, which must have no active members.

    Without --execute, the command only shows the new offsets. A share group gets new start offsets, and
    forgets its acknowledgements and delivery counts in those partitions.
    """
    goals = [ResetGoal("earliest")] * to_earliest + [ResetGoal("latest")] * to_latest
    numbers = {"offset": to_offset, "shift": shift_by, "datetime": to_datetime}
    goals += [ResetGoal(kind, number) for kind, number in numbers.items() if number is not None]
    if len(goals) != 1:
        raise click.UsageError(
            "give exactly one of --to-earliest, --to-latest, --to-offset, --shift-by, --to-datetime"
        )
    wanted = [read_topic(text) for text in topics]
    with ConnectionPool(bootstrap) as cluster:
        coordinator = CoordinatorConnection(cluster, name)
        is_share = inactive_type(coordinator, is_named=bool(wanted)) == SHARE
        committed = share_offsets(coordinator) if is_share else coordinator.committed()
        places = chosen(cluster, wanted) if wanted else sorted(committed)
        moved = targets(cluster, places, committed, goals[0])
        if execute and is_share:
            coordinator.perform(lambda node: alter_start_offsets(node, name, moved.items()))
        elif execute:
            check(coordinator.commit(moved), name, None)
    show(name, committed, moved, executed=execute, as_json=as_json)


def read_topic(text: str) -> tuple[str, list[int] | None]:
    """Split TOPIC:P,P; None: all partitions. Raises a usage error."""
    name, colon, numbers = text.partition(":")
    parts = numbers.split(",")
    if not name or (colon and not all(part.isascii() and part.isdecimal() for part in parts)):
        raise click.BadParameter(f"{text!r} is not TOPIC or TOPIC:P,P", param_hint="--topic")
    return name, sorted({int(part) for part in parts}) if colon else None


def inactive_type(coordinator: CoordinatorConnection, *, is_named: bool) -> str | None:
    """Return the group's type. Raises RafkaError if it has members, or does not exist and no topic was named."""
    described = coordinator.perform(lambda node: describe_any_group(node, coordinator.group))
    if described is None:
        if not is_named:
            raise RafkaError(f"there is no group {coordinator.group}; add --topic to create it")
        return None
    if described.state != "Empty":
        raise RafkaError(
            f"{coordinator.group} is {described.state} with {len(described.members)} active member(s): "
            "offsets are reset only while a group has none, so stop them first"
        )
    return described.type


def share_offsets(coordinator: CoordinatorConnection) -> dict[PartitionKey, int]:
    """Return the start offsets of a share group. Raises RafkaError."""
    starts = coordinator.perform(lambda node: start_offsets(node, coordinator.group))
    return {place: start for place, (start, _) in starts.items()}


def chosen(cluster: ConnectionPool, wanted: Iterable[tuple[str, list[int] | None]]) -> list[PartitionKey]:
    """Return the partitions that were named. Raises RafkaError when there is no such topic."""
    places: list[PartitionKey] = []
    for topic, partitions in wanted:
        if topic not in cluster.topics:
            raise RafkaError(f"there is no topic {topic}")
        places += [(topic, p) for p in partitions or sorted(cluster.topics[topic].leaders)]
    return places


def targets(
    cluster: ConnectionPool,
    places: Iterable[PartitionKey],
    committed: Mapping[PartitionKey, int],
    goal: ResetGoal,
) -> dict[PartitionKey, int]:
    """Return each partition's new offset. Raises RafkaError for a shift without a committed offset."""
    before = {TopicPartition(*place): committed.get(place) for place in places}
    for place in before:
        cluster.persist(partial(cluster.leader, *place))  # names a missing partition
    return dict(list(perform(cluster, reset_targets, before, goal).items()))


def show(
    name: str,
    committed: Mapping[PartitionKey, int],
    moved: Mapping[PartitionKey, int],
    *,
    executed: bool,
    as_json: bool,
) -> None:
    """Print the old and the new offsets."""
    rows = [(*place, committed.get(place), moved[place]) for place in sorted(moved)]
    columns = ["topic", "partition", "committed", "new"]
    if as_json:
        partitions = [dict(zip(columns, row, strict=True)) for row in rows]
        show_json({"group": name, "executed": executed, "partitions": partitions})
        return
    show_table(columns, rows, keys=2)
    if not executed:
        click.echo("nothing was changed: add --execute to commit these offsets", err=True)
