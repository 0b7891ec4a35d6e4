"""Effects: the operations that the core requests, as data with imperative names.

The core of the broker does no I/O. It returns effects, the I/O driver (rafka.io) or the simulator (rafka.sim)
performs them, and the answers come back as the events of `events.py`. A *token* is the number that links an effect
to its answer. Both performers obey these laws:

1. A token is answered exactly once, or the process dies. `NO_ANSWER` (0) asks for no answer, but a failure of
   such an operation still comes back as `Failed` with token 0 and the file's name.
2. Operations on one file are performed in the order given. A `Sync` covers every earlier `Write` and
   `Truncate` of its file; syncs of one file complete in order. Different files have no order.
3. A `Sync` makes a file's bytes and length durable, not its name: a new, renamed or unlinked name is durable
   only after `SyncDir` of its directory. A crash before that leaves a renamed file the old name, the new, or both.
4. `Send`s on one connection keep their order. Nothing else does.
5. No effect waits silently for another. If B may happen only once A is durable, the core keeps B until
   the answer to A.
6. A buffer belongs to its last receiver; the sender does not write to it after handing it over.
   A view of received bytes keeps a much larger buffer alive, so the core copies what it keeps for long.
7. A driver stops reading from a connection while more than its send limit waits unsent, so a slow reader
   costs bounded memory. It reports that memory with `Blocked`, so that the core can bound the sum.
8. Operations on the object store have no order, and always have a token. Each is tried once, and answered within a
   bounded time of its start; the core does the retrying. `store/failures.py` sorts their `Failed`s into kinds.
9. An object appears whole or not at all. Once its put is answered by `Done` it is durable, and all nodes see it.
10. A put or delete that failed as UNAVAILABLE, or whose process died or stopped, may take effect at any later time.
    So may a second attempt at a put of a bundle or a restore point, whatever the answer was. It has the same bytes.
11. The store may damage bytes. Whoever reads an object checks them.

The *journal* is the write-ahead log that a node's partitions share. A *bundle* is an object with batches of many
partitions, and a *restore point* describes one state of a backup. A *piece* is a buffer, or a *slice*: a range of a
file. To *dial* is to open an outgoing connection.

Paths are relative to the data directory, with forward slashes; they never begin with "/" or contain "..". Names of
objects are relative to `remote.storage.url`. Their parts, between slashes, consist of letters, digits and `._-=+`,
and never begin with a dot. No object has the name of another's folder, and no two names differ only in case.
"""

from collections.abc import Sequence

from rafka.core.message import Message
from rafka.core.plain_produce import Acknowledge
from rafka.core.shape import value
from rafka.core.types import NO_ANSWER, Buffer, ConnId, File, Piece, Token
from rafka.speedups import hot

OBJECTS_MAX = 1000
"""The most names in one `DeleteObjects`, or in the answer to one `ListObjects`."""
SECRET_FILE = File("receipts.key")
"""A file whose name begins with this is created so that only its owner can read it."""

# ---- files -------------------------------------------------------------------------------------


@hot
@value
class Write:
    """Write `buffers`, one after the other, at `position`; the file is created if it is not there.

    Answered by Written once the bytes are in the file (not yet durable). Its directory must exist.
    """

    file: File
    position: int
    buffers: Sequence[Buffer]
    token: Token = NO_ANSWER
    precedes_sync: bool = False
    """Whether a Sync of the file follows, and nothing depends on the Written until that has been answered too.

    The driver need not begin a turn for such a Written. In a file of the journal, the driver may also overwrite the
    rest of the write's last block with zeros.
    """


@hot
@value
class Sync:
    """Make every earlier Write and Truncate of `file` durable. Answered by Synced."""

    file: File
    token: Token


@value
class Read:
    """Read `length` bytes at `position`.

    Answered by Loaded: shorter at the end of the file, empty past it.
    """

    file: File
    position: int
    length: int
    token: Token = NO_ANSWER


@value
class ReadDirect:
    """Read like `Read`, but from the device, and leave the page cache as it is. No write to this range may be pending.

    It fails with another error than EIO where that is not supported.
    """

    file: File
    position: int
    length: int
    token: Token = NO_ANSWER


