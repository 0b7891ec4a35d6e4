"""Finds out how topics remove records, also for a user who may only read them."""

from collections.abc import Collection, Iterable

from rafka.client.configs import config_values, skip_refused
from rafka.client.network.topology import Topology, metadata_request
from rafka.client.script import Steps, call
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.resource_types import TOPIC
from rafka.core.security.acl.model import AclOperation, is_allowed

POLICY = "cleanup.policy"


def visible_cleanup_settings(
    names: Iterable[str], other_keys: Collection[str] = ()
) -> Steps[dict[str, dict[str, str]]]:
    """Return the `cleanup.policy` and other settings of topics. What is missing or hidden is left out.

    Rafka reports the policy in the metadata. Other settings, and other brokers, need the permission DescribeConfigs.
    """
    request = metadata_request(names)
    request.with_protections = request.include_topic_authorized_operations = True
    settings = {}
    asked = []
    for topic in (yield from call(request, MetadataResponse)).topics:
        if not topic.name or topic.error_code:
            continue
        if topic.cleanup_policy:
            settings[topic.name] = {POLICY: topic.cleanup_policy}
        # Asking for hidden settings would put a denial into the audit log.
        is_visible = is_allowed(AclOperation.DESCRIBE_CONFIGS, topic.topic_authorized_operations)
        if is_visible and (other_keys or not topic.cleanup_policy):
            asked.append(topic.name)
    return settings | (yield from config_values(TOPIC, asked, [POLICY, *other_keys], on_refusal=skip_refused))


def cleanup_policies(_topology: Topology, names: Collection[str]) -> Steps[dict[str, str]]:
    """Return the `cleanup.policy` of topics. A topic whose policy is hidden is left out."""
    settings = (yield from visible_cleanup_settings(names)) if names else {}
    return {name: own[POLICY] for name, own in settings.items() if own}
