"""The settings of a topic, group or broker: DescribeConfigs and IncrementalAlterConfigs, for the `config` commands."""

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

import click

from rafka.cli.network.connection import BrokerConnection
from rafka.cli.network.missing_topics import check_topic_result
from rafka.cli.options import F, read_pairs, suggested, with_settings
from rafka.cli.terminal.output import show_json, show_table
from rafka.client.admin_requests import (
    SettingStep,
    describe_configs_request,
    incremental_alter_configs_request,
)
from rafka.common.formats.units import setting_in_base_unit
from rafka.core.api.describe_configs_response import DescribeConfigsResourceResult, DescribeConfigsResponse
from rafka.core.api.incremental_alter_configs_response import IncrementalAlterConfigsResponse
from rafka.core.config import sources
from rafka.core.config.resource_types import BROKER, BROKER_LOGGER
from rafka.core.config.setting import nearest
from rafka.core.errors import RafkaError

SET, DELETE, APPEND, SUBTRACT = range(4)
"""The operations of IncrementalAlterConfigs."""
SOURCES = {
    sources.DYNAMIC_TOPIC: "topic",
    sources.DYNAMIC_BROKER: "this broker, while running",
    sources.DYNAMIC_ALL_BROKERS: "all brokers, while running",
    sources.STATIC: "broker's file or command line",
    sources.DEFAULT: "default",
    sources.DYNAMIC_CLIENT_METRICS: "client metrics",
    sources.DYNAMIC_GROUP: "group",
}
DescribedConfig = DescribeConfigsResourceResult
ConfigChanges = dict[str, str | None]
"""New values by name; None deletes an override."""


class ConfigTarget(NamedTuple):
    """A topic, a group or a broker. The broker with an empty name stands for the defaults of all brokers."""

    kind: int
    name: str

    def __str__(self) -> str:
        if self.kind not in (BROKER, BROKER_LOGGER):
            return self.name
        return f"broker {self.name}" if self.name else "all brokers"


def with_changes(known: str) -> Callable[[F], F]:
    """Give a command `--set`, as `pairs`, and `--delete`, as `keys`.

    `known` names the function in `rafka.cli.suggestions` that completes the names of settings.
    """
    delete = click.option(
        "--delete",
        "keys",
        multiple=True,
        metavar="KEY",
        help="Remove an override, so that the default applies. Repeatable.",
        shell_complete=suggested(known),
    )
    return lambda command: with_settings("Override a setting. Repeatable.", known)(delete(command))


def read_changes(pairs: Sequence[str], keys: Sequence[str]) -> ConfigChanges:
    """Read `--set` and `--delete`. Raises a usage error."""
    wanted = {key: setting_in_base_unit(key, text) for key, text in read_pairs(pairs, "--set")}
    if both := sorted(wanted.keys() & set(keys)):
        raise click.UsageError(f"both --set and --delete name {', '.join(both)}")
    return {**wanted, **dict.fromkeys(keys)}


def describe(
    wire: BrokerConnection, resource: ConfigTarget, keys: list[str] | None = None
) -> list[DescribedConfig]:
    """Return the settings `keys` of a resource, or all of its settings if `keys` is None. Raises RafkaError."""
    request = describe_configs_request([(resource.kind, resource.name)], keys)
    (result,) = wire.call(request, DescribeConfigsResponse).results
    check_topic_result(wire, result.error_code, str(resource), result.error_message)
    return result.configs


def unknown_names(wire: BrokerConnection, resource: ConfigTarget, keys: Collection[str]) -> list[str]:
    """Return a sentence for each key that names no setting. A broker deletes such a key without complaint."""
    names = [entry.name for entry in describe(wire, resource)] if keys else []
    hints = {key: nearest(key, names) for key in keys if key not in names}
    return [f"{resource} has no setting {key}" + (f": {hint}" if hint else "") for key, hint in hints.items()]


def check_names(wire: BrokerConnection, resource: ConfigTarget, keys: Collection[str]) -> None:
    """Raise RafkaError if a key names no setting."""
    if unknown := unknown_names(wire, resource, keys):
        raise RafkaError(unknown[0])


def alter(wire: BrokerConnection, resource: ConfigTarget, changes: ConfigChanges) -> None:
    """Apply all changes or none. Raises RafkaError."""
    code, message = apply_steps(wire, resource, steps_of(changes))
    check_topic_result(wire, code, str(resource), message)


def steps_of(changes: ConfigChanges) -> list[SettingStep]:
    """Return the operations that make the changes."""
    return [
        SettingStep(name=key, config_operation=DELETE if text is None else SET, value=text)
        for key, text in changes.items()
    ]


def apply_steps(
    wire: BrokerConnection, resource: ConfigTarget, steps: list[SettingStep]
) -> tuple[int, str | None]:
    """Apply all operations or none, and return the error code and its message. Raises RafkaError."""
    request = incremental_alter_configs_request({(resource.kind, resource.name): steps})
    answer = wire.call(request, IncrementalAlterConfigsResponse)
    return answer.responses[0].error_code, answer.responses[0].error_message


def as_data(entry: DescribedConfig) -> dict[str, object]:
    """Return a setting as JSON shows it."""
    return {"name": entry.name, "value": entry.value, "source": SOURCES.get(entry.config_source, "unknown")}


def show_settings(entries: Sequence[DescribedConfig]) -> None:
    """Print settings as a table."""
    show_table(["setting", "value", "from"], [list(as_data(entry).values()) for entry in entries])


def show_or_change(
    bootstrap: str, resource: ConfigTarget, pairs: Sequence[str], keys: Sequence[str], *, as_json: bool
) -> None:
    """Run the `config` command of a topic or a group. Raises RafkaError."""
    changes = read_changes(pairs, keys)
    name = resource.name
    with BrokerConnection(bootstrap) as connection:
        if changes:
            check_names(connection, resource, keys)
            alter(connection, resource, changes)
            if not as_json:
                click.echo(f"changed {', '.join(changes)} of {name}")
                return
        entries = describe(connection, resource)
    overrides = sources.DYNAMIC_TOPIC, sources.DYNAMIC_GROUP
    entries.sort(key=lambda entry: (entry.config_source not in overrides, entry.name))
    if as_json:
        show_json({"name": name, "settings": [as_data(entry) for entry in entries]})
    else:
        show_settings(entries)
