"""The settings that the native client has beside those of every client (`rafka.client.settings`)."""

from collections.abc import Collection
from typing import Final

from rafka.client.settings import ClientOptions
from rafka.core.shape import value

CREDIT: Final = 1_024
"""How far a broker may push ahead of a reader's application: this many records, or this many KiB."""
SHARE_CREDIT: Final = 32
"""The same for a share group. It is lower, because a record's lock starts to run when the record is pushed."""
CREDIT_MAX: Final = 16_384
POLL_RECORDS: Final = 500


@value
class NativeClientSettings:
    """The settings that only the native client has. Times are in milliseconds."""

    compress: bool = False
    """Deflate both directions of each connection."""
    trusted_keys: Collection[str] | None = None
    """The brokers' public keys in hex, or their document, with which proofs must be signed; None to ask the cluster."""
    batch_size: int = 64 << 10
    """The bytes up to which appends that wait for one partition share a command."""
    buffer_memory: int = 32 << 20
    """The bytes of unacknowledged records at which further appends wait."""
    topic_timeout_ms: int = 2_000
    """How long a call waits for a topic that is not there; a broker may learn of a new one a moment late."""


class NativeClientOptions(ClientOptions, total=False):
    """The fields of NativeClientSettings and ClientSettings, as keywords."""

    compress: bool
    trusted_keys: Collection[str] | None
    batch_size: int
    buffer_memory: int
    topic_timeout_ms: int
