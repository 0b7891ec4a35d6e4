"""Simulated clients that use rafka.client, so that the library itself runs under faults.

Each client pairs a machine (the library's producer, consumer or admin logic, without I/O) with a `user` generator
that plays the application; `library_driver.py` runs both. The clients check these invariants:

    LB1   every record given to the producer is eventually acknowledged, unless a disk is corrupted
    TX1   an idempotent producer's records are stored once each, in the order given
    LB2   a consumer receives every record of its partitions once and in order, except after an excused loss
    GR5   a group receives every acknowledged record at least once, across membership changes

They also report to the ledger, which compares all reads with all writes (LO1, LO2, LO3, LO7, GR1) and knows which
losses the injected faults excuse. Operations are noted in a Jepsen-style history, in which a "process" has at most
one operation in progress.

A record's value is its unique name, a zero byte and padding. `ledger.book(key)` is what the ledger knows of a
partition, such as the end of its acknowledged records. `ledger.allows(allowance, when=...)` returns its condition,
and counts the use of that named exception to an invariant. `ledger.lies` means that syncs may have no effect.
"""

from collections.abc import Callable, Generator
from typing import Any

import attrs

from rafka.client.admin import AdminMachine
from rafka.client.batches.reader import ConsumerRecord
from rafka.client.consumer.callbacks import Assigned, Lost, Revoked
from rafka.client.consumer.machine import ConsumerMachine
from rafka.client.errors import BufferFull, ClientError, CommitFailed, NotThere, RecordsDeleted
from rafka.client.offsets import TopicPartition
from rafka.client.outputs import Pending
from rafka.client.producer.batches import BatchQueue, Delivery
from rafka.client.producer.machine import ProducerMachine
from rafka.client.reports.descriptions import TopicDescription
from rafka.client.settings import LATEST, ClientSettings, ConsumerSettings, ProducerSettings
from rafka.core.record.compression import CODEC_NAMES
from rafka.sim.clients.deliveries import GroupDeliveries
from rafka.sim.clients.library_driver import LibraryClient, TimedWait, User, UserStep
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.clients.shared_state import SharedState, WorkloadTopic
from rafka.sim.oracles.allowances import DEPOSED_LEADER, FAILED_REQUEST
from rafka.sim.oracles.committed_offsets import watch_offsets
from rafka.sim.oracles.ledger import Violation, misplaced
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.world import World

DELIVERY_MS = 60_000
"""The delivery timeout, which is longer than any fault lasts."""
ROUNDS_AFTER = 12
"""The least number of polls by a group member after the run is over."""
FETCH_WAIT_MS = 100
"""The least fetch wait. The library prefetches continuously, so without a wait it would spin."""
FINAL_POLL_MS = 20
"""The longest wait of a poll once the faults have ended. The brokers' idle traffic makes every pause cost events."""
METADATA_ATTEMPTS = 100
"""The number of attempts to see a change on another node of a cluster, which may be cut off for a while."""
BUFFERS = (2_000, 1 << 20)
BATCHES = (1, 200, 16_000)


def settings_of(name: str, shared: SharedState) -> ClientSettings:
    """Return the settings that all library clients use."""
    knobs = shared.knobs
    return ClientSettings(
        shared.bootstrap,
        client_id=name,
        request_timeout_ms=knobs.client_timeout_ms + knobs.fetch_wait_ms,
        connect_timeout_ms=knobs.client_timeout_ms,
        backoff_ms=20,
        backoff_max_ms=500,
        metadata_max_age_ms=2_000,
        operation_timeout_ms=DELIVERY_MS,
    )


@attrs.define(eq=False)
class SentRecord:
    """A record that was given to the producer and whose delivery has not been checked yet."""

    serial: int
    """The number of records that this producer sent before this one."""
    key: str
    """The partition, as `topic-index`. This is not the record's key."""
    value: str
    slot: int
    """The lowest number that no other record in flight had. Each slot is a separate process in the history."""
    process: int
    """The process under which the history notes this send."""
    delivery: Delivery


