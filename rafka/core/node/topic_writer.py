"""The base class through which a node writes records of its own to a topic, such as dead letters or usage reports.

The writer has the topic created, finds the leader, produces and retries. One batch is in flight at a time, so
records keep their order; a retry may store them twice. Each attempt builds its batch anew from the subclass's own
state, so the base class holds no records. A lasting failure is logged with its reason.
"""

from typing import ClassVar, Final

from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.produce_response import ProduceResponse
from rafka.core.errors import ErrorCode, code_of
from rafka.core.events import Answered, PeerEvent
from rafka.core.metadata.image import TopicImage
from rafka.core.node import channels
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.routing.produce_messages import partition_data, produce_request, topic_data
from rafka.core.record.builder import Record, build_batch
from rafka.core.shape import field, mutable
from rafka.core.types import MonoNs, Now

_DOUBLINGS_MAX: Final = 6
_WARNING_NS: Final = 30_000_000_000
"""The first warning comes after failures of this length, and the others ten times as far apart."""


@mutable(repr=False)
class TopicWriter:
    """Writes one batch at a time to a topic.

    A subclass begins an attempt with `find_topic` and then `produce`. If the batch is committed or refused for
    good, `_written` is called. Otherwise `_resume` is called after a backoff, and the subclass begins another
    attempt.
    """

    WARNING: ClassVar[str]
    """What is logged while the attempts fail."""
    ACKS: ClassVar[int] = -1
    TIMEOUT_MS: ClassVar[int] = 5_000
    CHANNEL: ClassVar[channels.Channel] = channels.DEAD_LETTERS
    PERMANENT: ClassVar[tuple[ErrorCode, ...]] = ()
    """The refusals that end a write. All others are retried without limit."""

    brokers: BrokerClient
    _failures: int = field(default=0, init=False)
    _warn_at: int = field(default=0, init=False)
    _is_stopped: bool = field(default=False, init=False)

    def find_topic(self, wanted: CreatableTopic) -> TopicImage | None:
        """Return the topic. If it does not exist, ask for its creation and return None, which ends this attempt."""
        image = self.brokers.image
        topic = image.topic(wanted.name)
        if topic is not None and topic.partitions:
            return topic
        self.brokers.send(self, image.node_id, CreateTopicsRequest(topics=[wanted]))
        return None

    def produce(self, topic: TopicImage, index: int, records: list[Record] | list[bytes], now: Now) -> None:
        """Send one batch to a partition's leader."""
        data = partition_data(index, bytes(build_batch(records, timestamp=now.wall)))
        topics = [topic_data(topic.name, topic.topic_id, [data])]
        request = produce_request(None, self.ACKS, self.TIMEOUT_MS, topics)
        self.brokers.send(self, topic.partitions[index].leader, request, self.CHANNEL)

    def stop(self) -> None:
        """Ignore the attempt in flight, and begin no other."""
        self._is_stopped = True
        self.brokers.out.alarms.clear(self._resume)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Handle the response of the leader, or that to the topic's creation."""
        if not isinstance(event, Answered):
            self._retry(event.reason, now)
        elif isinstance(event.body, CreateTopicsResponse):
            reason = "".join(
                result.error_message or code_of(result.error_code).name for result in event.body.topics
            )
            self._retry(f"the topic's creation is answered with: {reason}", now)
        else:
            assert isinstance(event.body, ProduceResponse)
            codes = (
                partition.error_code
                for topic in event.body.responses
                for partition in topic.partition_responses
            )
            self._appended(code_of(next(codes, ErrorCode.REQUEST_TIMED_OUT)), now)

    def _appended(self, code: ErrorCode, now: Now) -> None:
        if code and code not in self.PERMANENT:
            self._retry(f"the topic's leader answers {code.name}", now)
        elif not self._is_stopped:
            self._failures = 0
            self._written(code, now)

    def _retry(self, reason: str, now: Now) -> None:
        if self._is_stopped:
            return
        out = self.brokers.out
        if not self._failures:
            self._warn_at = now.mono + _WARNING_NS
        elif now.mono >= self._warn_at:
            self._warn_at = now.mono + 10 * _WARNING_NS
            out.note("warning", self.WARNING, **self._details(), reason=reason)
        pause_ms = self.CHANNEL.backoff_ms << min(self._failures, _DOUBLINGS_MAX)
        out.alarms.set(self._resume, MonoNs(now.mono + pause_ms * 1_000_000))
        self._failures += 1

    def _written(self, code: ErrorCode, now: Now, /) -> None:
        """Go on after a batch is committed, or is refused with one of PERMANENT."""
        raise NotImplementedError

    def _resume(self, now: Now, /) -> None:
        """Go on after the pause that follows a failed attempt."""
        raise NotImplementedError

    def _details(self) -> dict[str, str | int]:
        """Return the fields of the warning."""
        raise NotImplementedError
