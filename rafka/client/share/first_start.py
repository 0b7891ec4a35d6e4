"""Prepares a share group for a worker or for `rafka consume`, so that its first start skips and discards nothing.

With the broker's defaults, a share group starts at the end of its topics, gets aborted records, and discards a record
that it gives up on. A *new* group, which has no offsets in these topics, is refused while it would lose records in
that way. An existing group goes on with the permissions that it has: a worker's fetches ask a Rafka broker for
committed records, and to keep a job that cannot become a dead letter. Other brokers ignore that.

A group may choose to start at the end. Its workers must still get the jobs that are sent while they wait, so their
heartbeats tell the coordinator which topics existed when they began, and where those ended
(`core/coordinator/group/share/state_partitions.py`).
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from shlex import quote
from typing import NamedTuple

from rafka.client.capabilities import ask_is_rafka
from rafka.client.dead_letters.letters import QUEUE_SETTING
from rafka.client.errors import BrokerError, ClientError, NotAuthorized, is_retriable
from rafka.client.group.requests import find_coordinator
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, TopicPartition, ask_leaders
from rafka.client.reports.topic_scan import offset_ranges
from rafka.client.script import PROBE_MS, Steps, persist
from rafka.client.share.declaration import (
    QUEUE_SETTINGS,
    READER_SETTINGS,
    add_group_settings,
    dead_letter_name,
    dead_letter_topic,
    declare_queue,
    has_dead_letters,
    own_settings,
)
from rafka.client.share.offsets import started_topics
from rafka.client.share.records import ShareRecord
from rafka.core.config.group import COPIES_RECORDS, ISOLATION_LEVEL, OFFSET_RESET
from rafka.core.errors import ErrorCode
from rafka.core.types import Uuid


class FirstStart(NamedTuple):
    """What a worker has found before it joins its group."""

    known_topics: dict[Uuid, list[int]]
    """The topics that exist. One that the group has never read may have the end offsets of its partitions."""
    warnings: list[str]
    deleted: dict[TopicPartition, range]
    """The offsets that were deleted before the group had finished them."""


class _TopicUse(NamedTuple):
    """The topics that exist, by whether the group has offsets in them."""

    started: dict[str, dict[int, int]]
    """The start offsets, by topic and partition."""
    unread: list[str]


def prepare_worker(
    topology: Topology, group: str, topics: Sequence[str], *, declare: bool
) -> Steps[FirstStart]:
    """Declare a worker's queue if `declare` is set. Raises ClientError if the group would skip or discard jobs."""
    warnings: list[str] = []
    refusal: ClientError | None = None
    if declare:
        try:
            warnings = (yield from declare_queue(topology, group, topics)).warnings
        except ClientError as error:
            if is_retriable(error):
                raise
            refusal = error
    use = yield from _topic_use(topology, group, topics)
    own: dict[str, str] | None = None
    with suppress(NotAuthorized):
        own = yield from own_settings(group)

    wanted = dict(READER_SETTINGS)
    if declare or (yield from has_dead_letters()):
        wanted |= {**QUEUE_SETTINGS, QUEUE_SETTING: (yield from dead_letter_topic(topology, group))}
    missing = {name: text for name, text in wanted.items() if name not in (own or {})}
    would_skip = OFFSET_RESET in missing and bool(use.unread or not use.started)
    would_discard = QUEUE_SETTING in missing and not use.started
    if would_skip or would_discard:
        harm = "skip earlier jobs" if would_skip else "discard failed jobs"
        raise _refused(group, harm, missing, refusal, is_visible=own is not None)
    if (
        own is not None
        and missing.keys() & {QUEUE_SETTING, ISOLATION_LEVEL}
        and not (yield from ask_is_rafka())
    ):
        harm = "discards failed jobs" if QUEUE_SETTING in missing else "gets the jobs of aborted transactions"
        warnings.append(f"share group {group} {harm}: run {_command(group, missing)}")
    deleted = yield from _deleted_unfinished(topology, use)

    known_topics: dict[Uuid, list[int]] = {
        topology.topic_id(topic): [] for topic in (*use.started, *use.unread)
    }
    for topic in use.unread if own and own.get(OFFSET_RESET) == "latest" else ():
        with suppress(ClientError):  # a partition without a leader must not keep the worker from the others
            logs = yield from persist(partial(offset_ranges, topology, topic), limit_ms=PROBE_MS)
            known_topics[topology.topic_id(topic)] = [log.stop for log in logs.values()]
    return FirstStart(known_topics, warnings, deleted)


