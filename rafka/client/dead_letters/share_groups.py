"""Finds the dead-letter topics of share groups, and the mistakes for which brokers cannot write a group's letters.

The brokers' side of these rules is in `core/node/share/dead_letters.py`.
"""

from collections.abc import Collection, Mapping
from typing import Final

from rafka.client.configs import config_values, skip_refused
from rafka.client.dead_letters.letters import QUEUE_ENABLED, QUEUE_SETTING
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.script import PROBE_MS, Steps
from rafka.core.config.resource_types import BROKER, GROUP, TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.tenant.names import name_beside, visible_name

QUEUE_PREFIX: Final = "errors.deadletterqueue.topic.name.prefix"
CREATES_QUEUES: Final = "errors.deadletterqueue.auto.create.topics.enable"


def setting_of(
    resource_type: int, names: Collection[str], key: str, node: int | None = None
) -> Steps[dict[str, str]]:
    """Return one setting of several resources. Those whose settings the user may not read are left out."""
    timeout_ms = None if node is None else PROBE_MS
    settings = yield from config_values(
        resource_type, names, [key], on_refusal=skip_refused, node=node, timeout_ms=timeout_ms
    )
    return {name: values.get(key, "") for name, values in settings.items()}


def share_queues(groups: Collection[str]) -> Steps[dict[str, str]]:
    """Return each group's dead-letter topic, which is "" if the group has none."""
    queues = yield from setting_of(GROUP, groups, QUEUE_SETTING)
    return {group: name_beside(group, queue) for group, queue in queues.items()}


def queue_warnings(
    topology: Topology, queues: Mapping[str, str], silent: Collection[int] = ()
) -> Steps[list[str]]:
    """Return a sentence for each group in `queues` whose letters the brokers hold back."""
    problems = yield from queue_problems(topology, sorted(set(queues.values()) - {""}), silent)
    return [
        f"the dead letters of share group {group} cannot be written, because {problems[queue]}"
        for group, queue in sorted(queues.items())
        if queue in problems
    ]


def queue_problems(
    topology: Topology, queues: Collection[str], silent: Collection[int] = ()
) -> Steps[dict[str, str]]:
    """Return why the brokers would not write letters to some of these topics, as far as the user may find out.

    `silent` are the brokers that are known not to answer.
    """
    if not queues:
        return {}
    metadata = yield from fetch_metadata(queues, topology)
    node = min(topology.addresses.keys() - silent, default=None)
    if node is None:
        return {}
    broker = str(node)
    prefix = (yield from setting_of(BROKER, [broker], QUEUE_PREFIX, node)).get(broker, "")
    creates_queues = (yield from setting_of(BROKER, [broker], CREATES_QUEUES, node)).get(broker)
    enabled = yield from setting_of(TOPIC, queues, QUEUE_ENABLED)
    problems = {}
    for topic in metadata.topics:
        name = topic.name or ""
        if not visible_name(name).startswith(prefix):
            problems[name] = f"{name} does not begin with {prefix!r}, the brokers' {QUEUE_PREFIX}"
        elif topic.error_code == ErrorCode.INVALID_TOPIC_EXCEPTION:
            problems[name] = f"{name} is not a valid topic name"
        elif topic.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and creates_queues == "false":
            problems[name] = f"{name} does not exist; create it with {QUEUE_ENABLED}=true"
        elif enabled.get(name, "true") != "true":
            problems[name] = f"{name} lacks {QUEUE_ENABLED}=true"
    return problems
