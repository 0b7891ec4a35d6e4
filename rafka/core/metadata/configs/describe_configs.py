"""DescribeConfigs and ListConfigResources: each setting with its effective value and source.

A topic shows all topic settings, and a broker the settings that it obeys. The broker named "" shows the
cluster-wide dynamic defaults. A group or a client metrics subscription of any name can be described. A setting's
origins are its values in each layer that has it, the effective one first; Kafka calls them synonyms.

A secret is marked sensitive and has no value. A value that was resolved from a reference, such as `${file:...}`, is
shown as the reference.

Source: `ConfigHelper` and `KafkaApis.handleListConfigResources` of Kafka 4.4; KIP-133, KIP-226, KIP-569, KIP-1142.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_configs_response import (
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    DescribeConfigsSynonym,
)
from rafka.core.api.list_config_resources_request import ListConfigResourcesRequest
from rafka.core.api.list_config_resources_response import ConfigResource, ListConfigResourcesResponse
from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.inert import STORED_SETTINGS
from rafka.core.config.quorum import DEFAULT_REPLICAS
from rafka.core.config.remote.tiering import is_diskless
from rafka.core.config.resolve import Origin, broker_origins, topic_origins, topic_value
from rafka.core.config.resource_types import BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC
from rafka.core.config.security.listeners import override_of
from rafka.core.config.setting import INT32_MAX, Setting
from rafka.core.config.sources import DEFAULT, DYNAMIC_ALL_BROKERS, STATIC
from rafka.core.config.topic import MIRROR_MARKS, SHOWN_IF_SET, TOPIC_SETTINGS
from rafka.core.errors import ErrorCode, LocalProtocolError
from rafka.core.message import encode
from rafka.core.message.base import EncodedArray
from rafka.core.metadata.configs.group_configs import group_values
from rafka.core.metadata.configs.subscription_configs import subscription_values
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.tenants.admin import tenant_values, unknown_tenant
from rafka.core.metadata.topics.creation import unset_factor
from rafka.core.metadata.topics.names import wrong_with
from rafka.core.shape import evolve, field, mutable
from rafka.core.tenant.image import TENANT

LISTED: Final = (TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP)
"""Resource types that ListConfigResources knows, in `ConfigResource.Type`'s numbers."""


_Entry = DescribeConfigsResourceResult


@mutable
class _TopicEntries:
    """Builds the topic entries of one DescribeConfigs response.

    A topic has about forty settings, most of which are the same for all topics. Each distinct entry is therefore
    built and encoded only once.
    """

    request: DescribeConfigsRequest
    context: ControllerContext
    _arrays: dict[Hashable, list[_Entry]] = field(factory=dict)
    """The finished entries of a topic, by its overrides and the requested keys."""
    _entries: dict[tuple[str, str | None, bool], tuple[_Entry, bytes | None]] = field(factory=dict)
    """Each entry and its encoding, by the setting's name, the topic's override, and whether the topic is diskless."""

    def of(self, topic: str, keys: Sequence[str]) -> list[_Entry]:
        """Return the entries of a topic for the settings in `keys`, or for all settings if `keys` is empty."""
        overrides = self.context.image.own_config(topic)
        cache_key = tuple(overrides.items()), tuple(keys)
        if cache_key not in self._arrays:
            # Without `keys`, Rafka's own settings in SHOWN_IF_SET appear only if the topic overrides them.
            wanted = set(keys) or (TOPIC_SETTINGS.keys() - SHOWN_IF_SET).union(overrides)
            diskless = is_diskless(overrides)
            pairs = [
                self._entries.get((name, overrides.get(name), diskless)) or self._add(name, overrides)
                for name in filter(wanted.__contains__, TOPIC_SETTINGS)
            ]
            entries = [entry for entry, _ in pairs]
            encodings = [encoding for _, encoding in pairs if encoding]
            # If every entry could be encoded, the array carries its bytes, and the response's encoder only copies
            # them.
            if len(encodings) == len(entries):
                entries = EncodedArray(entries, self.context.version, b"".join(encodings))
            self._arrays[cache_key] = entries
        return self._arrays[cache_key]

    def _add(self, name: str, overrides: Mapping[str, str]) -> tuple[_Entry, bytes | None]:
        setting = TOPIC_SETTINGS[name]
        layers = self.context.image.layers()
        value, _source = topic_value(setting, overrides, layers)
        origins = topic_origins(setting, overrides, layers)
        entry = _entry(setting, value, origins, TOPIC, self.request)
        try:
            data = encode(entry, self.context.version)
        except LocalProtocolError:  # a value that is too long for the version: the session deals with that
            data = None
        self._entries[name, overrides.get(name), is_diskless(overrides)] = entry, data
        return entry, data


def describe_configs(request: DescribeConfigsRequest, context: ControllerContext) -> ControllerResult:
    """Answer a DescribeConfigs; each resource has its own outcome."""
    topics = _TopicEntries(request, context)
    results = [_described(resource, request, context, topics) for resource in request.resources]
    return ControllerResult(DescribeConfigsResponse(results=results), [])


def _described(
    resource: DescribeConfigsResource,
    request: DescribeConfigsRequest,
    context: ControllerContext,
    topics: _TopicEntries,
) -> DescribeConfigsResult:
    result = DescribeConfigsResult(
        error_message=None, resource_type=resource.resource_type, resource_name=resource.resource_name
    )
    refusal = _refusal(resource, context)
    if refusal is not None:
        result.error_code, result.error_message = refusal.code, refusal.message
        return result
    keys = resource.configuration_keys or ()
    if resource.resource_type == TOPIC:
        result.configs = topics.of(resource.resource_name, keys)
        return result
    for setting, value, origins in _values(resource, context):
        if not keys or setting.name in keys:
            result.configs.append(_entry(setting, value, origins, resource.resource_type, request))
    return result


