"""The base class through which a node writes records of its own to a topic, such as dead letters or usage reports.

The writer has the topic created, finds the leader, produces and retries. One batch is in flight at a time, so
records keep their order; a retry may store them twice. Each attempt builds its batch anew from the subclass's own
state, so the base class holds no records. A lasting failure is logged with its reason.
"""

from typing import ClassVar

from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.produce_response import ProduceResponse
from rafka.core.errors import ErrorCode, code_of
from rafka.core.events import Answered, PeerEvent
from rafka.core.metadata.image import TopicImage
from rafka.core.node import channels
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.retried_request import RetriedRequest
from rafka.core.node.routing.produce_messages import partition_data, produce_request, topic_data
from rafka.core.record.builder import Record, build_batch
from rafka.core.shape import field, mutable
from rafka.core.types import Now


@mutable(repr=False)
class TopicWriter:
    """Writes one batch at a time to a topic.

    A subclass begins an attempt with `find_topic` and then `produce`. If the batch is committed, `_written` is
    called. Otherwise `_resume` is called after a backoff, and the subclass begins another attempt.
    """

    WARNING: ClassVar[str]
    """What is logged while the attempts fail."""
    ACKS: ClassVar[int] = -1
    TIMEOUT_MS: ClassVar[int] = 5_000
    CHANNEL: ClassVar[channels.Channel] = channels.DEAD_LETTERS

    brokers: BrokerClient
    _request: RetriedRequest = field(init=False)

    def __attrs_post_init__(self) -> None:
        backoff_ms = self.CHANNEL.doubling_backoff_ms
        self._request = RetriedRequest(
            self.brokers.out, backoff_ms, self._resume, self._answered, self._warn_of_failures
        )

    def find_topic(self, wanted: CreatableTopic) -> TopicImage | None:
        """Return the topic. If it does not exist, ask for its creation and return None, which ends this attempt."""
        image = self.brokers.image
        topic = image.topic(wanted.name)
        if topic is not None and topic.partitions:
            return topic
        self.brokers.send(self._request.begin(), image.node_id, CreateTopicsRequest(topics=[wanted]))
        return None

    def produce(self, topic: TopicImage, index: int, records: list[Record] | list[bytes], now: Now) -> None:
        """Send one batch to a partition's leader."""
        data = partition_data(index, bytes(build_batch(records, timestamp=now.wall)))
        topics = [topic_data(topic.name, topic.topic_id, [data])]
        request = produce_request(None, self.ACKS, self.TIMEOUT_MS, topics)
        self.brokers.send(self._request.begin(), topic.partitions[index].leader, request, self.CHANNEL)

    def stop(self) -> None:
        """Ignore the attempt in flight, and begin no other."""
        self._request.stop()

    def _answered(self, event: PeerEvent, now: Now) -> None:
        """Handle the response of the leader, or that to the topic's creation."""
        if not isinstance(event, Answered) or not isinstance(event.body, ProduceResponse):
            self._request.retry(reason_for_retry(event), now)
            return
        codes = (
            partition.error_code for topic in event.body.responses for partition in topic.partition_responses
        )
        self._appended(code_of(next(codes, ErrorCode.REQUEST_TIMED_OUT)), now)

    def _appended(self, code: ErrorCode, now: Now) -> None:
        """Handle the result of an append. A subclass that appends to a local log itself also calls this."""
        if code:
            self._request.retry(f"the topic's leader answers {code.name}", now)
        elif not self._request.is_stopped:
            self._request.succeeded()
            self._written(now)

    def _warn_of_failures(self, reason: str) -> None:
        self.brokers.out.note("warning", self.WARNING, **self._details(), reason=reason)

    def _written(self, now: Now, /) -> None:
        """Go on after a batch is committed."""
        raise NotImplementedError

    def _resume(self, now: Now, /) -> None:
        """Go on after the pause that follows a failed attempt."""
        raise NotImplementedError

    def _details(self) -> dict[str, str | int]:
        """Return the fields of the warning."""
        raise NotImplementedError


def reason_for_retry(event: PeerEvent) -> str:
    """Describe a request that got no response, or the response to the creation of a missing topic.

    Even a successful creation is followed by a pause, because this broker's metadata may not show the topic yet.
    """
    if not isinstance(event, Answered):
        return event.reason
    assert isinstance(event.body, CreateTopicsResponse)
    reason = "".join(topic.error_message or code_of(topic.error_code).name for topic in event.body.topics)
    return f"the topic's creation is answered with: {reason}"
