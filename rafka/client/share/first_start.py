"""Finds out where a worker's group will start in the topics that it has never read, and what it will skip.

By default, a share group starts at the end that a partition has at the group's first fetch. A worker must not miss the
jobs that are sent while it waits, so its heartbeats tell the coordinator which topics existed when it began, and where
they ended (`core/coordinator/group/share/state_partitions.py`).
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from shlex import quote
from typing import Final, NamedTuple

from rafka.client.dead_letters.share_groups import setting_of
from rafka.client.errors import BrokerError, ClientError, is_retriable
from rafka.client.group.requests import find_coordinator
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.reports.topic_scan import offset_ranges
from rafka.client.script import PROBE_MS, Steps, call, persist
from rafka.client.share.offsets import started_topics
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.config.group import OFFSET_RESET
from rafka.core.errors import ErrorCode
from rafka.core.metadata.features import release_in, versions_request
from rafka.core.metadata.image import GROUP
from rafka.core.types import Uuid
from rafka.formats.units import counted

_LATEST: Final = "latest"


class FirstStart(NamedTuple):
    """What a worker has found before it joins its group."""

    known_topics: dict[Uuid, list[int]]
    """The topics that exist. One that the group has never read may have the end offsets of its partitions."""
    warnings: list[str]


def first_start(topology: Topology, group: str, topics: Sequence[str]) -> Steps[FirstStart]:
    """Look at a group's topics. Only an unreachable cluster raises an error: joining reports the lasting ones."""
    result = FirstStart({}, [])
    metadata = (yield from fetch_metadata(topics, topology)).topics
    missing = [
        topic.name or "" for topic in metadata if topic.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    ]
    existing = [topic for topic in topics if topic not in missing]
    result.known_topics.update((topology.topic_id(topic), []) for topic in existing)
    # The coordinator waits for the end offset of a partition that has no leader, so such a one is the last choice.
    online = {
        topic.name or "": [entry.partition_index for entry in topic.partitions if entry.leader_id >= 0] or [0]
        for topic in metadata
        if topic.name in existing
    }
    try:
        node = yield from find_coordinator(topology, group)
        started = yield from _started_topics(node, group, online)
    except ClientError as error:
        if is_retriable(error):
            raise
        return result
    unread = [topic for topic in existing if topic not in started]
    if not (unread or missing):
        return result
    # None means that the user may not read the group's settings.
    policy = (yield from setting_of(GROUP, [group], OFFSET_RESET)).get(group)
    if policy not in (None, _LATEST):
        return result
    condition = f"unless its {OFFSET_RESET} says otherwise, " if policy is None else ""
    for topic in unread:
        with suppress(ClientError):  # a partition without a leader must not keep the worker from the others
            logs = yield from persist(partial(offset_ranges, topology, topic), limit_ms=PROBE_MS)
            result.known_topics[topology.topic_id(topic)] = [log.stop for log in logs.values()]
            if count := sum(map(len, logs.values())):
                result.warnings.append(condition + _skip_warning(group, topic, count))
    versions = yield from call(versions_request(), ApiVersionsResponse, node=node)
    if release_in(versions) is None:  # Apache Kafka's coordinator does not learn which topics were missing
        result.warnings.extend(
            f"{condition}share group {group} will skip the first jobs of {topic}, which does not exist yet: "
            f"set the group's {OFFSET_RESET} to earliest"
            for topic in missing
        )
    return result


def _started_topics(node: int, group: str, partitions: Mapping[str, list[int]]) -> Steps[set[str]]:
    try:
        return (yield from started_topics(node, group, partitions))
    except BrokerError as error:
        if error.code != ErrorCode.GROUP_ID_NOT_FOUND:
            raise
        return set()


def _skip_warning(group: str, topic: str, count: int) -> str:
    return (
        f"share group {group} starts at the end of {topic}, and skips {counted(count, 'record')}. To get them, stop "
        f"its workers and run `rafka group reset-offsets {quote(group)} --topic {topic} --to-earliest --execute`. "
        f"A new group starts at the beginning with Worker(declare=True), or with {OFFSET_RESET}=earliest."
    )
