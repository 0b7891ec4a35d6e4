"""Adds native listeners to a node's settings, for `rafka run` and test brokers."""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.native import NATIVE_LISTENERS, WEBSOCKET_LISTENERS, native_listeners
from rafka.core.config.security.listeners import override_name
from rafka.core.config.security.tenants import TENANT_LISTENERS, tenant_listeners
from rafka.core.config.settings import Settings
from rafka.core.errors import ConfigError

NATIVE: Final = "NATIVE"
WEBSOCKET: Final = "WEBSOCKET"
_KINDS: Final = {NATIVE: NATIVE_LISTENERS, WEBSOCKET: WEBSOCKET_LISTENERS}
_PROTOCOL_MAP: Final = "listener.security.protocol.map"


def with_native(base: Settings, addresses: Mapping[str, tuple[str | None, int]]) -> dict[str, str]:
    """Return all settings, with listeners that are protected like the first one for clients. Raises ConfigError.

    addresses: host and port for NATIVE, WEBSOCKET or both. A host of None is that of the first listener.
    """
    given, controllers = base.revealed(), base.membership.controller_names
    model = next((one for one in base.listeners if one.name not in controllers), None)
    if model is None:
        raise ConfigError("process.roles", "controller", "only a broker speaks the native protocol")
    for key in ("listeners", _PROTOCOL_MAP):
        given.setdefault(key, base.of_listener("", key) or "")
    if _PROTOCOL_MAP not in base.given:
        given[_PROTOCOL_MAP] += "".join(f",{name}:{base.security_protocol(name)}" for name in controllers)
    prefix, tenant = override_name("", model.name), tenant_listeners(given).get(model.name)
    told = next((one for one in base.advertised_listeners if one.name == model.name), None)
    for name, (host, port) in addresses.items():
        if name in native_listeners(given) or name in (one.name for one in base.listeners):
            raise ConfigError("listeners", given["listeners"], f"has {name} already", "leave the option out")
        added = {
            "listeners": _listener(name, model.host if host is None else host, port),
            "advertised.listeners": told and _listener(name, told.host, port),
            _PROTOCOL_MAP: f"{name}:{model.protocol}",
            _KINDS[name]: name,
            TENANT_LISTENERS: tenant and f"{name}:{tenant}",
        }
        given |= {key: f"{given.get(key, '')},{text}".lstrip(",") for key, text in added.items() if text}
        overrides = {key.removeprefix(prefix): text for key, text in given.items() if key.startswith(prefix)}
        given = {override_name(key, name): text for key, text in overrides.items()} | given
    return given


def _listener(name: str, host: str, port: int) -> str:
    return f"{name}://[{host}]:{port}" if ":" in host else f"{name}://{host}:{port}"