class PipelinedProducer(ProducerMachine):
    """A producer with several batches in flight from the start, like those of Java and librdkafka.

    Only the broker keeps its records in order.
    """

    def in_flight_max(self, queue: BatchQueue) -> int:
        """Return the configured limit, regardless of the results of earlier batches."""
        return (
            self.producing.max_in_flight
            if self.producing.enable_idempotence
            else super().in_flight_max(queue)
        )


class LibraryProducer:
    """A client that sends records with rafka.client.Producer.

    It is idempotent and uses acks=all if `wants_acks` is true, and uses acks=0 otherwise.
    """

    def __init__(
        self, name: str, shared: SharedState, chance: RandomStream, world: World, *, wants_acks: bool = True
    ) -> None:
        self.name = name
        self.shared = shared
        self.chance = chance
        self.wants_acks = wants_acks
        knobs = shared.knobs
        producing = ProducerSettings(
            acks="all" if wants_acks else 0,
            enable_idempotence=wants_acks,
            linger_ms=chance.one_of(0, 5, 100),
            batch_size=chance.one_of(*BATCHES),
            compression_type=CODEC_NAMES[knobs.codec] if knobs.codec else "none",
            max_in_flight=knobs.in_flight,
            delivery_timeout_ms=DELIVERY_MS,
            topic_timeout_ms=DELIVERY_MS,
            buffer_memory=chance.one_of(*BUFFERS),
            allow_auto_create_topics=False,
        )
        machine_class = PipelinedProducer if chance.fork("hasty").happens(0.5) else ProducerMachine
        self.machine = machine_class(
            settings_of(name, shared), producing, chance.fork("entropy"), shared.codecs
        )
        self.client = LibraryClient(name, self.machine, self.user, world, chance)
        self.client.on_turn = self._settle
        self._under_way: list[SentRecord] = []
        self._serial = 0
        self._unknown_results = 0
        """The number of records with an unknown result.

        It is part of the process names, because a process in the history must do nothing after an unknown result.
        """
        self._order: dict[str, list[tuple[int, int]]] = {}
        """The (serial, offset) of each acknowledged record in the order sent, by partition."""

    def user(self) -> User:
        """Produce until the run is over, and check that every record is acknowledged."""
        shared = self.shared
        chance = self.chance
        while not shared.is_over:
            for _ in range(1 + chance.below(shared.knobs.batch_records)):
                size_bytes = self._send()
                if size_bytes:
                    yield self.machine.room(size_bytes)
            if chance.happens(0.1):
                yield self.machine.flush()
            else:
                yield Wait(shared.rest_ms + chance.draw() * shared.knobs.think_ms)
        yield self.machine.close()
        if self._under_way:
            raise Violation("LB1", f"{self.name} is closed, and {self._under_way[0].delivery} is not settled")

    def _send(self) -> int:
        """Send one record; return its size if there is no room for it, else 0."""
        shared = self.shared
        chance = self.chance
        topics = list(shared.topics.values())
        topic = topics[chance.below(len(topics))]
        is_explicit = chance.happens(0.3)
        has_key = chance.happens(0.5)
        partition = chance.below(shared.knobs.partitions)
        padding = bytes(1 + chance.below(shared.knobs.value_bytes))
        key = f"key {chance.below(20)}".encode() if has_key else None
        return self.put(topic, partition, key, padding, must_go_there=is_explicit)

    def put(
        self,
        topic: WorkloadTopic,
        partition: int,
        key: bytes | None,
        padding: bytes,
        *,
        must_go_there: bool = True,
    ) -> int:
        """Send one record. Return 0, or the record's size if the producer's buffer has no room for it.

        If `must_go_there` is false and the producer knows the topic, its partitioner chooses instead of
        `partition`.
        """
        shared = self.shared
        machine = self.machine
        topic_metadata = machine.cluster.topology.topics.get(topic.name)
        uses_partitioner = topic_metadata is not None and not topic_metadata.error and not must_go_there
        value = shared.value(self.name)
        content, now = value.encode() + b"\0" + padding, self.client.now
        chosen = None if uses_partitioner else partition
        try:
            delivery = machine.open_batches.add(topic.name, content, key, (), chosen, None, now)
            if delivery is None:
                delivery = machine.send(topic.name, content, now, key=key, partition=chosen)
            else:
                shared.ledger.count("library: added to an open batch")
        except BufferFull as full:
            shared.ledger.count("library: waits for room")
            return full.size_bytes
        index = delivery.partition if delivery.partition >= 0 else partition
        used_slots = [sent.slot for sent in self._under_way]
        slot = next(slot for slot in range(len(used_slots) + 1) if slot not in used_slots)
        process = shared.process(f"{self.name}.{slot}.{self._unknown_results}")
        sent = SentRecord(self._serial, topic.key(index), value, slot, process, delivery)
        self._serial += 1
        self._under_way.append(sent)
        shared.ledger.sends(sent.key, [value])
        shared.note(process, "invoke", "send", [["send", sent.key, value]])
        return 0

    def _settle(self) -> None:
        """Check the finished deliveries."""
        done = [sent for sent in self._under_way if sent.delivery.is_done]
        self._under_way = [sent for sent in self._under_way if not sent.delivery.is_done]
        for sent in done:
            self._settled(sent)

    def _settled(self, sent: SentRecord) -> None:
        shared = self.shared
        ledger = self.shared.ledger
        key = sent.key
        error = sent.delivery.error
        offset = sent.delivery.offset
        if error is not None or not self.wants_acks:
            self._unknown_results += 1
        if error is not None:
            shared.note(sent.process, "info", "send")
            ledger.count(f"library: not sent: {type(error).__name__}")
            # A damaged partition blocks the others: a new producer id waits for all batches with the old one.
            is_held_up = ledger.has_damage or ledger.lies
            if self.wants_acks and not ledger.allows(FAILED_REQUEST, when=is_held_up):
                raise Violation("LB1", f"{key}: {sent.value} of {self.name}: {error}")
        elif not self.wants_acks:
            shared.note(sent.process, "info", "send")
            ledger.count("library: sent with acks=0")
        elif offset < 0:
            shared.note(sent.process, "ok", "send", [["send", key, [None, sent.value]]])
            ledger.is_somewhere(key, sent.value)
            ledger.count("library: acknowledged without an offset")
        else:
            shared.note(sent.process, "ok", "send", [["send", key, [offset, sent.value]]])
            ledger.count("library: acknowledged")
            ledger.acknowledged(key, [sent.value], offset, "")
            self._check_order(sent, offset)

    def _check_order(self, sent: SentRecord, offset: int) -> None:
        if self.shared.ledger.may_lose(sent.key):
            return
        neighbours = misplaced(self._order.setdefault(sent.key, []), sent.serial, offset)
        if neighbours:
            raise Violation(
                "TX1", f"{sent.key}: {sent.value} of {self.name} is at {offset}, among {neighbours}"
            )


