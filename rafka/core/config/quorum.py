"""A node's cluster settings: its roles, the addresses of the controllers, and the purpose of each listener.

Without process.roles a node is broker and controller; without controller.quorum.bootstrap.servers it is the
only voter. Either setting makes it a cluster node, whose data directory and initial voters come from `rafka
format`. Kafka's older controller.quorum.voters supplies only addresses: it lacks the directory ids that
distinguish a voter with a new, empty disk from its predecessor.

Source: `KRaftConfigs`, `QuorumConfig` and `KafkaConfig.validateValues` of Kafka 4.4; KIP-631, KIP-853.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, Protocol

from rafka.core.config.security.audit import is_audited
from rafka.core.config.security.listeners import PROTOCOLS
from rafka.core.config.setting import ConfigType, Setting, entries
from rafka.core.errors import ConfigError

BROKER: Final = "broker"
CONTROLLER: Final = "controller"
ROLES: Final = "process.roles"
BOOTSTRAP: Final = "controller.quorum.bootstrap.servers"
VOTERS: Final = "controller.quorum.voters"
CLUSTER_ID: Final = "cluster.id"
CONTROLLER_NAMES: Final = "controller.listener.names"
INTER_BROKER_PROTOCOL = "security.inter.broker.protocol"
INTER_BROKER: Final = "inter.broker.listener.name"
TRANSPORT: Final = "inter.node.transport"
TCP, UCX = "tcp", "ucx"
UCX_POLL: Final = "inter.node.ucx.poll.us"
DEFAULT_REPLICAS: Final = "default.replication.factor"
OFFSETS_REPLICAS: Final = "offsets.topic.replication.factor"
STATIC_QUORUM_REMEDY = (
    f"on Kafka 4.1 or later, upgrade to kraft.version=1 with kafka-features.sh, then set {BOOTSTRAP} "
    f"instead of {VOTERS}"
)
"""Kafka 4.0 reports that upgrade as done, but keeps its static quorum."""
EVERYWHERE: Final = ("", "0.0.0.0", "::")  # noqa: S104 – compared, not bound to
"""Hosts that stand for all addresses of a machine."""
REPLICAS_IN_A_CLUSTER: Final = "3"
"""Kafka's default for the offsets topic; a lone broker, or a combined node that is the only static voter, has 1."""


def address_of(text: str) -> tuple[str, int] | None:
    """Parse host:port, with an IPv6 host in brackets; None if malformed."""
    host, colon, port = text.rpartition(":")
    is_port = port.isascii() and port.isdecimal() and int(port) < 1 << 16
    is_bracketed = host.startswith("[") and host.endswith("]")
    if not (is_port and colon and host) or (":" in host and not is_bracketed):
        return None
    return (host[1:-1] if is_bracketed else host), int(port)


def _addresses(text: str) -> str | None:
    for address in entries(text):
        if address_of(address) is None or address.endswith(":0"):
            return f"{address} is not host:port"
    return None


def static_voters(given: Mapping[str, str]) -> dict[int, str]:
    """Return host:port by node id for the well-formed entries of controller.quorum.voters."""
    parts = (entry.partition("@") for entry in entries(given.get(VOTERS, "")))
    return {
        int(node_id): address
        for node_id, _, address in parts
        if node_id.isdecimal() and len(node_id) <= 10 and address and not _addresses(address)
    }


def _voters(text: str) -> str | None:
    is_sound = len(static_voters({VOTERS: text})) == len(entries(text))
    return None if is_sound else "is not a list of id@host:port with different ids"


def wrong_with_cluster_id(text: str) -> str | None:
    """Return the error in a cluster id, or None."""
    return (
        None if text.isprintable() and text.split() == [text] else "is no id: `rafka random-uuid` prints one"
    )


