"""`rafka topic bounds`: show the topic policy, and the topics that violate it.

The policy is a set of bounds, each a maximum (ceiling) or a minimum (floor) for a topic setting or count.
"""

from collections.abc import Iterator, Mapping

import click

from rafka.cli.broker import configs
from rafka.cli.command import Command
from rafka.cli.network.errors import Unavailable, check
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import perform
from rafka.cli.options import with_broker
from rafka.cli.terminal.output import show_json, show_table
from rafka.client.admin_requests import describe_configs_request
from rafka.client.reports.tenants import tenant_settings
from rafka.core.api.describe_configs_response import DescribeConfigsResponse
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.config.security.topic_bounds import (
    BOUND_SETTINGS,
    PARTITIONS,
    REPLICAS,
    TopicBound,
    bounds_in,
    overridden,
)
from rafka.core.errors import ErrorCode
from rafka.core.metadata.topics.names import BROKERS_TOPICS
from rafka.core.shape import evolve
from rafka.core.tenant.names import prefix_of

_BOUND_COLUMNS = ["setting", "bound", "limit", "from"]
_TOPIC_COLUMNS = ["topic", "value", *_BOUND_COLUMNS]


@click.command(
    cls=Command,
    short_help="Show the topic policy, and the topics that violate it.",
    examples=["rafka topic bounds"],
)
@with_broker
def bounds(*, bootstrap: str, as_json: bool) -> None:
    """Show the topic policy of the cluster and its tenants, and each topic that violates it.

    The policy consists of the maximums in topic.ceilings and the minimums in topic.floors. A topic that was created
    before a limit was set keeps its value until that value is changed.
    """
    with ConnectionPool(bootstrap) as cluster:
        cluster_bounds = _cluster_bounds(cluster)
        tenants = perform(cluster, lambda _: tenant_settings(None)) if _sees_tenants(cluster) else []
        by_tenant = {tenant.prefix: bounds_in(tenant.topic_bounds, tenant.name) for tenant in tenants}
        bound_rows = [
            _row(bound) for bound_list in (cluster_bounds, *by_tenant.values()) for bound in bound_list
        ]
        bounded_settings = [row[0] for row in bound_rows]
        topic_values = _topic_values(cluster, bounded_settings) if bound_rows else ()
        # Each topic is checked against the cluster's bounds, of which those of its tenant override some.
        violation_rows = [
            [topic, values[bound.name], *_row(bound)]
            for topic, values in topic_values
            for bound in overridden(cluster_bounds, by_tenant.get(prefix_of(topic), []))
            if bound.name in values and not bound.admits(values[bound.name])
        ]
    if as_json:
        show_json(
            {
                "bounds": [dict(zip(_BOUND_COLUMNS, row, strict=True)) for row in bound_rows],
                "outside": [dict(zip(_TOPIC_COLUMNS, row, strict=True)) for row in violation_rows],
            }
        )
    elif not bound_rows:
        click.echo(f"no topic policy: set {' or '.join(BOUND_SETTINGS)}")
    else:
        show_table(_BOUND_COLUMNS, bound_rows)
        click.echo()
        if violation_rows:
            show_table(_TOPIC_COLUMNS, violation_rows)
        else:
            click.echo("all topics comply with the topic policy")


def _cluster_bounds(cluster: ConnectionPool) -> list[TopicBound]:
    """Return the bounds of the brokers that answer. If they differ, each bound names its broker."""
    by_broker: dict[int, list[TopicBound]] = {}
    for node in sorted(cluster.nodes):
        try:
            broker = configs.ConfigTarget(BROKER, str(node))
            settings = configs.describe(cluster.node(node), broker, list(BOUND_SETTINGS))
        except Unavailable as error:
            click.echo(f"warning: the topic policy of broker {node} is left out: {error}", err=True)
        else:
            by_broker[node] = bounds_in({entry.name: entry.value or "" for entry in settings})
    distinct = {str(bound): bound for bound_list in by_broker.values() for bound in bound_list}
    if all(len(bound_list) == len(distinct) for bound_list in by_broker.values()):
        return list(distinct.values())
    remedy = "set them for all with `rafka broker config`"
    click.echo(
        f"warning: the brokers' topic policies differ, and the active controller's applies: {remedy}",
        err=True,
    )
    return [
        evolve(bound, source=f"{bound.source}, on broker {node}")
        for node, bound_list in by_broker.items()
        for bound in bound_list
    ]


def _sees_tenants(cluster: ConnectionPool) -> bool:
    """Whether any topic's name has the prefix of a tenant, as it has for a client outside all tenants."""
    return any(prefix_of(topic.name or "") for topic in cluster.described.topics)


def _row(bound: TopicBound) -> list[str]:
    return [bound.name, "ceiling" if bound.is_ceiling else "floor", bound.limit, bound.source]


def _topic_values(cluster: ConnectionPool, names: list[str]) -> Iterator[tuple[str, Mapping[str, str]]]:
    """Yield each topic with its numbers of partitions and replicas, and some of its settings. Raises RafkaError."""
    topics = {topic.name or "": topic.partitions for topic in cluster.described.topics if topic.partitions}
    request = describe_configs_request(
        [(TOPIC, topic) for topic in sorted(topics.keys() - BROKERS_TOPICS)], names
    )
    for result in cluster.any.call(request, DescribeConfigsResponse).results:
        if result.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:  # deleted since it was listed
            check(result.error_code, result.resource_name, result.error_message)
            partitions = topics[result.resource_name]
            counts = {PARTITIONS: str(len(partitions)), REPLICAS: str(len(partitions[0].replica_nodes))}
            yield (
                result.resource_name,
                counts | {entry.name: entry.value for entry in result.configs if entry.value},
            )
