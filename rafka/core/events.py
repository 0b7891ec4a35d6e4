"""Events: the input of the core, as data named by past participles.

Most events answer an *effect*, an operation that the core has requested (`effects.py`), and carry its token.
"""

from rafka.core.message import Message
from rafka.core.plain_produce import PlainProduce
from rafka.core.shape import value
from rafka.core.types import ConnId, File, Token
from rafka.speedups import hot

BLOCKED_BYTES_MIN = 64 << 10


@hot
@value
class Written:
    """A Write is in its file (visible to every later Read and slice), not yet durable."""

    file: File
    token: Token


@hot
@value
class Synced:
    """Every Write and Truncate of `file` issued before that Sync is durable."""

    file: File
    token: Token


@value
class Loaded:
    """The result of a Read. The receiver owns `data`."""

    file: File
    token: Token
    data: bytes


@value
class Done:
    """A Truncate, Rename, Unlink, MakeDir or SyncDir succeeded."""

    file: File
    token: Token


@value
class Entry:
    """One name in a directory."""

    name: str
    size: int
    """In bytes; 0 for a directory."""
    is_dir: bool
    modified_ms: int
    """Wall-clock milliseconds of the last write."""


@value
class Listed:
    """The entries of a directory, sorted by name."""

    file: File
    token: Token
    entries: list[Entry]


@value
class Measured:
    """The size of a volume, and how much of it this process may still use, in bytes."""

    file: File
    token: Token
    total_bytes: int
    usable_bytes: int


@value
class Failed:
    """An operation failed. After a failed write or sync, nothing is known about the bytes since the last Synced."""

    file: File
    token: Token
    op: str
    """The operation: "write", "sync", "read" and so on."""
    errno: int
    """The system's error number, such as ENOSPC or EIO."""
    text: str


@value
class Listening:
    """A Listen succeeded; port is the real one."""

    token: Token
    host: str
    port: int


@value
class Connected:
    """A client's connection was accepted."""

    conn: ConnId
    peer: str
    """The client's address, as "host:port"."""
    local_host: str
    """With `local_port`, the address to which the client connected."""
    local_port: int
    listener: str = "PLAINTEXT"
    """The name given in Listen."""
    principal: str = ""
    """From the client's verified certificate, such as "User:alice". With TLS the event follows the handshake."""
    server_name: str = ""
    """The host that the client named in its TLS handshake (SNI), in lower case. It proves nothing."""


@value
class Dialled:
    """A Dial succeeded."""

    conn: ConnId


@hot
@value
class Received:
    """Bytes arrived. The receiver owns `data`, which is writable where the driver can make it so."""

    conn: ConnId
    data: memoryview


@value
class Filled:
    """The buffer of a Fill is full."""

    conn: ConnId


@value
class Blocked:
    """A client does not read as fast as it is sent to, and `memory_bytes` wait in memory; 0 once that is over.

    Slices of files do not count, and neither does less than BLOCKED_BYTES_MIN. The event is repeated whenever the
    client has read some more.
    """

    conn: ConnId
    memory_bytes: int


@value
class Disconnected:
    """One side has closed a connection. This is its last event, and is always delivered."""

    conn: ConnId
    reason: str


@hot
@value
class Requested:
    """A session has decoded a client's request. The node answers with a `Reply` of the same correlation."""

    conn: ConnId
    correlation: int
    """The session's own sequence number of the request, not the client's correlation id."""
    api_key: int
    api_version: int
    client_id: str | None
    body: object
    """A request of rafka.core.api."""


@hot
@value
class Answered:
    """The response to an Ask, with the version in which it came."""

    token: Token
    api_version: int
    body: Message


@value
class Unanswered:
    """An Ask will get no response; the peer may or may not have executed it. `reason` is text for the log output."""

    token: Token
    reason: str


@value
class Terminated:
    """The operator asked the process to end (SIGTERM, SIGINT, SIGHUP): finish, sync, Stop."""

    signal: str


@value
class LoopSampled:
    """The share of the time in which the event loop works has changed. It is only reported, and decides nothing."""

    busy_percent: int = 0
    """Since the previous sample, which is at least a second ago."""
    sustained_busy_percent: int = 0
    """Over the last ten seconds."""


@value
class KeysFetched:
    """The issuer of a listener's bearer tokens has published these keys, as a JSON Web Key Set."""

    listener: str
    document: str


@value
class TokenFetched:
    """The node has a new bearer token for its logins at a kind of peer."""

    peer: str
    bearer: str

    def __repr__(self) -> str:
        return f"TokenFetched({self.peer!r})"


@value
class KerberosEvaluated:
    """The Kerberos library has evaluated a message of a connection's login."""

    conn: ConnId
    answer: str = ""
    """The message for the client, in hexadecimal."""
    user: str = ""
    """The user's name, once it is proven."""
    failure: str = ""


LoginEvent = KeysFetched | TokenFetched | KerberosEvaluated
DiskEvent = Written | Synced | Loaded | Done | Listed | Measured | Failed
NetEvent = Listening | Connected | Dialled | Received | Filled | Blocked | Disconnected
PeerEvent = Answered | Unanswered
Event = DiskEvent | NetEvent | Requested | PlainProduce | PeerEvent | Terminated | LoopSampled | LoginEvent
