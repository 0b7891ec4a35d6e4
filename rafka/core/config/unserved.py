"""The broker settings of Kafka 4.4 that Rafka does not obey: each is refused with a reason, or accepted with a
warning.

A setting is refused if it promises behaviour that this broker lacks: security, limits, other directories. Its
default value promises nothing and is accepted. A setting is harmless if it tunes a mechanism that is different or
absent here. A name that ends in a dot is a prefix. This module is imported only for a key that is not a supported
setting.

Source: `KafkaConfig.configDef` of Kafka 4.4, internal settings included.
"""

from rafka.core.shape import value


@value
class Unserved:
    """Why one of Kafka's settings has no effect here, and which of its values are accepted."""

    reason: str
    harmless: bool
    """Whether any value is accepted, with a warning."""
    default: str | None
    """The only value that is accepted if the setting is not harmless; None if there is none."""


# Refused names by reason, each with its default after an equals sign.
_REFUSED = {
    "TLS is OpenSSL's here, so Java's security providers and algorithms cannot be chosen": """
    security.providers= ssl.engine.factory.class= ssl.keymanager.algorithm=SunX509 ssl.provider=
    ssl.secure.random.implementation= ssl.trustmanager.algorithm=PKIX
    """,
    "a node gets its OAuth token with a client secret or from a file, not with a signed assertion": """
    sasl.oauthbearer.assertion.
    """,
    "uploads and reads of the object store have no quota": """
    remote.log.manager.copy.max.bytes.per.second=9223372036854775807
    remote.log.manager.fetch.max.bytes.per.second=9223372036854775807
    """,
    "this broker loads no classes": """
    principal.builder.class=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder
    sasl.client.callback.handler.class= sasl.login.class= sasl.oauthbearer.jwt.retriever.class=
    client.quota.callback.class=
    group.streams.topology.description.plugin.class=
    """,
    "this broker loads no classes; topic.ceilings and topic.floors bound the settings of topics": """
    alter.config.policy.class.name= create.topic.policy.class.name=
    """,
    "config providers work in the settings that a node starts with, but not in a change to a running node": """
    config.providers= config.providers.
    """,
    "this broker applies the same max.connections.per.ip to every address": """
    max.connections.per.ip.overrides=
    """,
    "this broker keeps all data in one directory, --data-dir": """
    metadata.log.dir=
    """,
    "this broker keeps its metadata itself, without ZooKeeper": """
    zookeeper.
    """,
    "a controller joins the quorum only when you add it, with `rafka quorum add` or AddRaftVoter": """
    controller.quorum.auto.join.enable=false
    """,
    "this broker serves no unstable API versions or feature levels": """
    unstable.api.versions.enable=false unstable.feature.versions.enable=false
    """,
    "compaction is always on; set cleanup.policy=delete on a topic that must not be compacted": """
    log.cleaner.enable=true
    """,
    "this broker does not slow compaction down": """
    log.cleaner.io.max.bytes.per.second=1.7976931348623157E308
    """,
    "offsets are stored uncompressed": """
    offsets.topic.compression.codec=0
    """,
    "this broker has no two-phase commit": """
    transaction.two.phase.commit.enable=false
    """,
}

