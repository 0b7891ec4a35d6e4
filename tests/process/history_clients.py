"""Clients of three libraries that write down what they ask and are told: a history that `rafka check` can judge.

A sender is an idempotent producer with acks=all. It sends some records to all partitions, waits until all are
acknowledged, and begins again: such a round is one operation. An error that reaches the caller ends it, and the test.

A reader is a member of a group that may have members of all libraries, and commits what it has read. No other client reads, so
what the group leaves out is missing in the history. One long poll is one operation, and a commit another.
"""

import asyncio
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from typing import Any

import aiokafka
import aiokafka.errors
import kafka
import kafka.errors
from aiokafka.abc import ConsumerRebalanceListener
from aiokafka.coordinator.assignors.range import RangePartitionAssignor
from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from rafka.sim.check.reader import Recorder
from tests.clients.support import PATIENCE
from tests.process.workload import FAST, TRANSIENT, Worker

RECORDS = 12
"""Of one round."""
PAUSE_S = 0.02
"""Between two rounds: the load is bounded, so that a loaded machine changes little."""
BRISK_ROUNDS = 10
LONG_PAUSE_S = 0.2
"""The pause once BRISK_ROUNDS have passed since `hurry`: the test is waiting for a timeout or a start."""
PADDING = b":" + b"." * 300
REQUEST_MS = 3000
"""How long a client waits for an answer: a process that stands still gives none."""
Place = tuple[int, int, bytes]
"""Partition, offset and value of a record."""


class Notes:
    """The history of all. acknowledged: how many records each partition has; committed: the group's offsets."""

    def __init__(self, topic: str, partitions: int) -> None:
        self.recorder = Recorder(dense=True, rebalances=True)
        self.topic = topic
        self.keys = [f"{topic}-{partition}" for partition in range(partitions)]
        self.acknowledged = dict.fromkeys(self.keys, 0)
        self.committed = dict.fromkeys(self.keys, 0)
        self._lock = threading.Lock()
        self._processes = 0

    def process(self) -> int:
        """Give a number to a client."""
        self._processes += 1
        return self._processes - 1

    def note(self, process: int, kind: str, f: str, value: Any = None) -> None:
        """Take one event. Which came first of two clients' is known by the order of the lines."""
        with self._lock:
            self.recorder.note(process, kind, f, value, time=time.monotonic_ns())


# ---- producers -----------------------------------------------------------------------------------

Send = Callable[[list[tuple[int, bytes]]], list[int]]
"""Sends values to partitions, and returns their offsets once all are acknowledged."""


class Sender(Worker):
    """A producer. rounds: how many were acknowledged."""

    def __init__(self, notes: Notes, bootstrap: str) -> None:
        self.notes, self.bootstrap = notes, bootstrap
        self.rounds = 0
        self._brisk_until = BRISK_ROUNDS
        self._process = notes.process()
        super().__init__()

    def opened(self) -> AbstractContextManager[Send]:
        raise NotImplementedError

    def work(self, stopping: Callable[[], bool]) -> None:
        with self.opened() as send:
            while not stopping():
                self._round(send)
                time.sleep(PAUSE_S if self.rounds < self._brisk_until else LONG_PAUSE_S)

    def hurry(self) -> None:
        """Send the next rounds at the full pace."""
        self._brisk_until = self.rounds + BRISK_ROUNDS

    def _round(self, send: Send) -> None:
        notes, first = self.notes, self.rounds * RECORDS
        count = len(notes.keys)
        values = [(n % count, f"{self._process}-{n}") for n in range(first, first + RECORDS)]
        notes.note(self._process, "invoke", "send", [["send", notes.keys[p], value] for p, value in values])
        offsets = send([(partition, value.encode() + PADDING) for partition, value in values])
        told = zip(values, offsets, strict=True)
        sent = [["send", notes.keys[p], [offset, value]] for (p, value), offset in told]
        notes.note(self._process, "ok", "send", sent)
        with notes._lock:
            for partition, _ in values:
                notes.acknowledged[notes.keys[partition]] += 1
        self.rounds += 1


class ConfluentSender(Sender):
    @contextmanager
    def opened(self) -> Iterator[Send]:
        settings = {"enable.idempotence": True, "linger.ms": 1, "batch.num.messages": 2}
        patience = {"socket.timeout.ms": REQUEST_MS, "message.timeout.ms": int(PATIENCE * 1000)}
        producer = Producer({"bootstrap.servers": self.bootstrap, **settings, **patience, **FAST})

        def send(values: list[tuple[int, bytes]]) -> list[int]:
            reports: dict[bytes, Message] = {}
            for partition, value in values:
                producer.produce(
                    self.notes.topic,
                    value,
                    partition=partition,
                    on_delivery=lambda _, message: reports.update({message.value(): message}),
                )
            assert producer.flush(PATIENCE) == 0
            errors = {str(one.error()) for one in reports.values() if one.error()}
            assert not errors, errors
            return [reports[value].offset() for _, value in values]

        yield send


