"""IncrementalAlterConfigs (KIP-339) and AlterConfigs: settings of topics, brokers, groups and client metrics.

The handlers run on the controller, and return the response with the metadata records to write. A helper returns
either its result or a `Refusal`, which is an error code with a message. A resource's overrides are the settings
that are set on it. A broker's settings have three layers: this broker's dynamic ones, the cluster-wide ones, and
the static ones from its start.

Each resource is altered atomically, and all changes are written in one batch. AlterConfigs replaces all overrides
of a resource. A broker's settings can be altered if they are `dynamic`: those that give topics their defaults,
those that `node/config/dynamic.py` applies, and those of `config/inert.py`.

Rafka adds three resource types: TENANT, for an isolated namespace of the cluster, RECEIPT_FACTS, by which brokers
store the keys and offsets of `receipts.py`, and STORE_FACTS, by which they store the marks of `store_marks.py`.

An invalid broker setting gets INVALID_REQUEST, an invalid topic setting INVALID_CONFIG, as in Kafka.

With ELR enabled, min.insync.replicas must be set cluster-wide and cannot be set for one broker. Changing it clears
the ELRs, which were computed for the old minimum (KIP-966). Unlike in Kafka, a partition that is under the new
minimum keeps its ELR: its members could otherwise not lead again, and a reassignment would delete them.

Source: `ConfigAdminManager`, `ConfigurationControlManager` and `ControllerConfigurationValidator` of Kafka 4.4.
"""

from collections.abc import Iterator, Mapping, Sequence
from enum import IntEnum
from typing import Final, cast

from rafka.core.api.alter_configs_request import AlterConfigsRequest
from rafka.core.api.alter_configs_response import AlterConfigsResourceResponse as LegacyResult
from rafka.core.api.alter_configs_response import AlterConfigsResponse
from rafka.core.api.incremental_alter_configs_request import AlterableConfig, IncrementalAlterConfigsRequest
from rafka.core.api.incremental_alter_configs_response import (
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsResponse,
)
from rafka.core.config.broker import PER_BROKER
from rafka.core.config.client_metrics import SUBSCRIPTION_SETTINGS
from rafka.core.config.cordoned import CORDONED, wrong_with_cordon
from rafka.core.config.group import GROUP_SETTINGS, group_text
from rafka.core.config.inert import STORED_SETTINGS
from rafka.core.config.racks import CLUSTER_WIDE
from rafka.core.config.remote.store import BACKUP_SETTINGS
from rafka.core.config.resolve import Layers, effective, topic_value
from rafka.core.config.resource_types import BROKER, CLIENT_METRICS, GROUP, RECEIPT_FACTS, TOPIC
from rafka.core.config.security.topic_bounds import BOUND_SETTINGS
from rafka.core.config.setting import ConfigType, Setting, entries
from rafka.core.config.settings import check_flush, setting_of
from rafka.core.config.topic import LEGAL_HOLD, MIRROR_STATE, READ_ONLY, TOPIC_SETTINGS, check_together
from rafka.core.errors import ConfigError, ErrorCode
from rafka.core.grouping import repeated
from rafka.core.message import Message
from rafka.core.message.wire import STRING_LENGTH_MAX
from rafka.core.metadata.capabilities import (
    RACKS,
    backup_refusal,
    capability_refusal,
    names_racks,
)
from rafka.core.metadata.configs.describe_configs import node_id_in, refusal_of_broker
from rafka.core.metadata.configs.group_configs import group_checked
from rafka.core.metadata.configs.racks import new_epochs, with_racks
from rafka.core.metadata.configs.receipts import accept_proposal, forgotten_starts
from rafka.core.metadata.configs.records import config_changes
from rafka.core.metadata.configs.store_marks import accept_mark, backup_start_records
from rafka.core.metadata.configs.subscription_configs import subscription_checked
from rafka.core.metadata.configs.topic_bounds import refusal_of_bounds
from rafka.core.metadata.configs.topic_configs import checked, refused
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.image import Image, TopicImage
from rafka.core.metadata.opaque_records import ERASURE, STORE_FACTS, config_key
from rafka.core.metadata.tenants.admin import alter_tenant
from rafka.core.metadata.tenants.limits import reserve_group_settings
from rafka.core.metadata.tenants.settings import TENANT_SETTINGS
from rafka.core.metadata.topics.audit_topic import refusal_of_configs
from rafka.core.metadata.topics.names import wrong_with
from rafka.core.metadata.topics.tiering_ends import tiering_end_records
from rafka.core.stored.clear_elr_record import ClearElrRecord
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.stored.partition_change_record import PartitionChangeRecord
from rafka.core.tenant.image import TENANT

