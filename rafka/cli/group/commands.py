"""`rafka group`: the groups of all four types, their members, their offsets and how far they lag."""

from collections.abc import Iterator

import click

from rafka.cli.lazy import LazyGroup
from rafka.cli.network.coordinator import CoordinatorConnection
from rafka.cli.network.errors import check
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import run
from rafka.cli.options import suggested, with_broker
from rafka.cli.terminal.output import show_json, show_listing, show_table
from rafka.client.reports.descriptions import MemberDescription
from rafka.client.reports.groups import GROUP_TYPES, SHARE
from rafka.client.reports.lag import GroupLag, group_lag
from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.delete_groups_response import DeletableGroupResult, DeleteGroupsResponse
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.errors import ErrorCode, RafkaError
from rafka.core.grouping import grouped
from rafka.formats.address import join_address

ELSEWHERE = {
    "config": "rafka.cli.group.config:config",
    "reset-offsets": "rafka.cli.group.reset_offsets:reset_offsets",
}
COLUMNS = ["topic", "partition", "committed", "end", "lag", "client_id", "host", "member_id"]

LagRow = dict[str, str | int | None]


@click.group(
    cls=LazyGroup,
    elsewhere=ELSEWHERE,
    short_help="Inspect, configure and delete groups, and reset offsets.",
    examples=["rafka group list", "rafka group describe billing"],
)
def group() -> None:
    """Manage groups of all types: classic and KIP-848 consumer groups, share groups and streams groups."""


@group.command(
    name="list", short_help="List groups.", examples=["rafka group list", "rafka group list --type share"]
)
@click.option(
    "--type",
    "types",
    type=click.Choice(GROUP_TYPES),
    multiple=True,
    metavar="TYPE",
    help="List only classic, consumer, share or streams groups. Repeatable.",
)
@with_broker
def list_groups(*, types: tuple[str, ...], bootstrap: str, as_json: bool) -> None:
    """List groups with their states and types."""
    with ConnectionPool(bootstrap, []) as cluster:
        found = cluster.persist(lambda: sorted(listed(cluster)))
    found = [row for row in found if not types or (row[2].lower() or "classic") in types]
    show_listing(["group", "state", "type", "protocol"], found, as_json=as_json)


def listed(cluster: ConnectionPool) -> Iterator[tuple[str, str, str, str]]:
    """Ask every broker for the groups that it coordinates: name, state, type and protocol. Raises RafkaError."""
    for node in cluster.nodes:
        answer = cluster.node(node).call(ListGroupsRequest(), ListGroupsResponse)
        check(answer.error_code, f"node {node}", None)
        for found in answer.groups:
            yield found.group_id, found.group_state, found.group_type, found.protocol_type


@group.command(
    short_help="Show a group's members, offsets and lag.",
    examples=["rafka group describe billing", "rafka group describe billing --json"],
)
@click.argument("name", shell_complete=suggested("groups"))
@with_broker
def describe(*, name: str, bootstrap: str, as_json: bool) -> None:
    """Show the members of the group NAME, their assigned partitions, the committed offsets and the lag."""
    with ConnectionPool(bootstrap) as cluster:
        found = cluster.persist(
            lambda: run(cluster, lambda topology: group_lag(topology, cluster.described, name))
        )
    if found is None:
        raise RafkaError(f"there is no group {name}: see `rafka group list`")
    described, coordinator, rows = found.group, found.coordinator, list(lag_rows(found))
    facts = {
        "group": name,
        "state": described.state,
        "assignor": described.assignor or None,
        "coordinator": f"{join_address(coordinator.host, coordinator.port)} (node {coordinator.node_id})",
        "members": len(described.members),
        "type": described.type,
    }
    if as_json:
        members = [
            {
                "member_id": member.member_id,
                "instance_id": member.instance_id,
                "client_id": member.client_id,
                "host": member.host.lstrip("/"),
                "assignment": grouped(member.partitions),
            }
            for member in described.members
        ]
        show_json(facts | {"members": members, "partitions": rows})
        return
    if described.type == "classic":
        del facts["type"]  # scripts count on the lines of version 0.1.0
    for fact, text in facts.items():
        click.echo(f"{fact:<12} {'-' if text is None else text}")
    if described.type == SHARE:
        show_shared(found)
    elif rows:
        click.echo()
        show_table(COLUMNS, [list(row.values()) for row in rows], keys=2, ids=["member_id"])


@group.command(short_help="Delete empty groups and their offsets.", examples=["rafka group delete billing"])
@click.argument("names", nargs=-1, required=True, metavar="NAME...", shell_complete=suggested("groups"))
@with_broker
def delete(*, names: tuple[str, ...], bootstrap: str, as_json: bool) -> None:
    """Delete groups that have no members, and their offsets. If one is refused, the others are still deleted."""
    with ConnectionPool(bootstrap, []) as cluster:
        results = [delete_one(cluster, name) for name in names]
    gone = [result.group_id for result in results if result.error_code == ErrorCode.NONE]
    if as_json:
        show_json({"deleted": gone})
    elif gone:
        click.echo(f"deleted {', '.join(gone)}")
    for result in results:
        check(result.error_code, result.group_id, None)


def delete_one(cluster: ConnectionPool, name: str) -> DeletableGroupResult:
    """Ask the group's coordinator to delete it; return its answer."""
    request = DeleteGroupsRequest(groups_names=[name])
    coordinator = CoordinatorConnection(cluster, name)
    return coordinator.ask(request, DeleteGroupsResponse, lambda told: told.results[0].error_code).results[0]


def lag_rows(found: GroupLag) -> Iterator[LagRow]:
    """Yield a row for each partition that is committed or assigned, and one for each member without any."""
    for place, one in found.partitions.items():
        yield dict(
            zip(COLUMNS, (*place, one.committed, one.end, one.lag, *_member_cells(one.member)), strict=True)
        )
    for member in found.group.members:
        if not member.partitions:
            yield dict(zip(COLUMNS, (*[None] * 5, *_member_cells(member)), strict=True))


def _member_cells(member: MemberDescription | None) -> tuple[str | None, ...]:
    return (None,) * 3 if member is None else (member.client_id, member.host.lstrip("/"), member.member_id)


def show_shared(found: GroupLag) -> None:
    """Print a share group's partitions and its members apart, since a partition may have many members."""
    if found.partitions:
        click.echo()
        rows = [(*place, one.committed, one.end, one.lag) for place, one in found.partitions.items()]
        show_table(["topic", "partition", "start", "end", "lag"], rows, keys=2)
    if found.group.members:
        click.echo()
        members = [
            (*_member_cells(one), ",".join(map(str, one.partitions)) or None) for one in found.group.members
        ]
        show_table([*COLUMNS[5:], "partitions"], members, ids=["member_id"])
