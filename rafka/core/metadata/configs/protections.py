"""Finds security settings that differ between nodes, although they protect a cluster only if they are equal.

A node registers each such setting that differs from its default as a feature `rafka.setting.NAME=VALUE`, which is
never finalized. None of these settings is a secret. Apache Kafka does not register them, and is left out of the
comparison. But any controller is reported if it ignores a protection that is in use.
"""

from collections.abc import Collection, Iterator, Mapping
from hashlib import sha256
from typing import Final

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.quorum import BROKER, CONTROLLER
from rafka.core.config.security.audit import AUDIT_ENABLE, AUDIT_RETENTION
from rafka.core.config.security.authorization import ALLOW_EVERYONE, AUTHORIZER, SUPER_USERS
from rafka.core.config.security.encryption import DEFAULT_KEY
from rafka.core.config.security.listeners import PLAINTEXT, TLS_PROTOCOLS
from rafka.core.config.security.tenants import TENANT_LISTENERS
from rafka.core.config.security.tls import CRL_LOCATION
from rafka.core.config.security.topic_bounds import BOUND_SETTINGS
from rafka.core.config.setting import entries
from rafka.core.config.settings import Listener, Settings
from rafka.core.grouping import grouped
from rafka.core.metadata.capabilities import CAPABILITIES, TOPIC_BOUNDS
from rafka.core.metadata.features import RELEASE_FEATURE, Range
from rafka.core.metadata.image import BrokerImage, ControllerImage, Image
from rafka.core.shape import value

_FEATURE: Final = "rafka.setting."
_NODE: Final = "node"
"""A role that every node has, besides its process roles."""
_NEEDED_ON: Final = {
    **dict.fromkeys((AUTHORIZER, SUPER_USERS, ALLOW_EVERYONE, AUDIT_ENABLE, *BOUND_SETTINGS), _NODE),
    **dict.fromkeys((DEFAULT_KEY, AUDIT_RETENTION, "delete.topic.enable"), CONTROLLER),
    **dict.fromkeys((TENANT_LISTENERS, "auto.create.topics.enable", "connections.max.reauth.ms"), BROKER),
    "sasl.oauthbearer.groups.claim.name": BROKER,
    "sasl.oauthbearer.groups.claim.delimiter": BROKER,
}
"""The role that obeys each setting. The protocol of a listener is needed on the nodes that have the listener."""
_LISTENER: Final = "listener "
_LENGTH_MAX: Final = 100
"""The longest value that is registered in full. A longer one is cut, and gets a hash."""


@value
class ProtectionGap:
    """A security setting that differs between the nodes that need it."""

    setting: str
    values: str
    """A description of the values on those nodes, and on any other node that sets it."""
    remedy: str


@value
class _NodeProtections:
    """The security settings of one node."""

    roles: Collection[str]
    """The node's process roles, plus `_NODE`, plus `_LISTENER` and the name for each of its listeners."""
    values: Mapping[str, str]
    """The values that differ from their defaults, by setting."""


def protection_features(settings: Settings) -> dict[str, Range]:
    """Return the features that a node in a cluster registers for its settings."""
    return {f"{_FEATURE}{name}={text}": (0, 1) for name, text in _own(settings).values.items()}


def protection_gaps(image: Image, settings: Settings) -> Iterator[ProtectionGap]:
    """Compare the settings of this node and of the other registered ones."""
    nodes = {**dict(_registered(image)), image.node_id: _own(settings)}
    for name in sorted({name for node in nodes.values() for name in node.values}):
        # For a listener's protocol, the role that needs it is to have that listener.
        role = name if name.startswith(_LISTENER) else _NEEDED_ON.get(name)
        values = grouped(
            (node.values.get(name, _default(name)), str(node_id))
            for node_id, node in sorted(nodes.items())
            if role in node.roles or name in node.values
        )
        if role is not None and len(values) > 1:
            listed = "; ".join(f"{text or 'unset'} on node {', '.join(ids)}" for text, ids in values.items())
            whom = "node that has it" if role == name else role
            yield ProtectionGap(name, listed, f"give every {whom} the same value, and restart it")
    has_bounds = any(name in node.values for node in nodes.values() for name in BOUND_SETTINGS)
    yield from _ignored(image, has_bounds=has_bounds)