_MIN_ISR: Final = "min.insync.replicas"
_NAMED_MAX: Final = 20
"""How many settings one error message names."""
_TABLES: Final = {
    TOPIC: TOPIC_SETTINGS,
    BROKER: STORED_SETTINGS,
    GROUP: GROUP_SETTINGS,
    CLIENT_METRICS: SUBSCRIPTION_SETTINGS,
    TENANT: TENANT_SETTINGS,
}


class ConfigOperation(IntEnum):
    """The operation on one setting (Kafka's `AlterConfigOp.OpType`)."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


Resource = tuple[int, str]
"""Type and name."""


def incremental_alter_configs(
    request: IncrementalAlterConfigsRequest, context: ControllerContext
) -> ControllerResult:
    """Answer an IncrementalAlterConfigs."""
    resources: list[Resource] = [(r.resource_type, r.resource_name) for r in request.resources]
    duplicates = repeated(resources)
    records: list[Message] = []
    results: list[AlterConfigsResourceResponse] = []
    for resource, requested in zip(resources, request.resources, strict=True):
        resource_type, name = resource
        outcome: list[Message] | Refusal
        if refusal := _refusal_of_form(resource, duplicates, requested.configs):
            outcome = refusal
        elif resource_type == TENANT:
            outcome = _tenant_altered(resource, request, context)
        elif resource_type == RECEIPT_FACTS:
            outcome = accept_proposal(name, requested.configs, context.image)
        elif resource_type == STORE_FACTS:
            outcome = accept_mark(name, requested.configs, context)
        else:
            outcome = _altered(resource, requested.configs, context, requested.frozen_for)
        code, message = _result_of(outcome, records)
        results.append(
            AlterConfigsResourceResponse(
                error_code=code, error_message=message, resource_type=resource[0], resource_name=resource[1]
            )
        )
    answer = IncrementalAlterConfigsResponse(responses=results)
    return ControllerResult(answer, [] if request.validate_only else _with_inherited_keys(records, context))


def alter_configs(request: AlterConfigsRequest, context: ControllerContext) -> ControllerResult:
    """Answer an AlterConfigs, as an incremental request that sets the named settings and deletes the rest."""
    resources: list[Resource] = [(r.resource_type, r.resource_name) for r in request.resources]
    duplicates = repeated(resources)
    records: list[Message] = []
    results: list[LegacyResult] = []
    for resource, requested in zip(resources, request.resources, strict=True):
        steps = [
            AlterableConfig(name=config.name, config_operation=ConfigOperation.SET.value, value=config.value)
            for config in requested.configs
        ]
        omitted = [name for name in _own(resource, context) if all(step.name != name for step in steps)]
        # A legal hold is lifted only by a request that names it.
        omitted = [name for name in omitted if name != LEGAL_HOLD]
        deletions = [
            AlterableConfig(name=name, config_operation=ConfigOperation.DELETE.value, value=None)
            for name in omitted
        ]
        outcome = _refusal_of_form(resource, duplicates, steps) or _altered(
            resource, [*steps, *deletions], context
        )
        code, message = _result_of(outcome, records)
        results.append(
            LegacyResult(
                error_code=code, error_message=message, resource_type=resource[0], resource_name=resource[1]
            )
        )
    answer = AlterConfigsResponse(responses=results)
    return ControllerResult(answer, [] if request.validate_only else _with_inherited_keys(records, context))


def _with_inherited_keys(records: list[Message], context: ControllerContext) -> list[Message]:
    from rafka.core.metadata.topics.origins import inherited_key_records

    return records + inherited_key_records(records, context.image)


def _result_of(outcome: list[Message] | Refusal, records: list[Message]) -> tuple[ErrorCode, str | None]:
    """Return a resource's error code and message; on success add its records to `records`."""
    if isinstance(outcome, Refusal):
        return outcome.code, outcome.message
    records += outcome
    return ErrorCode.NONE, None


