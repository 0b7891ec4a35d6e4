"""Finds what would not work if Rafka replaced the nodes of a running Kafka cluster. It changes nothing."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from rafka.admin.mirrors.findings import FOLLOWS, UNKNOWN, MoveFinding, MoveOutcome
from rafka.admin.mirrors.inventory import ItemKind, overridden_settings, topic_names
from rafka.admin.mirrors.procedure import MirrorProcedure, MirrorSide, at, offsets_of
from rafka.client.batches.fetch import FetchPosition, fetch_partition
from rafka.client.configs import check_as, describe_configs
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST
from rafka.client.script import Steps, call
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.config import sources
from rafka.core.config.from_kafka import PROVIDERS, differing_defaults, unapplied_changes
from rafka.core.config.quorum import STATIC_QUORUM_REMEDY
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.config.settings import judge_setting
from rafka.core.config.topic import TOPIC_SETTINGS
from rafka.core.errors import ConfigError, RafkaError
from rafka.core.log.recovery.inspection import OLD_FORMAT_REMEDY
from rafka.core.log.recovery.segment_scan import OLD_FORMAT, is_old_message
from rafka.core.metadata import features

FAILS: Final = MoveOutcome.FAILS
IGNORED: Final = MoveOutcome.IGNORED
OLD_CLIENTS: Final = (
    "Rafka, like Kafka 4, refuses request versions from before Kafka 2.1 (KIP-896). Since Kafka 3.7, the metric "
    "kafka.network:type=RequestMetrics,name=DeprecatedRequestsPerSec counts them, and the request log marks them with "
    "requestApiVersionDeprecated. Upgrade those clients first"
)
_ONLY_IN_RAFKA: Final = "flush"
"""A setting by which a broker that has been migrated already can be told from Kafka's."""
_REQUIRED_LEVELS: Final = {
    features.METADATA_FEATURE: (
        features.LEVEL_MIN,
        "upgrade to Kafka 4 first and run `kafka-features.sh upgrade --release-version 4.0`, or migrate with a mirror",
    ),
    features.KRAFT_FEATURE: (1, STATIC_QUORUM_REMEDY),
    features.TRANSACTION_FEATURE: (1, "raise it with kafka-features.sh, or transactions fail"),
}
"""The lowest level of a feature that Rafka's nodes need, and the remedy."""


def cluster_findings(
    side: MirrorSide, files: Mapping[str, Mapping[str, str]]
) -> MirrorProcedure[list[MoveFinding]]:
    """Check a cluster's features, settings and record formats. Raises RafkaError only if it does not answer.

    `files` has the settings of the nodes whose files the caller judges, by node id. A file may be newer than its node.
    """
    metadata = yield from at(side, lambda topology: fetch_metadata(None, topology))
    findings = yield from at(side, _features)
    node_ids = sorted(broker.node_id for broker in metadata.brokers)
    topics = sorted(topic.name or "" for topic in metadata.topics)
    checks = [
        *(
            (ItemKind.NODE, str(node_id), at(side, _broker_settings, node_id, files.get(str(node_id))))
            for node_id in node_ids
        ),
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
    for name in sorted(settings):
        try:
            if warning := judge_setting(name, settings):
                yield MoveFinding(ItemKind.NODE, node, IGNORED, warning)
        except ConfigError as error:
            yield MoveFinding(ItemKind.NODE, node, FAILS, str(error))


def difference_findings(node: str, sentences: Iterable[str]) -> list[MoveFinding]:
    """Return the findings for what a function of `core/config/from_kafka.py` has yielded."""
    return [MoveFinding(ItemKind.NODE, node, FAILS, sentence) for sentence in sentences]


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


def _broker_settings(
    _topology: Topology, node_id: int, file: Mapping[str, str] | None
) -> Steps[list[MoveFinding]]:
    """Judge a broker's changes at run time. Without its `file`, also judge the settings with which it has started."""
    (result,) = yield from describe_configs(
        [(BROKER, str(node_id))],
        on_refusal=check_as(f"the settings of broker {node_id}"),
        node=node_id,
        include_synonyms=True,
    )
    # Kafka gives no value for a secret, or for a setting that it does not know.
    changes: dict[str, str | None] = {}
    started_with: dict[str, str] = {}
    for entry in result.configs:
        for origin in entry.synonyms:  # the value in effect comes first
            if origin.name != entry.name or entry.name.startswith(PROVIDERS):
                continue
            if origin.source in (sources.DYNAMIC_BROKER, sources.DYNAMIC_ALL_BROKERS):
                changes.setdefault(entry.name, origin.value)
            elif origin.source == sources.STATIC and origin.value is not None:
                started_with[entry.name] = origin.value
    node = str(node_id)
    findings = difference_findings(node, unapplied_changes(changes, started_with if file is None else file))
    if file is None:
        findings += setting_findings(node, started_with)
        if all(entry.name != _ONLY_IN_RAFKA for entry in result.configs):
            findings += difference_findings(node, differing_defaults(started_with))
    return findings


def _topic_settings(topology: Topology) -> Steps[list[MoveFinding]]:
    overrides = yield from overridden_settings(
        TOPIC, (yield from topic_names(topology)), sources.DYNAMIC_TOPIC
    )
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
