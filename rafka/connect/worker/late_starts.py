"""The stored form of the offsets at which a pipeline with `start = "latest"` began to read a topic.

Each topic has two entries in the pipeline's positions topic. The first has the topic id and the offsets. The second
adds the leader epochs and the history id, which a topic shares with its restored and mirrored copies. It is
separate because version 0.2.0 reads only entries of exactly the first form. It repeats the first entry, and is
ignored if that has been changed since.
"""

from collections.abc import Sequence

from rafka.client.offsets import Position
from rafka.client.positions import StoredPosition, TopicAncestry
from rafka.connect.positions import position_in, split_position
from rafka.connect.records import SourcePositions


def start_entries(topic: str, history: TopicAncestry, starts: Sequence[Position]) -> SourcePositions:
    """Return the entries that store the start of each partition of a topic."""
    offsets = position_in(history.topic_id.hex(), [start.offset for start in starts])
    epochs = [start.leader_epoch for start in starts]
    return {
        f"start of {topic}": offsets,
        f"history of {topic}": {"start": offsets, "history": history.history_id.hex(), "epochs": epochs},
    }


def stored_starts(stored: SourcePositions, topic: str) -> list[StoredPosition] | None:
    """Return the start of each partition of a topic; None if the pipeline has not seen the topic before."""
    if (entry := stored.get(f"start of {topic}")) is None:
        return None
    topic_id, offsets = split_position(entry)
    details = stored.get(f"history of {topic}")
    if not isinstance(details, dict) or details.get("start") != entry:
        return [StoredPosition(offset, topic_id) for offset in offsets]
    return [
        StoredPosition(offset, topic_id, details["history"], leader_epoch)
        for offset, leader_epoch in zip(offsets, details["epochs"], strict=True)
    ]