# ---- malformed requests ------------------------------------------------------------------------


def _refusal_of_form(
    resource: Resource, twice: Mapping[Resource, int], steps: Sequence[AlterableConfig]
) -> Refusal | None:
    names = [step.name for step in steps]
    nulls = [s.name for s in steps if s.value is None and s.config_operation != ConfigOperation.DELETE]
    if resource in twice:
        return _bad("Each resource must appear at most once.")
    if len(dict.fromkeys(names)) != len(names):
        return _bad("Error due to duplicate config keys")
    if nulls:
        return _bad(f"Null value not supported for : {', '.join(nulls)}")
    unknown_operations = [
        s.config_operation for s in steps if not 0 <= s.config_operation <= ConfigOperation.SUBTRACT
    ]
    return _bad(f"Unknown operations type {unknown_operations[0]}") if unknown_operations else None


def _bad(message: str) -> Refusal:
    return Refusal(ErrorCode.INVALID_REQUEST, message)


# ---- one resource ------------------------------------------------------------------------------


def _own(resource: Resource, context: ControllerContext) -> Mapping[str, str]:
    """Return a resource's current overrides."""
    resource_type, name = resource
    return (
        context.image.configs()
        .get(resource_type, {})
        .get(_broker_key(name) if resource_type == BROKER else name, {})
    )


def _broker_key(name: str) -> str:
    """Return a node id without leading zeros or sign."""
    node_id = node_id_in(name)
    return name if node_id is None else str(node_id)


def _altered(
    resource: Resource, steps: Sequence[AlterableConfig], context: ControllerContext, frozen_for: str = ""
) -> list[Message] | Refusal:
    """Return the records that alter one resource. `frozen_for` is the mirror whose promotion sets `read.only`."""
    resource_type, _ = resource
    wanted = _refusal_of_name(resource, context) or _wanted(resource, steps, context)
    if isinstance(wanted, Refusal):
        return wanted
    after = _checked(resource, wanted, context)
    if isinstance(after, Refusal):
        return after
    if refusal := _refusal_of_overrides(resource, after, context):
        return refusal
    records = _change_records(resource, steps, after, context, frozen_for)
    # A change of min.insync.racks or min.insync.replicas may be refused, or may change partitions too.
    outcome = (
        with_racks(resource, after, records, context.image) if resource_type in (TOPIC, BROKER) else records
    )
    if isinstance(outcome, Refusal) or not context.image.has_elr:
        return outcome
    return _with_elr(resource, outcome, context)


def _refusal_of_overrides(
    resource: Resource, after: Mapping[str, str], context: ControllerContext
) -> Refusal | None:
    """Return why a resource cannot have overrides that are valid in themselves."""
    resource_type, name = resource
    for key, text in after.items():
        if len(text.encode()) > STRING_LENGTH_MAX:  # the record could not be decoded
            return Refusal(ErrorCode.INVALID_CONFIG, f"{key} may have {STRING_LENGTH_MAX} bytes at most.")
    if resource_type == GROUP and after:
        return reserve_group_settings(name, context)
    if resource_type != TOPIC:
        return None
    if context.image.topic(name) is None:
        return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name}' does not exist.")
    # The audit log's topic refuses changes that could lose its records.
    if refusal := refusal_of_configs(name, after, context):
        return refusal
    # The topic is, or was, a mirror of a topic in another cluster.
    if MIRROR_STATE in after:
        from rafka.core.metadata.mirrors.guards import refusal_of_settings

        return refusal_of_settings(name, after, context.image)
    return None