def _ignored(image: Image, *, has_bounds: bool) -> Iterator[ProtectionGap]:
    """Yield the protections in use that a controller ignores. Nothing keeps such a controller out.

    A capability is a feature of Rafka that only some nodes have. `has_bounds` says whether any node's static
    settings put maximums or minimums on topic settings.
    """
    for capability in CAPABILITIES:
        ignoring = [
            str(node_id)
            for node_id, node in sorted(image.controllers.items())
            if node_id != image.node_id and not capability.is_in(node.features)
        ]
        if ignoring and ((capability is TOPIC_BOUNDS and has_bounds) or capability.is_used(image)):
            yield ProtectionGap(
                capability.subject, f"ignored by node {', '.join(ignoring)}", capability.remedy
            )


def has_unguarded_controller(image: Image) -> bool:
    """Whether a controller is known to run without the authorizer."""
    return any(
        RELEASE_FEATURE in controller.features and AUTHORIZER not in _values_in(controller.features)
        for controller in image.controllers.values()
    )


def default_key(image: Image, settings: Settings) -> str:
    """Return the encryption key of new topics: this node's default, or else that of a running broker."""
    return settings.given.get(DEFAULT_KEY) or image.node_fact(
        "default encryption key", _default_key_of_brokers
    )


def _default_key_of_brokers(image: Image) -> str:
    running = (
        broker
        for _, broker in sorted(image.brokers.items())
        if not broker.fenced and broker.node_id != image.node_id
    )
    names = (_values_in(broker.features).get(DEFAULT_KEY) for broker in running)
    return next(filter(None, names), "")


def _default(name: str) -> str:
    if name.startswith(_LISTENER):
        return PLAINTEXT
    return (BROKER_SETTINGS[name].default or "") if name in BROKER_SETTINGS else ""


def _own(settings: Settings) -> _NodeProtections:
    """Return this node's roles and those of its security settings that differ from their defaults."""
    texts = {name: ",".join(sorted(entries(settings.given.get(name, _default(name))))) for name in _NEEDED_ON}
    texts[SUPER_USERS] = ";".join(sorted(settings.authorization.super_users))
    for listener in settings.listeners:
        texts[_LISTENER + listener.name] = _proof_asked_by(listener, settings)
    roles = (
        _NODE,
        *settings.membership.roles,
        *(_LISTENER + own_listener.name for own_listener in settings.listeners),
    )
    return _NodeProtections(
        roles, {name: _short(text) for name, text in texts.items() if text != _default(name)}
    )


def _proof_asked_by(listener: Listener, settings: Settings) -> str:
    """Describe how a listener authenticates peers: its protocol, and its settings for client certificates."""
    asks = listener.protocol in TLS_PROTOCOLS and settings.of_listener(listener.name, "ssl.client.auth")
    if not asks or asks == "none":
        return listener.protocol
    lists = f" and {CRL_LOCATION}" if settings.of_listener(listener.name, CRL_LOCATION) else ""
    return f"{listener.protocol} with ssl.client.auth={asks}{lists}"


def _short(text: str) -> str:
    if len(text) <= _LENGTH_MAX:
        return text
    return f"{text[: _LENGTH_MAX // 2]}… (hash {sha256(text.encode()).hexdigest()[:16]})"


def _registered(image: Image) -> Iterator[tuple[int, _NodeProtections]]:
    """Yield the roles and security settings of each node that has registered them, together with its release."""
    for node_id in {**image.brokers, **image.controllers}:
        both: dict[str, BrokerImage | ControllerImage | None] = {
            CONTROLLER: image.controllers.get(node_id),
            BROKER: image.brokers.get(node_id),
        }
        registrations = {
            role: node for role, node in both.items() if node and RELEASE_FEATURE in node.features
        }
        if registrations:
            listeners = [_LISTENER + end.name for node in registrations.values() for end in node.endpoints]
            values = _values_in(next(iter(registrations.values())).features)
            yield node_id, _NodeProtections((_NODE, *registrations, *listeners), values)


def _values_in(features: Mapping[str, Range]) -> dict[str, str]:
    """Return the settings that are encoded in the names of a node's features."""
    pairs = (
        feature.removeprefix(_FEATURE).partition("=") for feature in features if feature.startswith(_FEATURE)
    )
    return {name: text for name, _, text in pairs}
