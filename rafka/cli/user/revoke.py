"""`rafka user revoke`: end a user's sessions and tokens."""

from contextlib import suppress

import click

from rafka.cli.command import Command
from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.errors import check
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.options import with_broker
from rafka.cli.terminal.output import show_json
from rafka.cli.terminal.text import printable
from rafka.core.api.describe_user_request import DescribeUserRequest
from rafka.core.api.describe_user_response import DescribeUserResponse
from rafka.core.api.revoke_user_request import RevokeUserRequest
from rafka.core.api.revoke_user_response import RevokeUserResponse
from rafka.core.errors import RafkaError
from rafka.core.security.acl.names import principal_of, why_no_user


@click.command(
    cls=Command,
    short_help="End a user's sessions and tokens.",
    examples=["rafka user revoke alice", "rafka user revoke 'CN=billing,O=Example'"],
)
@click.argument("name")
@click.option("--forget", is_flag=True, help="Instead, accept its older bearer tokens again.")
@with_broker
def revoke(*, name: str, forget: bool, bootstrap: str, as_json: bool) -> None:
    """Close all connections of the user NAME, remove its delegation tokens, and refuse its present bearer tokens.

    NAME may have logged in by any mechanism or by a certificate. It can log in again with a credential that still
    holds, so change or delete that first.
    """
    if not forget and (why := why_no_user(name)):
        raise click.UsageError(printable(f"{why}; if a user has exactly this name, put User: before it"))
    principal = principal_of(name)
    principal = principal if principal.startswith("User:") else f"User:{name}"
    with ConnectionPool(bootstrap, []) as cluster:
        found = _describe(cluster.any, principal)
        before = found.revoked_at_ms
        is_known = forget or found.credentials or found.tokens or _has_sessions(cluster, principal)

        def send() -> None:
            # A user that revokes itself may lose the response with its connection.
            if forget or _describe(cluster.any, principal).revoked_at_ms <= before:
                request = RevokeUserRequest(principal=principal, forget=forget)
                response = cluster.any.call(request, RevokeUserResponse)
                check(response.error_code, printable(principal), response.error_message)

        cluster.persist(send)
        for node in () if forget else _unconfirmed(cluster, principal, before):
            click.echo(f"warning: broker {node} has not confirmed it, and may still serve the user", err=True)
    if forget and not before:
        click.echo(f"warning: {printable(principal)} had no revocation: check the name", err=True)
    elif not is_known:
        why = "no SCRAM credential, delegation token or open connection"
        click.echo(f"warning: {printable(principal)} had {why}: check the name", err=True)
    if as_json:
        show_json({"user": name, "revoked": not forget})
    else:
        click.echo(f"{'forgot the revocation of' if forget else 'revoked'} {printable(name)}")


def _describe(wire: BrokerConnection, principal: str) -> DescribeUserResponse:
    response = wire.call(DescribeUserRequest(principal=principal), DescribeUserResponse)
    check(response.error_code, printable(principal), response.error_message)
    return response


def _has_sessions(cluster: ConnectionPool, principal: str) -> bool:
    """Whether the user is connected to one of the brokers that answer."""
    for node in cluster.nodes:
        with suppress(RafkaError):  # it only decides a warning, so it must not prevent the revocation
            if _describe(cluster.node(node), principal).sessions:
                return True
    return False


def _unconfirmed(cluster: ConnectionPool, principal: str, before: int) -> list[int]:
    """Wait briefly for each running broker to apply the revocation, and return those that do not."""
    times = dict.fromkeys(cluster.nodes, before)

    def has_applied(node: int) -> bool:
        times[node] = _describe(cluster.node(node), principal).revoked_at_ms
        return times[node] > before

    cluster.await_brokers(has_applied)
    return [node for node, time_ms in times.items() if time_ms <= before]