ROWS: Final = (
    Setting(
        CLUSTER_ID,
        ConfigType.STRING,
        None,
        "The cluster id. A new data directory is formatted with it, and an existing one must already "
        "have it. Rafka only.",
        check=wrong_with_cluster_id,
    ),
    Setting(
        VOTERS,
        ConfigType.LIST,
        "",
        "The controllers that a node contacts first, as id@host:port. Changing this list does not change "
        "the quorum's voters: `rafka format` sets them, and `rafka quorum` changes them.",
        check=_voters,
    ),
    Setting(
        ROLES,
        ConfigType.LIST,
        f"{BROKER},{CONTROLLER}",
        "The roles of this node: broker, controller, or both.",
        choices=(BROKER, CONTROLLER),
    ),
    Setting(
        BOOTSTRAP,
        ConfigType.LIST,
        "",
        "The addresses of controllers, used to find the quorum's leader. If empty, this node is the only "
        "voter.",
        check=_addresses,
    ),
    Setting(
        CONTROLLER_NAMES,
        ConfigType.LIST,
        "",
        "The names of the controller listeners.",
    ),
    Setting(
        TRANSPORT,
        ConfigType.STRING,
        TCP,
        "The transport for replication between nodes: TCP, or the communication library UCX. UCX is used "
        "only if both nodes choose it. Rafka only.",
        choices=(TCP, UCX),
    ),
    Setting(
        UCX_POLL,
        ConfigType.INT,
        "0",
        "How long a node keeps polling UCX after its last UCX traffic, before it sleeps. Rafka only.",
        low=0,
        high=10_000,
    ),
    Setting(
        INTER_BROKER_PROTOCOL,
        ConfigType.STRING,
        None,
        "The security protocol for replication, which then uses the listener that is named after the "
        f"protocol. An alternative to {INTER_BROKER}.",
        choices=PROTOCOLS,
    ),
    Setting(
        INTER_BROKER,
        ConfigType.STRING,
        None,
        "The listener for replication. If unset, it is the first one that is not a controller listener. A "
        "controller-only node sends its audit entries to the brokers' listener of this name.",
    ),
    Setting(
        "controller.quorum.election.timeout.ms",
        ConfigType.INT,
        "1000",
        "How long a voter waits without a leader before it starts an election.",
        low=1,
    ),
    Setting(
        "controller.quorum.fetch.timeout.ms",
        ConfigType.INT,
        "2000",
        "How long a voter waits for a response from the leader before it starts an election.",
        low=1,
    ),
    Setting(
        "controller.quorum.election.backoff.max.ms",
        ConfigType.INT,
        "1000",
        "The maximum time that a voter waits after losing an election before it starts another.",
        low=1,
    ),
    Setting(
        "controller.quorum.request.timeout.ms",
        ConfigType.INT,
        "2000",
        "How long a voter waits for another voter's response.",
        low=1,
    ),
    Setting(
        "controller.quorum.retry.backoff.ms",
        ConfigType.INT,
        "20",
        "How long a voter waits before it retries a failed request.",
        low=0,
    ),
    Setting(
        "metadata.log.max.record.bytes.between.snapshots",
        ConfigType.LONG,
        "20971520",
        "The most bytes of metadata records between two snapshots. A cluster with little metadata writes them sooner.",
        low=1,
    ),
    Setting(
        "broker.heartbeat.interval.ms",
        ConfigType.INT,
        "2000",
        "The interval between a broker's heartbeats to the controller.",
        low=1,
    ),
    Setting(
        "initial.broker.registration.timeout.ms",
        ConfigType.INT,
        "60000",
        "How long a starting broker waits while another process is registered with its node.id.",
        low=1,
    ),
    Setting(
        "controlled.shutdown.enable",
        ConfigType.BOOLEAN,
        "true",
        "Whether a broker hands over its partition leaderships before it stops.",
    ),
)


class ListenerAddress(Protocol):
    """The fields of a listener that these checks read."""

    @property
    def name(self) -> str:
        """The listener name, in upper case."""

    @property
    def host(self) -> str:
        """The host."""

    @property
    def port(self) -> int:
        """The port; 0: any free port."""


class Membership(NamedTuple):
    """A node's validated place in its cluster: its roles, and how it reaches the other nodes."""

    is_clustered: bool
    roles: tuple[str, ...]
    controller_names: tuple[str, ...]
    """The names of the controller listeners, in upper case."""
    bootstrap: tuple[tuple[str, int], ...]
    """The host and port of each controller that the node contacts first."""
    inter_broker: str
    """The name of the listener for replication; "" if there is none."""


def is_clustered(given: Mapping[str, str]) -> bool:
    """Whether the settings describe a node that has, or may get, peers."""
    return bool(given.get(ROLES) or given.get(BOOTSTRAP) or given.get(VOTERS))


def controller_names(given: Mapping[str, str]) -> tuple[str, ...]:
    """Return the names of the controllers' listeners, in upper case."""
    return tuple(name.upper() for name in entries(given.get(CONTROLLER_NAMES, "")))


def check_names(given: Mapping[str, str]) -> None:
    """Require controller.listener.names on a cluster node. Raises: ConfigError.

    This check precedes the parsing of listeners, which would misleadingly report a missing security protocol.
    """
    if not controller_names(given):
        why = "a node of a cluster must name the controller listeners"
        raise ConfigError(CONTROLLER_NAMES, "", why, "set it to CONTROLLER")


def membership(
    given: Mapping[str, str], listeners: Sequence[ListenerAddress], advertised: Sequence[ListenerAddress]
) -> Membership:
    """Validate and return the cluster part of canonical settings. Raises: ConfigError."""
    roles = entries(given.get(ROLES, f"{BROKER},{CONTROLLER}"))
    if not roles:
        raise ConfigError(ROLES, "", "a node has at least one", "set broker, controller or broker,controller")
    names = controller_names(given)
    clustered = is_clustered(given)
    addresses = entries(given.get(BOOTSTRAP, "")) or static_voters(given).values()
    servers = tuple(host_and_port for address in addresses if (host_and_port := address_of(address)))
    if clustered:
        _check_cluster(given, roles, names, listeners)
    _check_roles(given, roles, names, listeners, advertised)
    if clustered:
        _check_dialled(names, listeners, advertised)
    inter_broker = _inter_broker(given, roles, names, listeners)
    return Membership(clustered, roles, names, servers, inter_broker)


