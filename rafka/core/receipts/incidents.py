"""What has gone wrong with a replica's tree. It is saved with the tree, and `rafka health` asks each broker for it."""

from enum import IntEnum
from typing import Final, NamedTuple

_OF_A_KIND_MAX: Final = 8


class IncidentKind(IntEnum):
    """The worst comes first. The numbers are stored, and the names are sent in lower case."""

    DIFFERS = 1
    """The replica's batch is not the leader's."""
    CHANGED = 2
    """The batch no longer has the hash in its leaf."""
    STALLED = 3
    """The tree does not grow. This one is a state, and is not stored."""
    BROKEN = 4
    """The replica has dropped batches that were in its tree."""
    MAY_BE_BROKEN = 5
    """The replica has become the leader without all committed records."""


class TreeIncident(NamedTuple):
    """from_offset: the first that it concerns. to_offset: after the last; -1 if that is not known."""

    kind: IncidentKind
    from_offset: int
    to_offset: int = -1


def lasting(incidents: list[TreeIncident], log_start_offset: int) -> list[TreeIncident]:
    """Return the latest few of each kind, once each, without those whose offsets are all deleted."""
    known = [
        one for one in dict.fromkeys(incidents) if max(one.from_offset + 1, one.to_offset) > log_start_offset
    ]
    by_kind = ([one for one in known if one.kind is kind] for kind in IncidentKind)
    return [one for some in by_kind for one in some[-_OF_A_KIND_MAX:]]
