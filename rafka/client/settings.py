"""Client settings. Names are Kafka's with underscores.

The fields' docstrings become docs/reference/client-settings.md, which also names the defaults that differ from Kafka's.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from math import ceil
from operator import index
from typing import TYPE_CHECKING, Any, Final, Protocol, SupportsIndex, TypedDict, TypeVar

from rafka.client import offsets
from rafka.core.config.security.secret import HIDDEN
from rafka.core.config.setting import INT32_MAX, nearest
from rafka.core.errors import ConfigError
from rafka.core.record.compression import CODEC_NAMES
from rafka.core.shape import value

if TYPE_CHECKING:
    from ssl import SSLContext

    from rafka.client.security.settings import ClientSecurity

EARLIEST: Final = offsets.EARLIEST
LATEST: Final = offsets.LATEST
RESETS: Final = {"earliest": EARLIEST, "latest": LATEST, "none": None}
ACKS: Final = {"all": -1, "-1": -1, "0": 0, "1": 1}
CODECS: Final = {"none": 0, **{name: number for number, name in enumerate(CODEC_NAMES) if number}}
ACQUIRE_MODES: Final = ("batch_optimized", "record_limit")
"""The values of `share_acquire_mode`, by number."""
LEVELS: Final = {"gzip": (-1, 9), "lz4": (1, 17), "zstd": (-(1 << 17), 22)}
"""The lowest and highest level of the codecs that have some."""


def _make_exact(settings: object) -> None:
    """Give numbers and flags the types and the range that compiled code requires."""
    for name, annotation in type(settings).__annotations__.items():
        setting = getattr(settings, name)
        if annotation is bool:
            setattr(settings, name, bool(setting))
        elif annotation is int and isinstance(setting, int | float):
            setattr(settings, name, ceil(min(setting, 1 << 62)))


@value
class ClientSettings:
    """Settings of all clients. Times in ms."""

    bootstrap_servers: str | Sequence[str]
    """host:port, several separated by commas or in a list."""
    client_id: str = "rafka"
    """The client's name in the broker's logs, metrics and quotas."""
    request_timeout_ms: int = 30_000
    """How long the client waits for a response before it treats the connection as dead."""
    connect_timeout_ms: int = 10_000
    """Timeout for opening a connection."""
    backoff_ms: int = 50
    """The first delay before a retry or a reconnect. Each further delay is twice as long as the previous one, with 20
    % jitter."""
    backoff_max_ms: int = 1_000
    """The longest delay before a retry or a reconnect."""
    metadata_max_age_ms: int = 300_000
    """How often the client refreshes its metadata to find new partitions and brokers. An error can trigger an earlier
    refresh."""
    operation_timeout_ms: int = 60_000
    """Timeout for commits, offset look-ups and admin operations, including retries."""
    security: "ClientSecurity | None" = None
    """TLS and SASL; None for neither."""

    __attrs_post_init__ = _make_exact


@value
class ProducerSettings:
    """Settings of producers. Times in ms."""

    acks: str | int = "all"
    """`"all"`, `1` or `0`. With `1` or `0`, you must also set `enable_idempotence=False`."""
    enable_idempotence: bool = True
    """Write each record once and in order, despite retries. Needs `acks="all"`."""
    linger_ms: int = 5
    """The longest time that a batch waits for more records."""
    batch_size: int = 64 << 10
    """The uncompressed size in bytes at which a batch is sent without waiting for `linger_ms`."""
    compression_type: str = "none"
    """`"gzip"`, `"snappy"`, `"lz4"` or `"zstd"`."""
    compression_level: int | None = None
    """-1 to 9 for gzip, 1 to 17 for lz4, and up to 22 for zstd. `None` selects the codec's default."""
    max_request_size: int = 1 << 20
    """The maximum size in bytes of a record, and of a request."""
    max_in_flight: int = 5
    """The maximum number of unanswered produce requests per connection, from 1 to 5. A broker remembers only five
    batches of an idempotent producer."""
    delivery_timeout_ms: int = 120_000
    """How long a record is retried before it fails with `TimedOut`."""
    topic_timeout_ms: int = 30_000
    """How long a record waits for its topic to exist."""
    buffer_memory: int = 32 << 20
    """The memory in bytes for unacknowledged records. When this buffer is full, the producer's method `enqueue`
    waits."""
    allow_auto_create_topics: bool = True
    """Let the broker create a missing topic."""
    transactional_id: str | None = None
    """Enables transactions, and fences earlier producers with this id."""
    transaction_timeout_ms: int = 60_000
    """The time after which the broker aborts an open transaction."""
    transaction_version_max: int = 2
    """Set it to 1 to use the transaction protocol from before KIP-890."""
    raise_unread_errors: bool = True
    """Let `flush` and `close` raise the error of a failed record whose delivery you have not checked."""
    allow_loss: bool = False
    """Send a record even if its `timestamp` is so old that the topic's retention will soon delete it. Otherwise it
    fails, provided that the user may read the topic's settings."""

    __attrs_post_init__ = _make_exact