def prepare_reader(topology: Topology, group: str, topics: Sequence[str]) -> Steps[None]:
    """Let a new group start at the beginning and read committed records, unless somebody has chosen otherwise."""
    if (yield from _topic_use(topology, group, topics)).started:
        return
    own = None
    try:
        own = yield from own_settings(group)
        yield from add_group_settings(topology, group, READER_SETTINGS, own)
    except NotAuthorized as error:
        missing = {name: text for name, text in READER_SETTINGS.items() if name not in (own or {})}
        harm = "skip earlier records" if OFFSET_RESET in missing else "get aborted records"
        raise _refused(group, harm, missing, error, is_visible=own is not None) from None


def no_dead_letters(group: str, job: ShareRecord) -> ClientError:
    """Return the error that stops a worker whose group would have discarded a job."""
    command = _command(group, {QUEUE_SETTING: dead_letter_name(group), COPIES_RECORDS: "true"})
    return ClientError(
        f"{job.topic}-{job.partition} at offset {job.offset} has failed, and stays in the queue because share group"
        f" {group} has no dead-letter topic. Run {command}, or set an empty name to discard such jobs"
    )


def _refused(
    group: str, harm: str, missing: Mapping[str, str], cause: ClientError | None, *, is_visible: bool
) -> ClientError:
    text = f"share group {group} {'would' if is_visible else 'might'} {harm}. Run {_command(group, missing)}"
    if not is_visible:
        text += ", and give this user DescribeConfigs on the group"
    if isinstance(cause, NotAuthorized):
        reason = "; ".join(filter(None, [cause.message, f"otherwise {text}"]))
        return NotAuthorized(cause.code, cause.about, reason)
    return ClientError(text if cause is None else f"{cause}. As it is, {text}")


def _command(group: str, settings: Mapping[str, str]) -> str:
    options = " ".join(f"--set {name}={text}" for name, text in settings.items())
    return f"`rafka group config {quote(group)} {options}`"


def _deleted_unfinished(topology: Topology, use: _TopicUse) -> Steps[dict[TopicPartition, range]]:
    """Return the offsets between the group's start and the log's, which a Kafka broker passes without a word."""
    starts = {
        TopicPartition(topic, index): offset
        for topic, offsets in use.started.items()
        for index, offset in offsets.items()
    }
    log_starts, _ = yield from ask_leaders(topology, dict.fromkeys(starts, EARLIEST))
    return {
        partition: range(starts[partition], log_start.offset)
        for partition, log_start in log_starts.items()
        if starts[partition] < log_start.offset
    }


def _topic_use(topology: Topology, group: str, topics: Sequence[str]) -> Steps[_TopicUse]:
    metadata = (yield from fetch_metadata(topics, topology)).topics
    # The coordinator waits for the end offset of a partition that has no leader, so such a one is the last choice.
    online = {
        topic.name or "": [entry.partition_index for entry in topic.partitions if entry.leader_id >= 0] or [0]
        for topic in metadata
        if topic.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    }
    node = yield from find_coordinator(topology, group)
    try:
        started = yield from started_topics(node, group, online)
    except BrokerError as error:
        if error.code != ErrorCode.GROUP_ID_NOT_FOUND:
            raise
        started = {}
    return _TopicUse(started, sorted(online.keys() - started.keys()))
