"""The listeners that speak the native protocol, over TCP or inside a WebSocket."""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.setting import ConfigType, Setting, entries
from rafka.core.errors import ConfigError

NATIVE_LISTENERS: Final = "native.listeners"
WEBSOCKET_LISTENERS: Final = "native.websocket.listeners"
WEBSOCKET_ORIGINS: Final = "native.websocket.origins"


def native_listeners(given: Mapping[str, str]) -> dict[str, str]:
    """Return the names of both kinds of listener, each with the setting that names it."""
    kinds = (NATIVE_LISTENERS, WEBSOCKET_LISTENERS)
    return {name.upper(): kind for kind in kinds if kind in given for name in entries(given[kind])}


def check_native_listeners(given: Mapping[str, str], names: list[str], of_nodes: list[str]) -> None:
    """Raise ConfigError unless they are listeners that no node needs. names: of all listeners, in their order."""
    for name, kind in native_listeners(given).items():
        for is_wrong, why in (
            (name not in names, "is not in listeners"),
            (name == names[0], "is the first of listeners, which speaks Kafka's protocol for the tools"),
            (name in of_nodes, "is a listener for other nodes"),
            (
                name in entries(given.get(NATIVE_LISTENERS, "").upper()) and kind != NATIVE_LISTENERS,
                "is named twice",
            ),
        ):
            if is_wrong:
                raise ConfigError(kind, given[kind], f"{name} {why}")


def _check_origins(text: str) -> str | None:
    for origin in entries(text):
        scheme, _, host = origin.partition("://")
        if origin != "*" and not (scheme and host and "/" not in host and "*" not in host):
            return f"{origin} is neither * nor an origin such as https://app.example, without a path"
    return None


NATIVE_ROWS: Final = (
    Setting(
        NATIVE_LISTENERS,
        ConfigType.LIST,
        "",
        "The listeners that speak Rafka's native protocol, instead of Kafka's, over TCP. Rafka only.",
    ),
    Setting(
        WEBSOCKET_LISTENERS,
        ConfigType.LIST,
        "",
        "The listeners that speak Rafka's native protocol, instead of Kafka's, in a WebSocket. Rafka only.",
    ),
    Setting(
        WEBSOCKET_ORIGINS,
        ConfigType.LIST,
        "",
        "The origins of the web pages that may open a WebSocket, besides localhost; * allows all.",
        check=_check_origins,
    ),
)
