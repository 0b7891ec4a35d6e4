"""The settings of one node, validated as a whole before the node starts.

Text comes in under Kafka's names and leaves as a `Settings` value. A name that Kafka does not have is an
error that suggests the nearest one; a name that this broker does not obey is an error with the reason, or,
when nothing is lost by it, a warning. Nothing is silently ignored.

A listener is `NAME://host:port`; its name stands for a protocol (listener.security.protocol.map), which must
be PLAINTEXT. An empty host, like 0.0.0.0, means every address.
"""

from collections.abc import Mapping
from typing import Any, cast

from rafka.core.config.broker import BROKER_SETTINGS
from rafka.core.config.group_protocols import check_group_protocols
from rafka.core.config.log import LogConfig
from rafka.core.config.quorum import (
    CONTROLLER,
    EVERYWHERE,
    OFFSETS_REPLICAS,
    REPLICAS_IN_A_CLUSTER,
    ROLES,
    Membership,
    check_names,
    check_times,
    controller_names,
    is_clustered,
    membership,
    static_voters,
)
from rafka.core.config.resolve import Layers, log_config
from rafka.core.config.setting import SettingValue, entries, nearest
from rafka.core.config.topic import NEVER
from rafka.core.errors import ConfigError
from rafka.core.shape import value

ERRORS_MAX = 30
SECRETS = ("password", "secret", "jaas", "keystore.key")
"""Parts of the names of settings whose values no error shows."""
ALIASES = {"broker.id": "node.id", "log.dir": "log.dirs"}
"""Other names of settings, as older configurations have them."""


@value
class Listener:
    """A listener. name: upper case; host: without brackets, "" for all addresses; port: 0 to 65535."""

    name: str
    host: str
    port: int


@value
class Settings:
    """A node's configuration. Fields have Kafka's names with underscores, and Kafka's units; None: unset.

    given: every value that was set, canonical, by Kafka's name; warnings: one for each setting without
    effect. Topic defaults are not fields: `log_config()` and `rafka.core.config.resolve` read them from
    `given`.
    """

    given: dict[str, str]
    warnings: tuple[str, ...]
    node_id: int
    broker_rack: str | None
    listeners: tuple[Listener, ...]
    advertised_listeners: tuple[Listener, ...]
    """Empty: clients are told the address that they dialled."""
    log_dirs: str | None
    num_partitions: int
    auto_create_topics_enable: bool
    default_replication_factor: int
    delete_topic_enable: bool
    flush: str
    message_max_bytes: int
    fetch_max_bytes: int
    max_incremental_fetch_session_cache_slots: int
    max_request_partition_size_limit: int
    socket_request_max_bytes: int
    queued_max_request_bytes: int
    max_connections: int
    max_connections_per_ip: int
    connections_max_idle_ms: int
    log_retention_check_interval_ms: int
    log_cleaner_backoff_ms: int
    log_cleaner_dedupe_buffer_size: int
    producer_id_expiration_ms: int
    offset_metadata_max_bytes: int
    offsets_retention_minutes: int
    offsets_retention_check_interval_ms: int
    offsets_commit_timeout_ms: int
    offsets_topic_num_partitions: int
    offsets_topic_replication_factor: int
    offsets_topic_segment_bytes: int
    group_initial_rebalance_delay_ms: int
    group_min_session_timeout_ms: int
    group_max_session_timeout_ms: int
    group_max_size: int
    num_replica_fetchers: int
    replica_lag_time_max_ms: int
    replica_fetch_wait_max_ms: int
    replica_fetch_min_bytes: int
    replica_fetch_max_bytes: int
    replica_fetch_response_max_bytes: int
    replica_fetch_backoff_ms: int
    replica_selector_class: str | None
    replica_socket_timeout_ms: int
    broker_session_timeout_ms: int
    auto_leader_rebalance_enable: bool
    leader_imbalance_check_interval_seconds: int
    unclean_leader_election_interval_ms: int
    broker_replacement_delay_ms: int
    metrics_listen: str | None
    metrics_topics_max: int
    membership: Membership
    """process.roles and related settings."""
    controller_quorum_election_timeout_ms: int
    controller_quorum_fetch_timeout_ms: int
    controller_quorum_election_backoff_max_ms: int
    controller_quorum_request_timeout_ms: int
    controller_quorum_retry_backoff_ms: int
    metadata_log_max_record_bytes_between_snapshots: int
    broker_heartbeat_interval_ms: int
    initial_broker_registration_timeout_ms: int
    controlled_shutdown_enable: bool

    @classmethod
    def from_pairs(cls, pairs: Mapping[str, str]) -> "Settings":
        """Read settings from Kafka's names and their text. Raises: ConfigError naming the setting."""
        given, warnings = _parse(pairs)
        check_flush(given)
        warnings += check_group_protocols(given)
        if is_clustered(given):
            if (
                list(map(str, static_voters(given))) != [given.get("node.id")]
                or given.get(ROLES) == CONTROLLER
            ):
                given.setdefault(OFFSETS_REPLICAS, REPLICAS_IN_A_CLUSTER)
            check_names(given)
        typed = {name: _typed(name, given) for name in BROKER_SETTINGS}
        listeners = _listeners("listeners", given)
        advertised = _listeners("advertised.listeners", given)
        _check_advertised(listeners, advertised)
        check_times(given, typed)
        _check_queued(given, typed)
        # A test checks that the types in the table match the types of the fields.
        fields: dict[str, Any] = {field: typed[name] for field, name in _PLAIN_FIELDS.items()}
        return cls(
            given=given,
            warnings=warnings,
            listeners=listeners,
            advertised_listeners=advertised,
            log_dirs=_one_directory(given),
            membership=membership(given, listeners, advertised),
            **fields,
        )

    def number(self, name: str) -> int:
        """Return a numeric setting that has no field, by Kafka's name; 0 if it is unset."""
        return cast("int", _typed(name, self.given) or 0)

    def layers(self) -> Layers:
        """Return the settings as the static layer, with empty dynamic layers."""
        return Layers({}, {}, self.given)

    def log_config(self) -> LogConfig:
        """Return the log configuration of a topic without overrides."""
        return log_config({}, self.layers())


