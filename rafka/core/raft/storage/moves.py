"""The file `voter-addresses` of `rafka quorum rewrite`: where voters have moved while no leader could record it.

    {"2": [["10.0.0.2", 9093], ["10.1.0.2", 9093]]}

An entry replaces the first address by the second, for as long as the voter set has the first. The log stays the same
on all replicas, so the nodes can be changed in any order, and any number of times.
"""

import json
from typing import Final

from rafka.core.machine import Address

MOVES: Final = "voter-addresses"

Moves = dict[int, tuple[Address, Address]]
"""The stored and the new address of voters, by node id."""


def moves_text(moves: Moves) -> bytes:
    """Encode the file."""
    return json.dumps(moves).encode()


def moves_in(text: bytes) -> Moves | None:
    """Decode the file; None if it is malformed."""
    try:
        return {
            int(node_id): ((str(old[0]), int(old[1])), (str(new[0]), int(new[1])))
            for node_id, (old, new) in json.loads(text).items()
        }
    except (ValueError, TypeError, AttributeError, LookupError):
        return None