def _refusal(resource: DescribeConfigsResource, context: ControllerContext) -> Refusal | None:
    name = resource.resource_name
    match resource.resource_type:
        case 2:  # TOPIC
            if name in context.image.topics:
                return None
            if (problem := wrong_with(name)) is not None:
                return Refusal(ErrorCode.INVALID_TOPIC_EXCEPTION, problem)
            return Refusal(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        case 4:  # BROKER
            return refusal_of_broker(name, context)
        case 16:  # CLIENT_METRICS
            return None if name else _bad("Client metrics subscription name must not be empty")
        case 32:  # GROUP
            return None if name else _bad("Group name must not be empty")
        case 126:  # TENANT
            return None if not name or name in context.image.tenant_configs else unknown_tenant(name)
        case other:
            return _bad(f"Unexpected resource type {other} for resource {name}")


def node_id_in(name: str) -> int | None:
    """Parse a node id with an optional sign; None if it is not an int32."""
    digits = name[1:] if name[:1] in ("-", "+") else name
    is_number = digits.isascii() and digits.isdecimal() and len(digits) <= 10
    return int(name) if is_number and abs(int(name)) <= INT32_MAX else None


def refusal_of_broker(name: str, context: ControllerContext) -> Refusal | None:
    """Refuse a broker resource name other than this node's id or "", the cluster-wide default."""
    if name == "":
        return None
    node_id = node_id_in(name)
    if node_id is None:
        return _bad(f"Node id must be an integer, but it is: {name}")
    if node_id != context.node_id:
        return _bad(f"Unexpected broker id, expected {context.node_id}, but received {name}")
    return None


def _bad(message: str) -> Refusal:
    return Refusal(ErrorCode.INVALID_REQUEST, message)


def _values(
    resource: DescribeConfigsResource, context: ControllerContext
) -> Iterator[tuple[Setting, str | None, list[Origin]]]:
    """Yield each setting of any resource but a topic, with its effective value and its values in all layers."""
    layers = evolve(context.image.layers(), static=context.settings.described())
    if resource.resource_type == BROKER and resource.resource_name:
        for setting in STORED_SETTINGS.values():
            origins = broker_origins(setting, layers)
            if setting.name == DEFAULT_REPLICAS:  # the last origin is the default
                origins[-1] = evolve(origins[-1], value=str(unset_factor(context)))
            if origins or setting.name in BROKER_SETTINGS:  # a setting without effect is shown once it is set
                yield setting, origins[0].value if origins else None, origins
        # The settings for one listener, `listener.name.NAME.*`, each with the general setting as a further origin.
        for name, value in layers.static.items():
            if (override := override_of(name, BROKER_SETTINGS)) is not None:
                general = override.setting
                origins = [Origin(name, value, STATIC), *broker_origins(general, layers)]
                yield Setting(name, general.kind, None, general.text), value, origins
    elif resource.resource_type == BROKER:
        for name, value in layers.all_brokers.items():
            yield STORED_SETTINGS[name], value, [Origin(name, value, DYNAMIC_ALL_BROKERS)]
    elif resource.resource_type == CLIENT_METRICS:
        yield from subscription_values(context.image, resource.resource_name)
    elif resource.resource_type == TENANT:
        yield from tenant_values(context.image, resource.resource_name)
    elif resource.resource_type == GROUP:
        yield from group_values(context.image, resource.resource_name)


def _entry(
    setting: Setting,
    value: str | None,
    origins: list[Origin],
    resource_type: int,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResourceResult:
    synonyms = [
        DescribeConfigsSynonym(name=o.name, value=None if setting.is_secret else o.value, source=o.source)
        for o in origins
    ]
    return DescribeConfigsResourceResult(
        name=setting.name,
        value=None if setting.is_secret else value,
        is_sensitive=setting.is_secret,
        read_only=not setting.dynamic if resource_type == BROKER else setting.name in MIRROR_MARKS,
        config_source=origins[0].source if origins else DEFAULT,
        synonyms=synonyms if request.include_synonyms else [],
        config_type=setting.kind,
        documentation=setting.text if request.include_documentation else None,
    )


def list_config_resources(
    request: ListConfigResourcesRequest, context: ControllerContext
) -> ControllerResult:
    """Answer a ListConfigResources; version 0 lists client metrics."""
    wanted = (request.resource_types or LISTED) if context.version >= 1 else (CLIENT_METRICS,)
    if any(resource_type not in (*LISTED, TENANT) for resource_type in wanted):
        return ControllerResult(ListConfigResourcesResponse(error_code=ErrorCode.UNSUPPORTED_VERSION), [])
    resources = [
        ConfigResource(resource_name=name, resource_type=resource_type)
        for resource_type in dict.fromkeys(wanted)
        for name in _names(resource_type, context)
    ]
    return ControllerResult(ListConfigResourcesResponse(config_resources=resources), [])


def _names(resource_type: int, context: ControllerContext) -> Iterable[str]:
    if resource_type == TOPIC:
        return context.image.topics
    if resource_type in (BROKER, BROKER_LOGGER):
        return [str(node_id) for node_id in sorted(context.image.brokers)]
    return (
        context.image.tenants.by_name if resource_type == TENANT else context.image.configs()[resource_type]
    )