def _change_records(
    resource: Resource,
    steps: Sequence[AlterableConfig],
    after: Mapping[str, str],
    context: ControllerContext,
    frozen_for: str,
) -> list[Message]:
    """Return the records that replace a resource's overrides with `after`."""
    resource_type, name = resource
    key = _broker_key(name) if resource_type == BROKER else name
    records = config_changes(resource_type, key, _own(resource, context), after)
    if resource == (BROKER, ""):
        records = [*backup_start_records(after, context), *records]
    if resource_type == TOPIC:
        # Switching off receipts or tiering needs further records.
        records += forgotten_starts(name, after, context.image)
        records += tiering_end_records(name, after, context.image)
        if any(step.name == READ_ONLY for step in steps):
            from rafka.core.metadata.mirrors.promotions import freeze_records

            records += freeze_records(context.image, name, after, frozen_for)
    # The image keeps settings that this version does not know verbatim, in `carried`. They are deleted only by name,
    # since a legacy AlterConfigs client has never seen them. The records of `rafka erase` are never deleted.
    records += (
        ConfigRecord(resource_type=resource_type, resource_name=key, name=step.name, value=None)
        for step in steps
        if step.config_operation == ConfigOperation.DELETE
        and config_key(resource_type, key, step.name) in context.image.carried
        and not step.name.startswith(ERASURE)
    )
    return records


def _tenant_altered(
    resource: Resource, request: IncrementalAlterConfigsRequest, context: ControllerContext
) -> list[Message] | Refusal:
    if len(request.resources) > 1:  # two tenants could be given the same id, or the same user
        return _bad("A request that changes a tenant may change nothing else.")
    wanted = _wanted(resource, request.resources[0].configs, context)
    return wanted if isinstance(wanted, Refusal) else alter_tenant(resource[1], wanted, context)


def _refusal_of_name(resource: Resource, context: ControllerContext) -> Refusal | None:
    resource_type, name = resource
    if resource_type == TOPIC:
        return _refusal_of_topic_name(name)
    if resource_type == BROKER:
        return _refusal_of_altered(name, context)
    if resource_type == GROUP:
        return None if name else _bad("Default group resources are not allowed.")
    if resource_type == CLIENT_METRICS:
        return None if name else _bad("Subscription name can't be empty")
    return _bad(f"Unknown resource type {resource_type}")


def _refusal_of_altered(name: str, context: ControllerContext) -> Refusal | None:
    """Refuse an unknown broker. The controller alters the settings of any registered broker."""
    if node_id_in(name) in context.image.brokers:
        return None
    return refusal_of_broker(name, context)


def _with_elr(
    resource: Resource, records: list[Message], context: ControllerContext
) -> list[Message] | Refusal:
    """Validate a change of min.insync.replicas with ELR enabled, and add the records that clear the ELRs."""
    resource_type, name = resource
    minima = [record for record in records if isinstance(record, ConfigRecord) and record.name == _MIN_ISR]
    if not minima:
        return records
    if resource_type == BROKER and name:
        return Refusal(
            ErrorCode.INVALID_CONFIG,
            "Broker-level min.insync.replicas cannot be altered while ELR is enabled.",
        )
    if resource_type == BROKER and minima[0].value is None:
        return Refusal(
            ErrorCode.INVALID_CONFIG,
            "Cluster-level min.insync.replicas cannot be removed while ELR is enabled.",
        )
    image = context.image
    wanted = int(minima[0].value or topic_value(TOPIC_SETTINGS[_MIN_ISR], {}, image.layers())[0])
    records = [*records, ClearElrRecord(topic_name=name if resource_type == TOPIC else "")]
    for topic in [image.topics[name]] if resource_type == TOPIC else image.topics.values():
        before = image.log_config(topic.name).min_insync_replicas
        after = wanted if resource_type == TOPIC or _MIN_ISR not in image.own_config(topic.name) else before
        records += _kept_elrs(topic, after)
        if after > before:
            records += new_epochs(topic, before)
    return records


