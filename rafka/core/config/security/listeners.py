"""The security protocols of listeners, and the names of settings that apply to one listener.

    listener.name.internal.ssl.client.auth             overrides ssl.client.auth for the listener INTERNAL
    listener.name.internal.plain.sasl.jaas.config      the same, for one SASL mechanism of that listener

Sources: Kafka's `SecurityProtocol` and `ListenerName`; KIP-103.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from rafka.core.config.setting import Setting

PLAINTEXT: Final = "PLAINTEXT"
PROTOCOLS: Final = (PLAINTEXT, "SSL", "SASL_PLAINTEXT", "SASL_SSL")
"""In the order of their numbers in registrations."""
TLS_PROTOCOLS: Final = ("SSL", "SASL_SSL")
TLS_PROTOCOL_IDS: Final = tuple(map(PROTOCOLS.index, TLS_PROTOCOLS))
METRICS_LISTENER: Final = "metrics"
"""The name of the listener at metrics.listen. The names of all others are upper case."""
CONTROLLER_PEER: Final = "controller"
BROKER_PEER: Final = "inter-broker"
"""The two kinds of listener that a node dials; `Settings.peer_listener` gives their names."""
LISTENER_PREFIX: Final = "listener.name."


class ListenerOverride(NamedTuple):
    """A setting that is overridden for one listener, or for one of its SASL mechanisms."""

    setting: Setting
    listener: str
    """The listener's name, in lower case."""
    mechanism: str
    """The mechanism, in lower case; "" if the override is for the whole listener."""


def override_name(name: str, listener: str, mechanism: str = "") -> str:
    """Return the canonical name of a setting for one listener, or for one of its mechanisms."""
    scope = f"{listener}.{mechanism}" if mechanism else listener
    return f"{LISTENER_PREFIX}{scope.lower()}.{name}"


def override_of(key: str, settings: Mapping[str, Setting]) -> ListenerOverride | None:
    """Split a prefixed name; None if it has no prefix, or its setting takes none."""
    if not key.startswith(LISTENER_PREFIX):
        return None
    listener, _, name = key.removeprefix(LISTENER_PREFIX).partition(".")
    if name in settings and settings[name].per_listener:
        return ListenerOverride(settings[name], listener.lower(), "")
    mechanism, _, name = name.partition(".")
    if mechanism and name in settings and settings[name].per_mechanism:
        return ListenerOverride(settings[name], listener.lower(), mechanism.lower())
    return None
