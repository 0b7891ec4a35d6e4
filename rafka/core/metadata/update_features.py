"""UpdateFeatures: changes cluster-wide feature levels (KIP-584, KIP-778).

A request is atomic. This node, every controller and every registered broker, fenced or not, must support the
level. A downgrade must be explicit, and metadata.version cannot be downgraded past a level that added
records.

With ELR, min.insync.replicas is cluster-wide. Enabling ELR writes this controller's static value as the
default and removes per-broker values. Disabling it puts one eligible replica into every empty ISR, because
without ELR a partition waits for its last ISR member.

Source: `FeatureControlManager` and `ConfigurationControlManager.maybeGenerateElrSafetyRecords` of Kafka 4.4.
"""

from collections.abc import Iterator
from enum import IntEnum

from rafka.core.api.update_features_request import FeatureUpdateKey, UpdateFeaturesRequest
from rafka.core.api.update_features_response import UpdatableFeatureResult, UpdateFeaturesResponse
from rafka.core.config.resource_types import BROKER
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.bootstrap_records import MIN_ISR, cluster_min_isr_record
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.features import (
    ELR_FEATURE,
    KRAFT_FEATURE,
    METADATA_FEATURE,
    RELEASE,
    RELEASE_FEATURE,
    SUPPORTED,
    Range,
    has_new_records,
    is_too_old,
    level_of_quorum,
    unsupported_reason,
)
from rafka.core.metadata.nodes.releases import release_record
from rafka.core.metadata.nodes.upgrades import finalization_refusal
from rafka.core.stored.clear_elr_record import ClearElrRecord
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.feature_level_record import FeatureLevelRecord
from rafka.core.stored.partition_change_record import PartitionChangeRecord


class UpgradeType(IntEnum):
    """How a level may change (Kafka's `FeatureUpdate.UpgradeType`)."""

    UPGRADE = 1
    SAFE_DOWNGRADE = 2
    UNSAFE_DOWNGRADE = 3


def update_features(request: UpdateFeaturesRequest, context: ControllerContext) -> ControllerResult:
    """Answer an UpdateFeatures."""
    records: list[Message] = []
    for update in request.feature_updates:
        upgrade_type = update.upgrade_type if context.version >= 1 else _upgrade_type_of(update)
        refusal = _refusal(update, upgrade_type, context)
        if refusal is not None:
            message = (
                "The update failed for all features since the following feature had an error: "
                f"{refusal.message}"
            )
            return ControllerResult(
                UpdateFeaturesResponse(error_code=refusal.code, error_message=message), []
            )
        records += _records(update, context)
    results = (
        [
            UpdatableFeatureResult(feature=requested.feature, error_message=None)
            for requested in request.feature_updates
        ]
        if context.version <= 1
        else []
    )
    body = UpdateFeaturesResponse(error_message=None, results=results)
    return ControllerResult(body, [] if request.validate_only else records)


def _upgrade_type_of(update: FeatureUpdateKey) -> int:
    return UpgradeType.SAFE_DOWNGRADE if update.allow_downgrade else UpgradeType.UPGRADE


def _refusal(update: FeatureUpdateKey, upgrade_type: int, context: ControllerContext) -> Refusal | None:
    name = update.feature
    level = update.max_version_level
    reason = _why_invalid(name, level, upgrade_type, context)
    if reason is not None:
        message = f"Invalid update version {level} for feature {name}. {reason}"
        return Refusal(ErrorCode.INVALID_UPDATE_VERSION, message)
    current_level = context.image.features.get(name, 0)
    if name == METADATA_FEATURE and has_new_records(above=level, upto=current_level):
        return Refusal(ErrorCode.INVALID_UPDATE_VERSION, _downgrade_error(current_level, level, upgrade_type))
    return None