def _kept_elrs(topic: TopicImage, minimum: int) -> Iterator[Message]:
    """Restore the ELRs of the partitions that commit nothing under the new minimum."""
    for partition in topic.partitions:
        needed = min(minimum, len(partition.replicas) - len(partition.adding_replicas))
        if len(partition.isr) < needed and (partition.elr or partition.last_known_elr):
            yield PartitionChangeRecord(
                partition_id=partition.index,
                topic_id=topic.topic_id,
                eligible_leader_replicas=list(partition.elr),
                last_known_elr=list(partition.last_known_elr),
            )


def _refusal_of_topic_name(name: str) -> Refusal | None:
    if name == "":
        return _bad("Default topic resources are not allowed.")
    problem = wrong_with(name)
    return None if problem is None else Refusal(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)


def _wanted(
    resource: Resource, steps: Sequence[AlterableConfig], context: ControllerContext
) -> dict[str, str] | Refusal:
    """Return the resource's overrides after the operations, not yet validated."""
    settings = _TABLES[resource[0]]
    wanted = dict(_own(resource, context))
    for step in steps:
        match ConfigOperation(step.config_operation):
            case ConfigOperation.SET:
                wanted[step.name] = cast("str", step.value)
            case ConfigOperation.DELETE:
                wanted.pop(step.name, None)
            case ConfigOperation.APPEND | ConfigOperation.SUBTRACT as operation:
                setting = settings.get(step.name)
                if setting is None or setting.kind is not ConfigType.LIST:
                    message = f"Can't {operation.name} to key {step.name} because its type is not LIST."
                    return Refusal(ErrorCode.INVALID_CONFIG, message)
                before = wanted.get(step.name, _default(resource, setting, context))
                wanted[step.name] = _combined(before, operation, cast("str", step.value))
    return wanted


def _default(resource: Resource, setting: Setting, context: ControllerContext) -> str:
    """Return the value of a list setting that the resource does not override."""
    if resource[0] == TOPIC:
        return topic_value(setting, {}, context.image.layers())[0]
    if resource[0] == GROUP:
        return group_text(setting, {}, context.image.layers().merged())
    return context.settings.given.get(setting.name, setting.default or "")


def _combined(before: str, operation: ConfigOperation, text: str) -> str:
    operands = entries(text)
    if operation is ConfigOperation.APPEND:
        return ",".join(dict.fromkeys((*entries(before), *operands)))
    return ",".join(entry for entry in entries(before) if entry not in operands)


# ---- values ------------------------------------------------------------------------------------


def _checked(
    resource: Resource, wanted: Mapping[str, str], context: ControllerContext
) -> dict[str, str] | Refusal:
    """Validate a resource's overrides and return their canonical values."""
    if resource[0] == TOPIC:
        return checked(resource[1], wanted, context)
    if resource[0] == GROUP:
        return group_checked(wanted, context)
    if resource[0] == CLIENT_METRICS:
        return subscription_checked(wanted)
    return _broker_checked(resource, wanted, _own(resource, context), context)


