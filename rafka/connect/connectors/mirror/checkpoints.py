"""Reads the mirror's checkpoints as positions, so that a restore or a failover of the source cluster is noticed.

The checkpoint of a partition is a JSON object:

    source, copy   the topic ids of the original and of the copy. After a built-in mirror has moved the copy to
                   another cluster, `copy` keeps the earlier id until records are written there.
    next, end      the original's first offset that is not copied yet, and the copy's end offset
    history        the original's history id
    epoch          `next` once more, and the leader epoch of the original's record before that offset

The epoch is missing after a crash just after a write. Without it, a loss in the source can go unnoticed.
"""

from collections.abc import Mapping
from typing import Any

from rafka.client.errors import Unanswered
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.positions import (
    Resumption,
    StoredPosition,
    TopicAncestry,
    look_up_histories,
    look_up_resumptions,
)
from rafka.client.script import Steps
from rafka.connect.migrations import checkpoint_epoch


def checkpoint_position(checkpoint: Mapping[str, Any]) -> StoredPosition:
    """Return how far a checkpoint says that the original was read."""
    return StoredPosition(
        checkpoint["next"], checkpoint["source"], checkpoint.get("history"), checkpoint_epoch(checkpoint)
    )


def require_histories(topology: Topology, names: set[str]) -> Steps[dict[str, TopicAncestry]]:
    """Return the history of each topic. Raises ClientError, which is retriable if a topic is not known yet."""
    histories = yield from look_up_histories(topology, names)
    if missing := names - histories.keys():
        raise Unanswered(f"the topic {min(missing)} is not known")
    return histories


def look_up_checkpoints(
    topology: Topology, positions: Mapping[TopicPartition, StoredPosition]
) -> Steps[tuple[dict[str, TopicAncestry], dict[TopicPartition, Resumption]]]:
    """Return the history of each original, and where each position goes on. Raises ClientError."""
    histories = yield from require_histories(topology, {partition.topic for partition in positions})
    return histories, (yield from look_up_resumptions(topology, histories, positions, bytes.hex))