class KafkaPythonSender(Sender):
    @contextmanager
    def opened(self) -> Iterator[Send]:
        settings = {"enable_idempotence": True, "reconnect_backoff_max_ms": 100}
        patience = {"request_timeout_ms": REQUEST_MS, "delivery_timeout_ms": int(PATIENCE * 1000)}
        servers = self.bootstrap.split(",")
        with closing(kafka.KafkaProducer(bootstrap_servers=servers, **settings, **patience)) as producer:

            def send(values: list[tuple[int, bytes]]) -> list[int]:
                waiting = [producer.send(self.notes.topic, value, partition=p) for p, value in values]
                return [one.get(PATIENCE).offset for one in waiting]

            yield send


class AiokafkaSender(Sender):
    """Its request_timeout_ms is also how long it tries again, so a node that stands still is waited for."""

    @contextmanager
    def opened(self) -> Iterator[Send]:
        with asyncio.Runner() as runner:
            producer = runner.run(self._start())
            try:
                yield lambda values: runner.run(self._send(producer, values))
            finally:
                runner.run(producer.stop())

    async def _start(self) -> aiokafka.AIOKafkaProducer:
        producer = aiokafka.AIOKafkaProducer(bootstrap_servers=self.bootstrap, enable_idempotence=True)
        await producer.start()
        return producer

    async def _send(self, producer: aiokafka.AIOKafkaProducer, values: list[tuple[int, bytes]]) -> list[int]:
        waiting = [await producer.send(self.notes.topic, value, partition=p) for p, value in values]
        return [one.offset for one in await asyncio.wait_for(asyncio.gather(*waiting), PATIENCE)]


SENDERS = (ConfluentSender, KafkaPythonSender, AiokafkaSender)


# ---- members of a group ---------------------------------------------------------------------------

Poll = Callable[[], list[Place]]
Commit = Callable[[dict[int, int]], bool]
"""Commits offsets by partition; False: the group has gone on without this member, or the result is unknown."""


class Reader(Worker):
    """A member. too_early: partitions that it began before an acknowledged commit: key, commit, offset."""

    def __init__(self, notes: Notes, bootstrap: str, group: str) -> None:
        self.notes, self.bootstrap, self.group = notes, bootstrap, group
        self.commits = 0
        self.too_early: list[tuple[str, int, int]] = []
        self._floors: dict[str, int] = {}
        self._read: dict[int, int] = {}
        """What is to be committed: the offset after the last record of each partition."""
        self._process = notes.process()
        for kind in ("invoke", "ok"):
            notes.note(self._process, kind, "subscribe", [notes.topic])
        super().__init__()

    def opened(self) -> AbstractContextManager[tuple[Poll, Commit]]:
        raise NotImplementedError

    def work(self, stopping: Callable[[], bool]) -> None:
        with self.opened() as (poll, commit):
            while not stopping():
                self._poll(poll, stopping)
                if self._read:
                    self._commit(commit)

    def assigned(self, partitions: Iterable[int]) -> None:
        """Note what it reads from now on; what is committed by now bounds from below where."""
        keys = [self.notes.keys[partition] for partition in partitions]
        self.notes.note(self._process, "info", "rebalance", keys)
        self._floors = {key: self.notes.committed[key] for key in keys}
        self._read = {}

    def _poll(self, poll: Poll, stopping: Callable[[], bool]) -> None:
        self.notes.note(self._process, "invoke", "poll", [["poll"]])
        places = poll()
        while not (places or self._read or stopping()):
            places = poll()
        found: dict[str, list[tuple[int, str]]] = defaultdict(list)
        for partition, offset, value in places:
            found[self.notes.keys[partition]].append((offset, value.partition(b":")[0].decode()))
        self.notes.note(self._process, "ok", "poll", [["poll", found]])
        for key, records in found.items():
            floor = self._floors.pop(key, 0)
            if records[0][0] < floor:
                self.too_early.append((key, floor, records[0][0]))
        self._read |= {partition: offset + 1 for partition, offset, _ in places}

    def _commit(self, commit: Commit) -> None:
        notes = self.notes
        offsets = {notes.keys[partition]: offset for partition, offset in self._read.items()}
        told = {"group": self.group, "offsets": offsets}
        notes.note(self._process, "invoke", "commit", told)
        if not commit(self._read):
            notes.note(self._process, "info", "commit")
            return
        notes.note(self._process, "ok", "commit", told)
        self._read = {}
        self.commits += 1
        for key, offset in offsets.items():
            notes.committed[key] = max(offset, notes.committed[key])


LOST = {
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.ILLEGAL_GENERATION,
    KafkaError.NOT_COORDINATOR,
    KafkaError.REBALANCE_IN_PROGRESS,
    KafkaError.REQUEST_TIMED_OUT,
    KafkaError.UNKNOWN_MEMBER_ID,
    KafkaError._TIMED_OUT,
    KafkaError._TRANSPORT,
    KafkaError._WAIT_COORD,
}
"""What a commit may end with when its fate is not known, or the group has gone on: the next member reads on."""


