"""The guarantee behind a topic's acknowledgements, read from its settings.

Rafka's `flush` is `fsync` (the batch is on the disk) or `os` (it is in the page cache). A broker without that setting
is Kafka, which syncs before it acknowledges only with `flush.messages=1`. Neither matters for a diskless topic.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Literal

from rafka.client.configs import EVERY_BROKER, config_values, describe_configs, skip_deleted, skip_refused
from rafka.client.errors import check_exists
from rafka.client.script import Steps
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.racks import AUTO_LIMIT, LEADER_RACK, MIN_RACKS, RACK_LIMIT
from rafka.core.config.remote.tiering import DISKLESS, is_diskless
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.config.sources import DYNAMIC_TOPIC
from rafka.core.shape import field, value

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
    keys = [MIN_RACKS, LEADER_RACK]
    settings = yield from config_values(TOPIC, names if racks else (), keys, on_refusal=skip_refused)
    minimums = {topic: int(values.get(MIN_RACKS) or 1) for topic, values in settings.items()}
    configured = {topic: minimum for topic, minimum in minimums.items() if minimum != 1}
    preferred = {topic: rack for topic, values in settings.items() if (rack := values.get(LEADER_RACK))}
    if not configured:
        return RackRules(racks, preferred=preferred)
    defaults = yield from config_values(
        BROKER, [EVERY_BROKER], [RACK_LIMIT, AUTO_LIMIT], on_refusal=skip_refused
    )
    values = defaults.get(EVERY_BROKER, {})
    limit = values.get(RACK_LIMIT)
    return RackRules(
        racks, configured, int(limit) if limit else None, values.get(AUTO_LIMIT) == "true", preferred
    )


def topic_durability(name: str) -> Steps[Literal["fsync", "os", "store"]]:
    """Return where an acknowledged record is: on the disk, maybe only in the page cache, or in the object store."""
    from rafka.core.config.resolve import syncs

    keys = ["flush", "flush.messages", "flush.ms", DISKLESS]
    (result,) = yield from describe_configs([(TOPIC, name)], keys, on_refusal=check_exists)
    values = {config.name: config.value or "" for config in result.configs}
    if is_diskless(values):
        return "store"
    if "flush" not in values:
        return "fsync" if values.get("flush.messages") == "1" else "os"
    overrides = {
        config.name: config.value or "" for config in result.configs if config.config_source == DYNAMIC_TOPIC
    }
    return "fsync" if syncs(overrides, values) else "os"


def min_in_sync(topics: Collection[str]) -> Steps[dict[str, int]]:
    """Return the min.insync.replicas of those topics that still exist."""
    settings = yield from config_values(TOPIC, topics, [MIN_IN_SYNC], on_refusal=skip_deleted)
    return {topic: int(values.get(MIN_IN_SYNC) or 1) for topic, values in settings.items()}
