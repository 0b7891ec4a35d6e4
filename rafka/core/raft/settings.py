"""Quorum timeouts in nanoseconds, and limits, with Kafka's names and defaults.

Source: Kafka's `QuorumConfig` (controller.quorum.*) and `MetadataLogConfig`.
"""

from rafka.core.shape import value
from rafka.core.time_units import MS


@value
class RaftSettings:
    """The settings of one replica. They may differ between replicas."""

    election_timeout_ns: int = 1000 * MS
    """The time without a leader before a voter starts an election; randomized up to twice this value."""
    fetch_timeout_ns: int = 2000 * MS
    """The time without a response before a follower starts an election. A leader resigns after 1.5 times this
    value without fetches from a majority (KAFKA-15489)."""
    election_backoff_max_ns: int = 1000 * MS
    """The longest backoff after a lost election."""
    request_timeout_ns: int = 2000 * MS
    """The time after which an unanswered request is resent."""
    retry_backoff_ns: int = 20 * MS
    """The delay before a failed request is retried."""
    fetch_wait_ns: int = 500 * MS
    """The longest time that a leader parks a fetch."""
    fetch_batches_max: int = 64
    """The most batches in a fetch response."""
    snapshot_bytes_max: int = 1 << 20
    """The largest snapshot chunk."""
    caught_up_ns: int = 3000 * MS
    """The longest time since a replica that is added as a voter had the whole log."""
    observer_session_ns: int = 300 * 1000 * MS
    """The time without a fetch after which a leader drops an observer."""
    paced_observers_min: int = 16
    """With at least this many observers, a leader answers their fetches in rounds; see `leader.serve_observers`."""
    round_pause_ns: int = 300_000
    """The least time between two such rounds, for each observer. It is about twice the cost of an observer's fetch."""
    waiting_max: int = 10_000
    """The most pending proposals and reads; a leader refuses more."""