@value
class ConsumerSettings:
    """Settings of consumers. Times in ms."""

    group_id: str | None = None
    """The consumer group, whose members share the partitions and the committed offsets."""
    group_instance_id: str | None = None
    """The id of a static member, which can restart without causing a rebalance."""
    auto_offset_reset: str | None = None
    """Where to start in a partition without an offset: `"earliest"`, `"latest"`, or `"none"` to raise `NoOffset`.
    By default a group starts at the beginning, and a consumer without a group at the end. If unread records were
    deleted, a poll raises `RecordsDeleted`, and the next one goes on at the first stored record."""
    enable_auto_commit: bool = True
    """Commit the offsets of processed records in the background."""
    auto_commit_interval_ms: int = 5_000
    """How often offsets are committed in the background."""
    session_timeout_ms: int = 45_000
    """The time without a heartbeat after which the group drops the member. Classic protocol only."""
    heartbeat_interval_ms: int = 3_000
    """The time between heartbeats. Classic protocol only."""
    max_poll_interval_ms: int = 300_000
    """The time without a poll after which the member leaves its group."""
    max_poll_records: int = 500
    """The maximum number of records that `poll` returns."""
    fetch_min_bytes: int = 1
    """The number of bytes that the broker waits for before it answers a fetch."""
    fetch_max_wait_ms: int = 500
    """How long the broker waits for `fetch_min_bytes`."""
    fetch_max_bytes: int = 50 << 20
    """The maximum size in bytes of a fetch response. A single larger batch is still delivered."""
    max_partition_fetch_bytes: int = 1 << 20
    """The maximum number of bytes from one partition in a fetch response. A single larger batch is still
    delivered."""
    allow_auto_create_topics: bool = False
    """Let the broker create a missing topic. A misspelt name then creates a topic too."""
    isolation_level: str = "read_committed"
    """`"read_committed"` skips aborted transactions, and waits for open ones. `"read_uncommitted"` returns the
    records of both."""
    group_protocol: str = "classic"
    """With `"consumer"` (KIP-848) the broker assigns the partitions, and sets the session timeout and the heartbeat
    interval."""
    group_remote_assignor: str | None = None
    """The broker-side assignor for `group_protocol="consumer"`: `"uniform"` or `"range"`."""
    wait_for_topics: bool = False
    """For a consumer without a group: wait for a missing topic to be created instead of raising `BrokerError`."""

    __attrs_post_init__ = _make_exact

    @property
    def default_start(self) -> int | None:
        """Where a partition without an offset starts: EARLIEST, LATEST, or None if that is an error."""
        if self.auto_offset_reset is None:
            return LATEST if self.group_id is None else EARLIEST
        return RESETS[self.auto_offset_reset]

    @property
    def isolation(self) -> int:
        """The number of `isolation_level`."""
        return offsets.ISOLATION_LEVELS.index(self.isolation_level)


