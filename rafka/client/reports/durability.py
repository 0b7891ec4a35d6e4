"""The guarantee behind a topic's acknowledgements, read from its settings.

Rafka's `flush` is `fsync` (the batch is on the disk) or `os` (it is in the page cache). A broker without that setting
is Kafka, which syncs before it acknowledges only with `flush.messages=1`. Neither matters for a diskless topic.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Literal

from rafka.client.admin_requests import describe_configs_request
from rafka.client.errors import check, check_exists
from rafka.client.script import Steps, call
from rafka.core.api.describe_configs_response import DescribeConfigsResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.racks import AUTO_LIMIT, LEADER_RACK, MIN_RACKS, RACK_LIMIT
from rafka.core.config.remote.tiering import DISKLESS, is_diskless
from rafka.core.errors import ErrorCode
from rafka.core.shape import field, value

TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4
MIN_IN_SYNC = "min.insync.replicas"


@value
class RackRules:
    """The racks of a cluster's brokers, and the settings that say in how many racks records must be."""

    racks: Mapping[int, str] = field(factory=dict)
    """The rack of each running broker that has one."""
    configured: Mapping[str, int] = field(factory=dict)
    """The min.insync.racks of each topic for which it is above 1."""
    limit: int | None = None
    """The cluster's min.insync.racks.limit, which caps these values, if it is set."""
    is_automatic: bool = False
    """Whether the controller manages that limit."""
    preferred: Mapping[str, str] = field(factory=dict)
    """The preferred.leader.rack of each topic that has one."""

    @property
    def limited(self) -> list[str]:
        """The topics that acknowledge in fewer racks than they ask for, because of the limit."""
        return [name for name, count in self.configured.items() if count > (self.limit or count)]

    def needed(self, topic: str, replica_count: int) -> int:
        """Return in how many racks a record of a partition is when acks=all acknowledges it."""
        count = self.configured.get(topic, 1)
        return min(count, self.limit or count, replica_count)

    def spanned(self, nodes: Iterable[int]) -> int:
        """Return in how many racks some running brokers are, and at least 1."""
        return len({self.racks[node] for node in nodes if node in self.racks}) or 1


def rack_rules(metadata: MetadataResponse) -> Steps[RackRules]:
    """Return the rules of the topics in the metadata, as far as the user may read them."""
    racks = {broker.node_id: broker.rack for broker in metadata.brokers if broker.rack}
    names = [topic.name for topic in metadata.topics if topic.name]
    results = (yield from topic_configs(names, [MIN_RACKS, LEADER_RACK])).results if racks and names else ()
    settings = [
        (result.resource_name, config.name, config.value) for result in results for config in result.configs
    ]
    configured = {
        topic: int(text) for topic, key, text in settings if key == MIN_RACKS and text and text != "1"
    }
    preferred = {topic: text for topic, key, text in settings if key == LEADER_RACK and text}
    if not configured:
        return RackRules(racks, preferred=preferred)
    request = describe_configs_request(BROKER_RESOURCE, [""], [RACK_LIMIT, AUTO_LIMIT])
    response = yield from call(request, DescribeConfigsResponse)
    (result,) = response.results
    values = {config.name: config.value for config in result.configs}
    limit = values.get(RACK_LIMIT)
    return RackRules(
        racks, configured, int(limit) if limit else None, values.get(AUTO_LIMIT) == "true", preferred
    )


def topic_durability(name: str) -> Steps[Literal["fsync", "os", "store"]]:
    """Return where an acknowledged record is: on the disk, maybe only in the page cache, or in the object store."""
    from rafka.core.config.resolve import TOPIC, syncs

    (result,) = (yield from topic_configs([name], ["flush", "flush.messages", "flush.ms", DISKLESS])).results
    check_exists(result.error_code, name, result.error_message)
    values = {config.name: config.value or "" for config in result.configs}
    if is_diskless(values):
        return "store"
    if "flush" not in values:
        return "fsync" if values.get("flush.messages") == "1" else "os"
    overrides = {
        config.name: config.value or "" for config in result.configs if config.config_source == TOPIC
    }
    return "fsync" if syncs(overrides, values) else "os"


def min_in_sync(topics: Collection[str]) -> Steps[dict[str, int]]:
    """Return the min.insync.replicas of those topics that still exist."""
    minimums: dict[str, int] = {}
    for result in (yield from topic_configs(topics, [MIN_IN_SYNC])).results if topics else ():
        if result.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            check(result.error_code, result.resource_name, result.error_message)
            values = {entry.name: entry.value for entry in result.configs}
            minimums[result.resource_name] = int(values.get(MIN_IN_SYNC) or 1)
    return minimums


def topic_configs(topics: Collection[str], keys: list[str]) -> Steps[DescribeConfigsResponse]:
    """Ask for some settings of topics."""
    return call(describe_configs_request(TOPIC_RESOURCE, topics, keys), DescribeConfigsResponse)
