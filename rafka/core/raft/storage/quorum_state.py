"""The election file, `quorum-state`: epoch, vote and leader as Kafka's JSON, version 1.

    {"leaderId":1,"leaderEpoch":3,"votedId":2,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAQ","data_version":1}

-1 means no vote or no leader. Version 0, of a quorum whose voters have no directories, is read too.
Source: Kafka's `FileQuorumStateStore`, QuorumStateData.json.
"""

import json
from binascii import Error, a2b_base64
from typing import Any

from rafka.core.raft.effects import ElectionState
from rafka.core.raft.voters import ReplicaKey
from rafka.core.types import ZERO_UUID, Uuid, uuid_text

NAME = "quorum-state"
NOT_VOTED = -1


def election_text(election: ElectionState) -> bytes:
    """Encode an election state."""
    voted = ReplicaKey(NOT_VOTED, ZERO_UUID) if election.voted is None else election.voted
    fields = {
        "leaderId": election.leader_id,
        "leaderEpoch": election.epoch,
        "votedId": voted.id,
        "votedDirectoryId": uuid_text(Uuid(voted.directory_id)),
        "data_version": 1,
    }
    return json.dumps(fields, separators=(",", ":")).encode()


def election_in(text: bytes) -> ElectionState | None:
    """Decode an election state; None if the text is malformed."""
    try:
        fields: dict[str, Any] = json.loads(text)
        if fields["data_version"] not in (0, 1):
            return None
        voted = None
        if fields["votedId"] != NOT_VOTED:
            directory = uuid_in(fields["votedDirectoryId"]) if fields["data_version"] else ZERO_UUID
            voted = ReplicaKey(int(fields["votedId"]), directory)
        return ElectionState(int(fields["leaderEpoch"]), voted, int(fields["leaderId"]))
    except (ValueError, KeyError, TypeError, Error):
        return None


def uuid_in(text: str) -> Uuid:
    """Read an id. Raises ValueError."""
    id_bytes = a2b_base64(text.replace("-", "+").replace("_", "/").encode() + b"==")
    if len(id_bytes) != len(ZERO_UUID):
        raise ValueError(text)
    return Uuid(id_bytes)
