"""Finds out which topics are compacted, also for a user who may only read them."""

from collections.abc import Collection

from rafka.client.configs import config_values, skip_refused
from rafka.client.network.topology import Topology, metadata_request
from rafka.client.script import Steps, call
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.metadata.image import TOPIC


def cleanup_policies(_topology: Topology, names: Collection[str]) -> Steps[dict[str, str]]:
    """Return the `cleanup.policy` of topics.

    Rafka reports it in the metadata. Other brokers need the permission DescribeConfigs, and without that the topic
    is left out.
    """
    if not names:
        return {}
    request = metadata_request(names)
    request.with_protections = True
    topics = (yield from call(request, MetadataResponse)).topics
    policies = {topic.name: topic.cleanup_policy for topic in topics if topic.name and topic.cleanup_policy}
    others = [name for name in names if name not in policies]
    settings = yield from config_values(TOPIC, others, ["cleanup.policy"], on_refusal=skip_refused)
    return policies | {name: own["cleanup.policy"] for name, own in settings.items() if own}