class LibraryReader:
    """A client that reads all partitions with rafka.client.Consumer, by manual assignment."""

    def __init__(
        self,
        name: str,
        shared: SharedState,
        chance: RandomStream,
        world: World,
        consuming: ConsumerSettings | None = None,
    ) -> None:
        self.name = name
        self.shared = shared
        self.chance = chance
        self.process = shared.process(name)
        self.machine = ConsumerMachine(
            settings_of(name, shared),
            consuming or consumer_settings(shared, chance),
            chance.fork("entropy"),
            shared.codecs,
        )
        self.client = LibraryClient(name, self.machine, self.user, world, chance)
        self.positions: dict[TopicPartition, int] = {}
        self._iteration_chance = chance.fork("iteration")
        self._iterates = self._iteration_chance.happens(0.4)
        """Whether the client takes its records one at a time, as `for record in consumer` does."""

    def user(self) -> User:
        """Read until the run is over, and then to the end."""
        shared = self.shared
        self._assign(
            [(topic.name, index) for topic in shared.topics.values() for index in range(topic.partitions)]
        )
        while True:
            is_last = shared.is_over
            yield from self.poll()
            if is_last:
                yield from self._update_positions()
                if all(self._is_at_end(partition) for partition in self.positions):
                    break
            yield self._rest()
        yield self.machine.close(self.client.now)

    def _rest(self) -> Wait:
        """Return a pause, which is minimal once the run is over."""
        rest_ms = self.chance.draw() * self.shared.knobs.think_ms
        return Wait(min(rest_ms, 2) if self.shared.is_over else rest_ms)

    def _assign(self, partitions: list[tuple[str, int]]) -> None:
        assigned = [TopicPartition(*partition) for partition in partitions]
        self.machine.assign(assigned)
        self.positions = dict.fromkeys(assigned, 0)
        self._note_assigned()

    def _note_assigned(self) -> None:
        keys = [str(partition) for partition in self.positions]
        self.shared.note(self.process, "invoke", "assign", keys)
        self.shared.note(self.process, "ok", "assign", keys)

    def _note_jump(self, key: str) -> None:
        self.shared.note(self.process, "invoke", "seek", [key])
        self.shared.note(self.process, "ok", "seek", [key])

    def poll(self) -> User:
        """Poll for records, waiting briefly if there are none."""
        machine = self.machine
        client = self.client
        records = self._polled()
        if not records:
            readable = machine.readable(client.now)
            patience_ms = FETCH_WAIT_MS + self.shared.knobs.fetch_wait_ms
            yield TimedWait(readable, FINAL_POLL_MS if self.shared.is_over else patience_ms)
            machine.stop_waiting(readable)
            records = self._polled()
        by_partition: dict[TopicPartition, list[ConsumerRecord]] = {}
        for record in records:
            by_partition.setdefault(TopicPartition(record.topic, record.partition), []).append(record)
        for partition, partition_records in by_partition.items():
            self._take(partition, partition_records)
        if by_partition:
            self._note_polled(by_partition)

    def _polled(self) -> list[ConsumerRecord]:
        records: list[ConsumerRecord] = []
        try:
            if self._iterates:
                self._iterate(records)
            else:
                records = self.machine.poll(self.client.now)
        except RecordsDeleted:
            pass  # the ledger judges the gap before the next record
        except ClientError as error:
            ledger = self.shared.ledger
            ledger.count(f"library: poll raises {type(error).__name__}")
            if not any(ledger.may_be_corrupt(str(partition)) for partition in self.positions):
                raise Violation("LB2", f"{self.name}: {error}") from error
        return records

    def _iterate(self, records: list[ConsumerRecord]) -> None:
        """Add some records to a list. The next call may continue the same poll, after whatever happens meanwhile."""
        machine, now = self.machine, self.client.now
        first = machine.next_record(now)
        records += machine.poll_first(now) if first is None else [first]
        while self._iteration_chance.happens(0.95) and (record := machine.next_record(now)) is not None:
            records.append(record)
            self.shared.ledger.count("library: read without a whole poll")

    def _take(self, place: TopicPartition, records: list[ConsumerRecord]) -> None:
        """Check the polled records of one partition against the ledger."""
        ledger = self.shared.ledger
        key = str(place)
        pairs = [(record.offset, (record.value or b"").partition(b"\0")[0].decode()) for record in records]
        expected_offset = self.positions.get(place, 0)
        first_offset = records[0].offset
        if first_offset < expected_offset and not ledger.may_rewind(key, expected_offset):
            raise Violation(
                "LB2", f"{key}: {self.name} is given {first_offset}, and had all up to {expected_offset}"
            )
        if first_offset < expected_offset:
            ledger.count("library: rewound after a loss")
        if first_offset != expected_offset:
            self._note_jump(key)
        ledger.count("library: read", len(pairs))
        self._check_read(key, expected_offset, pairs)
        self.positions[place] = records[-1].offset + 1

    def _check_read(self, key: str, expected_offset: int, pairs: list[tuple[int, str]]) -> None:
        """Have the ledger check the (offset, value) pairs that were read at a position."""
        first_offset = pairs[0][0]
        ledger = self.shared.ledger
        if ledger.may_lose(key):  # prefetched records may have been lost and replaced since
            for offset, value in pairs:
                if not ledger.was_sent(value):
                    raise Violation("LO3", f"{key}: {value!r} read at {offset} was never sent")
            return
        # A forward jump implies a new log start offset, which the ledger checks.
        ledger.read(
            key,
            min(expected_offset, first_offset),
            pairs,
            first_offset if first_offset > expected_offset else -1,
        )

    def _note_polled(self, by_partition: dict[TopicPartition, list[ConsumerRecord]]) -> None:
        if self.shared.records_history:
            polled = {
                str(partition): [
                    [record.offset, (record.value or b"").partition(b"\0")[0].decode()] for record in records
                ]
                for partition, records in by_partition.items()
            }
            self.shared.note(self.process, "invoke", "poll", [["poll"]])
            self.shared.note(self.process, "ok", "poll", [["poll", polled]])

    def _update_positions(self) -> User:
        """Query the positions of unfinished partitions, whose remaining records may have been deleted."""
        for partition in [partition for partition in self.positions if not self._is_at_end(partition)]:
            position: Pending[int] = self.machine.position(partition, self.client.now)
            yield TimedWait(position, 200)
            ledger = self.shared.ledger
            is_known = position.is_done and position.error is None
            # Retention or a DeleteRecords request may have moved the log's start past the position.
            may_jump = ledger.deletes or ledger.book(str(partition)).may_delete
            if is_known and may_jump and position.result() > self.positions[partition]:
                self.positions[partition] = position.result()
                self._note_jump(str(partition))

    def _is_at_end(self, topic_partition: TopicPartition) -> bool:
        ledger = self.shared.ledger
        key = str(topic_partition)
        has_read_all = self.positions[topic_partition] >= ledger.book(key).acked_end
        return has_read_all or ledger.may_lose(key) or ledger.may_be_unreadable(key)