@value
class ShareConsumerSettings:
    """Settings of share consumers. The start offset, isolation level and lock time are settings of the group."""

    group_id: str = ""
    """The share group. This setting is required."""
    share_acknowledgement_mode: str = "implicit"
    """With `"implicit"`, each poll accepts the records of the previous poll. With `"explicit"`, you call `accept`
    yourself."""
    share_acquire_mode: str = "record_limit"
    """`"record_limit"` locks no more records than a poll asks for. `"batch_optimized"` fetches from all brokers at
    once, and each broker locks whole batches, even if the poll asks for fewer records."""
    max_poll_interval_ms: int = 300_000
    """The time without a poll after which the member leaves its group."""
    max_poll_records: int = 500
    """The maximum number of records that `poll` returns."""
    fetch_min_bytes: int = 1
    """The number of bytes that the broker waits for before it answers a fetch."""
    fetch_max_wait_ms: int = 500
    """How long the broker waits for `fetch_min_bytes`."""
    fetch_max_bytes: int = 50 << 20
    """The maximum size in bytes of a fetch response. A single larger batch is still delivered."""


def addresses_of(bootstrap: str | Sequence[str]) -> list[tuple[str, int]]:
    """Read host:port pairs, IPv6 hosts in brackets, and drop a listener's `PLAINTEXT://`. Raises ConfigError."""
    parts = bootstrap.split(",") if isinstance(bootstrap, str) else list(bootstrap)
    addresses: list[tuple[str, int]] = []
    for part in parts:
        host, colon, port = part.strip().rpartition("://")[2].rpartition(":")
        if not colon or not port.isdecimal() or not 0 < int(port) < 1 << 16 or not host.strip("[]"):
            raise ConfigError("bootstrap_servers", part.strip(), "not an address", "host:port")
        addresses.append((host.strip("[]"), int(port)))
    if not addresses:
        raise ConfigError("bootstrap_servers", "", "no address given", "host:port")
    return addresses


def topic_names(arguments: Sequence[str | Collection[str]]) -> tuple[str, ...]:
    """Return the topics in a consumer's arguments. Users of other clients are used to passing them as a list."""
    names: list[str] = []
    for argument in arguments:
        names += [argument] if isinstance(argument, str) else argument
    return tuple(names)


def acks_of(settings: ProducerSettings) -> int:
    """Return the number of `acks`. Raises ConfigError if there is none, or idempotence needs another."""
    acks = ACKS.get(str(settings.acks))
    if acks is None:
        raise ConfigError("acks", str(settings.acks), "not a number of acknowledgements", "0, 1 or all")
    if settings.enable_idempotence and acks != -1:
        raise ConfigError(
            "acks", str(settings.acks), "idempotence needs acks=all", "or set enable_idempotence=False"
        )
    return acks


def codec_of(settings: ProducerSettings) -> int:
    """Return the number of `compression_type`. Raises ConfigError."""
    codec = CODECS.get(settings.compression_type)
    if codec is None:
        raise ConfigError("compression_type", settings.compression_type, "no such codec", ", ".join(CODECS))
    return codec


def check_producer(settings: ProducerSettings) -> None:
    """Raise ConfigError for invalid or conflicting settings."""
    acks_of(settings)
    codec_of(settings)
    level, levels = settings.compression_level, LEVELS.get(settings.compression_type)
    if (
        level is not None
        and levels is not None
        and (type(level) is not int or not levels[0] <= level <= levels[1])
    ):
        wanted = f"{levels[0]} to {levels[1]} for {settings.compression_type}"
        raise ConfigError("compression_level", str(level), "no such level", wanted)
    if not 1 <= settings.max_in_flight <= 5:
        raise ConfigError("max_in_flight", str(settings.max_in_flight), "out of range", "1 to 5")
    _check_choice("transaction_version_max", settings.transaction_version_max, (1, 2))
    if not 0 < settings.transaction_timeout_ms < 1 << 31:
        raise ConfigError("transaction_timeout_ms", str(settings.transaction_timeout_ms), "out of range")
    if settings.transactional_id is not None:
        _check_name("transactional_id", settings.transactional_id)
        if not settings.enable_idempotence:
            raise ConfigError("enable_idempotence", "False", "transactions need idempotence")


def _check_choice(name: str, setting: object, choices: Sequence[object]) -> None:
    if setting not in choices:
        raise ConfigError(name, str(setting), "invalid value", " or ".join(map(str, choices)))


def _check_name(name: str, setting: object) -> None:
    if not isinstance(setting, str) or not setting:
        raise ConfigError(name, f"{setting!s:.80}", "a name is required", "text of 1 to 32767 bytes")
    if len(setting.encode(errors="replace")) >= 1 << 15:
        raise ConfigError(name, f"{setting:.80}", "the name is too long", "at most 32767 bytes")


