"""`rafka group reset-offsets`: move the committed offsets of a group that has no members.

The command is a dry run unless `--execute` is given.
"""

from collections.abc import Iterable, Mapping
from functools import partial
from typing import BinaryIO

import click

from rafka.cli.command import Command
from rafka.cli.encodings import with_encoding
from rafka.cli.group.offsets_file import offsets_text, read_offsets_file
from rafka.cli.network.coordinator import CoordinatorConnection
from rafka.cli.network.errors import check
from rafka.cli.network.missing_topics import no_such_topic
from rafka.cli.network.offsets import PartitionKey
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import perform
from rafka.cli.options import suggested, with_broker
from rafka.cli.records.options import at_most_one
from rafka.cli.terminal.output import show_json, show_table
from rafka.cli.timestamps import read_moment
from rafka.client.offsets import TopicPartition
from rafka.client.reports.groups import SHARE, describe_any_group
from rafka.client.reports.offset_reset import ResetGoal, reset_targets
from rafka.client.share.offsets import alter_start_offsets, start_offsets
from rafka.core.errors import RafkaError

Offsets = Mapping[PartitionKey, int]
TopicChoice = tuple[str, list[int] | None]
"""A topic and the chosen partitions of it. None chooses all partitions."""
GOALS = "--to-earliest, --to-latest, --to-offset, --shift-by, --to-datetime, --to-current, --to-group, --from-file"