def consumer_settings(
    shared: SharedState, chance: RandomStream, group: str | None = None
) -> ConsumerSettings:
    """Draw the settings of a consumer."""
    knobs = shared.knobs
    return ConsumerSettings(
        group_id=group,
        auto_offset_reset="earliest",
        isolation_level="read_uncommitted",  # the ledger judges reads by the high watermark
        enable_auto_commit=chance.happens(0.5),
        auto_commit_interval_ms=chance.one_of(50, 1000),
        session_timeout_ms=knobs.session_ms,
        heartbeat_interval_ms=knobs.session_ms // 3,
        max_poll_interval_ms=2 * knobs.session_ms + 4 * knobs.think_ms,
        max_poll_records=chance.one_of(1, 7, 500),
        fetch_max_wait_ms=max(knobs.fetch_wait_ms, FETCH_WAIT_MS),
        fetch_max_bytes=knobs.fetch_bytes,
        max_partition_fetch_bytes=knobs.partition_fetch_bytes,
    )


class LibraryMember(LibraryReader):
    """A group member that uses rafka.client.Consumer, with automatic or manual commits."""

    def __init__(
        self, name: str, deliveries: GroupDeliveries, shared: SharedState, chance: RandomStream, world: World
    ) -> None:
        super().__init__(name, shared, chance, world, consumer_settings(shared, chance, deliveries.group))
        self.deliveries = deliveries
        member = self.machine._member  # noqa: SLF001
        assert member is not None
        watch_offsets(member, shared.ledger, shared.has_former_coordinator)
        self._is_new: set[TopicPartition] = set()
        """Partitions of which nothing was read since they were assigned."""
        if chance.fork("callbacks").happens(0.5):
            self.machine.listener.kinds = (Assigned, Revoked, Lost)

    def user(self) -> User:
        """Stay in the group until the run is over and the group has received all records, then leave."""
        shared = self.shared
        chance = self.chance
        machine = self.machine
        machine.subscribe(sorted(shared.topics), self.client.now)
        rounds_after = 0
        while not (rounds_after > ROUNDS_AFTER and self.deliveries.is_through(shared)):
            if shared.is_over:
                rounds_after += 1
            yield from self.poll()
            while machine.listener.is_busy:
                yield from self._run_callback()
                yield from self.poll()
            if not machine.consuming.enable_auto_commit and chance.happens(0.3) and self.positions:
                yield from self._commit()
            if chance.happens(0.004) and not shared.is_over:
                machine.subscribe([], self.client.now)
                self._handle_notices()
                yield Wait(chance.draw() * shared.knobs.think_ms)
                machine.subscribe(sorted(shared.topics), self.client.now)
            yield self._rest()
        yield machine.close(self.client.now)
        shared.ledger.released(self.name)

    def _polled(self) -> list[ConsumerRecord]:
        records = super()._polled()
        self._handle_notices()
        return records

    def _run_callback(self) -> User:
        """Commit when partitions are revoked: they must stay assigned until the callback returns."""
        notice = self.machine.listener.start()
        if isinstance(notice, Revoked):
            self.shared.ledger.count("library: revocation callbacks")
            if sorted(notice.partitions) != sorted(self.positions):
                raise Violation("LB2", f"{self.name} is told {notice}, and has {list(self.positions)}")
            yield from self._commit()
        self.machine.listener.finish()

    def _handle_notices(self) -> None:
        """Handle changes of this member's assignment."""
        ledger = self.shared.ledger
        notices = self.machine.notices()
        for notice in notices:
            ledger.released(self.name)
            ledger.count(f"library: {type(notice).__name__.lower()}")
            self.positions = {}
            self._is_new = set()
            if isinstance(notice, Assigned) and notice is notices[-1]:
                # Earlier notices belong to past generations.
                keys = [str(partition) for partition in notice.partitions]
                ledger.assigned(self.deliveries.group, notice.generation, self.name, keys)
                self.positions = dict.fromkeys(notice.partitions, 0)
                self._is_new = set(notice.partitions)
                self.shared.on_trigger_point("rebalance")
            self._note_assigned()

    def _take(self, place: TopicPartition, records: list[ConsumerRecord]) -> None:
        key = str(place)
        first_offset = records[0].offset
        if place in self._is_new:
            self._is_new.remove(place)
            lost = self.deliveries.missing(self.shared, key, first_offset)
            if lost:
                raise Violation(
                    "GR5",
                    f"{self.deliveries.group}: {key} resumes at {first_offset}, but no member got {lost[0]}",
                )
            self.positions[place] = first_offset
            self._note_jump(key)
        self.deliveries.given.setdefault(key, set()).update(record.offset for record in records)
        super()._take(place, records)

    def _commit(self) -> User:
        ledger = self.shared.ledger
        offsets = {
            partition: offset for partition, offset in self.positions.items() if partition not in self._is_new
        }
        if not offsets:
            return
        pending = self.machine.commit(self.client.now, offsets)
        yield pending
        try:
            pending.result()
        except CommitFailed:
            ledger.count("library: commit refused")
        except ClientError as error:
            ledger.count(f"library: commit fails: {type(error).__name__}")
            if not ledger.may_fail():
                raise Violation("LB2", f"{self.name}: a commit fails: {error}") from error
        else:
            ledger.count("library: commits")


