"""The inputs of a year, which confluent-kafka writes, and what it was told about them."""

import json
from dataclasses import dataclass

import confluent_kafka
from confluent_kafka.admin import AdminClient, NewPartitions, OffsetSpec

from tests.cli.process import PATIENCE_S
from tests.year.year import Trouble

USERS = ("ann", "bob", "cy")
DELAYS_MS = (0, 2, 5_000, 200_000)
"""How far an event's time may lie behind that of the event before it."""


@dataclass(frozen=True)
class Event:
    id: int
    user: str
    time_ms: int
    partition: int
    offset: int


def write_transaction(year, topic, records, *, is_committed):
    """Write (key, value, time) triples, and return the partition and the offset of each."""
    producer = confluent_kafka.Producer(
        {"bootstrap.servers": year.broker.bootstrap, "transactional.id": topic, "partitioner": "murmur2"}
    )
    producer.init_transactions(PATIENCE_S)
    producer.begin_transaction()
    positions = {}
    for number, (key, value, time_ms) in enumerate(records):

        def remember(error, message, number=number):
            assert error is None
            positions[number] = (message.partition(), message.offset())

        text = None if value is None else json.dumps(value)
        producer.produce(topic, text, key, timestamp=time_ms, on_delivery=remember)
    producer.flush(PATIENCE_S)
    (producer.commit_transaction if is_committed else producer.abort_transaction)(PATIENCE_S)
    return [positions[number] for number in range(len(records))]


class Events:
    """A user's topic of events, with the default retention. Aborted events have negative ids."""

    def __init__(self, year, topic, *, may_grow=True):
        self.year, self.topic, self.may_grow = year, topic, may_grow
        self.committed = []
        self.partition_count = 1
        year.broker.create_topic(topic)

    def _admin(self):
        """Return a new client, which knows all partitions and has no connection that an outage has ended."""
        return AdminClient({"bootstrap.servers": self.year.broker.bootstrap})

    def write(self):
        if self.year.trouble is Trouble.MORE_PARTITIONS and self.may_grow:
            self.partition_count += 2
            admin = self._admin()
            admin.create_partitions([NewPartitions(self.topic, self.partition_count)])[self.topic].result()
        now_ms, choose = self.year.broker.now_ms(), self.year.random.choice
        write_transaction(self.year, self.topic, [(choose(USERS), {"id": -1}, now_ms)], is_committed=False)
        records = [
            (choose(USERS), {"id": event_id}, now_ms - delay_ms)
            for event_id, delay_ms in enumerate(DELAYS_MS * 2, len(self.committed))
        ]
        positions = write_transaction(self.year, self.topic, records, is_committed=True)
        for (user, value, time_ms), position in zip(records, positions, strict=True):
            self.committed.append(Event(value["id"], user, time_ms, *position))

    def stored(self):
        """Return the committed events that retention has not deleted."""
        partitions = [confluent_kafka.TopicPartition(self.topic, n) for n in range(self.partition_count)]
        admin = self._admin()
        answers = admin.list_offsets(dict.fromkeys(partitions, OffsetSpec.earliest()))
        starts = {partition.partition: answer.result().offset for partition, answer in answers.items()}
        return [event for event in self.committed if event.offset >= starts[event.partition]]

    def not_reported_as_lost(self):
        is_lost = self.year.reported_as_lost
        return [event for event in self.committed if not is_lost(self.topic, event.partition, event.offset)]


def changed_rows(random):
    """Return a round's changes of a table, as pairs of an id and a row, or None for a deletion.

    The first rows are seldom chosen, so they outlive any retention.
    """
    changes = []
    for account_id in random.choices(range(8), weights=range(1, 9), k=10):
        row = {"id": account_id, "status": random.choice(["open", "paid"]), "amount": random.randrange(100)}
        changes.append((account_id, None if random.random() < 0.2 else row))
    return changes


class Accounts:
    """A user's compacted topic that holds a table."""

    def __init__(self, year):
        self.year, self.rows = year, {}
        year.broker.create_topic("accounts", 2, cleanup_policy="compact")

    def write(self):
        now_ms, changes = self.year.broker.now_ms(), changed_rows(self.year.random)
        aborted = ('{"id": -1}', {"id": -1, "status": "open", "amount": 1000}, now_ms)
        write_transaction(self.year, "accounts", [aborted], is_committed=False)
        records = [(json.dumps({"id": account_id}), row, now_ms) for account_id, row in changes]
        write_transaction(self.year, "accounts", records, is_committed=True)
        self.rows = {account_id: row for account_id, row in (self.rows | dict(changes)).items() if row}