_SPECIAL = ("given", "warnings", "listeners", "advertised_listeners", "log_dirs", "membership")
_PLAIN_FIELDS = {
    field: name
    for name in BROKER_SETTINGS
    if (field := name.replace(".", "_")) in Settings.__annotations__ and field not in _SPECIAL
}


def _parse(pairs: Mapping[str, str]) -> tuple[dict[str, str], tuple[str, ...]]:
    given: dict[str, str] = {}
    warnings: list[str] = []
    errors: list[ConfigError] = []
    for key, text in pairs.items():
        setting = BROKER_SETTINGS.get(ALIASES.get(key, key))
        try:
            if setting is not None:
                canonical = setting.parse(text)
                if given.setdefault(setting.name, canonical) != canonical:
                    errors.append(ConfigError(key, text, f"contradicts {setting.name}={given[setting.name]}"))
            elif (warning := _judge(key, text)) is not None:
                warnings.append(warning)
        except ConfigError as error:
            errors.append(error)
        if len(errors) == ERRORS_MAX:
            break
    if errors:
        errors[0].args = ("; ".join(map(str, errors)),)  # report all errors of a file at once
        raise errors[0]
    return given, tuple(warnings)


def _judge(key: str, text: str) -> str | None:
    """Return the warning for an unsupported setting, if any. Raises: ConfigError if it is refused."""
    from rafka.core.config.unserved import unserved

    found = unserved(key)
    shown = "[hidden]" if any(part in key.lower() for part in SECRETS) else text
    if found is None:
        raise ConfigError(key, shown, "there is no such setting", _nearest(key))
    if not found.harmless and text.strip() != found.default:
        raise ConfigError(key, shown, found.reason, "remove it")
    return f"{key} does nothing: {found.reason}" if found.harmless else None


