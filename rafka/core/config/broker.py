"""Every broker setting that this broker obeys, under Kafka's name.

Settings that only supply topic defaults are derived from the topic table, so type and bounds are defined
once. Defaults are Kafka's, with two exceptions that suit a single node: the offsets topic has one replica,
and a new group does not wait three seconds for more members.

Sources: `SocketServerConfigs`, `ServerLogConfigs`, `CleanerConfig` and `GroupCoordinatorConfig` of Kafka 4.4.
"""

from rafka.core.config.coordinators import COORDINATOR_ROWS
from rafka.core.config.cordoned import CORDONED
from rafka.core.config.group_protocols import GROUP_PROTOCOL_SETTINGS
from rafka.core.config.log import UNPACK_BYTES, UNPACK_BYTES_HIGH, UNPACK_LIMIT, VALIDATION_BUILD
from rafka.core.config.native import NATIVE_ROWS
from rafka.core.config.observability import OBSERVABILITY_ROWS
from rafka.core.config.quorum import ROWS, address_of
from rafka.core.config.quotas import QUOTA_ROWS
from rafka.core.config.racks import RACK_ROWS
from rafka.core.config.remote.store import BACKUP_ROWS, STORE_ROWS
from rafka.core.config.remote.tiering import TIERING_ROWS
from rafka.core.config.scrub import SCRUB_ROWS
from rafka.core.config.security.audit import AUDIT_ROWS
from rafka.core.config.security.authorization import AUTHORIZATION_ROWS
from rafka.core.config.security.encryption import ENCRYPTION_ROWS
from rafka.core.config.security.listeners import PROTOCOLS
from rafka.core.config.security.sasl import SASL_ROWS
from rafka.core.config.security.tenants import TENANT_ROWS
from rafka.core.config.security.tls import TLS_ROWS
from rafka.core.config.security.topic_bounds import BOUND_ROWS
from rafka.core.config.setting import INT32_MAX, ConfigType, Setting, entries, table
from rafka.core.config.throttled import (
    FOLLOWER_RATE,
    FOLLOWER_REPLICAS,
    LEADER_RATE,
    LEADER_REPLICAS,
    UNLIMITED,
)
from rafka.core.config.topic import TOPIC_SETTINGS

PER_BROKER = (CORDONED,)
"""Settings that can be altered for one broker but have no cluster-wide default."""

AUTO_UPGRADE = "features.auto.upgrade.enable"
RACK_AWARE = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
"""The only supported replica.selector.class."""
_HOURS = "in hours; the setting in ms goes first"
_OWN_DEFAULTS: dict[str, tuple[ConfigType, str | None, int | None, str]] = {
    "log.retention.ms": (ConfigType.LONG, None, -1, "The default retention time of topics."),
    "log.retention.minutes": (ConfigType.INT, None, -1, "The same in minutes; the setting in ms goes first."),
    "log.retention.hours": (ConfigType.INT, "168", -1, f"The same {_HOURS}."),
    "log.roll.ms": (ConfigType.LONG, None, 1, "The age at which a log starts its next segment."),
    "log.roll.hours": (ConfigType.INT, "168", 1, f"The same {_HOURS}."),
    "log.roll.jitter.ms": (ConfigType.LONG, None, 0, "By how much log.roll.ms is shortened at random."),
    "log.roll.jitter.hours": (ConfigType.INT, "0", 0, f"The same {_HOURS}."),
    "log.flush.interval.ms": (
        ConfigType.LONG,
        None,
        0,
        "The longest time that records may stay unsynced; obeyed as flush=fsync.",
    ),
}
"""The type, default, lower bound and description of the synonyms that do not copy these from their topic setting."""
_STATIC = ("log.retention.minutes", "log.retention.hours", "log.roll.hours", "log.roll.jitter.hours")
"""The synonyms that cannot be changed while the broker runs."""


def _address(text: str) -> str | None:
    return None if address_of(f"*{text}" if text.startswith(":") else text) else "is not host:port"


