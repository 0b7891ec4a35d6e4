"""`rafka topic trim`: delete the oldest records of partitions by raising their log start offsets (DeleteRecords)."""

from collections.abc import Mapping

import click

from rafka.cli.broker import configs
from rafka.cli.command import Command
from rafka.cli.network.errors import check
from rafka.cli.network.offsets import PartitionKey, by_leader, list_offsets
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.retry import answer_ms
from rafka.cli.options import suggested, with_broker
from rafka.cli.terminal.output import show_json, show_rows
from rafka.cli.timestamps import read_moment
from rafka.client.admin_requests import delete_records_request
from rafka.client.offsets import EARLIEST, LATEST
from rafka.core.api.delete_records_response import DeleteRecordsResponse
from rafka.core.config.resource_types import TOPIC
from rafka.core.errors import RafkaError


@click.command(
    cls=Command,
    short_help="Delete the oldest records of a topic.",
    examples=[
        "rafka topic trim orders --before 7d --dry-run",
        "rafka topic trim orders --partition 0 --offset 1500",
        "rafka topic trim orders --keep 1000",
        "rafka topic trim orders --all",
    ],
)
@click.argument("name", shell_complete=suggested("topics"))
@click.option("-o", "--offset", type=click.IntRange(min=0), help="Delete the records before this offset.")
@click.option(
    "--before",
    metavar="TIME",
    callback=read_moment,
    help="Delete up to the first record at or after TIME: ISO 8601 (UTC without a zone), or an age such as 7d.",
)
@click.option("--keep", type=click.IntRange(min=0), help="Keep the last N offsets of each partition.")
@click.option("--all", "is_all", is_flag=True, help="Delete all records. The topic and its end offsets stay.")
@click.option(
    "-p",
    "--partition",
    "partitions",
    type=click.IntRange(min=0),
    multiple=True,
    help="Trim only this partition. Repeatable.",
)
@click.option("--dry-run", is_flag=True, help="Show the result without deleting anything.")
@with_broker
def trim(  # noqa: PLR0913 – one parameter for each option
    *,
    name: str,
    offset: int | None,
    before: int | None,
    keep: int | None,
    is_all: bool,
    partitions: tuple[int, ...],
    dry_run: bool,
    bootstrap: str,
    as_json: bool,
) -> None:
    """Delete the oldest records of the topic NAME. This cannot be undone.

    The records become unreadable at once. Disk space is freed later, in whole segments.
    """
    if is_all + sum(option is not None for option in (offset, before, keep)) != 1:
        raise click.UsageError("give exactly one of --offset, --before, --keep and --all")
    with ConnectionPool(bootstrap, [name]) as cluster:
        chosen = [(name, index) for index in sorted(set(partitions or cluster.topics[name].leaders))]
        if offset is not None and not partitions and len(chosen) > 1:
            raise click.UsageError(f"--offset needs --partition: {name} has {len(chosen)} partitions")
        _check_policy(cluster, name)
        starts = list_offsets(cluster, dict.fromkeys(chosen, EARLIEST))
        ends = list_offsets(cluster, dict.fromkeys(chosen, LATEST))
        targets = _targets(cluster, ends, offset, before, keep or 0)
        raised = {partition: target for partition, target in targets.items() if target > starts[partition]}
        if not dry_run:
            cluster.persist(lambda: _delete_records(cluster, name, raised))
    after = starts | raised
    rows = [
        {
            "partition": partition[1],
            "deleted": after[partition] - starts[partition],
            "start": after[partition],
            "end": ends[partition],
        }
        for partition in chosen
    ]
    if as_json:
        show_json({"name": name, "executed": not dry_run, "partitions": rows})
        return
    show_rows(rows)
    if dry_run:
        click.echo("dry run: nothing was deleted", err=True)


def _check_policy(cluster: ConnectionPool, name: str) -> None:
    """Raise RafkaError for a topic that cannot be trimmed; a broker would say no more than POLICY_VIOLATION."""
    target = configs.ConfigTarget(TOPIC, name)
    entries = configs.describe(cluster.any, target, ["cleanup.policy", "legal.hold"])
    settings = {entry.name: entry.value for entry in entries}
    if settings.get("legal.hold") == "preserve":
        raise RafkaError(f"{name} has legal.hold=preserve: to trim it, an authorized user must lift the hold")
    if settings.get("cleanup.policy") == "compact":
        raise RafkaError(f"{name} has cleanup.policy=compact: trimming needs a policy that includes delete")


def _targets(
    cluster: ConnectionPool,
    ends: Mapping[PartitionKey, int],
    offset: int | None,
    before: int | None,
    keep: int,
) -> dict[PartitionKey, int]:
    """Return the offset that each partition is to start at. Records produced after `ends` were read always stay."""
    if before is not None:
        offsets = list_offsets(cluster, dict.fromkeys(ends, before))
        return {
            partition: end if offsets[partition] < 0 else min(offsets[partition], end)
            for partition, end in ends.items()
        }
    if offset is None:
        return {partition: end - keep for partition, end in ends.items()}
    for (name, index), end in ends.items():
        if offset > end:
            raise RafkaError(f"{name}-{index} ends at offset {end}, before {offset}: nothing was deleted")
    return dict.fromkeys(ends, offset)


def _delete_records(cluster: ConnectionPool, name: str, targets: Mapping[PartitionKey, int]) -> None:
    for node, partitions in by_leader(cluster, targets).items():
        by_index = {partition[1]: targets[partition] for partition in partitions}
        request = delete_records_request({name: by_index}, answer_ms())
        for result in cluster.node(node).call(request, DeleteRecordsResponse).topics[0].partitions:
            check(result.error_code, f"{name}-{result.partition_index}", None)
