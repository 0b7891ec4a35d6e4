"""Adds listeners for Rafka's native protocol to a node's settings, for `rafka run` and test brokers.

The native protocol is a text protocol in the style of IMAP, which is served over TCP or WebSockets.
"""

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
"""By the name of the new listener: the setting that lists the listeners of that kind."""
_PROTOCOL_MAP: Final = "listener.security.protocol.map"


def with_native(base: Settings, addresses: Mapping[str, tuple[str | None, int]]) -> dict[str, str]:
    """Return all settings, plus native listeners with the same security as the first client listener.

    `addresses` has a host and port for NATIVE, WEBSOCKET or both. A host of None means the host of that first
    listener. Raises ConfigError.
    """
    settings, controllers = base.revealed(), base.membership.controller_names
    template = next((listener for listener in base.listeners if listener.name not in controllers), None)
    if template is None:
        raise ConfigError("process.roles", "controller", "only a broker speaks the native protocol")
    for key in ("listeners", _PROTOCOL_MAP):
        settings.setdefault(key, base.of_listener("", key) or "")
    if _PROTOCOL_MAP not in base.given:
        settings[_PROTOCOL_MAP] += "".join(f",{name}:{base.security_protocol(name)}" for name in controllers)
    prefix, tenant = override_name("", template.name), tenant_listeners(settings).get(template.name)
    advertised = next(
        (listener for listener in base.advertised_listeners if listener.name == template.name), None
    )
    for name, (host, port) in addresses.items():
        if name in native_listeners(settings) or name in (listener.name for listener in base.listeners):
            raise ConfigError(
                "listeners", settings["listeners"], f"has {name} already", "leave the option out"
            )
        # The entries to append to comma-separated settings. An empty one is skipped.
        added = {
            "listeners": _listener(name, template.host if host is None else host, port),
            "advertised.listeners": advertised and _listener(name, advertised.host, port),
            _PROTOCOL_MAP: f"{name}:{template.protocol}",
            _KINDS[name]: name,
            TENANT_LISTENERS: tenant and f"{name}:{tenant}",
        }
        settings |= {
            key: f"{settings.get(key, '')},{text}".lstrip(",") for key, text in added.items() if text
        }
        # Copy the template's per-listener settings, such as its key store, unless the new listener has its own.
        overrides = {
            key.removeprefix(prefix): text for key, text in settings.items() if key.startswith(prefix)
        }
        settings = {override_name(key, name): text for key, text in overrides.items()} | settings
    return settings


def _listener(name: str, host: str, port: int) -> str:
    return f"{name}://[{host}]:{port}" if ":" in host else f"{name}://{host}:{port}"