def check_share_consumer(settings: ShareConsumerSettings) -> None:
    """Raise ConfigError for invalid settings."""
    _check_name("group_id", settings.group_id)
    _check_choice("share_acknowledgement_mode", settings.share_acknowledgement_mode, ("implicit", "explicit"))
    _check_choice("share_acquire_mode", settings.share_acquire_mode, ACQUIRE_MODES)
    if settings.max_poll_records < 1:
        raise ConfigError("max_poll_records", str(settings.max_poll_records), "out of range", "1 or more")


def check_consumer(settings: ConsumerSettings) -> None:
    """Raise ConfigError for invalid or conflicting settings."""
    _check_choice("isolation_level", settings.isolation_level, offsets.ISOLATION_LEVELS)
    _check_choice("group_protocol", settings.group_protocol, ("classic", "consumer"))
    if settings.group_protocol == "consumer":
        for name in ("session_timeout_ms", "heartbeat_interval_ms"):
            if (setting := getattr(settings, name)) != getattr(ConsumerSettings(), name):
                hint = f"set consumer.{name.replace('_', '.')} with `rafka group config`"
                raise ConfigError(
                    name, str(setting), 'the broker decides this with group_protocol="consumer"', hint
                )
    elif settings.group_remote_assignor is not None:
        raise ConfigError(
            "group_remote_assignor", settings.group_remote_assignor, 'needs group_protocol="consumer"'
        )
    if settings.auto_offset_reset not in (None, *RESETS):
        raise ConfigError(
            "auto_offset_reset", str(settings.auto_offset_reset), "no such reset policy", ", ".join(RESETS)
        )
    if settings.heartbeat_interval_ms >= settings.session_timeout_ms:
        raise ConfigError(
            "heartbeat_interval_ms",
            str(settings.heartbeat_interval_ms),
            "must be less than session_timeout_ms",
        )
    if settings.max_poll_records < 1:
        raise ConfigError("max_poll_records", str(settings.max_poll_records), "out of range", "1 or more")
    if settings.group_instance_id is not None and settings.group_id is None:
        raise ConfigError(
            "group_instance_id", settings.group_instance_id, "a static member needs a group", "set group_id"
        )


class FilePath(Protocol):
    """A path object."""

    def __fspath__(self) -> str: ...


class SecurityOptions(TypedDict, total=False):
    """The usual properties of ClientSecurity, as keywords. They override those in `security`."""

    security: "ClientSecurity | Mapping[str, object] | None"
    security_protocol: str
    sasl_mechanism: str
    sasl_username: str
    sasl_password: str
    sasl_tokenauth: bool
    sasl_oauthbearer_token: str | Callable[[], str]
    sasl_oauthbearer_token_endpoint_url: str
    sasl_oauthbearer_client_id: str
    sasl_oauthbearer_client_secret: str
    sasl_oauthbearer_scope: str
    sasl_oauthbearer_extensions: str
    ssl_ca_location: str | FilePath
    ssl_certificate_location: str | FilePath
    ssl_key_location: str | FilePath
    ssl_key_password: str
    ssl_keystore_location: str | FilePath
    ssl_keystore_password: str
    ssl_context: "SSLContext"


class ClientOptions(SecurityOptions, total=False):
    """The fields of ClientSettings, as keywords."""

    client_id: str
    request_timeout_ms: int
    connect_timeout_ms: int
    backoff_ms: int
    backoff_max_ms: int
    metadata_max_age_ms: int
    operation_timeout_ms: int


class ProducerOptions(ClientOptions, total=False):
    """The fields of ProducerSettings and ClientSettings, as keywords."""

    acks: str | int
    enable_idempotence: bool
    linger_ms: int
    batch_size: int
    compression_type: str
    compression_level: int | None
    max_request_size: int
    max_in_flight: int
    delivery_timeout_ms: int
    topic_timeout_ms: int
    buffer_memory: int
    allow_auto_create_topics: bool
    raise_unread_errors: bool
    allow_loss: bool
    transactional_id: str | None
    transaction_timeout_ms: int
    transaction_version_max: int


