"""The kinds of event in a record's history, which a leader keeps in memory for its recent records (`store.py`).

The numbers are sent to clients.
"""

from enum import IntEnum
from typing import Final


class HistoryKind(IntEnum):
    """Something that has happened to a record on a broker.

    With `flush=os`, WRITTEN takes the place of SYNCED. The kinds from DELIVERED on belong to a share group.
    """

    APPENDED = 0
    WRITTEN = 1
    SYNCED = 2
    REPLICATED = 3
    COMMITTED = 4
    DELIVERED = 5
    ACCEPTED = 6
    RELEASED = 7
    EXPIRED = 8
    ABANDONED = 9
    REJECTED = 10
    ARCHIVED = 11


NO_HISTORY: Final = -1
"""The `history_bytes` in the response of a broker that does not know the request's tags."""
