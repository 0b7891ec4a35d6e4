"""Decodes the Kafka messages on simulated connections, with their send and arrival times, for the timeline.

A stream has no packet boundaries, so each end counts its sent bytes. A message is sent with its first byte and
arrives with its last. Requests are remembered, because a response does not name its API.
"""

from collections import deque

import attrs

from rafka.core.api import APIS, request_header_version, response_header_version
from rafka.core.api.request_header import RequestHeader
from rafka.core.api.response_header import ResponseHeader
from rafka.core.errors import RemoteProtocolError
from rafka.core.message import Message, codec, decode, decode_prefix
from rafka.net.frame import SIZE, Frames
from rafka.net.kafka.client_session import RESPONSE_BYTES_MAX

End = tuple[int, int]
"""One end of a connection: its owner's lane (row of the timeline), and the connection's id there."""


@attrs.define(eq=False)
class _Sender:
    """The outbound stream of one end."""

    frames: Frames = attrs.field(factory=lambda: Frames(RESPONSE_BYTES_MAX, setting=""))
    given: deque[tuple[int, int]] = attrs.field(factory=deque)
    """For each send: the total number of bytes sent after it, and its time in ns."""
    sent_bytes: int = 0
    read_bytes: int = 0
    """The bytes of all complete messages."""
    asked: dict[int, tuple[int, int]] = attrs.field(factory=dict)
    """The API key and version of each received request, by correlation id."""
    is_foreign: bool = False
    """Whether the stream is not Kafka's protocol: a world can run machines other than brokers."""

    def frames_of(self, data: bytes) -> list[memoryview]:
        """Return the frames that these bytes complete."""
        try:
            return [] if self.is_foreign else self.frames.receive(memoryview(data))
        except RemoteProtocolError:
            self.is_foreign = True
            return []


class Messages:
    """All connections of a run."""

    def __init__(self) -> None:
        self._senders: dict[End, _Sender] = {}

    def sent(self, end: End, count: int, time_ns: int) -> None:
        """Record that an end sends bytes."""
        sender = self._senders.setdefault(end, _Sender())
        sender.sent_bytes += count
        sender.given.append((sender.sent_bytes, time_ns))

    def came(self, end: End, to: End, data: bytes, *, asks: bool) -> list[tuple[int, Message | None]]:
        """Return the send time and content of each message that these bytes complete.

        The content is None if it cannot be decoded. `asks` says whether `end` is the side that sends requests.
        """
        sender = self._senders.get(end)
        if sender is None or not sender.given:
            return []  # the sender's process has died
        receiver = self._senders.setdefault(to, _Sender())
        messages: list[tuple[int, Message | None]] = []
        for frame in sender.frames_of(data):
            # Drop the sends that ended before this frame's first byte.
            while sender.given[0][0] <= sender.read_bytes and len(sender.given) > 1:
                sender.given.popleft()
            sender.read_bytes += SIZE.size + len(frame)
            _, sent_ns = sender.given[0]
            open_requests = receiver.asked if asks else sender.asked
            messages.append((sent_ns, _read(frame, open_requests, asks=asks)))
        return messages

    def forget(self, lane: int) -> None:
        """Forget the ends of a process that has died."""
        self._senders = {end: sender for end, sender in self._senders.items() if end[0] != lane}


def _read(frame: memoryview, asked: dict[int, tuple[int, int]], *, asks: bool) -> Message | None:
    try:
        return _request(frame, asked) if asks else _answer(frame, asked)
    except RemoteProtocolError:
        return None


def _request(frame: memoryview, asked: dict[int, tuple[int, int]]) -> Message:
    """Read a request, and remember it."""
    key, version = int.from_bytes(frame[:2]), int.from_bytes(frame[2:4])
    header, end = codec(RequestHeader, request_header_version(key, version)).decode(frame, 0)
    asked[header.correlation_id] = key, version
    return decode_prefix(APIS[key].request, version, frame[end:])


def _answer(frame: memoryview, asked: dict[int, tuple[int, int]]) -> Message | None:
    """Decode a response, if its request is known."""
    key, version = asked.pop(int.from_bytes(frame[:4]), (-1, 0))
    if key < 0:
        return None
    _, end = codec(ResponseHeader, response_header_version(key, version)).decode(frame, 0)
    return decode(APIS[key].response, version, frame[end:])
