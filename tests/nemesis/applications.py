"""The librdkafka applications that run beside the bank during the soak. Each remembers what the cluster has confirmed."""

import itertools
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from random import Random
from typing import Any

from confluent_kafka import (
    AcknowledgeType,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    ShareConsumer,
    TopicPartition,
)

from tests.clients.support import PATIENCE
from tests.process.workload import OnceProducer, Worker

EVENTS, PROFILES, JOBS, VISITS = "events", "profiles", "jobs", "visits"
PARTITIONS = {EVENTS: 6, PROFILES: 3, JOBS: 3, VISITS: 1}
SHARE_GROUP = "workers"


class Application(Worker):
    """A thread that takes one step after the other, with a pause between them."""

    PAUSE_S = 0.5

    def __init__(self, settings: dict[str, Any]) -> None:
        self.settings = settings
        self.successes = 0
        """A count that rises for as long as the cluster serves the application."""
        self.errors: Counter[str] = Counter()
        """The errors that the application has survived."""
        super().__init__()

    def steps(self) -> Iterator[None]:
        raise NotImplementedError

    def work(self, stopping: Callable[[], bool]) -> None:
        with closing(self.steps()) as steps:
            while not stopping():
                next(steps)
                time.sleep(self.PAUSE_S)

    def without_errors(self, messages: list[Message]) -> list[Message]:
        self.errors.update(message.error().name() for message in messages if message.error())
        return [message for message in messages if not message.error()]


class Replayer(Application):
    """A consumer that reads one partition after the other from its beginning, and compares every record.

    Its rate is limited, so that the load does not grow with the topic.
    """

    def __init__(self, settings: dict[str, Any], producer: OnceProducer) -> None:
        self._producer = producer
        super().__init__(settings)

    def steps(self) -> Iterator[None]:
        reading = {"group.id": "replayer", "enable.auto.commit": False, "queued.min.messages": 1000}
        with Consumer(self.settings | reading) as consumer:
            for partition, sent in itertools.cycle(self._producer.sent.items()):
                consumer.assign([TopicPartition(self._producer.topic, partition, 0)])
                position, end = 0, max(len(sent), 1)
                while position < end:
                    for message in self.without_errors(consumer.consume(200, 0.1)):
                        actual, expected = (message.offset(), message.value()), (position, sent[position])
                        assert actual == expected, f"partition {partition} has {actual}, not {expected}"
                        position += 1
                        self.successes += 1
                    yield


class ProfileWriter(Application):
    """A producer that overwrites and deletes the keys of a compacted topic. Some keys are written only rarely."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self.acknowledged: dict[tuple[int, int], tuple[bytes, bytes | None]] = {}
        """The key and value at each partition and offset."""
        super().__init__(settings)

    def steps(self) -> Iterator[None]:
        producer = Producer(self.settings | {"enable.idempotence": True, "compression.type": "zstd"})
        random = Random(1)
        with suppress(GeneratorExit):
            while True:
                for _ in range(20):
                    key = b"%d" % random.expovariate(0.01)
                    value = None if random.random() < 0.1 else random.randbytes(50)
                    producer.produce(PROFILES, value, key, on_delivery=self._delivered)
                producer.poll(0)
                yield
        assert producer.flush(PATIENCE) == 0

    def _delivered(self, error: KafkaError | None, message: Message) -> None:
        assert error is None, error
        self.acknowledged[message.partition(), message.offset()] = message.key(), message.value()
        self.successes += 1


class ShareMember(Application):
    """A member of the share group. It releases every tenth job at its first delivery, and accepts all others."""

    def __init__(self, settings: dict[str, Any]) -> None:
        self.accepted: set[bytes] = set()
        self.confirmed: list[bytes] = []
        """The jobs whose acceptance the broker has confirmed."""
        super().__init__(settings)

    def steps(self) -> Iterator[None]:
        sharing = {"group.id": SHARE_GROUP, "share.acknowledgement.mode": "explicit"}
        with ShareConsumer(self.settings | sharing) as consumer:
            consumer.subscribe([JOBS])
            while True:
                try:
                    self._take_jobs(consumer)
                except KafkaException as error:
                    self.errors[error.args[0].name()] += 1
                yield

    def _take_jobs(self, consumer: ShareConsumer) -> None:
        accepted = []
        for job in self.without_errors(consumer.poll(0.5)):
            if job.offset() % 10 == 0 and job.delivery_count() == 1:
                consumer.acknowledge(job, AcknowledgeType.RELEASE)
            else:
                consumer.acknowledge(job, AcknowledgeType.ACCEPT)
                accepted.append(job)
        self.accepted.update(job.value() for job in accepted)
        confirmed_partitions = {
            place.partition for place, error in consumer.commit_sync(10).items() if not error
        }
        self.confirmed += [job.value() for job in accepted if job.partition() in confirmed_partitions]
        self.successes = len(self.confirmed)


class Visitors(Application):
    """A series of short-lived clients. A new producer writes one record, which a new group reads and commits."""

    PAUSE_S = 1.5
    TIMEOUT_S = 10

    def __init__(self, settings: dict[str, Any]) -> None:
        self.acknowledged: dict[tuple[int, int], bytes] = {}
        super().__init__(settings)

    def steps(self) -> Iterator[None]:
        variants = itertools.cycle(itertools.product((False, True), ("classic", "consumer")))
        for number, (is_transactional, protocol) in enumerate(variants):
            name = f"visitor-{number}"
            try:
                offset = self._write(name, is_transactional=is_transactional)
                self.acknowledged[0, offset] = name.encode()
                self._read(name, offset, protocol)
                self.successes += 1
            except KafkaException as error:
                self.errors[error.args[0].name()] += 1
            yield

    def _write(self, name: str, *, is_transactional: bool) -> int:
        writing = {"enable.idempotence": True, "message.timeout.ms": 1000 * self.TIMEOUT_S}
        if is_transactional:
            writing |= {"transactional.id": name, "transaction.timeout.ms": 1000 * self.TIMEOUT_S}
        producer = Producer(self.settings | writing)
        if is_transactional:
            producer.init_transactions(self.TIMEOUT_S)
            producer.begin_transaction()
        reports = []
        producer.produce(VISITS, name, on_delivery=lambda _, message: reports.append(message))
        producer.flush(self.TIMEOUT_S)
        offset = self._first(reports).offset()
        if is_transactional:
            producer.commit_transaction(self.TIMEOUT_S)
        return offset

    def _read(self, name: str, offset: int, protocol: str) -> None:
        def start_at_record(consumer: Consumer, partitions: list[TopicPartition]) -> None:
            assign = consumer.assign if protocol == "classic" else consumer.incremental_assign
            assign([TopicPartition(VISITS, place.partition, offset) for place in partitions])

        with Consumer(self.settings | {"group.id": name, "group.protocol": protocol}) as consumer:
            consumer.subscribe([VISITS], on_assign=start_at_record)
            value = self._first(consumer.consume(1, self.TIMEOUT_S)).value()
            assert value == name.encode(), f"{name} has read {value} at its offset {offset}"
            consumer.commit(offsets=[TopicPartition(VISITS, 0, offset + 1)], asynchronous=False)

    @staticmethod
    def _first(messages: list[Message]) -> Message:
        if not messages:
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT))
        if messages[0].error():
            raise KafkaException(messages[0].error())
        return messages[0]
