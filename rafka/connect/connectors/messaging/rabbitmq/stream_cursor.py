"""The position in a RabbitMQ stream, which unlike a queue keeps the messages that were read.

The stored position is the offset and the digest of the last message read, or a time before there is one. That message,
the *anchor*, is read again at each start, and its digest shows whether the stream is still the same.
"""

import time
from collections.abc import Callable
from datetime import UTC, datetime
from enum import Enum, auto
from hashlib import sha256
from typing import Any

from aiormq.abc import DeliveredMessage

from rafka.connect import (
    position_in,
    resumed,
)
from rafka.connect.connectors.messaging.messages import (
    TIMEOUT_S,
    sent_bytes,
)
from rafka.connect.positions import split_position

OFFSET = "x-stream-offset"
ANCHOR_S = TIMEOUT_S
"""If a stream has not resent the last message that was read within this time, it no longer has that message."""
SKIPPED_MAX = 100
"""The most missing offsets that are not reported as a gap. Other readers' stored positions take up offsets too."""


class CursorState(Enum):
    """What a cursor expects of the stream's next messages."""

    UNSAVED_START = auto()
    """A new pipeline begins at the present time, which must be stored even without a message, so that a restart does
    not begin later.
    """
    AWAITS_ANCHOR = auto()
    READING = auto()
    REPLACED = auto()
    """The stream was deleted and created again, so the position means nothing in it."""


class StreamCursor:
    """Follows the offsets of a stream's messages, and reports those that can no longer be read."""

    def __init__(
        self, stream: str, position: Any, report_gap: Callable[[str], None], *, starts_now: bool
    ) -> None:
        self._stream = stream
        self._report_gap = report_gap
        self.position = position_in(None, {"time": int(time.time())}) if starts_now else position
        _, progress = split_position(self.position)
        self._last_offset = progress if isinstance(progress, int) else None
        self._anchor_due = 0.0
        if starts_now:
            self.state = CursorState.UNSAVED_START
        else:
            self.state = CursorState.READING if self._last_offset is None else CursorState.AWAITS_ANCHOR

    def consumer_arguments(self) -> dict[str, Any]:
        """Return the arguments that make a consumer begin at the position."""
        _, progress = split_position(self.position)
        if progress is None:
            return {OFFSET: "first"}
        return {
            OFFSET: progress if isinstance(progress, int) else datetime.fromtimestamp(progress["time"], UTC)
        }

    def begin(self) -> None:
        """Note that the consumer has started."""
        self._anchor_due = time.monotonic() + ANCHOR_S

    def advance(self, messages: list[DeliveredMessage]) -> list[DeliveredMessage]:
        """Move past the messages of a poll, and return those that are new. The stream may prove to be REPLACED."""
        tolerated_gap = SKIPPED_MAX
        if self.state is CursorState.AWAITS_ANCHOR:
            if not messages and time.monotonic() < self._anchor_due:
                return []
            if self._is_replaced(messages):
                self.state = CursorState.REPLACED
                return []
            if all(_offset(message) != self._last_offset for message in messages):
                tolerated_gap = 0  # retention has passed the position, so every missing offset is a loss
        self.state = CursorState.READING
        if self._last_offset is not None:
            messages = [message for message in messages if _offset(message) > self._last_offset]
            missing = _offset(messages[-1]) - self._last_offset - len(messages) if messages else 0
            if missing > tolerated_gap:
                self._report_gap(
                    f"{missing:,} offsets of the stream {self._stream} were removed before they were read"
                )
        if messages:
            self._last_offset = _offset(messages[-1])
            self.position = position_in(_digest(messages[-1]), self._last_offset)
        return messages

    def _is_replaced(self, first_messages: list[DeliveredMessage]) -> bool:
        """Judge by the anchor whether the stream was created again, and report that."""

        def is_same(digest: str) -> bool:
            if not first_messages:
                return False  # a new stream that is shorter than the position sends nothing at all
            # A later offset means that retention has removed the anchor, so there is nothing to compare.
            is_anchor_removed = _offset(first_messages[0]) > (self._last_offset or 0)
            return is_anchor_removed or _digest(first_messages[0]) == digest

        return resumed(self.position, is_same, f"the stream {self._stream}", self._report_gap) is None


def _offset(message: DeliveredMessage) -> int:
    offset = (message.header.properties.headers or {})[OFFSET]
    assert isinstance(offset, int)
    return offset


def _digest(message: DeliveredMessage) -> str:
    sent = message.header.properties
    named = f"{message.routing_key}:{sent.message_id}:{sent.timestamp}:"
    return sha256(sent_bytes(named) + message.body).hexdigest()[:16]
