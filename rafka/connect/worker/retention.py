"""Protects records with old or future timestamps from the limits of the topic that they are written to.

A topic refuses timestamps beyond its `message.timestamp.*.max.ms`, and its retention would delete a backfill of old
records as soon as it is written. Such a record gets the current time, and keeps its original time in a header.
A copy between topics keeps old timestamps instead, and so needs a retention that is as long as that of its input.

A task's `reads` is None if its records come from a source connector, and not from a topic. A task `is_linked` if its
topic only joins the two connectors of a pipeline.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from math import inf
from typing import NamedTuple

from rafka.client.blocking import Admin
from rafka.client.errors import BrokerError, NotAuthorized, NotThere
from rafka.client.expiry import expiry_refusal, needed_retention_ms, retention_ms
from rafka.client.protections import look_up_protections
from rafka.connect.errors import FatalError
from rafka.connect.records import EncodedColumns, RecordOrigin
from rafka.connect.worker.task import ConnectTask
from rafka.core.append import FRESH_MS
from rafka.core.config import sources

TIME_HEADER = "rafka.connect.timestamp"
"""The first header of a record that was given the present time. It has the record's own."""
RENEWED = f"get the present time, and their own in {TIME_HEADER}"
TRAVEL_MS = 60_000
"""The most that a record is expected to age on its way to the broker, and that the broker's clock may differ."""
AGE_SHARE, LINKED_AGE_SHARE = 0.9, 0.1
"""The share of a topic's retention time beyond which a record counts as too old.

The share is low for the link topic between two connectors, whose sink gets the original time back anyway.
"""


class TimeBounds(NamedTuple):
    """How far a record's time may be from the present for its topic to take it, and then to keep it."""

    past_ms: float = inf
    future_ms: float = inf
    kept_ms: float = inf


def time_bounds(configs: Mapping[str, str | None]) -> TimeBounds:
    """Return the bounds that a topic's configuration sets. `past_ms` and `future_ms` include a safety margin."""
    if configs["message.timestamp.type"] != "CreateTime":
        return TimeBounds()
    sides = (float(configs.get(f"message.timestamp.{side}.max.ms") or inf) for side in ("before", "after"))
    past_ms, future_ms = (limit_ms - min(limit_ms / 10, TRAVEL_MS) for limit_ms in sides)
    return TimeBounds(past_ms, future_ms, retention_ms(configs))


class RetentionGuard:
    """Replaces the timestamps that a topic would refuse, and those of a source's records that would soon expire.

    A copy from another topic keeps its timestamps. If they would soon expire, the guard raises the retention of a topic
    that a pipeline has created, and stops the task for any other.
    """

    def __init__(self, admin: Admin, task: ConnectTask, log: Callable[[str], None]) -> None:
        self._admin, self._task, self._log = admin, task, log
        self._bounds: dict[str, TimeBounds] = {}
        self._warned: set[tuple[str, str]] = set()

    def kept(self, records: EncodedColumns) -> EncodedColumns:
        """Return the records as they should be written. Their topic must already exist. Raises FatalError."""
        now_ms = time.time_ns() // 1_000_000
        topic = records.topic
        own_times = [time_ms for time_ms in records.timestamps if time_ms is not None]
        # If the oldest and the newest record may keep their times, so may all. A missing timestamp is negative.
        is_usual = not own_times or (
            min(own_times) >= 0
            and all(self._may_keep(topic, time_ms, now_ms) for time_ms in (min(own_times), max(own_times)))
        )
        if is_usual:
            return records
        times, headers = list(records.timestamps), list(records.headers)
        for index, time_ms in enumerate(times):
            if time_ms is not None and not self._may_keep(topic, time_ms, now_ms):
                times[index], headers[index] = None, ((TIME_HEADER, b"%d" % time_ms), *headers[index])
        return records._replace(timestamps=times, headers=headers)

    def _may_keep(self, topic: str, record_ms: int, now_ms: int) -> bool:
        """Whether a record may keep its timestamp. This may raise the topic's retention for it."""
        age_ms = now_ms - record_ms
        past_ms, future_ms, kept_ms = self._bounds.get(topic) or self._look_up(topic)
        if not -future_ms <= age_ms <= past_ms:
            what, setting = ("old", "before") if age_ms > 0 else ("far ahead", "after")
            self._warn(topic, what, f"message.timestamp.{setting}.max.ms")
        elif age_ms <= max(kept_ms, FRESH_MS):
            return True
        elif self._task.reads is None:
            self._warn(topic, "old", "retention.ms")
        else:
            if record_ms >= 0:  # -1 stands for a missing timestamp
                self._keep_as_long_as(self._task.reads.topic, topic, age_ms)
            return True
        return False

    def _keep_as_long_as(self, inputs: Sequence[str], topic: str, age_ms: int) -> None:
        """Make sure that a topic keeps the copies of old records as long as the inputs keep the originals."""
        setting = self._admin.perform(
            lambda cluster: needed_retention_ms(cluster.topology, inputs, topic), f"describing {topic}"
        )
        if setting is not None:
            refusal = FatalError(expiry_refusal(topic, age_ms, setting))
            if not self._may_change_retention(topic, inputs):
                raise refusal
            try:
                self._admin.alter_configs(topic, {"retention.ms": str(setting)})
            except BrokerError as error:  # a missing permission, or a bound on the setting
                raise refusal from error
            self._log(f"set retention.ms={setting} on {topic}, to keep old records as long as its input does")
        self._bounds[topic] = self._bounds[topic]._replace(kept_ms=inf)

    def _may_change_retention(self, topic: str, inputs: Sequence[str]) -> bool:
        """Whether Rafka has created a topic for the data of these inputs, and nobody has chosen its retention."""
        protections = self._admin.perform(
            lambda cluster: look_up_protections(cluster.topology, [topic]), f"describing {topic}"
        )
        is_derived = topic in protections and not set(inputs).isdisjoint(protections[topic].origins)
        return (
            is_derived and self._admin.describe_configs(topic)["retention.ms"].source != sources.DYNAMIC_TOPIC
        )

    def _warn(self, topic: str, what: str, setting: str) -> None:
        if (topic, setting) not in self._warned and not self._task.is_linked:
            self._warned.add((topic, setting))
            advice = f"to keep them as they are, raise its {setting}"
            self._log(f"records that are too {what} for {topic} {RENEWED}: {advice}")

    def _look_up(self, topic: str) -> TimeBounds:
        bounds = TimeBounds()
        with suppress(NotAuthorized, NotThere):
            bounds = time_bounds(
                {name: entry.value for name, entry in self._admin.describe_configs(topic).items()}
            )
        share = LINKED_AGE_SHARE if self._task.is_linked else AGE_SHARE
        self._bounds[topic] = bounds._replace(kept_ms=bounds.kept_ms * share)
        return self._bounds[topic]


def with_own_time(read: RecordOrigin) -> RecordOrigin:
    """Restore the original timestamp of a record from a link topic, if the guard has replaced it."""
    if not read.headers:
        return read
    name, content = read.headers[0]
    original_time = content or b""
    if name != TIME_HEADER or not original_time.removeprefix(b"-").isdigit():
        return read
    return RecordOrigin(
        read.topic, read.partition, read.offset, int(original_time), read.key, read.value, read.headers[1:]
    )
