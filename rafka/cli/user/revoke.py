"""`rafka user revoke`: end a user's sessions and tokens."""

from collections.abc import Iterator
from contextlib import contextmanager

import click

from rafka.cli.broker import configs
from rafka.cli.command import Command
from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.errors import check
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.options import with_broker
from rafka.cli.terminal.output import show_json
from rafka.cli.terminal.text import printable
from rafka.core.errors import RafkaError
from rafka.core.metadata.credentials.lookup import REVOKED_AT
from rafka.core.metadata.credentials.revocations import NOW
from rafka.core.metadata.opaque_records import USER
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
    target = configs.ConfigTarget(USER, principal if principal.startswith("User:") else f"User:{name}")
    with ConnectionPool(bootstrap, []) as cluster, _naming_older_nodes():
        before = _revoked_at_ms(cluster.any, target)

        def alter() -> None:
            # A user that revokes itself may lose the response with its connection.
            if forget or _revoked_at_ms(cluster.any, target) <= before:
                steps = configs.steps_of({REVOKED_AT: None if forget else NOW})
                code, message = configs.apply_steps(cluster.any, target, steps)
                check(code, printable(target.name), message)

        cluster.persist(alter)
        for node in () if forget else _unconfirmed(cluster, target, before):
            click.echo(f"warning: broker {node} has not confirmed it, and may still serve the user", err=True)
    if as_json:
        show_json({"user": name, "revoked": not forget})
    else:
        click.echo(f"{'forgot the revocation of' if forget else 'revoked'} {printable(name)}")


@contextmanager
def _naming_older_nodes() -> Iterator[None]:
    """Explain the refusal of a broker or controller that does not know users as a resource."""
    try:
        yield
    except RafkaError as error:
        if "resource type" not in str(error).lower():
            raise
        raise RafkaError(f"revocations need Rafka 0.2.0 or later on all nodes ({error})") from error


def _revoked_at_ms(wire: BrokerConnection, target: configs.ConfigTarget) -> int:
    return max((int(one.value or 0) for one in configs.describe(wire, target)), default=0)


def _unconfirmed(cluster: ConnectionPool, target: configs.ConfigTarget, before: int) -> list[int]:
    """Wait briefly for each running broker to apply the revocation, and return those that do not."""
    times = dict.fromkeys(cluster.nodes, before)

    def has_applied(node: int) -> bool:
        times[node] = _revoked_at_ms(cluster.node(node), target)
        return times[node] > before

    cluster.await_brokers(has_applied)
    return [node for node, time_ms in times.items() if time_ms <= before]
