"""Divides a Produce for many partitions into parts, one for each turn of the event loop, and joins their responses.

A part is a request with the connection and correlation id of the whole. A response promises nothing across
partitions, so a part may meet another leader or other settings than the one before. The parts wait in the backlog
(`backlog.py`), which keeps them in order with the other requests of their connection.
"""

from rafka.core.api.produce_request import ProduceRequest, TopicProduceData
from rafka.core.api.produce_response import ProduceResponse, TopicProduceResponse
from rafka.core.events import Requested
from rafka.core.node.routing.produce_messages import produce_request, produce_response, topic_data
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId

PART_PARTITIONS = 100
"""A turn has time to append to this many partitions, and to complete the writes of as many."""


@mutable
class _DividedProduce:
    """A Produce request that was divided into parts."""

    response: ProduceResponse
    """Shared by the parts, which add their topics in order."""
    missing: int
    """The number of parts that have not ended."""


@mutable
class DividedProduces:
    """The unanswered requests that were divided, by connection and correlation."""

    _open: dict[ConnId, dict[int, _DividedProduce]] = field(factory=dict)

    def divide(self, event: Requested) -> list[Requested]:
        """Return the parts of a request, and expect each of them in `response_for` and `ended`."""
        whole = event.body
        assert isinstance(whole, ProduceRequest)
        bodies = [
            produce_request(whole.transactional_id, whole.acks, whole.timeout_ms, topics)
            for topics in _cut(whole.topic_data)
        ]
        self._open.setdefault(event.conn, {})[event.correlation] = _DividedProduce(
            produce_response([]), len(bodies)
        )
        conn, key, version = event.conn, event.api_key, event.api_version
        return [Requested(conn, event.correlation, key, version, event.client_id, body) for body in bodies]

    def has(self, event: Requested) -> bool:
        """Return whether a request is a part of one that still needs its response."""
        return self._find(event.conn, event.correlation) is not None

    def response_for(self, event: Requested) -> ProduceResponse:
        """Return the response to which a request or a part adds its topics."""
        whole = self._find(event.conn, event.correlation)
        return produce_response([]) if whole is None else whole.response

    def ended(self, conn: ConnId, correlation: int) -> bool:
        """Note that a request or a part has all its results, and return whether the response is complete."""
        whole = self._find(conn, correlation)
        if whole is None:
            return True
        whole.missing -= 1
        if whole.missing:
            return False
        del self._open[conn][correlation]
        if not self._open[conn]:
            del self._open[conn]
        whole.response.responses = _joined(whole.response.responses)
        return True

    def disconnected(self, conn: ConnId) -> None:
        """Forget the requests of a connection, whose responses can no longer be sent."""
        self._open.pop(conn, None)

    def _find(self, conn: ConnId, correlation: int) -> _DividedProduce | None:
        return self._open[conn].get(correlation) if self._open and conn in self._open else None


def partition_count(event: Requested) -> int:
    """Return the number of partitions of a Produce, in all its topics."""
    request = event.body
    assert isinstance(request, ProduceRequest)
    count = 0
    for topic in request.topic_data:
        count += len(topic.partition_data)
    return count


def _cut(topics: list[TopicProduceData]) -> list[list[TopicProduceData]]:
    """Return the topics of each part. All parts but the last have PART_PARTITIONS partitions."""
    parts: list[list[TopicProduceData]] = [[]]
    room = PART_PARTITIONS
    for topic in topics:
        partitions, start = topic.partition_data, 0
        while len(partitions) - start > room:
            if room:
                parts[-1].append(topic_data(topic.name, topic.topic_id, partitions[start : start + room]))
            parts.append([])
            start, room = start + room, PART_PARTITIONS
        parts[-1].append(topic_data(topic.name, topic.topic_id, partitions[start:]))
        room -= len(partitions) - start
    return parts


def _joined(pieces: list[TopicProduceResponse]) -> list[TopicProduceResponse]:
    """Make one entry of the consecutive entries of a topic."""
    topics: list[TopicProduceResponse] = []
    for piece in pieces:
        if topics and topics[-1].name == piece.name and topics[-1].topic_id == piece.topic_id:
            topics[-1].partition_responses += piece.partition_responses
        else:
            topics.append(piece)
    return topics