def _nearest(key: str) -> str:
    """Return a hint with the nearest name, if one is near."""
    from rafka.core.config.topic import TOPIC_SETTINGS
    from rafka.core.config.unserved import unserved_names

    if key in TOPIC_SETTINGS and TOPIC_SETTINGS[key].synonyms:
        return f"that is a topic's; the broker's is {TOPIC_SETTINGS[key].synonyms[0]}"
    return nearest(key, BROKER_SETTINGS) or nearest(key, unserved_names())


def _typed(name: str, given: Mapping[str, str]) -> SettingValue | None:
    setting = BROKER_SETTINGS[name]
    canonical = given.get(name, setting.default)
    return None if canonical is None else setting.typed(canonical)


def check_flush(given: Mapping[str, str]) -> None:
    """Refuse a flush interval together with flush=os. Raises: ConfigError."""
    for name in ("log.flush.interval.messages", "log.flush.interval.ms"):
        if given.get("flush") == "os" and given.get(name, NEVER) != NEVER:
            why = "flush=os leaves records unsynced without bound"
            raise ConfigError(name, given[name], why, "remove it, or set flush=fsync")


def _check_queued(given: Mapping[str, str], typed: Mapping[str, SettingValue | None]) -> None:
    """Refuse a request memory limit below the size of one request, as Kafka does. Raises: ConfigError."""
    name, other = "queued.max.request.bytes", "socket.request.max.bytes"
    if name in given and 0 < cast("int", typed[name]) < cast("int", typed[other]):
        raise ConfigError(name, given[name], f"must not be less than {other}, which is {typed[other]}")


def _listeners(key: str, given: Mapping[str, str]) -> tuple[Listener, ...]:
    text = given.get(key, BROKER_SETTINGS[key].default) or ""
    protocols = dict(
        entry.upper().split(":", 1)
        for entry in entries(cast("str", _typed("listener.security.protocol.map", given)))
        if ":" in entry
    )
    if "listener.security.protocol.map" not in given:  # as in Kafka, controllers default to PLAINTEXT
        protocols |= dict.fromkeys(controller_names(given), "PLAINTEXT") | protocols
    listeners = tuple(_listener(key, entry, protocols) for entry in entries(text))
    names = [listener.name for listener in listeners]
    if len(dict.fromkeys(names)) != len(names):
        raise ConfigError(key, text, "every listener needs a name of its own")
    ports = [listener.port for listener in listeners if listener.port]
    if key == "listeners" and len(dict.fromkeys(ports)) != len(ports):
        raise ConfigError(
            key, text, "every listener needs a port of its own"
        )  # the port identifies the listener
    return listeners


def _listener(key: str, text: str, protocols: Mapping[str, str]) -> Listener:
    name, slashes, address = text.partition("://")
    host, colon, port = address.rpartition(":")
    bracketed = host.startswith("[") and host.endswith("]")
    well_formed = name and slashes and colon and port.isascii() and port.isdecimal() and len(port) <= 5
    if not well_formed or int(port) > 65535 or (":" in host and not bracketed):
        raise ConfigError(key, text, "is not NAME://host:port")
    protocol = protocols.get(name.upper())
    if protocol is None:
        raise ConfigError(
            key, text, f"{name} is not in listener.security.protocol.map", f"add {name}:PLAINTEXT"
        )
    if protocol != "PLAINTEXT":
        raise ConfigError(key, text, f"this broker does not speak {protocol}", "use PLAINTEXT")
    return Listener(name.upper(), host[1:-1] if bracketed else host, int(port))


def _check_advertised(listeners: tuple[Listener, ...], advertised: tuple[Listener, ...]) -> None:
    if not listeners:
        raise ConfigError("listeners", "", "a broker needs at least one")
    names = [listener.name for listener in listeners]
    for one in advertised:
        text = f"{one.name}://{one.host}:{one.port}"
        if one.name not in names:
            raise ConfigError("advertised.listeners", text, f"no listener is named {one.name}")
        if one.host in EVERYWHERE:
            raise ConfigError("advertised.listeners", text, "is an address that no client can dial")


def _one_directory(given: Mapping[str, str]) -> str | None:
    text = given.get("log.dirs")
    if text is not None and len(entries(text)) != 1:
        raise ConfigError("log.dirs", text, "this broker keeps all data in one directory")
    return text
