"""The parts of a diagnostics bundle that any Kafka-compatible cluster supplies.

Each public function is a script: a generator that yields requests, is sent their responses, and returns JSON data.
"""

from rafka.admin.health_data import as_data
from rafka.client.admin_requests import (
    describe_configs_request,
    describe_log_dirs_request,
    list_groups_request,
)
from rafka.client.errors import ClientError, check
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.reports.health import cluster_health
from rafka.client.reports.lag import group_lag
from rafka.client.reports.problems import problems
from rafka.client.script import Steps, call
from rafka.core.api.describe_configs_response import DescribeConfigsResponse, DescribeConfigsResult
from rafka.core.api.describe_log_dirs_response import DescribeLogDirsResponse
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.config.security.secret import HIDDEN
from rafka.core.config.sources import DYNAMIC_TOPIC

DETAILS_MAX = 200
"""The most topics whose settings are included, and the most groups of each broker whose lag is included."""


def health(topology: Topology) -> Steps[object]:
    """Return the report of `rafka health`."""
    report = yield from cluster_health(topology)
    return as_data(report, list(problems(report)))


def topics(topology: Topology) -> Steps[object]:
    """Return the partitions of all topics, and the settings that the first of them override."""
    details: dict[str, dict[str, object]] = {}
    for topic in (yield from fetch_metadata(None, topology)).topics:
        details[topic.name or ""] = {
            "partitions": {
                partition.partition_index: {
                    "leader": partition.leader_id,
                    "epoch": partition.leader_epoch,
                    "replicas": partition.replica_nodes,
                    "in_sync": partition.isr_nodes,
                }
                for partition in topic.partitions
            }
        }
    for result in (yield from _configs(TOPIC, sorted(details)[:DETAILS_MAX], None)):
        result.configs = [entry for entry in result.configs if entry.config_source == DYNAMIC_TOPIC]
        details[result.resource_name]["settings"] = None if result.error_code else _values(result)
    return details


def settings(node: int, _topology: Topology) -> Steps[dict[str, str | None]]:
    """Return a broker's settings in effect."""
    (result,) = yield from _configs(BROKER, [str(node)], node)
    check(result.error_code, f"broker {node}", result.error_message)
    return _values(result)


def disks(node: int, _topology: Topology) -> Steps[dict[str, object]]:
    """Return a broker's directories, with the size of each replica."""
    response = yield from call(describe_log_dirs_request(), DescribeLogDirsResponse, node=node)
    check(response.error_code, f"broker {node}")
    return {
        result.log_dir: {
            "error_code": result.error_code,
            "total_bytes": result.total_bytes,
            "usable_bytes": result.usable_bytes,
            "replica_bytes": {
                f"{topic.name}-{partition.partition_index}": partition.partition_size
                for topic in result.topics
                for partition in topic.partitions
            },
        }
        for result in response.results
    }


def groups(node: int, topology: Topology) -> Steps[object]:
    """Return the groups that a broker coordinates."""
    listing = yield from call(list_groups_request(), ListGroupsResponse, node=node)
    check(listing.error_code, "the groups")
    details: dict[str, dict[str, object]] = {
        group.group_id: {"type": group.group_type, "state": group.group_state} for group in listing.groups
    }
    metadata = yield from fetch_metadata(None if details else [], topology)
    for name in sorted(details)[:DETAILS_MAX]:
        try:
            if lag := (yield from group_lag(topology, metadata, name)):
                lags = {str(partition): progress.lag for partition, progress in lag.partitions.items()}
                details[name] |= {"members": len(lag.group.members), "lag": lags}
        except ClientError as error:
            details[name]["error"] = str(error)
    return details


def _configs(kind: int, names: list[str], node: int | None) -> Steps[list[DescribeConfigsResult]]:
    """Return the results of refused resources too, since the bundle records which those were."""
    request = describe_configs_request((kind, name) for name in names)
    return (yield from call(request, DescribeConfigsResponse, node=node)).results


def _values(result: DescribeConfigsResult) -> dict[str, str | None]:
    return {entry.name: HIDDEN if entry.is_sensitive else entry.value for entry in result.configs}
