"""Records which dead letters were redriven, that is, sent back to the partitions that they came from.

The progress is stored as the committed offsets of a group, so that every console sees it. A partition's offset is
the position that "Redrive all" has reached. Its metadata lists the later letters that were redriven one by one.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

from rafka.client.errors import check
from rafka.client.group.requests import commit_request, find_coordinator, offset_fetch_request, read_offsets
from rafka.client.network.topology import Topology
from rafka.client.offsets import Position, TopicPartition
from rafka.client.reports.dead_letters import REDRIVE_GROUP_PREFIX
from rafka.client.script import Steps, call
from rafka.core.api.offset_commit_response import OffsetCommitResponse
from rafka.core.api.offset_fetch_response import OffsetFetchResponse

METADATA_CHARS_MAX = 4096
"""The default of offset.metadata.max.bytes."""


class RedriveProgress(NamedTuple):
    """Which letters of one partition of a queue were redriven."""

    position: int = 0
    """"Redrive all" has passed every offset before this one."""
    singles: frozenset[int] = frozenset()
    """The offsets from `position` on that were redriven one by one."""

    def has_passed(self, offset: int) -> bool:
        return offset < self.position or offset in self.singles

    def waiting(self, log: range) -> int:
        """Return the number of offsets that "Redrive all" would take."""
        rest = self.rest(log)
        return len(rest) - sum(offset in rest for offset in self.singles)

    def rest(self, log: range) -> range:
        return range(max(log.start, self.position), log.stop)

    def moved(self, position: int, singles: Iterable[int] = ()) -> "RedriveProgress":
        """Return the progress at a later position, and with further single letters."""
        position = max(position, self.position)
        return RedriveProgress(
            position, frozenset(offset for offset in (*self.singles, *singles) if offset >= position)
        )

    @property
    def metadata(self) -> str:
        """The singles, as distances from the position."""
        return ",".join(str(offset - self.position) for offset in sorted(self.singles))


def read_progress(topology: Topology, topic: str, indexes: list[int]) -> Steps[dict[int, RedriveProgress]]:
    """Return the progress in partitions of a queue that the topology knows."""
    group = REDRIVE_GROUP_PREFIX + topic
    node = yield from find_coordinator(topology, group)
    request = offset_fetch_request(topology, group, [(topic, index) for index in indexes])
    response = yield from call(request, OffsetFetchResponse, node=node)
    texts = {
        partition.partition_index: partition.metadata or ""
        for part in response.groups[0].topics
        for partition in part.partitions
    }
    progress = dict.fromkeys(indexes, RedriveProgress())
    for (_, index), (position, _) in read_offsets(topology, response, group).items():
        distances = re.findall("[0-9]{1,18}", texts[index])
        progress[index] = RedriveProgress(
            position, frozenset(position + int(distance) for distance in distances)
        )
    return progress


def store_progress(topology: Topology, place: TopicPartition, progress: RedriveProgress) -> Steps[None]:
    """Commit the progress in a partition of a queue that the topology knows."""
    group = REDRIVE_GROUP_PREFIX + place.topic
    node = yield from find_coordinator(topology, group)
    request = commit_request(topology, group, {place: Position(progress.position)}, "", -1)
    request.topics[0].partitions[0].committed_metadata = progress.metadata
    response = yield from call(request, OffsetCommitResponse, node=node)
    check(response.topics[0].partitions[0].error_code, f"the offsets of group {group}", resource=group)
