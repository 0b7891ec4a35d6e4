"""The settings of a stream processor, beside those that every client has."""

from typing import Final

import attrs

from rafka.client.settings import CODECS
from rafka.core.errors import ConfigError

_MAY_BE_ZERO: Final = (
    "replication_factor",
    "idle_ms",
    "quiet_ms",
    "state_commit_delay_ms",
    "fetch_interval_ms",
)


@attrs.frozen
class StreamsSettings:
    """The settings of a stream processor. An invalid value raises ConfigError."""

    commit_interval_ms: int = 100
    """The least time between two transactions, and the resolution of wall-clock punctuations."""
    state_commit_delay_ms: int = 0
    """How much longer a transaction may wait while it has only changes of state, and no output."""
    transaction_timeout_ms: int = 10_000
    """How long the open transaction of a dead instance can block `read_committed` consumers."""
    transaction_bytes: int = 16 << 20
    """The size of output and changed state at which a transaction commits early."""
    buffer_bytes: int = 32 << 20
    """The memory for fetched records that wait to be processed, over all partitions."""
    restore_bytes: int = 64 << 20
    """The memory in which changelog records are gathered and sorted before they are written."""
    batch_bytes: int = 1_000_000
    """The size of a batch before compression. It is halved for a topic that refuses it."""
    compression_type: str = "none"
    """The compression of produced batches."""
    fetch_wait_ms: int = 250
    """How long a fetch waits when there are no new records."""
    fetch_interval_ms: int = 0
    """The least time between two fetches that are not catching up, so that a trickle of records shares them."""
    turn_records: int = 4096
    """The most records to process before the engine attends to the network again."""
    replication_factor: int = 0
    """The replication factor of internal topics; 0 for the broker's default."""
    purge_interval_ms: int = 30_000
    """How often the processed records of repartition topics are deleted."""
    state_cleanup_ms: int = 600_000
    """How long the state of a task that has moved away stays on the disk."""
    transaction_version_max: int = 2
    """The highest version of the transaction protocol to use: 1 or 2."""
    idle_ms: int = 1_000
    """How long a record waits for an empty input that might still deliver an earlier record."""
    quiet_ms: int = 60_000
    """After an operator has had no record for this long, its event time advances with the clock. 0 for never."""
    ahead_records: int = 50_000
    """How many records a task may repartition ahead of the event time of the slowest task in its subtopology."""
    gaps: str = "stop"
    """What happens if input was deleted before it was read: "stop" until the loss is accepted, or "skip"."""

    @property
    def beat_ms(self) -> int:
        """The longest time between two marks (watermark records) of a task."""
        return max(min(self.idle_ms // 2, 1_000), self.commit_interval_ms)

    def __attrs_post_init__(self) -> None:
        for name, value in attrs.asdict(self).items():
            minimum = 0 if name in _MAY_BE_ZERO else 1
            if name not in ("compression_type", "gaps") and (
                type(value) is not int or not minimum <= value < 1 << 31
            ):
                raise ConfigError(name, str(value), "invalid value", f"a whole number, {minimum} or more")
        if self.gaps not in ("stop", "skip"):
            raise ConfigError("gaps", str(self.gaps), "invalid value", "stop or skip")
        if self.compression_type not in CODECS:
            raise ConfigError("compression_type", self.compression_type, "no such codec", ", ".join(CODECS))


STREAMS_OPTIONS: Final = tuple(attrs.fields_dict(StreamsSettings))
