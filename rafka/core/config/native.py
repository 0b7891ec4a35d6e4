"""The settings of the listeners that speak Rafka's native text protocol, over TCP or inside a WebSocket."""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.setting import ConfigType, Setting, entries
from rafka.core.errors import ConfigError

NATIVE_LISTENERS: Final = "native.listeners"
WEBSOCKET_LISTENERS: Final = "native.websocket.listeners"
WEBSOCKET_ORIGINS: Final = "native.websocket.origins"


def native_listeners(given: Mapping[str, str]) -> dict[str, str]:
    """Return the names of both kinds of listener, each with the setting that names it."""
    setting_names = (NATIVE_LISTENERS, WEBSOCKET_LISTENERS)
    return {
        name.upper(): setting_name
        for setting_name in setting_names
        if setting_name in given
        for name in entries(given[setting_name])
    }


def check_native_listeners(given: Mapping[str, str], names: list[str], of_nodes: list[str]) -> None:
    """Raise ConfigError unless the native listeners exist and nothing needs Kafka's protocol on them.

    `names` are all listeners in their order, and `of_nodes` are those that other nodes connect to.
    """
    for name, setting_name in native_listeners(given).items():
        for is_wrong, why in (
            (name not in names, "is not in listeners"),
            (name == names[0], "is the first of listeners, which speaks Kafka's protocol for the tools"),
            (name in of_nodes, "is a listener for other nodes"),
            (
                name in entries(given.get(NATIVE_LISTENERS, "").upper()) and setting_name != NATIVE_LISTENERS,
                "is named twice",
            ),
        ):
            if is_wrong:
                raise ConfigError(setting_name, given[setting_name], f"{name} {why}")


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
