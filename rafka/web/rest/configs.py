"""The settings of a topic, of a broker, or of all brokers: the path says which."""

from typing import NamedTuple

from rafka.client import configs
from rafka.client.admin_requests import SettingStep
from rafka.client.configs import DELETE, SET, check_as, describe_configs
from rafka.client.reports.coverage import copies_left_plain
from rafka.common.formats.http_error import HttpError
from rafka.common.formats.json_fields import JsonObject, json_object, optional, required
from rafka.common.formats.strict_json import dump_json
from rafka.core.config import sources
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.web.json_api import json_body, short
from rafka.web.rest.call import RestCall
from rafka.web.rest.shapes import fields_of

_SOURCES = {
    sources.DYNAMIC_TOPIC: "DYNAMIC_TOPIC_CONFIG",
    sources.DYNAMIC_BROKER: "DYNAMIC_BROKER_CONFIG",
    sources.DYNAMIC_ALL_BROKERS: "DYNAMIC_DEFAULT_BROKER_CONFIG",
    sources.STATIC: "STATIC_BROKER_CONFIG",
    sources.DEFAULT: "DEFAULT_CONFIG",
}
_OPERATIONS = {"SET": SET, "DELETE": DELETE}


class _Owner(NamedTuple):
    """The topic, broker or cluster whose settings a request is about."""

    resource_type: int
    name: str
    kind: str
    """The kind of REST resource that each of its settings is."""
    path: tuple[object, ...]
    """The path of the collection of its settings."""
    fields: JsonObject
    """The fields that identify the owner in each resource."""
    node: int | None = None
    """The broker to ask, or None for any."""

    @classmethod
    def of(cls, call: RestCall) -> "_Owner":
        if topic := call.request.path_params.get("topic_name"):
            return cls(TOPIC, topic, "TopicConfig", ("topics", topic, "configs"), {"topic_name": topic})
        if "broker_id" in call.request.path_params:
            node = call.broker.node_id
            return cls(
                BROKER, str(node), "BrokerConfig", ("brokers", node, "configs"), {"broker_id": node}, node
            )
        return cls(BROKER, "", "ClusterConfig", ("broker-configs",), {"config_type": "BROKER"})


async def list_configs(call: RestCall) -> JsonObject:
    """List the settings."""
    return call.collection(_Owner.of(call).kind, await _configs(call, None))


async def get_config(call: RestCall) -> JsonObject:
    """Describe a setting."""
    for config in await _configs(call, [call.name("name")]):
        return config
    raise HttpError(404, f"There is no setting {call.name('name')} here.")


async def set_config(call: RestCall) -> None:
    """Change a setting."""
    await _alter(
        call, [await json_body(call.request, fields_of("SettingValue")) | {"name": call.name("name")}]
    )


async def reset_config(call: RestCall) -> None:
    """Reset a setting to its default."""
    await _alter(call, [{"name": call.name("name"), "operation": "DELETE"}])


async def alter_configs(call: RestCall) -> None:
    """Change several settings atomically."""
    body = await json_body(call.request, fields_of("SettingChanges"))
    changes = [
        json_object(change, "A change", fields_of("SettingChange")) for change in required(body, "data", list)
    ]
    await _alter(call, changes, is_trial=bool(optional(body, "validate_only", bool)))


async def _alter(call: RestCall, changes: list[JsonObject], *, is_trial: bool = False) -> None:
    owner, steps = _Owner.of(call), []
    for change in changes:
        if (operation := _OPERATIONS.get(optional(change, "operation", str) or "SET")) is None:
            raise HttpError(422, "The operation must be SET or DELETE.")
        steps.append(SettingStep(short(required(change, "name", str)), operation, setting_text(change)))
    admin = call.caller.admin
    key = next((step.value for step in steps if step.name == ENCRYPTION_KEY), None)
    if key and owner.resource_type == TOPIC:
        check_copies = copies_left_plain(admin.topology, {owner.name: key})
        if copies := await admin.run(check_copies, "checking the topic's copies"):
            raise HttpError(403, f"{'; '.join(copies)}.")
    script = configs.alter_configs(
        {(owner.resource_type, owner.name): steps},
        on_refusal=check_as(owner.name or "all brokers"),
        node=owner.node,
        validate_only=is_trial,
    )
    await admin.run(script, "altering the settings")


async def _configs(call: RestCall, names: list[str] | None) -> list[JsonObject]:
    owner = _Owner.of(call)
    script = describe_configs(
        [(owner.resource_type, owner.name)],
        names,
        on_refusal=check_as(owner.name or "all brokers"),
        node=owner.node,
        include_synonyms=True,
    )
    (result,) = await call.caller.admin.run(script, "describing the settings")
    return [
        call.resource(
            owner.kind,
            (*owner.path, config.name),
            **owner.fields,
            **_setting(config.name, config.value, config.config_source),
            is_default=config.config_source == sources.DEFAULT,
            is_read_only=config.read_only,
            is_sensitive=config.is_sensitive,
            synonyms=[_setting(other.name, other.value, other.source) for other in config.synonyms],
        )
        for config in sorted(result.configs, key=lambda config: config.name)
    ]


def _setting(name: str, value: str | None, source: int) -> JsonObject:
    return {"name": name, "value": value, "source": _SOURCES.get(source, "UNKNOWN")}


def setting_text(setting: JsonObject) -> str | None:
    """Return a setting's value as text. A number or a boolean needs no quotes."""
    value = setting.get("value")
    text = dump_json(value).decode() if isinstance(value, int | float) else optional(setting, "value", str)
    return text and short(text)