@click.command(
    cls=Command,
    short_help="Reset a group's committed offsets.",
    examples=[
        "rafka group reset-offsets billing --to-earliest",
        "rafka group reset-offsets billing -t orders:0,1 --to-datetime 2h --execute",
        "rafka group reset-offsets billing --from-file saved.csv --execute",
        "rafka group reset-offsets billing-v2 --to-group billing --execute",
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
@click.option("--all-topics", is_flag=True, help="Reset all topics with committed offsets.  [default]")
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
@click.option(
    "--to-current",
    is_flag=True,
    help="Keep the committed offsets; a partition without one gets its end offset.",
)
@click.option(
    "--to-group", metavar="GROUP", help="Copy the offsets of this group.", shell_complete=suggested("groups")
)
@click.option(
    "--from-file",
    type=click.File("rb"),
    help="Restore the offsets from a file in the format of `export-offsets`, Kafka's --export or rpk's --to-file.",
)
@with_encoding("--from-file")
@click.option("--execute", is_flag=True, help="Commit the new offsets.")
@click.option("--dry-run", is_flag=True, help="Only show the new offsets.  [default]")
@click.option("--export", is_flag=True, help="Print the new offsets as a file for --from-file.")
@with_broker
def reset_offsets(  # noqa: PLR0913 – one parameter for each option
    *,
    name: str,
    topics: tuple[str, ...],
    all_topics: bool,
    to_group: str | None,
    from_file: BinaryIO | None,
    execute: bool,
    dry_run: bool,
    export: bool,
    bootstrap: str,
    as_json: bool,
    **goal_options: int | None,
) -> None:
    """Reset the committed offsets of the group NAME, which must have no active members.

    Without --execute, the command only shows the new offsets. A share group gets new start offsets, and
    forgets its acknowledgements and delivery counts in those partitions.
    """
    at_most_one({"--execute": execute, "--dry-run": dry_run})
    at_most_one({"--topic": bool(topics), "--all-topics": all_topics})
    at_most_one({"--export": export, "--json": as_json})
    # Each --to-... or --shift-by option that was given becomes a goal such as ResetGoal("offset", 5) or
    # ResetGoal("earliest", 0). A flag's value is True or False, and an absent number is None.
    goals = [
        ResetGoal(option.removeprefix("to_").removesuffix("_by"), 0 if number is True else number)
        for option, number in goal_options.items()
        if number is not None and number is not False
    ]
    if len(goals) + (to_group is not None) + (from_file is not None) != 1:
        raise click.UsageError(f"give exactly one of {GOALS}")
    wanted = [read_topic(text) for text in topics]
    warnings: list[str] = []
    saved = None if from_file is None else read_offsets_file(from_file, name, warnings.append)
    with ConnectionPool(bootstrap) as cluster:
        coordinator = CoordinatorConnection(cluster, name)
        is_share = inactive_type(coordinator, is_named=bool(wanted) or not goals) == SHARE
        committed = share_offsets(coordinator) if is_share else coordinator.committed()
        if goals:
            partitions = chosen(cluster, wanted) if wanted else sorted(committed)
            requested = asked_by(cluster, goals[0], partitions, committed)
        elif saved is not None:
            requested = selected(saved, wanted)
        else:
            requested = selected(group_offsets(cluster, to_group or ""), wanted)
        # A shift by 0 clamps each offset to the range of its log.
        new_offsets = targets(cluster, requested, requested, ResetGoal("shift"))
        if execute and is_share:
            coordinator.perform(lambda node: alter_start_offsets(node, name, new_offsets.items()))
        elif execute:
            check(coordinator.commit(new_offsets), name, None)
    warnings += shortfalls(name, requested, new_offsets)
    show(
        name,
        committed,
        new_offsets,
        warnings,
        executed=execute,
        form="json" if as_json else "csv" if export else "table",
    )


def asked_by(
    cluster: ConnectionPool, goal: ResetGoal, places: list[PartitionKey], committed: Offsets
) -> Offsets:
    """Return the offsets that a goal asks for, which may lie outside the logs. Raises RafkaError."""
    match goal.kind:
        case "offset":
            return dict.fromkeys(places, goal.number)
        case "shift" if all(partition in committed for partition in places):
            return {partition: committed[partition] + goal.number for partition in places}
        case "current":
            ends = targets(cluster, places, committed, ResetGoal("latest"))
            return {partition: committed.get(partition, end) for partition, end in ends.items()}
        case _:
            return targets(cluster, places, committed, goal)


def group_offsets(cluster: ConnectionPool, name: str) -> Offsets:
    """Return the offsets of a group of any type, which may be active. Raises RafkaError if it has none."""
    coordinator = CoordinatorConnection(cluster, name)
    described = coordinator.perform(lambda node: describe_any_group(node, name))
    if described is None:
        raise RafkaError(f"there is no group {name}: see `rafka group list`")
    offsets = share_offsets(coordinator) if described.type == SHARE else coordinator.committed()
    if not offsets:
        raise RafkaError(f"{name} has no committed offsets")
    return offsets


def selected(offsets: Offsets, wanted: list[TopicChoice]) -> Offsets:
    """Return the offsets of some topics, or all. Raises RafkaError if a named topic or partition has none."""
    keys: list[PartitionKey] = []
    for topic, partitions in wanted:
        with_offsets = sorted(partition for name, partition in offsets if name == topic)
        if not with_offsets:
            raise RafkaError(f"there are no offsets of {topic} to take")
        if missing := sorted(set(partitions or ()) - set(with_offsets)):
            raise RafkaError(f"there is no offset of {topic}-{missing[0]} to take")
        keys += [(topic, partition) for partition in partitions or with_offsets]
    return {key: offsets[key] for key in keys or offsets}


def shortfalls(name: str, asked: Offsets, moved: Offsets) -> list[str]:
    """Return a sentence for each partition that does not get the offset that was asked for."""
    if not moved:
        return [f"{name} has no committed offsets, so there is nothing to reset: --topic names a topic"]
    return [
        f"{topic}-{partition} {'starts' if offset > asked[topic, partition] else 'ends'} at {offset},"
        f" so it gets that offset instead of {asked[topic, partition]}"
        for (topic, partition), offset in sorted(moved.items())
        if offset != asked[topic, partition]
    ]


def read_topic(text: str) -> TopicChoice:
    """Split TOPIC:P,P; None: all partitions. Raises a usage error."""
    name, colon, numbers = text.partition(":")
    parts = numbers.split(",")
    if not name or (colon and not all(part.isascii() and part.isdecimal() for part in parts)):
        raise click.BadParameter(f"{text!r} is not TOPIC or TOPIC:P,P", param_hint="--topic")
    return name, sorted({int(part) for part in parts}) if colon else None


def inactive_type(coordinator: CoordinatorConnection, *, is_named: bool) -> str | None:
    """Return the type of a group without members, or None if it does not exist. Raises RafkaError if it has
    members.

    A missing group is an error too, unless `is_named` says that the command names the partitions to commit.
    """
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
    return {partition: start for partition, (start, _) in starts.items()}


def chosen(cluster: ConnectionPool, wanted: Iterable[TopicChoice]) -> list[PartitionKey]:
    """Return the partitions that were named. Raises RafkaError when there is no such topic."""
    keys: list[PartitionKey] = []
    for topic, partitions in wanted:
        if topic not in cluster.topics:
            raise no_such_topic(topic, cluster.topics)
        keys += [(topic, p) for p in partitions or sorted(cluster.topics[topic].leaders)]
    return keys


def targets(
    cluster: ConnectionPool,
    places: Iterable[PartitionKey],
    committed: Mapping[PartitionKey, int],
    goal: ResetGoal,
) -> dict[PartitionKey, int]:
    """Return each partition's new offset. Raises RafkaError for a shift without a committed offset."""
    before = {TopicPartition(*partition): committed.get(partition) for partition in places}
    for partition in before:
        if partition.topic not in cluster.topics:
            raise RafkaError(f"there is no topic {partition.topic}: --topic chooses among the others")
        cluster.persist(partial(cluster.leader, *partition))  # names a missing partition
    return dict(list(perform(cluster, reset_targets, before, goal).items()))


def show(
    name: str, committed: Offsets, moved: Offsets, warnings: list[str], *, executed: bool, form: str
) -> None:
    """Print the old and the new offsets. `form` is "json", "csv" or "table"."""
    rows = [(*partition, committed.get(partition), moved[partition]) for partition in sorted(moved)]
    columns = ["topic", "partition", "committed", "new"]
    if form == "json":
        partitions = [dict(zip(columns, row, strict=True)) for row in rows]
        notices = {"notices": warnings} if warnings else {}
        show_json({"group": name, "executed": executed, "partitions": partitions, **notices})
        return
    if form == "csv":
        click.echo(offsets_text(moved), nl=False)
    else:
        show_table(columns, rows, keys=2)
    for warning in warnings:
        click.echo(f"warning: {warning}", err=True)
    if not executed:
        click.echo("nothing was changed: add --execute to commit these offsets", err=True)