@value
class HashBatches:
    """Read like `Read`, and hash the batches there outside the event loop. No write to this range may be pending.

    Answered by Loaded, with the result of `record.hashing.hash_batches`.
    """

    file: File
    position: int
    length: int
    token: Token = NO_ANSWER


@value
class Truncate:
    """Cut (or zero-extend) `file` to `length` bytes. Answered by Done."""

    file: File
    length: int
    token: Token = NO_ANSWER


@value
class Rename:
    """Give `file` the name `to`, replacing any such file. Works for directories too. Answered by Done.

    A deleted log's directory (`log.directory.is_deletion`) is removed instead, if the disk has no space for the name.
    """

    file: File
    to: File
    token: Token = NO_ANSWER


@value
class Unlink:
    """Remove a file, or an empty directory. A missing file is no error. Answered by Done."""

    file: File
    token: Token = NO_ANSWER


@value
class MakeDir:
    """Make a directory (its parent must exist); an existing one is no error. Answered by Done."""

    file: File
    token: Token = NO_ANSWER


@value
class SyncDir:
    """Make the names in a directory durable; "" is the data directory itself. Answered by Done."""

    file: File
    token: Token = NO_ANSWER


@value
class List:
    """List a directory; "" is the data directory itself. Answered by Listed, sorted by name."""

    file: File
    token: Token = NO_ANSWER


@value
class Measure:
    """Measure the space on the volume of `file`; "" is the data directory itself. Answered by Measured."""

    file: File
    token: Token = NO_ANSWER


# ---- the object store --------------------------------------------------------------------------
# The answers are those of files, with the effect's `name` as their `file` and its `op` in a Failed.


@value
class ObjectSlice:
    """A range of another object. A put fails with SOURCE if the bytes are missing, or do not have this CRC-32C."""

    name: str
    position: int
    length: int
    crc: int


@value
class PutObject:
    """Store the pieces as one object, replacing any of that name. Answered by Done.

    Slices of files must be written already, and are read at any time until the answer.
    """

    name: str
    pieces: Sequence[Piece | ObjectSlice]
    is_exclusive: bool = False
    """Whether to fail with EXISTS instead of replacing. Such an object must be small enough for one request."""
    is_awaited: bool = False
    """Whether clients wait for it, so that it must not queue behind other puts."""
    token: Token = NO_ANSWER

    @property
    def op(self) -> str:
        """The kind of request."""
        return "put"


@value
class GetObject:
    """Read `length` (> 0) bytes at `position`. Answered by Loaded: shorter at the object's end, empty past it."""

    name: str
    position: int
    length: int
    token: Token = NO_ANSWER

    @property
    def op(self) -> str:
        """The kind of request."""
        return "get"


@value
class DeleteObjects:
    """Delete from 1 to OBJECTS_MAX objects. A missing one is no error.

    Answered by Listed with the names that may still be there, or by Failed if any may.
    """

    names: Sequence[str]
    token: Token = NO_ANSWER

    @property
    def name(self) -> str:
        """The first of the names."""
        return self.names[0]

    @property
    def op(self) -> str:
        """The kind of request."""
        return "delete"


@value
class ListObjects:
    """List the objects at any depth of the folder `name` ("" for all) whose full names sort above `after`.

    Answered by Listed, with the first OBJECTS_MAX of them by their full names. Fewer mean that there are no more.
    `after` never names a folder, which some stores would skip.
    """

    name: str
    after: str = ""
    token: Token = NO_ANSWER

    @property
    def op(self) -> str:
        """The kind of request."""
        return "list"


# ---- connections -------------------------------------------------------------------------------


@value
class Listen:
    """Accept connections on host and port (0: any free one). Answered by Listening or Failed."""

    host: str
    port: int
    token: Token
    listener: str = ""
    """The name that every Connected of this socket carries."""
    allows_half_close: bool = False
    """Whether the end of a client's input is an empty Received, after which the machine answers and closes."""


@hot
@value
class Send:
    """Send the pieces, in order, after all that was sent on `conn` before. A closed conn drops them."""

    conn: ConnId
    pieces: Sequence[Piece]


@value
class Fill:
    """Receive the next bytes of `conn` straight into `buffer` until it is full, then report Filled.

    Until then no Received comes for `conn`. For frames larger than one receive: they are never copied.
    """

    conn: ConnId
    buffer: memoryview


