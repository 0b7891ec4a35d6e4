"""What a worker does before it acknowledges a failed job: it stores the exception beside the dead letter."""

from typing import Final

from rafka.client.dead_letters.letters import TRACEBACKS_SUFFIX
from rafka.client.dead_letters.share_groups import setting_of, share_queues
from rafka.client.dead_letters.tracebacks import JobException, write_traceback
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.script import Steps, persist
from rafka.client.share.records import ShareRecord
from rafka.core.config.resource_types import GROUP
from rafka.core.errors import ErrorCode
from rafka.core.time_units import MS
from rafka.core.types import Now

SETTINGS_AGE_MS: Final = 10_000
"""How long the group's settings are used before they are read again."""
DELIVERY_LIMIT: Final = "share.delivery.count.limit"


class JobFailureReporter:
    """Stores the exceptions of the jobs that become dead letters, if somebody has declared the queue."""

    def __init__(self, topology: Topology, group: str) -> None:
        self._topology = topology
        self._group = group
        self._queue = ""
        """The group's dead-letter topic, if it has tracebacks beside it."""
        self._delivery_limit = 0
        self._settings_expire: int | None = 0
        """None if the user may not look, so that a worker with few permissions is refused only once."""

    def report(
        self, job: ShareRecord, exception: JobException, now: Now, *, is_rejected: bool
    ) -> Steps[None]:
        """Deal with one failure. The script retries until its deadline."""
        if self._settings_expire is not None and self._settings_expire <= now.mono:
            is_allowed = yield from persist(self._read_settings)
            self._settings_expire = now.mono + SETTINGS_AGE_MS * MS if is_allowed else None
        if self._queue and (is_rejected or job.delivery_count >= self._delivery_limit):
            yield from persist(lambda: self._write(job, exception, now))

    def _read_settings(self) -> Steps[bool]:
        """Return whether the user may read the group's settings."""
        group = self._group
        queue = (yield from share_queues([group])).get(group)
        if queue:
            (metadata,) = (yield from fetch_metadata([queue + TRACEBACKS_SUFFIX], self._topology)).topics
            if metadata.error_code == ErrorCode.NONE:
                limit = (yield from setting_of(GROUP, [group], DELIVERY_LIMIT)).get(group)
                self._queue, self._delivery_limit = queue, int(limit or 0)
                return True
        self._queue = ""
        return queue is not None

    def _write(self, job: ShareRecord, exception: JobException, now: Now) -> Steps[None]:
        queue = self._queue
        yield from fetch_metadata([queue + TRACEBACKS_SUFFIX], self._topology)  # the leader may have moved
        yield from write_traceback(self._topology, queue, self._group, job, exception, now.wall)
