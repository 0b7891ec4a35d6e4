"""Client scripts that describe and alter topic and broker settings."""

from collections.abc import Mapping, Sequence
from typing import Final, TypeAlias

from rafka.client.errors import check
from rafka.client.script import Steps, call
from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_configs_response import DescribeConfigsResponse
from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.api.incremental_alter_configs_response import IncrementalAlterConfigsResponse
from rafka.core.errors import ErrorCode

TOPIC: Final = 2
"""Kafka's `ConfigResource.Type` of topics."""
BROKER: Final = 4
EVERY_BROKER = ""
"""The resource name of the defaults that apply to all brokers."""
EVERY_BROKER_SAID = "the settings of all brokers"
"""How error messages name that resource."""
SET, DELETE, APPEND = 0, 1, 2
"""The operations of IncrementalAlterConfigs."""
SettingsResource: TypeAlias = tuple[int, str]
"""A resource that has settings, as its `ConfigResource.Type` and its name."""


def settings_of(
    resources: Sequence[SettingsResource], names: Sequence[str]
) -> Steps[dict[SettingsResource, dict[str, str]]]:
    """Return the non-empty values of the named settings by resource; deleted topics are omitted."""
    request = DescribeConfigsRequest(
        resources=[
            DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=list(names))
            for kind, name in resources
        ]
    )
    values: dict[SettingsResource, dict[str, str]] = {}
    for result in (yield from call(request, DescribeConfigsResponse)).results:
        if result.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            check(result.error_code, result.resource_name or EVERY_BROKER_SAID, result.error_message)
            settings = {config.name: config.value for config in result.configs if config.value}
            values[result.resource_type, result.resource_name] = settings
    return values


def alter(
    wanted: Mapping[SettingsResource, Mapping[str, str | None]], *, is_more: bool = False
) -> Steps[None]:
    """Alter settings. A value of None deletes the setting. With `is_more`, values are appended to list settings."""
    operation = APPEND if is_more else SET
    resources = [
        AlterConfigsResource(
            resource_type=kind,
            resource_name=resource,
            configs=[
                AlterableConfig(name=name, config_operation=DELETE if text is None else operation, value=text)
                for name, text in pairs.items()
            ],
        )
        for (kind, resource), pairs in wanted.items()
        if pairs
    ]
    request = IncrementalAlterConfigsRequest(resources=resources)
    for result in (yield from call(request, IncrementalAlterConfigsResponse)).responses:
        if result.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            check(result.error_code, result.resource_name or EVERY_BROKER_SAID, result.error_message)