@value
class Pause:
    """Stop reading from `conn` (at most one Received already on its way may still come)."""

    conn: ConnId


@value
class Unread:
    """Take back the end of the last Received of `conn`: it comes again, before all else, once `conn` is read from."""

    conn: ConnId
    data: memoryview


@value
class Resume:
    """Read from `conn` again."""

    conn: ConnId


@value
class Close:
    """Close `conn` once everything sent before is out. Answered by Disconnected, like every end."""

    conn: ConnId
    reason: str


@value
class ForeignLogin:
    """How to connect and log in to another cluster."""

    tls: tuple[tuple[str, str], ...] | None
    """A client's ssl.* properties; None without TLS."""
    mechanism: str
    """The SASL mechanism; "" without SASL."""
    username: str
    password: str

    def __repr__(self) -> str:
        return f"ForeignLogin({self.mechanism!r}, {self.username!r})"


@value
class Dial:
    """Open an outgoing connection. Answered by Dialled, or by Disconnected.

    `conn` must be negative and never used before. Sends before Dialled are queued until the connection is up. A
    Close before Dialled aborts the attempt.
    """

    conn: ConnId
    host: str
    port: int
    listener: str = ""
    """As in `Ask`. The driver adds TLS if that listener has it."""
    login: ForeignLogin | None = None
    """As in `Ask`. The driver adds its TLS."""


@value
class Upgrade:
    """Move `conn` to the UCX transport if both drivers can. The core notices nothing: it is the same stream of
    bytes.

    Both ends issue it: the acceptor with the last bytes that it sends on TCP, and the dialler when it has received
    them.
    """

    conn: ConnId
    poll_us: int
    """How long an idle driver polls after the last bytes before it sleeps."""


# ---- the node, its sessions and its peers --------------------------------------------------------


@hot
@value
class Reply:
    """The answer to a Requested. The session of `conn` encodes it, and sends it in the order of the requests."""

    conn: ConnId
    correlation: int
    body: object
    """The response; None sends no bytes, as for acks=0."""


@hot
@value
class Ask:
    """Send a request to another node: `rafka.net.peers` keeps the connections. Answered by Answered or Unanswered.

    Requests to one address with the same `lane` share a connection, and are sent and answered in order. Lanes do
    not wait for one another, so a long poll (a fetch) and an urgent request (a heartbeat) use different lanes.
    """

    host: str
    port: int
    lane: str
    request: Message
    """A request of rafka.core.api. It is sent in the newest version that both sides support."""
    token: Token
    timeout_ms: int
    """After this time the result is Unanswered, even if the peer has executed the request."""
    listener: str = ""
    """The kind of the receiver's listener; see `Settings.peer_listener`."""
    login: ForeignLogin | None = None
    """In place of `listener`, for a broker of another cluster."""


@value
class Limit:
    """Admit new connections by these limits; open connections stay. `rafka.net.server` takes it, not a driver."""

    connections_max: int
    connections_per_ip_max: int
    protected_ports: tuple[int, ...]
    """The ports of the controller listeners.

    Their limits never fall below the static ones, because undoing a limit that is too low needs the quorum.
    """


@value
class Mute:
    """Stop or resume reading from a client that is over its quota. `rafka.net.server` takes it, not a driver."""

    conn: ConnId
    is_muted: bool


# ---- all else ----------------------------------------------------------------------------------


@value
class Note:
    """Write a line to the broker's log output."""

    level: str
    """"debug", "info", "warning" or "error"."""
    name: str
    """A short, fixed phrase."""
    fields: dict[str, object]


@value
class Stop:
    """Leave the event loop once earlier effects are done, and exit with `code`."""

    code: int


DiskEffect = (
    Write
    | Sync
    | Read
    | ReadDirect
    | HashBatches
    | Truncate
    | Rename
    | Unlink
    | MakeDir
    | SyncDir
    | List
    | Measure
)
StoreEffect = PutObject | GetObject | DeleteObjects | ListObjects
NetEffect = Listen | Dial | Upgrade | Send | Fill | Pause | Unread | Resume | Close
Effect = DiskEffect | StoreEffect | NetEffect | Reply | Acknowledge | Ask | Limit | Mute | Note | Stop