class LibraryAdmin:
    """A client that creates, describes and deletes topics with rafka.client.Admin, and checks the results."""

    def __init__(self, name: str, shared: SharedState, chance: RandomStream, world: World) -> None:
        self.name = name
        self.shared = shared
        self.chance = chance
        self.machine = AdminMachine(settings_of(name, shared), chance.fork("entropy"))
        self.client = LibraryClient(name, self.machine, self.user, world, chance)
        self._own_topic = f"a{shared.prefix}0"
        """A topic that only this client creates and deletes."""
        self._attempts = 1 if shared.knobs.nodes == 1 else METADATA_ATTEMPTS

    def user(self) -> User:
        """Run a random operation at intervals until the run is over."""
        operations: list[Callable[[], User]] = [
            self._make_and_delete,
            self._check_topics,
            self._check_end_offsets,
        ]
        while not self.shared.is_over:
            yield Wait(20 + self.chance.draw() * 400)
            yield from operations[self.chance.below(len(operations))]()
            self.shared.ledger.count("library: administration")
        yield self.machine.close()

    def _is_excused(self, pending: Pending[Any]) -> bool:
        """Return whether an operation failed. Only data loss excuses that: a healthy broker returns in time."""
        if pending.error is None:
            return False
        ledger = self.shared.ledger
        ledger.count(f"library: admin fails: {type(pending.error).__name__}")
        if not ledger.allows(FAILED_REQUEST, when=ledger.has_damage or ledger.lies or not ledger.fsync):
            raise Violation("LB1", f"{self.name}: {pending.error}")
        return True

    def _make_and_delete(self) -> User:
        created = self.machine.create_topic(self._own_topic, self.client.now, partitions=2)
        yield created  # a retry after a lost response can fail because the topic exists
        described = yield from self._described()
        if self._attempts > 1 and isinstance(described.error, NotThere):
            # Unanswered requests to the controller are retried, so an earlier deletion may have arrived late.
            self.shared.ledger.count("library: deleted by an earlier request")
            return
        if self._is_excused(described):
            return
        description = described.result()
        if len(description.partitions) != 2:
            raise Violation(
                "LB1", f"{self._own_topic} was made with 2 partitions, and has {description.partitions}"
            )
        deleted = self.machine.delete_topic(self._own_topic, self.client.now)
        yield deleted  # a retry after a lost response can fail because the topic is gone
        for _ in range(self._attempts):
            listed = self.machine.list_topics(self.client.now)
            yield listed
            if self._is_excused(listed) or self._own_topic not in listed.result():
                return
            yield Wait(50)
        described_again = self.machine.describe_topic(self._own_topic, self.client.now)
        yield described_again  # a delayed first CreateTopics attempt may have recreated the topic
        if described_again.error is None and described_again.result().topic_id == description.topic_id:
            raise Violation("LB1", f"{self._own_topic} was deleted ({deleted.error}), and is listed")

    def _described(self) -> Generator[UserStep, None, Pending[TopicDescription]]:
        """Describe this client's topic. Another node of a cluster can learn of its creation a little later."""
        attempts = self._attempts
        while True:
            described = self.machine.describe_topic(self._own_topic, self.client.now)
            yield described
            attempts -= 1
            if not attempts or not isinstance(described.error, NotThere):
                return described
            yield Wait(50)

    def _check_topics(self) -> User:
        listed = self.machine.list_topics(self.client.now)
        yield listed
        if not self._is_excused(listed):
            missing = set(self.shared.topics) - set(listed.result())
            if missing and not self.shared.ledger.may_lose_metadata():
                raise Violation("LB1", f"{sorted(missing)} are not listed, but were never deleted")

    def _check_end_offsets(self) -> User:
        ledger = self.shared.ledger
        topic = self.chance.one_of(*self.shared.topics.values())
        partitions = [TopicPartition(topic.name, index) for index in range(topic.partitions)]
        # An isolated former leader reports stale offsets until it closes its connections.
        min_end_offsets = {
            partition: 0
            if ledger.allows(DEPOSED_LEADER, when=self.shared.has_former_leader(str(partition)))
            else ledger.book(str(partition)).acked_end
            for partition in partitions
        }
        listed = self.machine.list_offsets(dict.fromkeys(partitions, LATEST), self.client.now)
        yield listed
        if self._is_excused(listed):
            return
        for partition, reported in listed.result().items():
            if reported.offset < min_end_offsets[partition] and not ledger.may_lose(str(partition)):
                raise Violation(
                    "LO7",
                    f"{partition} ends at {reported.offset}, and {min_end_offsets[partition]} was acknowledged",
                )
