"""Finds what would not work if Rafka replaced the nodes of a running Kafka cluster. It changes nothing."""

from collections.abc import Iterator, Mapping
from typing import Final

from rafka.client.batches.fetch import FetchPosition, fetch_partition
from rafka.client.errors import check
from rafka.client.mirrors.findings import FOLLOWS, UNKNOWN, MoveFinding, MoveOutcome
from rafka.client.mirrors.inventory import ItemKind, overridden_settings, topic_names
from rafka.client.mirrors.procedure import MirrorProcedure, MirrorSide, at, offsets_of
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST
from rafka.client.script import Steps, call
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_configs_response import DescribeConfigsResponse
from rafka.core.config import resolve
from rafka.core.config.security.sasl import BROKER_MECHANISM, CONTROLLER_MECHANISM, GSSAPI
from rafka.core.config.settings import judge_setting
from rafka.core.config.topic import TOPIC_SETTINGS
from rafka.core.errors import ConfigError, RafkaError
from rafka.core.log.recovery.inspection import OLD_FORMAT_REMEDY
from rafka.core.log.recovery.segment_scan import OLD_FORMAT, is_old_message
from rafka.core.metadata import features
from rafka.core.metadata.image import BROKER, TOPIC

FAILS: Final = MoveOutcome.FAILS
IGNORED: Final = MoveOutcome.IGNORED
OLD_CLIENTS: Final = (
    "Rafka, like Kafka 4, refuses request versions from before Kafka 2.1 (KIP-896). Since Kafka 3.7, the metric "
    "kafka.network:type=RequestMetrics,name=DeprecatedRequestsPerSec counts them, and the request log marks them with "
    "requestApiVersionDeprecated. Upgrade those clients first"
)
_REQUIRED_LEVELS: Final = {
    features.METADATA_FEATURE: (features.LEVEL_MIN, "upgrade to Kafka 4 first, or migrate with a mirror"),
    features.KRAFT_FEATURE: (
        1,
        "raise it with kafka-features.sh, and set controller.quorum.bootstrap.servers",
    ),
    features.TRANSACTION_FEATURE: (1, "raise it with kafka-features.sh, or transactions fail"),
}
"""The lowest level of a feature that Rafka's nodes need, and the remedy."""


def cluster_findings(side: MirrorSide) -> MirrorProcedure[list[MoveFinding]]:
    """Check a cluster's features, settings and record formats. Raises RafkaError only if it does not answer."""
    metadata = yield from at(side, lambda topology: fetch_metadata(None, topology))
    findings = yield from at(side, _features)
    node_ids = sorted(broker.node_id for broker in metadata.brokers)
    topics = sorted(topic.name or "" for topic in metadata.topics)
    checks = [
        *((ItemKind.NODE, str(node_id), at(side, _broker_settings, node_id)) for node_id in node_ids),
        (ItemKind.TOPIC_SETTING, "*", at(side, _topic_settings)),
        *((ItemKind.TOPIC, topic, at(side, _record_formats, topic)) for topic in topics),
    ]
    for kind, name, procedure in checks:
        try:
            findings += yield from procedure
        except RafkaError as error:
            findings.append(MoveFinding(kind, name, UNKNOWN, str(error)))
    return findings


def setting_findings(node: str, settings: Mapping[str, str]) -> Iterator[MoveFinding]:
    """Yield a finding for each of a node's settings that Rafka refuses or ignores."""
    for name in (BROKER_MECHANISM, CONTROLLER_MECHANISM):
        if settings.get(name, "").strip().upper() == GSSAPI:
            detail = f"{name}={GSSAPI}: only clients can log in with Kerberos (use SCRAM or certificates between nodes)"
            yield MoveFinding(ItemKind.NODE, node, FAILS, detail)
    for name in sorted(settings):
        try:
            if warning := judge_setting(name, settings):
                yield MoveFinding(ItemKind.NODE, node, IGNORED, warning)
        except ConfigError as error:
            yield MoveFinding(ItemKind.NODE, node, FAILS, str(error))


