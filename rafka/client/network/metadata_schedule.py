"""Decides when a client fetches metadata, and for which topics."""

from collections.abc import Iterable

from rafka.core.types import MonoNs, Now
from rafka.speedups import hot


@hot
class MetadataSchedule:
    """The topics whose metadata a client keeps up to date, and the time of its next Metadata request.

    One request is in flight at a time. The next is due at once for a newly tracked topic, after a backoff if the
    metadata is stale, and otherwise when the metadata expires.
    """

    def __init__(self) -> None:
        self.tracked: dict[str, None] = {}
        """The names of the topics, as an ordered set."""
        self.is_stale = False
        """Whether something since the last request, such as a lost connection, suggests that the cluster changed."""
        self.failures = 0
        """The number of consecutive requests that have failed, or have left a tracked topic unusable."""
        self._is_in_flight = False
        self._last_requested: set[str] = set()
        self._backoff_until = MonoNs(0)
        self._expires_at = MonoNs(0)

    def track(self, names: Iterable[str]) -> list[str]:
        """Track these topics; return the new ones."""
        new = [name for name in dict.fromkeys(names) if name not in self.tracked]
        for name in new:
            self.tracked[name] = None
            self.is_stale = True
        return new

    def clear(self) -> None:
        """Forget all topics, so that no request is due."""
        self.tracked.clear()
        self.is_stale = False

    @hot
    def is_due(self, now: Now) -> bool:
        """Return whether a request must be sent now."""
        if self._is_in_flight:
            return False
        if self.tracked and self._expires_at <= now.mono:
            return True
        if not self.is_stale:
            return False
        has_new_topic = not self._last_requested.issuperset(self.tracked)
        return has_new_topic or self._backoff_until <= now.mono

    @hot
    def deadline(self) -> MonoNs | None:
        """Return the time of the next request, if one is planned."""
        if self._is_in_flight:
            return None
        if self.is_stale:
            return self._backoff_until
        return self._expires_at if self.tracked else None

    def on_request(self) -> None:
        """Note a request for all tracked topics."""
        self._is_in_flight = True
        self.is_stale = False
        self._last_requested = set(self.tracked)

    def on_failure(self, now: Now, backoff_ns: int) -> None:
        """Plan the retry of a request that has brought no metadata."""
        self._is_in_flight = False
        self.is_stale = True
        self._backoff_until = MonoNs(now.mono + backoff_ns)

    def on_metadata(self, now: Now, lifetime_ns: int, backoff_ns: int) -> None:
        """Note that metadata has arrived, which expires after `lifetime_ns`."""
        self._is_in_flight = False
        self._expires_at = MonoNs(now.mono + lifetime_ns)
        self._backoff_until = MonoNs(now.mono + backoff_ns)
