"""The offsets that a reset gives a group. One outside a partition's log becomes the log's nearest end.

Source: the behaviour of Kafka's `kafka-consumer-groups --reset-offsets`.
"""

from collections.abc import Mapping
from typing import NamedTuple

from rafka.client.errors import ClientError
from rafka.client.network.topology import Topology
from rafka.client.offsets import EARLIEST, LATEST, TopicPartition
from rafka.client.reports.records import offsets_at
from rafka.client.script import Steps


class ResetGoal(NamedTuple):
    """kind: earliest, latest, offset, shift or datetime; number: the offset, the shift, or ms since 1970."""

    kind: str
    number: int = 0


def reset_targets(
    topology: Topology, committed: Mapping[TopicPartition, int | None], goal: ResetGoal
) -> Steps[dict[TopicPartition, int]]:
    """Return each partition's new offset. Raises ClientError for a shift without a committed offset."""
    earliest = yield from offsets_at(topology, committed, EARLIEST)
    latest = yield from offsets_at(topology, committed, LATEST)
    match goal.kind:
        case "earliest":
            return dict(earliest)
        case "latest":
            return dict(latest)
        case "datetime":
            found = yield from offsets_at(topology, committed, goal.number)
            return {place: latest[place] if offset < 0 else offset for place, offset in found.items()}
        case "offset":
            asked = dict.fromkeys(committed, goal.number)
        case _:
            asked = {place: _shifted(place, offset, goal.number) for place, offset in committed.items()}
    return {place: min(max(asked[place], earliest[place]), latest[place]) for place in asked}


def _shifted(place: TopicPartition, offset: int | None, by: int) -> int:
    if offset is None:
        raise ClientError(f"{place} has no committed offset to shift")
    return offset + by
