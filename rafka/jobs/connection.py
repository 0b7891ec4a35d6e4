"""The clients with which one process enqueues jobs and looks them up. Threads share them, and a fork gets its own."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

from rafka.client.admin import AdminMachine
from rafka.client.blocking.base import BlockingClient
from rafka.client.blocking.producer import Producer
from rafka.client.drivers.factory import make_admin
from rafka.client.errors import Closed, Unanswered
from rafka.client.jobs.lookup import JobWatcher
from rafka.client.jobs.records import EVENT_BYTES_MAX, Asked, JobEvent, JobStatus, encode, record_time
from rafka.client.jobs.topics import JobTopics, declare_topics
from rafka.client.network.topology import Topology
from rafka.client.outputs import Pending
from rafka.client.producer.batches import Delivery
from rafka.client.script import Steps, persist
from rafka.net.compression import Compression

T = TypeVar("T")


class OutgoingRecord(NamedTuple):
    """A record for one of an application's topics."""

    topic: str
    key: bytes
    value: bytes
    timestamp: int


class JobConnection(BlockingClient[AdminMachine]):
    """A connection to the cluster of one application. `options` are those that all clients have."""

    def __init__(
        self,
        topics: JobTopics,
        bootstrap: str | Sequence[str],
        options: Mapping[str, Any],
        now_ms: Callable[[], int],
    ) -> None:
        def open_machine() -> AdminMachine:
            machine = make_admin(bootstrap, options)
            self._finder = JobWatcher(
                machine.cluster.topology,
                topics,
                Compression(),
                now_ms,
                lambda steps: machine.scripts.run(steps, self._now(), "following the jobs"),
            )
            return machine

        super().__init__(open_machine(), remake=lambda _: open_machine())
        self.topics = topics
        self.bootstrap = bootstrap
        self.options = options
        self.now_ms = now_ms
        self._is_declared = False
        # A topic that the broker created would have its default retention.
        self._producer = Producer(
            bootstrap,
            allow_auto_create_topics=False,
            max_request_size=EVENT_BYTES_MAX + 1024,
            linger_ms=0,
            raise_unread_errors=False,
            **options,
        )

    def record(self, topic: str, key: bytes, value: bytes) -> OutgoingRecord:
        """Return a record with the timestamp that look-ups rely on."""
        return OutgoingRecord(topic, key, value, record_time(key.decode(), self.now_ms()))

    def event_record(self, event: JobEvent) -> OutgoingRecord:
        return self.record(self.topics.events, event.id.encode(), encode(event))

    def send(self, records: Iterable[OutgoingRecord]) -> None:
        """Send records in their order, and wait until all are stored. Raises ClientError."""
        for delivery in [self.post(record) for record in records]:
            self._producer.confirmed(delivery)

    def post(self, record: OutgoingRecord) -> Delivery:
        """Send a record without waiting for it."""
        self.declare()
        return self._producer.enqueue(record.topic, record.value, key=record.key, timestamp=record.timestamp)

    def declare(self) -> None:
        """Create the missing topics, once."""
        if not self._is_declared:
            self.perform(
                lambda topology: declare_topics(topology, self.topics), "creating the topics of the jobs"
            )
            self._is_declared = True

    def perform(self, attempt: Callable[[Topology], Steps[T]], about: str) -> T:
        """Run a script with retries. Raises ClientError."""
        return self._wait(
            lambda: self.machine.perform(lambda cluster: attempt(cluster.topology), self._now(), about)
        )

    def begin(self, script: Callable[[Topology], Steps[T]], about: str) -> Pending[T]:
        """Run a script in the background, without a time limit."""
        return self._do(
            lambda: self.machine.run(script(self.machine.cluster.topology), self._now(), about, 1 << 50)
        )

    def wait(self, pending: Pending[T], timeout_s: float | None) -> bool:
        """Wait for a script, and return whether it has ended."""
        return self._driver.wait(pending, timeout_s)

    def end(self, pending: Pending[T]) -> None:
        """Stop a script, unless it has ended."""
        if not pending.is_done:
            self._do(lambda: self.machine.scripts.stop(pending, Closed("nobody waits any more")))

    def status(self, job_id: str) -> JobStatus:
        self.declare()
        return self.perform(lambda _: self._finder.status(job_id), "looking up a job")

    def ask(self, question: Asked) -> JobStatus:
        def script(_: Topology) -> Steps[JobStatus]:
            if (status := (yield from self._finder.answer(question))) is None:
                raise Unanswered("no worker runs the dispatcher")
            return status

        self.declare()
        return self.perform(script, "asking the dispatcher")

    def watch(self, job_id: str, on_end: Callable[[], None] = lambda: None) -> Pending[JobStatus]:
        """Begin to wait for a job's final status, after `declare`. The caller must `end` the result."""

        def script(_: Topology) -> Steps[JobStatus]:
            try:
                return (yield from persist(lambda: self._finder.final_status(job_id)))
            finally:
                on_end()

        return self.begin(script, "waiting for a job")

    def _close(self, *, is_clean: bool) -> None:
        try:
            self._producer.close()
        finally:
            super()._close(is_clean=is_clean)

    def _start_close(self, *, is_clean: bool) -> Pending[None]:  # noqa: ARG002 – there is nothing to finish
        return self.machine.close()
