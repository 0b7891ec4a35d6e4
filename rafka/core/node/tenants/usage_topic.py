"""Writes each tenant's usage of this broker to a topic, as JSON.

The counts are totals since `since_ms`, so a record replaces an unsent one of its tenant, and a repeated one does no
harm. A tenant gets a record with `is_last` when it is deleted, and when the broker stops. A bill that finds no such
record for a run of the broker knows that usage is missing. `usage_file.py` carries the last records over a restart.
"""

import json
from collections import Counter
from itertools import islice
from typing import Final

from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig
from rafka.core.metadata.image import NO_LEADER
from rafka.core.metadata.topics.names import USAGE_RETENTION_MS, USAGE_TOPIC
from rafka.core.node.tenants.meter import TenantAccount, UsageMeter
from rafka.core.node.tenants.usage_file import SavedUsage, UsageFile
from rafka.core.node.topic_writer import TopicWriter
from rafka.core.record.builder import Record
from rafka.core.shape import field, mutable
from rafka.core.tenant.names import tenant_id, tenant_name
from rafka.core.tenant.usage import DISCARDED, LIMITED, TOTALS
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now

BATCH_RECORDS_MAX: Final = 1_000
UNSENT_MAX: Final = 20_000
STOP_NS: Final = 2_000 * MS
"""How long a stopping broker waits for its logs' writes, and for another broker to take its last records."""
STOP_POLL_NS: Final = 5 * MS
_SETTINGS: Final = {
    "cleanup.policy": "delete",
    "retention.ms": str(USAGE_RETENTION_MS),
    "retention.bytes": "-1",
}
"""A bill needs every record, whatever the brokers' defaults."""


