"""Kafka's defaults, for the settings and the feature level in which a test broker has others."""

from rafka.core.api.update_features_request import FeatureUpdateKey, UpdateFeaturesRequest
from rafka.core.errors import ErrorCode
from rafka.core.metadata.features import LEVEL_MAX, METADATA_FEATURE

KAFKA_SETTINGS = {
    "flush": "os",
    "group.initial.rebalance.delay.ms": "3000",
    "group.streams.initial.rebalance.delay.ms": "3000",
    "group.min.session.timeout.ms": "6000",
    "offsets.topic.num.partitions": "50",
    "transaction.state.log.num.partitions": "50",
    "share.coordinator.state.topic.num.partitions": "50",
    "record.validation": "full",
    "batch.unpack.max.bytes": "268435456",  # Kafka has no limit, and this is Rafka's highest
    "queued.max.request.bytes": "-1",
    "sasl.server.max.receive.size": "524288",
    "quota.window.size.seconds": "10",  # Kafka averages a rate over about ten windows of one second
    "broker.replacement.delay.ms": "-1",
    "broker.heartbeat.interval.ms": "2000",
    "broker.session.timeout.ms": "9000",
    "replica.lag.time.max.ms": "30000",
    "replica.fetch.wait.max.ms": "500",
    "replica.fetch.backoff.ms": "1000",
    "controller.quorum.election.timeout.ms": "1000",
    "controller.quorum.election.backoff.max.ms": "1000",
}
"""These win over the defaults of test brokers, test clusters and simulations, but not over the test's own settings."""


def metadata_upgrade() -> UpdateFeaturesRequest:
    """Return the request that raises metadata.version to the level at which a new Kafka cluster starts."""
    return UpdateFeaturesRequest(
        feature_updates=[FeatureUpdateKey(feature=METADATA_FEATURE, max_version_level=LEVEL_MAX)]
    )


def is_premature(error: Exception) -> bool:
    """Return whether `metadata_upgrade` has come too early. It fails until all controllers have registered."""
    return getattr(error, "code", None) is ErrorCode.INVALID_UPDATE_VERSION
