"""The broker settings of the transaction coordinator, the share coordinator, and their internal topics.

Sources: `TransactionLogConfig`, `TransactionStateManagerConfig` and `ShareCoordinatorConfig` of Kafka 4.4.
"""

from typing import Final

from rafka.core.config.setting import ConfigType, Setting

STATE_TOPIC_PREFIXES: Final = {
    "__transaction_state": "transaction.state.log",
    "__share_group_state": "share.coordinator.state.topic",
}
"""The start of the names of each internal topic's settings."""


def _state_topic(topic: str, prefix: str) -> tuple[Setting, ...]:
    return (
        Setting(
            f"{prefix}.num.partitions", ConfigType.INT, "50", f"The number of partitions of {topic}.", low=1
        ),
        Setting(
            f"{prefix}.replication.factor",
            ConfigType.SHORT,
            None,
            f"The replication factor of {topic}. If unset, it is offsets.topic.replication.factor.",
            low=1,
        ),
        Setting(
            f"{prefix}.min.isr",
            ConfigType.INT,
            "2",
            f"The min.insync.replicas of {topic}, capped at its replication factor.",
            low=1,
        ),
        Setting(
            f"{prefix}.segment.bytes",
            ConfigType.INT,
            "104857600",
            f"The segment size of {topic}, at least 1 MiB.",
            low=1,
        ),
    )


COORDINATOR_ROWS: Final = (
    Setting(
        "transaction.max.timeout.ms",
        ConfigType.INT,
        "900000",
        "The longest transaction.timeout.ms that a producer may ask for.",
        low=1,
    ),
    Setting(
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        ConfigType.INT,
        "10000",
        "How often the coordinator aborts the transactions that have timed out.",
        low=1,
    ),
    Setting(
        "transactional.id.expiration.ms",
        ConfigType.INT,
        "604800000",
        "How long a transactional id may go without a transaction before the coordinator forgets the id.",
        low=1,
    ),
    Setting(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        ConfigType.INT,
        "3600000",
        "The longest interval between removals of expired transactional ids.",
        low=1,
    ),
    Setting(
        "share.coordinator.write.timeout.ms",
        ConfigType.INT,
        "5000",
        "How long the share coordinator waits for a write to be replicated.",
        low=1,
    ),
    Setting(
        "share.coordinator.snapshot.update.records.per.snapshot",
        ConfigType.INT,
        "500",
        "The number of updates of a share partition between two of its snapshots.",
        low=0,
        high=500,
    ),
    Setting(
        "share.coordinator.cold.partition.snapshot.interval.ms",
        ConfigType.INT,
        "300000",
        "How often quiet share partitions get a new snapshot, which lets older records be pruned.",
        low=1,
    ),
    Setting(
        "share.coordinator.state.topic.prune.interval.ms",
        ConfigType.INT,
        "300000",
        "How often obsolete records of __share_group_state are deleted.",
        low=1,
    ),
    *(row for topic, prefix in STATE_TOPIC_PREFIXES.items() for row in _state_topic(topic, prefix)),
)