def _why_invalid(name: str, level: int, upgrade_type: int, context: ControllerContext) -> str | None:
    if not UpgradeType.UPGRADE <= upgrade_type <= UpgradeType.UNSAFE_DOWNGRADE:
        return "The controller does not support the given upgrade type."
    if level < 0:
        return "A feature version cannot be less than 0."
    if name == KRAFT_FEATURE:
        quorum_level = level_of_quorum(context.voters)
        if level == quorum_level:
            return None
        return f"The quorum of this cluster is of level {quorum_level} for good."
    if name == RELEASE_FEATURE:
        return finalization_refusal(level, context)
    current_level = context.image.features.get(name, 0)
    return _missing_support(name, level, context) or _wrong_direction(current_level, level, upgrade_type)


def _wrong_direction(current_level: int, level: int, upgrade_type: int) -> str | None:
    if level < current_level and upgrade_type == UpgradeType.UPGRADE:
        return (
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe "
            "downgrade."
        )
    if level > current_level and upgrade_type != UpgradeType.UPGRADE:
        return "Can't downgrade to a newer version."
    return None


def _downgrade_error(current_level: int, level: int, upgrade_type: int) -> str:
    reason = (
        "Unsafe metadata downgrade is not supported in this version."
        if upgrade_type == UpgradeType.UNSAFE_DOWNGRADE
        else "Refusing to perform the requested downgrade because it might delete metadata information."
    )
    return f"Unsupported metadata.version downgrade from {current_level} to {level}. {reason}"


def _missing_support(name: str, level: int, context: ControllerContext) -> str | None:
    """Return an error that names a node without support for the level, or None."""
    for node, supported in _supported_ranges(name, context):
        reason = unsupported_reason(level, node, supported)
        if reason is not None:
            return reason
    for voter in context.voters:
        if voter != context.node_id and voter not in context.image.controllers:
            return f"controller {voter} has not registered, and may not support this feature"
    return None


def _supported_ranges(name: str, context: ControllerContext) -> Iterator[tuple[str, Range | None]]:
    yield f"Local controller {context.node_id}", SUPPORTED.get(name)
    # A node whose registration is too old has stopped, and can only come back upgraded.
    for broker in context.image.brokers.values():
        if broker.node_id != context.node_id and not is_too_old(broker.features):
            yield f"Broker {broker.node_id}", broker.features.get(name)
    for controller in context.image.controllers.values():
        if controller.node_id != context.node_id and not is_too_old(controller.features):
            yield f"Controller {controller.node_id}", controller.features.get(name)


def _records(update: FeatureUpdateKey, context: ControllerContext) -> list[Message]:
    name, level = update.feature, update.max_version_level
    if name == KRAFT_FEATURE:
        return []
    if name == RELEASE_FEATURE:
        return [release_record(level)] if level == RELEASE else []
    current_level = context.image.features.get(name, 0)
    records: list[Message] = []
    if name == ELR_FEATURE and current_level == 0 and level > 0:
        records += _cluster_wide_minimum(context)
    if name == ELR_FEATURE and level == 0 and current_level > 0:
        records += _without_elr(context)
    records.append(FeatureLevelRecord(name=name, feature_level=level))
    return records


def _without_elr(context: ControllerContext) -> Iterator[Message]:
    """Yield the records that disable ELR: each empty ISR gets one eligible replica."""
    for topic in context.image.topics.values():
        for partition in topic.partitions:
            eligible = partition.elr or partition.last_known_elr
            if partition.isr or not eligible:
                continue
            preferred = (node_id for node_id in partition.last_known_elr if node_id in eligible)
            chosen = next(preferred, eligible[0])
            yield PartitionChangeRecord(partition_id=partition.index, topic_id=topic.topic_id, isr=[chosen])
    yield ClearElrRecord()


def _cluster_wide_minimum(context: ControllerContext) -> Iterator[Message]:
    configs = context.image.broker_configs
    if MIN_ISR not in configs.get("", {}):
        yield cluster_min_isr_record(context.settings)
    for node_id, overrides in configs.items():
        if node_id and MIN_ISR in overrides:
            yield ConfigRecord(resource_type=BROKER, resource_name=node_id, name=MIN_ISR, value=None)
