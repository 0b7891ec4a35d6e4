"""`rafka user revoke`: end a user's sessions and tokens.

The cluster stores the time of each user's last revocation, or 0 if there is none. A broker has applied a new
revocation once it reports a later time than the one before.
"""

from contextlib import suppress
from typing import TypeVar

import click

from rafka.cli.command import Command
from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import run
from rafka.cli.options import with_broker
from rafka.cli.terminal.output import show_json
from rafka.cli.terminal.text import printable
from rafka.client.script import Steps
from rafka.client.security.revocations import describe_user, revocation, user_principal
from rafka.core.errors import RafkaError

T = TypeVar("T")
UNFINISHED = 3
"""The exit code if a session or a token may have outlasted the command."""


@click.command(
    cls=Command,
    short_help="End a user's sessions and tokens.",
    examples=["rafka user revoke alice", "rafka user revoke 'CN=billing,O=Example'"],
)
@click.argument("name")
@click.option(
    "--forget", is_flag=True, help="Undo a revocation: accept the user's older bearer tokens again."
)
@with_broker
def revoke(*, name: str, forget: bool, bootstrap: str, as_json: bool) -> None:
    """Close all connections of the user NAME, remove its delegation tokens, and refuse its present bearer tokens.

    This works for every SASL mechanism and for certificates. The user can authenticate again with credentials that
    are still valid. For a leaked password, use `rafka user password`, which also revokes.

    The exit code is 3 if a broker has not confirmed the revocation.
    """
    try:
        principal = user_principal(name, forget=forget)
    except ValueError as error:
        raise click.UsageError(printable(str(error))) from error
    with ConnectionPool(bootstrap, []) as cluster:
        description = _run(cluster.any, describe_user(principal))
        previous_revocation_ms = description.revoked_at_ms
        is_known = (
            forget or description.credentials or description.tokens or _has_sessions(cluster, principal)
        )
        is_confirmed = apply_revocation(cluster, principal, previous_revocation_ms, forget=forget)
    if forget and not previous_revocation_ms:
        click.echo(f"warning: {printable(principal)} had no revocation: check the name", err=True)
    elif not is_known:
        why = "no SCRAM credential, delegation token or open connection"
        click.echo(f"warning: {printable(principal)} had {why}: check the name", err=True)
    if as_json:
        show_json({"user": name, "revoked": not forget})
    else:
        click.echo(f"{'forgot the revocation of' if forget else 'revoked'} {printable(name)}")
    if not is_confirmed:
        raise click.exceptions.Exit(UNFINISHED)


def apply_revocation(
    cluster: ConnectionPool, principal: str, previous_ms: int, *, forget: bool = False
) -> bool:
    """Revoke a user whose last revocation was at `previous_ms`. Return whether all brokers have confirmed it."""
    attempt = revocation(principal, previous_ms, forget=forget)
    cluster.persist(lambda: _run(cluster.any, attempt()))
    unconfirmed = [] if forget else _unconfirmed(cluster, principal, previous_ms)
    for node in unconfirmed:
        click.echo(f"broker {node} has not confirmed the revocation, and may still serve the user", err=True)
    return not unconfirmed


def _run(connection: BrokerConnection, script: Steps[T]) -> T:
    try:
        return run(connection, lambda _: script)
    except RafkaError as error:  # it names the user
        raise type(error)(printable(str(error))) from error


def _has_sessions(cluster: ConnectionPool, principal: str) -> bool:
    """Whether the user is connected to one of the brokers that answer."""
    for node in cluster.nodes:
        with suppress(RafkaError):  # it only decides a warning, so it must not prevent the revocation
            if _run(cluster.node(node), describe_user(principal)).sessions:
                return True
    return False


def _unconfirmed(cluster: ConnectionPool, principal: str, before: int) -> list[int]:
    """Wait briefly for each running broker to apply the revocation, and return those that do not."""
    times = dict.fromkeys(cluster.nodes, before)

    def has_applied(node: int) -> bool:
        times[node] = _run(cluster.node(node), describe_user(principal)).revoked_at_ms
        return times[node] > before

    cluster.await_brokers(has_applied)
    return [node for node, time_ms in times.items() if time_ms <= before]