_HARMLESS = {
    "Kafka 4 has removed it": """
    auto.include.jmx.reporter broker.id.generation.enable controlled.shutdown.max.retries
    controlled.shutdown.retry.backoff.ms inter.broker.protocol.version leader.imbalance.per.broker.percentage
    log.message.downconversion.enable log.message.format.version offsets.commit.required.acks reserved.broker.max.id
    """,
    "the protections that it turned on always apply": """
    legal.hold.needs.cluster.permission strict.mode.enable
    """,
    "a node renews its own token on a fixed schedule": """
    sasl.login.connect.timeout.ms sasl.login.read.timeout.ms sasl.login.refresh. sasl.login.retry.
    """,
    "a node only accepts Kerberos tickets, for the principal in sasl.jaas.config": """
    sasl.kerberos.kinit.cmd sasl.kerberos.min.time.before.relogin sasl.kerberos.service.name sasl.kerberos.ticket.
    """,
    "the scope of a token grants nothing": """
    sasl.oauthbearer.scope.claim.name
    """,
    "a reloaded certificate may have any subject, as long as the node remains a super user": """
    ssl.allow.dn.changes
    """,
    "one thread does this work here": """
    background.threads group.coordinator.background.threads group.coordinator.threads log.cleaner.threads
    num.io.threads num.network.threads num.recovery.threads.per.data.dir num.replica.alter.log.dirs.threads
    share.coordinator.threads group.consumer.assignor.offload.enable group.share.assignor.offload.enable
    group.streams.assignor.offload.enable
    """,
    "the transaction coordinator holds a request until the previous transaction has ended": """
    add.partitions.to.txn.retry.backoff.max.ms add.partitions.to.txn.retry.backoff.ms
    """,
    "partitions always verify transactions": """
    transaction.partition.verification.enable
    """,
    "share state and dead letters are always written by the broker itself, uncompressed": """
    group.share.dlq.manager.class.name group.share.persister.class.name
    share.coordinator.state.topic.compression.codec
    """,
    "the metadata log and its connections are not tunable here": """
    alter.log.dirs.replication.quota.window.num alter.log.dirs.replication.quota.window.size.seconds
    controller.performance.always.log.threshold.ms controller.performance.sample.period.ms
    controller.quorum.append.linger.ms controller.quorum.fetch.max.bytes
    controller.quorum.fetch.snapshot.max.bytes controller.socket.timeout.ms early.start.listeners
    internal.metadata.delete.delay.millis internal.metadata.log.segment.bytes
    internal.metadata.max.batch.size.in.bytes metadata.log.max.snapshot.interval.ms
    metadata.log.segment.bytes metadata.log.segment.ms metadata.max.idle.interval.ms
    metadata.max.retention.bytes metadata.max.retention.ms replica.high.watermark.checkpoint.interval.ms
    replica.socket.receive.buffer.bytes replication.quota.window.num replication.quota.window.size.seconds
    request.timeout.ms server.max.startup.time.ms socket.connection.setup.timeout.max.ms
    socket.connection.setup.timeout.ms
    """,
    "metrics are served for Prometheus instead, see metrics.listen": """
    kafka.metrics.polling.interval.secs kafka.metrics.reporters metric.reporters metrics.num.samples
    metrics.recording.level metrics.sample.window.ms
    """,
    "tiered storage is built in, see remote.storage.url": """
    follower.fetch.last.tiered.offset.enable remote.fetch.max.wait.ms remote.list. remote.log.index.
    remote.log.manager.copy.quota. remote.log.manager.fetch.quota. remote.log.manager.expiration.thread.pool.size
    remote.log.manager.follower.thread.pool.size remote.log.manager.thread.pool.size remote.log.manager.task.retry.
    remote.log.metadata. remote.log.reader. remote.log.storage.manager. rlmm.config. rsm.config.
    """,
    "a quota is a token bucket that holds one window, see quota.window.size.seconds": """
    quota.window.num
    """,
    "buffers, queues and checkpoints are managed by the broker itself": """
    share.coordinator.append.linger.ms share.coordinator.cached.buffer.max.bytes
    share.coordinator.load.buffer.size share.fetch.purgatory.purge.interval.requests
    delete.records.purgatory.purge.interval.requests fetch.purgatory.purge.interval.requests
    group.coordinator.append.linger.ms group.coordinator.cached.buffer.max.bytes
    log.cleaner.io.buffer.load.factor log.cleaner.io.buffer.size
    log.dir.failure.timeout.ms log.flush.offset.checkpoint.interval.ms log.flush.scheduler.interval.ms
    log.flush.start.offset.checkpoint.interval.ms log.initial.task.delay.ms
    offsets.load.buffer.size producer.id.expiration.check.interval.ms
    producer.purgatory.purge.interval.requests queued.max.requests socket.listen.backlog.size
    socket.receive.buffer.bytes socket.send.buffer.bytes transaction.state.log.load.buffer.size
    """,
}


def unserved(name: str) -> Unserved | None:
    """Return why a broker setting does nothing here; None if Kafka has no such setting."""
    prefixed: Unserved | None = None
    for name_or_prefix, verdict in _all().items():
        if name_or_prefix == name:
            return verdict
        if name_or_prefix.endswith(".") and name.startswith(name_or_prefix):
            prefixed = verdict
    if prefixed is None and ".sasl." in name and name.startswith("listener.name."):
        prefixed = unserved(name[name.rindex(".sasl.") + 1 :])
    if prefixed is None and name.startswith("listener.name."):
        prefixed = Unserved("a single listener has no such setting here", harmless=False, default=None)
    return prefixed


def unserved_names() -> list[str]:
    """Return the names of all unserved settings, without the prefixes."""
    return [name for name in _all() if not name.endswith(".")]


def _all() -> dict[str, Unserved]:
    by_name: dict[str, Unserved] = {}
    for reason, text in _REFUSED.items():
        for word in text.split():
            name, equals, default = word.partition("=")
            by_name[name] = Unserved(reason, harmless=False, default=default if equals else None)
    for reason, text in _HARMLESS.items():
        for name in text.split():
            by_name[name] = Unserved(reason, harmless=True, default=None)
    return by_name
