"""Finds the messages that an MQTT server has dropped, which the protocol does not report.

Mosquitto numbers a session's messages consecutively before it queues them, so a dropped message leaves a hole in the
packet ids. Other servers reuse low ids or draw them, and their holes mean nothing.
"""

from collections.abc import Mapping
from typing import Any

PACKET_IDS = 65_535
"""Packet ids run from 1 to this number, and then begin again."""
CONSECUTIVE_MIN = 20
"""After this many consecutive ids, the server is taken to count. It drops messages only behind a longer queue."""


class PacketNumbering:
    """Follows the packet ids of one connection. `saved` carries what it has learnt to the session's next one."""

    def __init__(self, saved: Mapping[str, Any] | None) -> None:
        saved = saved or {}
        self._last_id: int = saved.get("last", 0)
        self._consecutive: int | None = saved.get("consecutive", 0)
        """How many ids have followed each other, up to CONSECUTIVE_MIN. None if the server does not count."""
        self.id_after_hole: int = saved.get("after_hole", 0)
        """The id at which the previous connection was ended, or 0."""
        self._is_first = True

    def saved(self) -> dict[str, Any]:
        return {"last": self._last_id, "consecutive": self._consecutive, "after_hole": self.id_after_hole}

    def skipped_before(self, packet_id: int, *, is_repeat: bool, spare_ids: int) -> int:
        """Return how many messages are missing before this one. If there are none, move on to it.

        `spare_ids` is the number of ids that the server may have spent on unsent copies of the previous message.
        """
        skipped = (packet_id - self._last_id - 1) % PACKET_IDS
        # A connection begins with the messages whose acknowledgements the server has not seen.
        is_redelivery = self._is_first and is_repeat and packet_id != self.id_after_hole
        if self._last_id and self._consecutive is not None and not is_redelivery:
            if skipped <= spare_ids:
                self._consecutive = min(self._consecutive + 1, CONSECUTIVE_MIN)
            elif packet_id == 1 or self._consecutive < CONSECUTIVE_MIN:
                self._consecutive = None
            else:
                return skipped
        self.move_to(packet_id)
        return 0

    def move_to(self, packet_id: int) -> None:
        self._last_id, self.id_after_hole, self._is_first = packet_id, 0, False