def feature_findings(levels: Mapping[str, int]) -> Iterator[MoveFinding]:
    """Yield the findings about a cluster's finalized feature levels. A cluster with ZooKeeper has none."""
    for name in sorted({*levels, *_REQUIRED_LEVELS}):
        level = levels.get(name, 0)
        lowest, remedy = _REQUIRED_LEVELS.get(name, (0, ""))
        highest = features.ADVERTISED_FEATURES.get(name, (0, 0))[1]
        if level < lowest:
            yield MoveFinding(
                ItemKind.FEATURE, name, FAILS, f"the level is {level}, below {lowest}: {remedy}"
            )
        elif level > highest:
            detail = f"the level is {level}, above {highest}: lower it, or migrate with a mirror"
            yield MoveFinding(ItemKind.FEATURE, name, FAILS, detail)
    if levels.get(features.METADATA_FEATURE, 0) < features.LEVEL_MIN:
        yield MoveFinding(ItemKind.PROGRAM, "*", UNKNOWN, OLD_CLIENTS)


def _features(_topology: Topology) -> Steps[list[MoveFinding]]:
    response = yield from call(features.versions_request(), ApiVersionsResponse)
    levels = {feature.name: feature.max_version_level for feature in response.finalized_features}
    return list(feature_findings(levels))


def _broker_settings(_topology: Topology, node_id: int) -> Steps[list[MoveFinding]]:
    resource = DescribeConfigsResource(
        resource_type=BROKER, resource_name=str(node_id), configuration_keys=None
    )
    response = yield from call(
        DescribeConfigsRequest(resources=[resource]), DescribeConfigsResponse, node=node_id
    )
    (result,) = response.results
    check(result.error_code, f"the settings of broker {node_id}", result.error_message)
    # Kafka gives no value for a secret, or for a setting that it does not know.
    settings = {
        entry.name: entry.value
        for entry in result.configs
        if entry.config_source != resolve.DEFAULT and entry.value is not None
    }
    return list(setting_findings(str(node_id), settings))


def _topic_settings(topology: Topology) -> Steps[list[MoveFinding]]:
    overrides = yield from overridden_settings(TOPIC, (yield from topic_names(topology)), resolve.TOPIC)
    return [
        MoveFinding(ItemKind.TOPIC_SETTING, f"{topic} {name}={text}", *verdict)
        for topic, settings in overrides.items()
        for name, text in sorted(settings.items())
        if (verdict := _judge_topic_setting(name, text))
    ]


def _judge_topic_setting(name: str, text: str) -> tuple[MoveOutcome, str] | None:
    if name not in TOPIC_SETTINGS:
        return IGNORED, "Rafka does not have this setting"
    if (name, text.lower()) == ("remote.storage.enable", "true"):
        return FAILS, "Rafka cannot read Kafka's tiered storage: migrate with a mirror"
    try:
        TOPIC_SETTINGS[name].parse(text)
    except ConfigError as error:
        return FAILS, f"{error.why}: change the setting"
    return None


def _record_formats(topology: Topology, topic: str) -> Steps[list[MoveFinding]]:
    """Check the first batch of each partition, which is the oldest."""
    findings = []
    for place, offset in (yield from offsets_of(topology, [topic], EARLIEST)).items():
        data = yield from fetch_partition(
            topology, FetchPosition(place, topology.topics[topic].topic_id, offset), 1
        )
        records = None if data is None else data.records
        if isinstance(records, bytes | bytearray | memoryview) and is_old_message(memoryview(records)):
            findings.append(
                MoveFinding(ItemKind.LOG, str(place), FAILS, f"{OLD_FORMAT}: {OLD_FORMAT_REMEDY}")
            )
    return findings or [MoveFinding(ItemKind.TOPIC, topic, FOLLOWS)]