class ConsumerOptions(ClientOptions, total=False):
    """The fields of ConsumerSettings and ClientSettings, as keywords."""

    group_id: str | None
    group_instance_id: str | None
    auto_offset_reset: str | None
    enable_auto_commit: bool
    auto_commit_interval_ms: int
    session_timeout_ms: int
    heartbeat_interval_ms: int
    max_poll_interval_ms: int
    max_poll_records: int
    fetch_min_bytes: int
    fetch_max_wait_ms: int
    fetch_max_bytes: int
    max_partition_fetch_bytes: int
    allow_auto_create_topics: bool
    isolation_level: str
    group_protocol: str
    group_remote_assignor: str | None
    wait_for_topics: bool


class ShareConsumerOptions(ClientOptions, total=False):
    """The fields of ShareConsumerSettings and ClientSettings, as keywords."""

    group_id: str
    share_acknowledgement_mode: str
    share_acquire_mode: str
    max_poll_interval_ms: int
    max_poll_records: int
    fetch_min_bytes: int
    fetch_max_wait_ms: int
    fetch_max_bytes: int


NUMBERS: Final = {
    name
    for options in (ProducerOptions, ConsumerOptions)
    for name, annotation in options.__annotations__.items()
    if annotation is int
}
"""Times, sizes and counts."""
INT32_SETTINGS: Final = (
    "request_timeout_ms",
    "session_timeout_ms",
    "max_poll_interval_ms",
    "max_poll_records",
    "fetch_min_bytes",
    "fetch_max_wait_ms",
    "fetch_max_bytes",
    "max_partition_fetch_bytes",
)
"""The settings that requests carry in 32 bits. A larger value, such as `sys.maxsize`, stands for the largest one."""
S = TypeVar("S")


def settings_from(
    kind: Callable[..., S],
    names: Collection[str],
    bootstrap: str | Sequence[str],
    options: Mapping[str, object],
) -> tuple[ClientSettings, S]:
    """Divide keywords into every client's settings and those of this kind, whose names are given.

    Raises ConfigError for a name that is neither's.
    """
    general = ClientOptions.__annotations__
    options = dict(_with_security(options))
    for name, setting in options.items():
        if name not in general and name not in names:
            shown = str(setting) if isinstance(setting, int) else HIDDEN  # a text may be a password
            raise ConfigError(name, shown, "no such setting", _suggestion(name, sorted({*general, *names})))
        if name in NUMBERS:
            if isinstance(setting, bool) or not isinstance(setting, SupportsIndex) or index(setting) < 0:
                raise ConfigError(name, repr(setting), "invalid value", "a whole number, 0 or more")
            options[name] = index(setting)
        if name in INT32_SETTINGS and isinstance(number := options[name], int):
            options[name] = min(number, INT32_MAX)
    common = {name: setting for name, setting in options.items() if name in general}
    specific = {name: setting for name, setting in options.items() if name not in general}
    return ClientSettings(bootstrap, **common), kind(**specific)  # type: ignore[arg-type]  # as the TypedDicts say


def client_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return those of a client's keywords that every kind of client takes."""
    return {name: setting for name, setting in options.items() if name in ClientOptions.__annotations__}


def _with_security(options: Mapping[str, object]) -> Mapping[str, object]:
    """Merge all security keywords into `security`."""
    keywords = {
        name: setting
        for name, setting in options.items()
        if name.startswith(("security_", "sasl", "ssl", "https"))
    }
    base = options.get("security")
    if not keywords and base is None:
        return options
    from rafka.client.security.settings import ClientSecurity

    if base is not None and not isinstance(base, ClientSecurity | Mapping):
        raise ConfigError("security", HIDDEN, "invalid value", "a dict of properties")
    if keywords or not isinstance(base, ClientSecurity):
        base = ClientSecurity(base or {}, keywords)
    return {name: setting for name, setting in options.items() if name not in keywords} | {"security": base}


def _suggestion(name: str, names: list[str]) -> str:
    """Name the setting that was probably meant, or else all of them."""
    if name in ("auto_offset_reset", "share_auto_offset_reset") and "share_acquire_mode" in names:
        return "set the group's share.auto.offset.reset with `rafka group config`"
    dotted = [known.replace("_", ".") for known in names]
    return nearest(name, dotted).replace(".", "_") or "the settings are " + ", ".join(names)