def _broker_checked(
    resource: Resource, wanted: Mapping[str, str], current: Mapping[str, str], context: ControllerContext
) -> dict[str, str] | Refusal:
    """Validate a dynamic broker layer and return its canonical values."""
    _, broker_id = resource  # empty for the cluster-wide layer
    # New settings that cannot be changed while the broker runs.
    fixed = [
        n for n in wanted if n not in current and not (n in STORED_SETTINGS and STORED_SETTINGS[n].dynamic)
    ]
    if fixed:
        return _bad(
            f"Cannot update these configs dynamically: {', '.join(map(_explained, fixed[:_NAMED_MAX]))}"
        )
    if not broker_id and (own_only := [name for name in PER_BROKER if name in wanted]):
        what = ", ".join(own_only)
        return _bad(
            f"Cannot update these configs at default cluster level, broker id must be specified: {what}"
        )
    cluster_wide = (*BOUND_SETTINGS, *CLUSTER_WIDE, *BACKUP_SETTINGS)
    if broker_id and (shared := [name for name in cluster_wide if name in wanted]):
        return _bad(f"{shared[0]} applies to the whole cluster: set it for all brokers, without a broker id")
    is_other = bool(broker_id) and int(broker_id) != context.node_id
    layers = context.image.layers()
    if is_other:  # another broker's static settings are unknown
        layers = Layers({}, layers.all_brokers, {})
    try:
        layer = {name: STORED_SETTINGS[name].parse(text) for name, text in wanted.items()}
        after = (
            Layers(layer, layers.all_brokers, layers.static)
            if broker_id
            else Layers(layers.this_broker, layer, layers.static)
        )
        check_flush(after.merged())
        check_together({}, effective({}, after))
        _check_reachable(layer)
        # An unchanged value may name a directory that has since moved. Only a broker knows its own paths.
        if layer.get(CORDONED) != current.get(CORDONED) and not is_other:
            _check_cordon(layer.get(CORDONED, ""), context)
    except ConfigError as error:
        return _bad(refused(error).message or "")
    if names_racks(layer) and not names_racks(current) and (refusal := capability_refusal(RACKS, context)):
        return refusal
    refusal = backup_refusal(layer, context) if not broker_id else None
    return refusal or refusal_of_bounds(layers.merged(), after.merged(), context) or layer


def _explained(name: str) -> str:
    """Return the name of a setting that cannot be altered, with the reason."""
    from rafka.core.config.unserved import unserved

    setting = STORED_SETTINGS.get(name) or setting_of(name)
    if setting is not None and setting.name.startswith("ssl.") and setting.name.endswith(".location"):
        return f"{name} (the file is reloaded when its content changes; another path needs a restart)"
    if setting is not None:
        return f"{name} (set it at start and restart the broker)"
    unsupported = unserved(name)
    return f"{name} ({'there is no such broker setting' if unsupported is None else unsupported.reason})"


def _check_reachable(layer: Mapping[str, str]) -> None:
    """Refuse a connection limit of 0: it would survive restarts, and no client could undo it."""
    for name in ("max.connections", "max.connections.per.ip"):
        if layer.get(name) == "0":
            raise ConfigError(name, "0", "No client could connect to change it again; use at least 1")


def wrong_with_own_cordon(request: object, image: Image) -> Refusal | None:
    """Check the paths that a request cordons on this broker, before it is forwarded: the controller cannot."""
    if not isinstance(request, AlterConfigsRequest | IncrementalAlterConfigsRequest):
        return None
    current = image.layers().this_broker.get(CORDONED)
    for resource in request.resources:
        if resource.resource_type != BROKER or node_id_in(resource.resource_name) != image.node_id:
            continue
        for step in resource.configs:
            adds = getattr(step, "config_operation", ConfigOperation.SET) in (
                ConfigOperation.SET,
                ConfigOperation.APPEND,
            )
            if adds and step.name == CORDONED and step.value != current:
                problem = wrong_with_cordon(step.value or "", image.data_dir_names())
                if problem is not None:
                    return _bad(problem)
    return None


def _check_cordon(text: str, context: ControllerContext) -> None:
    problem = wrong_with_cordon(text, context.image.data_dir_names())
    if problem is not None:
        raise ConfigError(CORDONED, text, problem)
