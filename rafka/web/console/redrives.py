"""The letters of a queue that were sent back, kept as the offsets of a group so that every console knows them.

A partition's offset is the position of "Redrive all". Its metadata lists the later letters that were redriven singly.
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
    """Of one partition. singles: the offsets from `position` on that were redriven singly."""

    position: int = 0
    singles: frozenset[int] = frozenset()

    def has_passed(self, offset: int) -> bool:
        return offset < self.position or offset in self.singles

    def waiting(self, log: range) -> int:
        """Return the number of offsets that "Redrive all" would take."""
        rest = self.rest(log)
        return len(rest) - sum(one in rest for one in self.singles)

    def rest(self, log: range) -> range:
        return range(max(log.start, self.position), log.stop)

    def moved(self, position: int, singles: Iterable[int] = ()) -> "RedriveProgress":
        """Return the progress at a later position, and with further single letters."""
        position = max(position, self.position)
        return RedriveProgress(
            position, frozenset(one for one in (*self.singles, *singles) if one >= position)
        )

    @property
    def metadata(self) -> str:
        """The singles, as distances from the position."""
        return ",".join(str(one - self.position) for one in sorted(self.singles))


def read_progress(topology: Topology, topic: str, indexes: list[int]) -> Steps[dict[int, RedriveProgress]]:
    """Return the progress in partitions of a queue that the topology knows."""
    group = REDRIVE_GROUP_PREFIX + topic
    node = yield from find_coordinator(topology, group)
    request = offset_fetch_request(topology, group, [(topic, index) for index in indexes])
    response = yield from call(request, OffsetFetchResponse, node=node)
    texts = {
        one.partition_index: one.metadata or ""
        for part in response.groups[0].topics
        for one in part.partitions
    }
    found = dict.fromkeys(indexes, RedriveProgress())
    for (_, index), (position, _) in read_offsets(topology, response, group).items():
        distances = re.findall("[0-9]{1,18}", texts[index])
        found[index] = RedriveProgress(position, frozenset(position + int(one) for one in distances))
    return found


def store_progress(topology: Topology, place: TopicPartition, progress: RedriveProgress) -> Steps[None]:
    """Commit the progress in a partition of a queue that the topology knows."""
    group = REDRIVE_GROUP_PREFIX + place.topic
    node = yield from find_coordinator(topology, group)
    request = commit_request(topology, group, {place: Position(progress.position)}, "", -1)
    request.topics[0].partitions[0].committed_metadata = progress.metadata
    response = yield from call(request, OffsetCommitResponse, node=node)
    check(response.topics[0].partitions[0].error_code, f"the offsets of group {group}", resource=group)