class ConfluentReader(Reader):
    """Where no node at all answers it would begin anew with the first addresses, and lose a commit under way for ever."""

    @contextmanager
    def opened(self) -> Iterator[tuple[Poll, Commit]]:
        settings: dict[str, Any] = {
            "group.id": self.group,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "session.timeout.ms": 6000,
            "heartbeat.interval.ms": 300,
            "fetch.wait.max.ms": 100,
            "coordinator.query.interval.ms": 500,
            "metadata.recovery.strategy": "none",
            **FAST,
        }
        consumer = Consumer(settings | {"bootstrap.servers": self.bootstrap})
        topic = self.notes.topic
        consumer.subscribe([topic], on_assign=lambda _, found: self.assigned(one.partition for one in found))

        def poll() -> list[Place]:
            places = []
            for message in consumer.consume(200, 0.05):
                error = message.error()
                if error is None:
                    places.append((message.partition(), message.offset(), message.value()))
                else:
                    assert error.retriable() or error.code() in TRANSIENT, error
            return places

        def commit(offsets: dict[int, int]) -> bool:
            wanted = [TopicPartition(topic, partition, offset) for partition, offset in offsets.items()]
            try:
                answers = consumer.commit(offsets=wanted, asynchronous=False)
            except KafkaException as error:
                assert error.args[0].code() in LOST, error
                return False
            return all(one.error is None for one in answers)

        yield poll, commit
        consumer.close()


class KafkaPythonReader(Reader):
    """Where no node at all is there, it says so at once instead of trying again."""

    @contextmanager
    def opened(self) -> Iterator[tuple[Poll, Commit]]:
        reader, topic = self, self.notes.topic
        settings = {
            "bootstrap_servers": self.bootstrap.split(","),
            "group_id": self.group,
            "auto_offset_reset": "earliest",
            "enable_auto_commit": False,
            "session_timeout_ms": 6000,
            "heartbeat_interval_ms": 300,
            "fetch_max_wait_ms": 100,
            "reconnect_backoff_max_ms": 100,
        }

        class Listener(kafka.ConsumerRebalanceListener):  # type: ignore[misc]
            def on_partitions_revoked(self, revoked: Any) -> None:
                # It would keep its position in a partition that it gets back, even if it missed a generation in which
                # another member committed more. It does so with Apache Kafka, too; Java's client forgets positions.
                consumer._subscription.assign_from_subscribed([])

            def on_partitions_assigned(self, assigned: Any) -> None:
                reader.assigned(one.partition for one in assigned)

        with closing(kafka.KafkaConsumer(**settings)) as consumer:
            consumer.subscribe([topic], listener=Listener())

            def poll() -> list[Place]:
                try:
                    found = consumer.poll(timeout_ms=50)
                except kafka.errors.KafkaConnectionError:
                    return []
                return [(one.partition, one.offset, one.value) for some in found.values() for one in some]

            def commit(offsets: dict[int, int]) -> bool:
                wanted = {
                    kafka.TopicPartition(topic, partition): kafka.OffsetAndMetadata(offset, "", -1)
                    for partition, offset in offsets.items()
                }
                try:
                    consumer.commit(wanted, timeout_ms=PATIENCE * 1000)
                except (
                    kafka.errors.CommitFailedError,
                    kafka.errors.KafkaConnectionError,
                    kafka.errors.RebalanceInProgressError,
                ):
                    return False
                return True

            yield poll, commit


class AiokafkaReader(Reader):
    @contextmanager
    def opened(self) -> Iterator[tuple[Poll, Commit]]:
        with asyncio.Runner() as runner:
            consumer = runner.run(self._start())

            async def poll() -> list[Place]:
                found = await consumer.getmany(timeout_ms=50)
                return [(one.partition, one.offset, one.value) for some in found.values() for one in some]

            async def commit(offsets: dict[int, int]) -> bool:
                topic = self.notes.topic
                try:
                    await consumer.commit({aiokafka.TopicPartition(topic, p): o for p, o in offsets.items()})
                except (aiokafka.errors.CommitFailedError, aiokafka.errors.RebalanceInProgressError):
                    return False
                return True

            try:
                yield lambda: runner.run(poll()), lambda offsets: runner.run(commit(offsets))
            finally:
                runner.run(consumer.stop())

    async def _start(self) -> aiokafka.AIOKafkaConsumer:
        reader = self

        class Listener(ConsumerRebalanceListener):
            def on_partitions_revoked(self, revoked: Any) -> None:
                del revoked

            def on_partitions_assigned(self, assigned: Any) -> None:
                reader.assigned(one.partition for one in assigned)

        consumer = aiokafka.AIOKafkaConsumer(
            bootstrap_servers=self.bootstrap,
            group_id=self.group,
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            session_timeout_ms=6000,
            heartbeat_interval_ms=300,
            fetch_max_wait_ms=100,
            partition_assignment_strategy=[RangePartitionAssignor],
        )
        consumer.subscribe([self.notes.topic], listener=Listener())
        await consumer.start()
        return consumer


READERS = (ConfluentReader, KafkaPythonReader, AiokafkaReader)
