"""What each topic holds on the disks and in the object store, and the problems of that store, from DescribeStorage."""

from collections.abc import Iterator, Mapping
from typing import Final

from rafka.client.errors import ClientError, Unanswered, Unsupported, check
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.reports.probes.prober import BrokerProber
from rafka.client.script import Steps
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.describe_storage_request import DescribeStorageRequest
from rafka.core.api.describe_storage_response import DescribedStorageTopic, DescribeStorageResponse
from rafka.core.grouping import grouped
from rafka.core.metadata.capabilities import STORAGE_REPORTS
from rafka.core.metadata.features import versions_request
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.shape import field, value
from rafka.formats.units import counted, size_text, time_text

LAG_MS_MAX: Final = 900_000
UNLISTED_MS_MAX: Final = 10_000
"""Longer waits for an upload, and for a list of objects, are problems."""
LINES_MAX: Final = 5


@value
class TopicStorage:
    """The sums of a topic over the brokers. The fields are those of DescribeStorage."""

    name: str
    is_tiered: bool
    fork_of: str
    disk_bytes: int
    led_bytes: int
    stored_bytes: int
    inherited_bytes: int
    stored_objects: int
    lag_bytes: int
    lag_ms: int
    unlisted_partitions: int
    unlisted_ms: int
    problem: str


@value
class StorageReport:
    """answers: by broker id; missing: the running brokers that gave none, so that the sums lack their part."""

    answers: Mapping[int, DescribeStorageResponse] = field(factory=dict)
    missing: tuple[int, ...] = ()

    def topics(self) -> list[TopicStorage]:
        """Return the topics in the order of their names."""
        rows = grouped((one.name, one) for answer in self.answers.values() for one in answer.topics)
        return [_summed(rows[name]) for name in sorted(rows)]

    def billed_bytes(self) -> dict[str, int]:
        """Return each topic's part of the store: its own uploads, and a share of the objects that only forks keep."""
        topics = self.topics()
        own = {one.name: one.stored_bytes - one.inherited_bytes for one in topics}
        inherited = sum(one.inherited_bytes for one in topics)
        whole = max((one.object_bytes for one in self.answers.values()), default=0)
        kept = min(max(whole - sum(own.values()), 0), inherited)
        return {one.name: own[one.name] + kept * one.inherited_bytes // max(inherited, 1) for one in topics}

    def problems(self) -> list[str]:
        """Return a line for each problem of the object store, and one for all those after the first few."""
        lines = [f"broker {node}: {one.problem}" for node, one in sorted(self.answers.items()) if one.problem]
        lines += (f"topic {one.name}: {line}" for one in self.topics() for line in _problems(one))
        if len(lines) > LINES_MAX + 1:
            lines[LINES_MAX:] = [f"{len(lines) - LINES_MAX:,} more problems"]
        return lines


def ask_for_storage(
    prober: BrokerProber, versions: Mapping[int, ApiVersionsResponse], *, only_tiered: bool
) -> Steps[dict[int, DescribeStorageResponse]]:
    """Ask the brokers that know the request. Any other would close the connection."""
    request = DescribeStorageRequest(only_tiered=only_tiered)
    knowing = [node for node, one in versions.items() if _knows_storage(one)]
    return prober.ask(dict.fromkeys(knowing, request), DescribeStorageResponse)


def describe_storage(topology: Topology, *, only_tiered: bool = False) -> Steps[StorageReport]:
    """Ask every running broker."""
    metadata = yield from fetch_metadata([], topology)
    nodes, prober = sorted(one.node_id for one in metadata.brokers), BrokerProber(topology)
    versions = yield from prober.ask(dict.fromkeys(nodes, versions_request()), ApiVersionsResponse)
    answers = yield from ask_for_storage(prober, versions, only_tiered=only_tiered)
    for answer in answers.values():
        check(answer.error_code, "the use of storage")
    if not answers:
        raise _failure(versions)
    return StorageReport(answers, tuple(node for node in nodes if node not in answers))


def _failure(versions: Mapping[int, ApiVersionsResponse]) -> ClientError:
    if not versions or any(map(_knows_storage, versions.values())):
        return Unanswered("no broker has described its storage")
    return Unsupported(
        f"the brokers run a version without {STORAGE_REPORTS.subject}: {STORAGE_REPORTS.remedy}"
    )


def _knows_storage(versions: ApiVersionsResponse) -> bool:
    return STORAGE_REPORTS.is_in(
        {one.name: (one.min_version, one.max_version) for one in versions.supported_features}
    )


def _summed(rows: list[DescribedStorageTopic]) -> TopicStorage:
    return TopicStorage(
        name=rows[0].name,
        is_tiered=any(one.is_tiered for one in rows),
        fork_of=rows[0].fork_of,
        disk_bytes=sum(one.disk_bytes for one in rows),
        led_bytes=sum(one.led_bytes for one in rows),
        stored_bytes=sum(one.stored_bytes for one in rows),
        inherited_bytes=sum(one.inherited_bytes for one in rows),
        stored_objects=sum(one.stored_objects for one in rows),
        lag_bytes=sum(one.lag_bytes for one in rows),
        lag_ms=max(one.lag_ms for one in rows),
        unlisted_partitions=sum(one.unlisted_partitions for one in rows),
        unlisted_ms=max(one.unlisted_ms for one in rows),
        problem=max(rows, key=lambda one: (one.is_stalled, bool(one.problem))).problem,
    )


def _problems(topic: TopicStorage) -> Iterator[str]:
    """A failure explains the waits, so they are told only without one."""
    if topic.problem:
        yield topic.problem
        return
    if topic.unlisted_ms > UNLISTED_MS_MAX:
        yield (
            f"the old records of {counted(topic.unlisted_partitions, 'partition')} have been unavailable for "
            f"{time_text(topic.unlisted_ms / 1000)}: {REMOTE_EXTENTS} needs a leader and its in-sync replicas"
        )
    if topic.lag_ms > LAG_MS_MAX:
        yield (
            f"{size_text(topic.lag_bytes)} have waited {time_text(topic.lag_ms / 1000)} for their upload, and stay "
            f"on the disks: check the speed of the store, and the replicas of {REMOTE_EXTENTS}"
        )