def check_times(given: Mapping[str, str], number: Mapping[str, object]) -> None:
    """Check timeouts that depend on each other. `number` has the typed value of every setting. Raises ConfigError."""
    pairs = (
        ("broker.heartbeat.interval.ms", "broker.session.timeout.ms", "must be less than", 1),
        ("replica.fetch.wait.max.ms", "replica.socket.timeout.ms", "must not be more than", 0),
        ("replica.fetch.wait.max.ms", "replica.lag.time.max.ms", "must not be more than", 0),
    )
    for name, other, relation, gap in pairs:
        low, high = number[name], number[other]
        assert isinstance(low, int)
        assert isinstance(high, int)
        if low + gap > high:
            at_fault = name if name in given else other
            raise ConfigError(at_fault, str(number[at_fault]), f"{name} {relation} {other}")


def _check_cluster(
    given: Mapping[str, str], roles: Sequence[str], names: Sequence[str], listeners: Sequence[ListenerAddress]
) -> None:
    if "node.id" not in given:
        raise ConfigError("node.id", "", "each node of a cluster needs its own", "set it, or give --node-id")
    voters = static_voters(given)
    if voters and (int(given["node.id"]) in voters) != (CONTROLLER in roles):
        why = (
            "must name node {}, a controller"
            if CONTROLLER in roles
            else "names node {}, which is no controller"
        )
        raise ConfigError(VOTERS, given[VOTERS], why.format(given["node.id"]), f"check node.id and {ROLES}")
    if CONTROLLER not in roles and not (given.get(BOOTSTRAP) or voters):
        raise ConfigError(BOOTSTRAP, "", "a broker has to know where to find a controller", "set it")
    missing = [name for name in names if name not in [listener.name for listener in listeners]]
    if CONTROLLER in roles and missing:
        why = f"a controller needs each of these listeners, and listeners has no {missing[0]}"
        raise ConfigError(
            CONTROLLER_NAMES, ",".join(names), why, f"add {missing[0]}://host:port to listeners"
        )


def _check_dialled(
    names: Sequence[str], listeners: Sequence[ListenerAddress], advertised: Sequence[ListenerAddress]
) -> None:
    """Refuse a listener that is advertised with a wildcard host, which other nodes cannot connect to.

    `names` are the controller listeners, whose port must also be known before the first contact.
    """
    for listener in listeners:
        advertised_as = next((other for other in advertised if other.name == listener.name), listener)
        if advertised_as.host in EVERYWHERE or (
            listener.name in names and not (advertised_as.port or listener.port)
        ):
            why = "is no address that other nodes can dial"
            hint = f"give one for {listener.name} in advertised.listeners"
            raise ConfigError("listeners", f"{listener.name}://{listener.host}:{listener.port}", why, hint)


def _check_roles(
    given: Mapping[str, str],
    roles: Sequence[str],
    names: Sequence[str],
    listeners: Sequence[ListenerAddress],
    advertised: Sequence[ListenerAddress],
) -> None:
    """Refuse listeners that do not fit the node's roles. `names` are the controller listeners."""
    text = given.get("listeners", "")
    client_listeners = [listener.name for listener in listeners if listener.name not in names]
    if BROKER not in roles:
        if client_listeners:
            why = f"{client_listeners[0]} is not a controller listener, and this node is no broker"
            raise ConfigError("listeners", text, why, f"remove it, or add broker to {ROLES}")
        misplaced = [listener.name for listener in advertised if listener.name not in names]
        if misplaced:
            why = f"{misplaced[0]} is not a controller listener, and this node is no broker"
            raise ConfigError("advertised.listeners", given["advertised.listeners"], why, "remove it")
        return
    if CONTROLLER not in roles:
        misplaced = [listener.name for listener in listeners if listener.name in names]
        if misplaced:
            why = f"{misplaced[0]} is a controller listener, and this node is no controller"
            raise ConfigError("listeners", text, why, f"remove it, or add controller to {ROLES}")
    if not client_listeners:
        why = "a broker needs at least one that is not a controller's"
        raise ConfigError("listeners", text, why, "add PLAINTEXT://host:port")


def _inter_broker(
    given: Mapping[str, str], roles: Sequence[str], names: Sequence[str], listeners: Sequence[ListenerAddress]
) -> str:
    """Return the name of the listener for replication. `names` are the controller listeners."""
    if BROKER not in roles:  # it sends brokers nothing but probes and the entries of its audit log
        configured = (given.get(INTER_BROKER) or given.get(INTER_BROKER_PROTOCOL, "")).upper()
        return configured if is_audited(given) and configured not in names else ""
    client_listeners = [listener.name for listener in listeners if listener.name not in names]
    configured = given.get(INTER_BROKER, "").upper()
    if not configured:
        protocol = given.get(INTER_BROKER_PROTOCOL, "")
        return protocol if protocol in client_listeners else client_listeners[0]
    if configured in names:
        raise ConfigError(INTER_BROKER, configured, "is a controller's listener", "name another")
    if configured not in client_listeners:
        raise ConfigError(
            INTER_BROKER,
            configured,
            "no listener has this name",
            f"name one of {', '.join(client_listeners)}",
        )
    return configured
