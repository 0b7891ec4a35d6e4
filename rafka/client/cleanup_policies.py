"""Finds out which topics are compacted."""

from collections.abc import Collection

from rafka.client.configs import config_values, skip_refused
from rafka.client.network.topology import Topology
from rafka.client.script import Steps
from rafka.core.metadata.image import TOPIC


def cleanup_policies(_topology: Topology, names: Collection[str]) -> Steps[dict[str, str]]:
    """Return the `cleanup.policy` of topics. A topic is left out if the user lacks DescribeConfigs on it."""
    settings = yield from config_values(TOPIC, names, ["cleanup.policy"], on_refusal=skip_refused)
    return {name: own["cleanup.policy"] for name, own in settings.items() if own}