@mutable(repr=False)
class UsageWriter(TopicWriter):
    """Periodically writes one usage record for each tenant to the usage topic."""

    WARNING = "tenant usage not written"

    meter: UsageMeter
    interval_ms: int
    """The time between two measurements; 0 writes nothing."""
    replicas: int
    """The replication factor of the topic, which is created for the first record."""
    _file: UsageFile = field(init=False)
    _since_ms: int = 0
    """The start of this run; 0 until the broker serves and a tenant has existed."""
    _crashed_since_ms: int = 0
    """The start of an earlier run that did not stop cleanly, or 0."""
    _is_loading: bool = False
    """Whether the file is being read. Nothing is measured or saved meanwhile."""
    _due_ns: int = 0
    _unsent: dict[str, bytes] = field(factory=dict)
    """The latest record that is not committed yet, by the tenant's prefix followed by the start of the run."""
    _in_flight: dict[str, bytes] | None = None
    _saved_keys: frozenset[str] = frozenset()
    """The records that the file keeps until they are committed."""
    _stop_by_ns: int = 0
    """The deadline of the last records; 0 until the broker stops."""
    _has_finished: bool = False
    """Whether the last records have been made."""

    def __attrs_post_init__(self) -> None:
        TopicWriter.__attrs_post_init__(self)
        self._file = UsageFile(self.brokers.out)

    def add(self, account: TenantAccount, usage: Counter[str], now: Now, *, is_last: bool = False) -> None:
        """Queue a tenant's record."""
        prefix = account.tenant.prefix
        key = f"{prefix}{self._since_ms}"
        if not self._since_ms or (key not in self._unsent and len(self._unsent) >= UNSENT_MAX):
            return
        fields: dict[str, object] = {
            "tenant": tenant_name(prefix),
            "id": tenant_id(prefix),
            "broker": self.brokers.image.node_id,
            "time_ms": now.wall,
            "since_ms": self._since_ms,
            "tenant_since_ms": max(account.since_ms, self._since_ms),
            "crashed_since_ms": self._crashed_since_ms,
            "interval_ms": self.interval_ms,
            "is_last": is_last,
        }
        fields |= {name.replace(".", "_"): usage[name] for name in (*LIMITED, *TOTALS, DISCARDED)}
        self._unsent[key] = json.dumps(fields).encode()

    def tick(self, now: Now) -> None:
        """Measure when it is due, and send or resend one batch."""
        if self.interval_ms and not self._since_ms:
            self._since_ms = now.wall
            self._due_ns = now.mono + self.interval_ms * MS
            self._is_loading = True
            self._file.load(self._loaded)
        elif self.interval_ms and now.mono >= self._due_ns and not self._is_loading:
            self._measure(now, is_last=False)
            self._due_ns = now.mono + self.interval_ms * MS
        if self._unsent and self._in_flight is None:
            self._send(now)

    def drain(self, now: Now) -> bool:
        """Make, save and send the last records of a stopping broker. Return whether that is over."""
        if not self._since_ms:
            return True
        if not self._stop_by_ns:
            self._stop_by_ns = now.mono + STOP_NS
            # The last records wait for the next turn of the event loop, when this turn's fetch responses are counted.
            self.brokers.out.alarms.set(self._finish, now.mono)
        if not self._has_finished or self._file.is_busy:
            return False
        if self._unsent and now.mono < self._stop_by_ns and self._is_led_elsewhere():
            if self._in_flight is None:
                self._send(now)
            return False
        self.stop()
        return True

    def _finish(self, now: Now) -> None:
        """Make the last records, once the totals can no longer change."""
        alarms = self.brokers.out.alarms
        if self._has_finished:
            return  # the alarm only causes a turn at the deadline
        if self._is_loading or (self.meter.is_writing() and now.mono < self._stop_by_ns):
            alarms.set(self._finish, MonoNs(now.mono + STOP_POLL_NS))
            return
        self._has_finished = True
        self._measure(now, is_last=True)
        self._saved_keys = frozenset(self._unsent)
        self._save()
        alarms.set(self._finish, MonoNs(self._stop_by_ns))

    def _is_led_elsewhere(self) -> bool:
        image = self.brokers.image
        topic = image.topic(USAGE_TOPIC)
        leaders = [partition.leader for partition in topic.partitions] if topic else []
        return bool(leaders) and leaders[0] not in (NO_LEADER, image.node_id)

    def _measure(self, now: Now, *, is_last: bool) -> None:
        for prefix, usage in self.meter.usage().items():
            self.add(self.meter.accounts[prefix], usage, now, is_last=is_last)

    def _loaded(self, saved: SavedUsage, now: Now) -> None:
        self._is_loading = False
        self._crashed_since_ms = saved.running_since_ms
        self._saved_keys = frozenset(saved.records)
        self._unsent = {**saved.records, **self._unsent}
        self._save()
        if self._crashed_since_ms:
            self._due_ns = now.mono  # so that bills learn of the gap at once

    def _save(self) -> None:
        """Save the records that must survive a restart, and the start of this run unless it has ended cleanly."""
        # After several crashes the earliest start stays, since the runs in between may have written no record.
        running_since_ms = 0 if self._has_finished else self._crashed_since_ms or self._since_ms
        records = {key: payload for key, payload in self._unsent.items() if key in self._saved_keys}
        self._file.save(SavedUsage(running_since_ms, records))

    def _send(self, now: Now) -> None:
        self._in_flight = dict(islice(self._unsent.items(), BATCH_RECORDS_MAX))
        configs = [CreatableTopicConfig(name=name, value=text) for name, text in _SETTINGS.items()]
        wanted = CreatableTopic(
            name=USAGE_TOPIC, num_partitions=1, replication_factor=self.replicas, configs=configs
        )
        if (topic := self.find_topic(wanted)) is not None:
            records = [Record(tenant_name(key).encode(), payload) for key, payload in self._in_flight.items()]
            self.produce(topic, 0, records, now)

    def _written(self, _now: Now, /) -> None:
        """Forget the records of a committed batch, except those that have been replaced meanwhile."""
        sent, self._in_flight = self._in_flight or {}, None
        self._unsent = {key: payload for key, payload in self._unsent.items() if sent.get(key) != payload}
        if self._saved_keys:
            self._save()

    def _resume(self, _now: Now, /) -> None:
        """Allow another attempt. `TopicWriter` calls this after the backoff that follows a failure."""
        self._in_flight = None  # the next tick sends again

    def _details(self) -> dict[str, str | int]:
        return {"topic": USAGE_TOPIC}
