"""The simulated native clients that read the sparse topics, whose offsets have gaps (`oracle.py`).

They read by subscription (IDLE), by FETCH and SEARCH, and in a consumer group and a share group.

Each is a generator that calls `actor.machine`, the client library, and yields what it waits for. `shared.is_over` is
set when the faults end, and an actor that `is_last` was started after that to finish the work. A passage is a range
of offsets that one reader has passed over; the oracle checks at the end that the reader has missed nothing in it.
"""

from typing import Final

from rafka.client.errors import ClientError
from rafka.client.offsets import TopicPartition
from rafka.native.errors import NotHeld
from rafka.native.machine.routing import is_passing
from rafka.native.values import Position
from rafka.sim.clients.library_driver import User
from rafka.sim.clients.scripted_client import Wait
from rafka.sim.native.actor import NativeActor
from rafka.sim.native.readers import CREDITS
from rafka.sim.native.sparse.oracle import HOT_KEYS, SPARSE_TOPICS, SparseOracle
from rafka.sim.oracles.ledger import Violation

SPARSE_GROUP: Final = "sparse-members"
SPARSE_SHARE_GROUP: Final = "sparse-workers"


def follow(topic: str, oracle: SparseOracle, actor: NativeActor) -> User:
    """Follow a topic to its end. Now and then begin again, at the same position or at any earlier offset."""
    shared, chance, partition = actor.shared, actor.chance, TopicPartition(topic, 0)
    position, passage = Position(0), oracle.begin(actor.name, topic, 0)

    def has_work() -> bool:
        return not shared.is_over or position.offset < oracle.end_of(topic)

    while has_work():
        reader = actor.machine.subscribe(topic, 0, position, chance.one_of(*CREDITS))
        while has_work() and (shared.is_over or not chance.happens(0.03)):
            for record in (yield from actor.poll(reader)):
                oracle.seen(record)
                oracle.passed(passage, record.offset)
            position = reader.positions.get(partition, position)
            passage.end = max(passage.end, position.offset)
            yield actor.rest(0.2)
        if actor.is_told_of_deletion:
            raise Violation("NP7", f"{topic}: {actor.name} is told of deleted records")
        actor.wake()
        yield reader.close(is_clean=True)
        if not shared.is_over and chance.happens(0.3):
            position = Position(chance.below(position.offset + 1))
            passage = oracle.begin(actor.name, topic, position.offset)
    if actor.is_last:
        # The record that has replaced a missing one may lie beyond all that any client knows of.
        remaining = yield from actor.result(actor.machine.fetch(partition, position, 1 << 20))
        for record in remaining:
            oracle.seen(record)
        oracle.audit(topic)


def browse(oracle: SparseOracle, actor: NativeActor) -> User:
    """Fetch or search from any offset, so also from inside a transaction or a gap, and go on from the last record."""
    chance = actor.chance
    while not actor.shared.is_over:
        yield Wait(chance.below(200))
        partition = TopicPartition(chance.one_of(*SPARSE_TOPICS), 0)
        position = Position(chance.below(oracle.end_of(partition.topic) + 1))
        key = chance.one_of(None, chance.one_of(*HOT_KEYS))
        passage = oracle.begin(actor.name, partition.topic, position.offset, key)
        if key is not None:
            search = actor.machine.search(partition, key, None, None, position.offset, 9)
            for offset in (yield from actor.result(search)):
                oracle.passed(passage, offset)
            continue
        for _ in range(2):
            fetch = actor.machine.fetch(partition, position, chance.one_of(1, 20))
            for record in (yield from actor.result(fetch)):
                oracle.seen(record)
                oracle.passed(passage, record.offset)
                position = record.next
            yield actor.rest()


def consume(oracle: SparseOracle, actor: NativeActor) -> User:
    """Process both topics in a consumer group, whose stored positions then lie before, in and behind gaps."""
    chance = actor.chance
    while _has_work(SPARSE_GROUP, oracle, actor):
        member = actor.machine.join(SPARSE_GROUP, SPARSE_TOPICS, 0, chance.one_of(*CREDITS), auto_store=True)
        while _has_work(SPARSE_GROUP, oracle, actor) and (actor.is_last or not chance.happens(0.02)):
            for record in (yield from actor.poll(member)):
                oracle.seen(record)
                oracle.processed[SPARSE_GROUP, record.topic].add(record.offset)
            yield actor.rest(0.2)
        actor.wake()
        yield member.close(is_clean=True)


def work(oracle: SparseOracle, actor: NativeActor) -> User:
    """Accept the records of both topics in a share group that reads only committed ones."""
    member = actor.machine.share(
        SPARSE_SHARE_GROUP, SPARSE_TOPICS, 100 if actor.is_last else actor.chance.one_of(2, 32)
    )
    while _has_work(SPARSE_SHARE_GROUP, oracle, actor):
        records = yield from actor.poll(member)
        for record in records:
            oracle.seen(record)
            oracle.processed[SPARSE_SHARE_GROUP, record.topic].add(record.offset)
        for topic in SPARSE_TOPICS:
            if by_offset := {fetched.offset: fetched for fetched in records if fetched.topic == topic}:
                actor.wake()
                try:
                    yield from actor.result(member.settle("ack", list(by_offset.values())))
                except ClientError as error:
                    if not (isinstance(error, NotHeld) or is_passing(error)):
                        raise
    actor.wake()
    yield member.close(is_clean=True)


def _has_work(group: str, oracle: SparseOracle, actor: NativeActor) -> bool:
    """Return whether a member must go on. The last one does until its group has missed nothing."""
    if not actor.is_last:
        return not actor.shared.is_over
    return any(oracle.missed(topic, oracle.processed[group, topic]) for topic in SPARSE_TOPICS)
