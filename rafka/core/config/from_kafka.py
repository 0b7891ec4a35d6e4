"""Finds where Rafka would not behave as Kafka does with the same settings, although it accepts each of them.

Some defaults differ, and Kafka can change more settings at run time than Rafka can. `rafka migrate check` fails for
what these functions find, and a starting node warns of it, or refuses it. `pairs` are the settings of a
node's file, as text.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.inert import STORED_SETTINGS
from rafka.core.config.quorum import BROKER, INTER_BROKER, INTER_BROKER_PROTOCOL, ROLES, controller_names
from rafka.core.config.security.listeners import PLAINTEXT, override_name, override_of
from rafka.core.config.security.sasl import BROKER_MECHANISM, CONTROLLER_MECHANISM, ENABLED_MECHANISMS, GSSAPI
from rafka.core.config.setting import entries
from rafka.core.config.settings import judge_setting, setting_of
from rafka.core.errors import ConfigError

PROVIDERS: Final = "config.providers"
"""The prefix of the settings that declare config providers. They only resolve the values of other settings."""
_DELETE: Final = "delete it with kafka-configs.sh"
_ADMISSION: Final = (
    "listener.security.protocol.map",
    "ssl.client.auth",
    "ssl.truststore.location",
    "ssl.truststore.certificates",
    "ssl.principal.mapping.rules",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
    "sasl.enabled.mechanisms",
    "sasl.jaas.config",
    "sasl.kerberos.principal.to.local.rules",
)
"""The settings that decide who may connect, and as whom. Each may have a listener's prefix."""


def listener_names(listeners: str) -> list[str]:
    """Return the names in a list of listeners, in upper case."""
    return [listener.partition("://")[0].upper() for listener in entries(listeners)]


def listener_protocols(pairs: Mapping[str, str]) -> dict[str, str]:
    """Return the security protocol of each listener on which the node accepts, or which it dials."""
    mappings = entries(pairs.get("listener.security.protocol.map", "").upper())
    mapped = {name: protocol for name, _, protocol in (mapping.partition(":") for mapping in mappings)}
    names = [*listener_names(pairs.get("listeners", "")), *controller_names(pairs)]
    return {name: mapped.get(name, name) for name in names}


def differing_defaults(pairs: Mapping[str, str]) -> Iterator[str]:
    """Yield a sentence with the remedy for each default of Kafka's that decides who can connect, or to which data."""
    if ROLES not in pairs:  # every Kafka node without ZooKeeper has roles
        return
    if "listeners" not in pairs:
        yield "listeners is unset, so Rafka would accept only local clients (set listeners=PLAINTEXT://:9092)"
    if pairs.keys().isdisjoint(("log.dirs", "log.dir", "metadata.log.dir")):
        yield "log.dirs is unset, so Rafka would not find Kafka's data (set log.dirs=/tmp/kafka-logs)"
    with_sasl = [name for name, protocol in listener_protocols(pairs).items() if protocol.startswith("SASL")]
    own_listeners = listener_names(pairs.get("listeners", ""))
    for listener in own_listeners:
        name = override_name(ENABLED_MECHANISMS, listener)
        if listener in with_sasl and name not in pairs and ENABLED_MECHANISMS not in pairs:
            why = f"{ENABLED_MECHANISMS} is unset, so {listener} would offer SCRAM instead of Kerberos"
            yield f"{why} (set {name}={GSSAPI})"
    dialled = {CONTROLLER_MECHANISM: next(iter(controller_names(pairs)), "")}
    if BROKER in entries(pairs[ROLES]):
        configured = (pairs.get(INTER_BROKER) or pairs.get(INTER_BROKER_PROTOCOL, "")).strip().upper()
        dialled[BROKER_MECHANISM] = configured or PLAINTEXT
        first = next((name for name in own_listeners if name not in controller_names(pairs)), PLAINTEXT)
        if not configured and first != PLAINTEXT and PLAINTEXT in own_listeners:
            why = f"{INTER_BROKER} is unset, so Rafka would replicate through {first}"
            yield f"{why} (set {INTER_BROKER}={PLAINTEXT})"
    for name, listener in dialled.items():
        if listener in with_sasl and pairs.get(name, GSSAPI).strip().upper() == GSSAPI:
            why = f"the nodes log in at {listener} with Kerberos, which only clients can do in Rafka"
            yield f"{why} (first give Kafka's nodes another login, and name its mechanism in {name})"


def unapplied_changes(changes: Mapping[str, str | None], pairs: Mapping[str, str]) -> Iterator[str]:
    """Yield a sentence with the remedy for each setting that Kafka has changed at run time, and Rafka does not obey.

    A value of None in `changes` is a secret that Kafka does not show. No sentence has a secret.
    """
    for name, text in sorted(changes.items()):
        if remedy := _remedy_of_change(name, text, pairs):
            yield f"{name} was set at run time, where Rafka does not obey it ({remedy})"


def unapplied_protections(changes: Mapping[str, str], pairs: Mapping[str, str]) -> Iterator[str]:
    """Yield those sentences of `unapplied_changes` without whose remedy a client that Kafka refuses may get in.

    A reference to a config provider is left out, since `pairs` has only resolved values and could never match it.
    """
    protections = {
        name: text
        for name, text in changes.items()
        if name.endswith(_ADMISSION) and text != "none" and "${" not in text and setting_of(name)
    }
    return unapplied_changes(protections, pairs)


def _remedy_of_change(name: str, text: str | None, pairs: Mapping[str, str]) -> str:
    """Return what to do about a change; "" if Rafka obeys it, or loses nothing without it."""
    from rafka.core.config.unserved import unserved

    setting = STORED_SETTINGS.get(name) or setting_of(name)
    # A name that neither broker has is one of Rafka's marks in the metadata, or is meant for a plug-in.
    if name.startswith(PROVIDERS) or (setting is None and unserved(name) is None):
        return ""
    try:
        if setting is None:
            judge_setting(name, {name: text or ""})
            return ""
        canonical = None if text is None else setting.parse(text)
    except ConfigError as error:
        return f"{error.why}: {_DELETE}"
    if setting.dynamic and setting.name == name:
        return ""
    in_file = _value_in_file(name, pairs)
    if canonical is None:
        if name.endswith(".password") and in_file is not None:  # a wrong one does not open its store
            return ""
        return f"copy it into the node's file, restart Kafka, and {_DELETE}"
    with suppress(ConfigError):
        if in_file is not None and setting.parse(in_file) == canonical:
            return ""
    return "copy it into the node's file" if setting.is_secret else f"set {name}={text} in the node's file"


def _value_in_file(name: str, pairs: Mapping[str, str]) -> str | None:
    """Return the value that a setting has without changes at run time: its own, a more general one, or the default."""
    names = [name]
    if override := override_of(name, BROKER_SETTINGS):
        names += [override_name(override.setting.name, override.listener), override.setting.name]
    general = BROKER_SETTINGS.get(names[-1])
    return next((pairs[key] for key in names if key in pairs), general.default if general else None)