def _protocols(text: str) -> str | None:
    """Return the error in a listener.security.protocol.map, or None."""
    names: list[str] = []
    for entry in entries(text):
        name, colon, protocol = entry.upper().partition(":")
        if not (colon and name):
            return f"{entry} is not NAME:PROTOCOL"
        if protocol not in PROTOCOLS:
            return f"{protocol or entry} is no protocol: {', '.join(PROTOCOLS)} are"
        if name in names:
            return f"{name} stands in it twice"
        names.append(name)
    return None


def _topic_default(topic: Setting, name: str) -> Setting:
    """Return the broker setting `name`, which supplies the default of a topic setting."""
    kind, default, low, text = _OWN_DEFAULTS.get(name, (topic.kind, topic.default, topic.low, topic.text))
    # A fixed setting is compared with its default; an unset default behaves like zero.
    return Setting(
        name,
        kind,
        "0" if topic.fixed and default is None else default,
        text,
        low=low,
        high=topic.high,
        choices=topic.choices,
        check=topic.check,
        fixed=topic.fixed,
        dynamic=name not in _STATIC,
    )


BROKER_SETTINGS: dict[str, Setting] = table(
    *(_topic_default(topic, name) for topic in TOPIC_SETTINGS.values() for name in topic.synonyms),
    Setting("node.id", ConfigType.INT, "1", "The id of this node in its cluster.", low=0, high=INT32_MAX),
    Setting("broker.rack", ConfigType.STRING, None, "The rack of this broker, as reported to clients."),
    Setting(
        "listeners",
        ConfigType.LIST,
        "PLAINTEXT://127.0.0.1:9092",
        "The addresses to listen on. Port 0 picks a free port.",
    ),
    Setting(
        "advertised.listeners",
        ConfigType.LIST,
        None,
        "The addresses that clients are told to use. If unset, a standalone broker (one without "
        "process.roles) advertises the address that the client connected to. Other nodes advertise the "
        "listener's host, or the machine's host name if the listener has no host.",
    ),
    Setting(
        "listener.security.protocol.map",
        ConfigType.STRING,
        "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
        "The security protocol of each listener name.",
        check=_protocols,
    ),
    Setting(
        "log.dirs",
        ConfigType.LIST,
        None,
        "The data directory. The type is a list, as in Kafka, but Rafka supports only one directory.",
    ),
    Setting(
        CORDONED,
        ConfigType.LIST,
        "",
        "The data directories that get no new partitions, or * for all; existing partitions stay.",
        dynamic=True,
    ),
    Setting("num.partitions", ConfigType.INT, "1", "The default number of partitions of a new topic.", low=1),
    Setting(
        "auto.create.topics.enable",
        ConfigType.BOOLEAN,
        "true",
        "Whether a topic is created when a client asks for one that does not exist.",
    ),
    Setting(
        "default.replication.factor",
        ConfigType.INT,
        "1",
        "The default replication factor of a new topic. If unset, it is 3, or the number of brokers if that is "
        "less, and such a topic with 3 replicas gets min.insync.replicas=2 unless the cluster sets that.",
        low=1,
    ),
    Setting("delete.topic.enable", ConfigType.BOOLEAN, "true", "Whether topics can be deleted."),
    Setting("fetch.max.bytes", ConfigType.INT, "57671680", "The maximum size of a fetch response.", low=1024),
    Setting(
        "max.incremental.fetch.session.cache.slots",
        ConfigType.INT,
        "1000",
        "How many fetch sessions are kept.",
        low=0,
    ),
    Setting(
        "max.request.partition.size.limit",
        ConfigType.INT,
        "2000",
        "The maximum number of partitions in a DescribeTopicPartitions response.",
        low=1,
    ),
    Setting("socket.request.max.bytes", ConfigType.INT, "104857600", "The maximum size of a request.", low=1),
    Setting(
        UNPACK_LIMIT,
        ConfigType.INT,
        str(UNPACK_BYTES),
        "The maximum size of a record that the broker decompresses, and of a batch that it recompresses "
        "for compression.type. If unset, the limit is 32 times the max.message.bytes that the topic "
        "had when the broker started, but at least 64 MiB and at most 256 MiB. Rafka only.",
        low=1 << 20,
        high=UNPACK_BYTES_HIGH,
    ),
    Setting(
        VALIDATION_BUILD,
        ConfigType.STRING,
        "pure",
        "How record.validation=auto behaves. With compiled, the broker checks all produced records; with "
        "pure, it checks a sample under high load. A broker that runs the compiled "
        "build sets this to compiled automatically. Rafka only.",
        choices=("pure", "compiled"),
    ),
    Setting(
        "log.read.check.bytes.per.second",
        ConfigType.LONG,
        "-1",
        "How fast a broker verifies old records for consumers' fetches, which get such records only after the "
        "check. -1 means no limit, and 0 suspends these reads. Followers are not limited. Rafka only.",
        low=-1,
        dynamic=True,
    ),
    Setting(
        "queued.max.request.bytes",
        ConfigType.LONG,
        "268435456",
        "The memory that the requests of all connections may take together. A produced batch counts until it is on "
        "the local disk. When this memory is used up, further requests wait. -1 means no limit. If it is not set, a "
        "container lowers it to a quarter of its memory limit, but not below socket.request.max.bytes. "
        "Responses may take half as much.",
    ),
    Setting(
        "max.connections",
        ConfigType.INT,
        str(INT32_MAX),
        "The maximum number of open connections.",
        low=0,
        dynamic=True,
    ),
    Setting(
        "max.connections.per.ip",
        ConfigType.INT,
        str(INT32_MAX),
        "The maximum number of connections from one address.",
        low=0,
        dynamic=True,
    ),
    Setting(
        "connections.max.idle.ms",
        ConfigType.LONG,
        "600000",
        "The time without a request after which a connection is closed.",
    ),
    Setting(
        "log.retention.check.interval.ms",
        ConfigType.LONG,
        "300000",
        "The interval between retention checks.",
        low=1,
    ),
    Setting(
        "log.min.free.bytes",
        ConfigType.LONG,
        "-1",
        "The free disk space that producers may not use, so that groups, transactions, deletions and restarts "
        "still work. -1 means 1 % of the volume, but at most 256 MiB. 0 lets producers fill the disk. Rafka only.",
        low=-1,
        dynamic=True,
    ),
    Setting(
        "clock.leap.grace.ms",
        ConfigType.LONG,
        "3600000",
        "How long retention and expiry ignore a leap of the wall clock, or a downtime, before they catch up with it. "
        "With 0, they follow the clock at once. Rafka only.",
        low=0,
    ),
    Setting(
        "log.cleaner.backoff.ms",
        ConfigType.LONG,
        "15000",
        "How long the log cleaner waits when no log needs compaction.",
        low=0,
        dynamic=True,
    ),
    Setting(
        "log.cleaner.dedupe.buffer.size",
        ConfigType.LONG,
        "134217728",
        "The memory for the keys of one log during compaction. Keys that do not fit are compacted in the "
        "next round.",
        low=1 << 20,
        dynamic=True,
    ),
    Setting(
        "producer.id.expiration.ms",
        ConfigType.INT,
        "86400000",
        "How long the broker keeps the state of an idle producer.",
        low=1,
        dynamic=True,
    ),
    Setting(
        "offset.metadata.max.bytes",
        ConfigType.INT,
        "4096",
        "The maximum size of the metadata of a committed offset.",
    ),
    Setting(
        "offsets.retention.minutes",
        ConfigType.INT,
        "10080",
        "How long an empty group's offsets are kept.",
        low=1,
    ),
    Setting(
        "offsets.retention.check.interval.ms",
        ConfigType.LONG,
        "600000",
        "The longest interval between checks for expired offsets.",
        low=1,
    ),
    Setting(
        "offsets.commit.timeout.ms",
        ConfigType.INT,
        "5000",
        "How long the group coordinator waits for the other replicas before a request fails.",
        low=1,
    ),
    Setting(
        "offsets.topic.num.partitions",
        ConfigType.INT,
        "50",
        "The number of partitions of __consumer_offsets.",
        low=1,
    ),
    Setting(
        "offsets.topic.replication.factor",
        ConfigType.SHORT,
        "1",
        "The replication factor of __consumer_offsets. The default is 1 for a single broker, and 3 in a "
        "cluster. A broker that is the only entry in controller.quorum.voters counts as a single broker.",
        low=1,
    ),
    Setting(
        "offsets.topic.segment.bytes",
        ConfigType.INT,
        "104857600",
        "The segment size of __consumer_offsets.",
        low=1 << 20,
    ),
    Setting(
        "group.initial.rebalance.delay.ms",
        ConfigType.INT,
        "0",
        "How long a new group waits for further members.",
        low=0,
    ),
    Setting(
        "group.min.session.timeout.ms",
        ConfigType.INT,
        "6000",
        "The shortest session timeout that a member may ask for.",
        low=0,
    ),
    Setting(
        "group.max.session.timeout.ms",
        ConfigType.INT,
        "1800000",
        "The longest session timeout that a member may ask for.",
        low=0,
    ),
    Setting(
        "metrics.listen",
        ConfigType.STRING,
        None,
        "The host:port at which metrics and health checks are served over HTTP. If unset, they are not "
        "served. Rafka only.",
        check=_address,
    ),
    Setting(
        "log.dir.hang.timeout.ms",
        ConfigType.INT,
        "20000",
        "The disk counts as failed once operations have waited this long without progress, and until they "
        "end. Rafka only.",
        low=1000,
    ),
    Setting(
        "log.journal.bytes",
        ConfigType.INT,
        "33554432",
        "The size of each of the two files of the write-ahead journal, which is used with flush=fsync. 0 "
        "turns the journal off. Rafka only.",
        low=0,
        high=256 << 20,
    ),
    Setting(
        "log.write.behind",
        ConfigType.BOOLEAN,
        "true",
        "Whether a busy broker collects the small writes that its journal makes durable, in up to 16 MiB of "
        "memory, and writes them to their segments in larger pieces. Rafka only.",
    ),
    Setting(
        "log.write.behind.min.rate",
        ConfigType.INT,
        "200",
        "The number of small writes a second, in all partitions together, from which a broker counts as busy "
        "for log.write.behind. Rafka only.",
        low=0,
    ),
    Setting(
        "record.history.bytes",
        ConfigType.INT,
        "1048576",
        "The memory in which the broker remembers who wrote recent records, when they were synced, and "
        "who received them. `rafka why` shows this history. 0 turns the history off. Rafka only.",
        low=0,
        high=8 << 20,
    ),
    Setting(
        "metrics.topics.max",
        ConfigType.INT,
        "200",
        "How many topics get their own series of metrics. All further topics are counted together, under "
        "the topic name `(other)`. Rafka only.",
        low=0,
        high=10_000,
    ),
    Setting(
        "metrics.kafka.names.enable",
        ConfigType.BOOLEAN,
        "false",
        "Whether /metrics also has series with the names of Kafka's JMX exporter and of kafka_exporter. Rafka only.",
    ),
    Setting(
        "metrics.client.series.max",
        ConfigType.INT,
        "10000",
        "The maximum number of series of client metrics that the broker keeps. Further series are "
        "dropped. Rafka only.",
        low=0,
    ),
    Setting(
        "telemetry.max.bytes",
        ConfigType.INT,
        "1048576",
        "The largest push of client metrics, before and after decompression.",
        low=1,
    ),
    Setting(
        "num.replica.fetchers",
        ConfigType.INT,
        "1",
        "The number of replica fetchers per leader.",
        low=1,
        dynamic=True,
    ),
    Setting(
        "replica.lag.time.max.ms",
        ConfigType.LONG,
        "30000",
        "How long a follower may lag behind its leader and stay in sync.",
        low=1,
    ),
    Setting(
        "replica.fetch.wait.max.ms",
        ConfigType.INT,
        "500",
        "How long a follower's fetch waits for new records.",
        low=0,
    ),
    Setting(
        "replica.fetch.idle.wait.max.ms",
        ConfigType.INT,
        "7500",
        "How long the fetch of a follower with many leaders or partitions may wait while it has nothing to copy. "
        "New records end the wait at once. With 0, every fetch waits only for replica.fetch.wait.max.ms.",
        low=0,
    ),
    Setting(
        "replica.fetch.min.bytes",
        ConfigType.INT,
        "1",
        "The number of bytes that a follower's fetch waits for.",
        low=0,
    ),
    Setting(
        "replica.fetch.max.bytes",
        ConfigType.INT,
        "1048576",
        "The maximum number of bytes that a follower fetches from one partition at a time. A larger "
        "batch is fetched alone.",
        low=1,
    ),
    Setting(
        "replica.fetch.response.max.bytes",
        ConfigType.INT,
        "10485760",
        "The maximum number of bytes that a follower fetches from all partitions at a time.",
        low=1,
    ),
    Setting(
        "replica.fetch.backoff.ms",
        ConfigType.INT,
        "1000",
        "How long a follower waits before it fetches again after an error.",
        low=0,
    ),
    Setting(
        "replica.selector.class",
        ConfigType.STRING,
        None,
        "Lets consumers with client.rack fetch from a replica in their rack. If unset, they fetch from "
        "the leader.",
        choices=(RACK_AWARE,),
    ),
    Setting(
        "replica.socket.timeout.ms",
        ConfigType.INT,
        "30000",
        "How long a follower waits for the leader's response.",
        low=1,
    ),
    Setting(
        LEADER_RATE,
        ConfigType.LONG,
        str(UNLIMITED),
        f"The bytes per second that this leader sends for the replicas in {LEADER_REPLICAS}.",
        low=0,
        dynamic=True,
    ),
    Setting(
        FOLLOWER_RATE,
        ConfigType.LONG,
        str(UNLIMITED),
        f"The bytes per second that this follower fetches for the replicas in {FOLLOWER_REPLICAS}.",
        low=0,
        dynamic=True,
    ),
    Setting(
        "broker.session.timeout.ms",
        ConfigType.INT,
        "9000",
        "How long the controller waits for a heartbeat before it fences a broker.",
        low=1,
    ),
    Setting(
        "auto.leader.rebalance.enable",
        ConfigType.BOOLEAN,
        "true",
        "Whether the controller moves leadership back to the preferred replica once that replica is in sync.",
    ),
    Setting(
        "leader.imbalance.check.interval.seconds",
        ConfigType.LONG,
        "300",
        "How often the controller looks for partitions whose leader is not the preferred replica.",
        low=1,
    ),
    Setting(
        "unclean.leader.election.interval.ms",
        ConfigType.LONG,
        "300000",
        "How often the controller looks for leaderless partitions whose topic allows an unclean election.",
        low=1,
    ),
    Setting(
        "broker.replacement.delay.ms",
        ConfigType.LONG,
        "1800000",
        "How long a broker may be unavailable before the controller copies its replicas to other "
        "brokers. -1 turns this off. Rafka only.",
        low=-1,
    ),
    Setting(
        "group.max.size", ConfigType.INT, str(INT32_MAX), "The maximum number of members in a group.", low=1
    ),
    Setting(
        AUTO_UPGRADE,
        ConfigType.BOOLEAN,
        "true",
        "Whether feature levels are raised automatically in a newly created cluster and on a standalone "
        "node. The levels enable transactions and the newer group types, such as share groups. If false, "
        "use `rafka feature upgrade`. Rafka only.",
    ),
    *GROUP_PROTOCOL_SETTINGS.values(),
    *COORDINATOR_ROWS,
    *OBSERVABILITY_ROWS,
    *STORE_ROWS,
    *TIERING_ROWS,
    *SCRUB_ROWS,
    *BACKUP_ROWS,
    *QUOTA_ROWS,
    *AUDIT_ROWS,
    *ROWS,
    *TLS_ROWS,
    *TENANT_ROWS,
    *BOUND_ROWS,
    *RACK_ROWS,
    *NATIVE_ROWS,
    *ENCRYPTION_ROWS,
    *SASL_ROWS,
    *AUTHORIZATION_ROWS,
)
"""Broker settings by name, topic defaults first."""
