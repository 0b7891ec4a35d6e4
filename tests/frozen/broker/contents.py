"""What a cluster has acknowledged, and the comparison with what it serves. Both go through librdkafka."""

import json
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from time import monotonic

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
    NewTopic,
)

from tests.cli.process import until
from tests.frozen.broker.nodes import PATIENCE_S

FILE_NAME = "contents.json"
FIRST_TIMESTAMP_MS = 1_700_000_000_000
BYTES_AS_TEXT = "latin-1"
"""Gives each byte a character of its own, so that JSON can hold any key or value."""


def client_settings(bootstrap: str) -> dict[str, object]:
    return {"bootstrap.servers": bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 200}


def login(user: str) -> dict[str, object]:
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": user,
        "sasl.password": password_of(user),
    }


def password_of(user: str) -> str:
    return f"the-password-of-{user}"


def results(futures: dict) -> list:
    return [future.result(PATIENCE_S) for future in futures.values()]


def _text(data: bytes | None) -> str | None:
    return None if data is None else data.decode(BYTES_AS_TEXT)


def _bytes(text: str | None) -> bytes | None:
    return None if text is None else text.encode(BYTES_AS_TEXT)


def _row(message: Message) -> dict:
    return {
        "partition": message.partition(),
        "offset": message.offset(),
        "timestamp": message.timestamp()[1],
        "key": _text(message.key()),
        "value": _text(message.value()),
        "headers": [[name, _text(value)] for name, value in message.headers() or ()],
    }


def in_order(rows: Iterable[dict]) -> list[dict]:
    return sorted(rows, key=lambda row: (row["partition"], row["offset"]))


def read(bootstrap: str, partition_counts: dict[str, int], **settings: object) -> dict[str, list[dict]]:
    """Return all records of some topics. By default, those of aborted transactions are left out."""
    rows: dict[str, list[dict]] = {topic: [] for topic in partition_counts}
    unread = {(topic, index) for topic, count in partition_counts.items() for index in range(count)}
    settings |= {
        "group.id": "reader",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "check.crcs": True,
        "fetch.wait.max.ms": 20,
        "fetch.error.backoff.ms": 20,
    }
    deadline = monotonic() + PATIENCE_S
    with closing(Consumer(client_settings(bootstrap) | settings)) as consumer:
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for topic, index in unread])
        while unread:
            assert monotonic() < deadline, f"not read to their ends: {sorted(unread)}"
            if (message := consumer.poll(0.1)) is None:
                continue
            if message.error() is None:
                rows[message.topic()].append(_row(message))
            else:
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                unread.discard((message.topic(), message.partition()))
    return {topic: in_order(found) for topic, found in rows.items()}


@dataclass
class Contents:
    """What one broker or cluster must hold. Each entry is made when the cluster acknowledges the change."""

    level: int
    """The release that created the data directory. Nobody has finalized an upgrade since."""
    partition_counts: dict[str, int] = field(default_factory=dict)
    settings: dict[str, dict[str, str]] = field(default_factory=dict)
    """The settings that a topic was given. It may have further ones."""
    records: dict[str, list[dict]] = field(default_factory=dict)
    aborted: dict[str, list[dict]] = field(default_factory=dict)
    """The records of transactions that were aborted, or left open."""
    offsets: dict[str, dict[str, list]] = field(default_factory=dict)
    """For each group, the committed offset and its metadata by `topic:partition`."""
    facts: dict = field(default_factory=dict)
    """Everything else that the writer passes to the check."""
    sent_count: int = 0

    @classmethod
    def load(cls, folder: Path, name: str = FILE_NAME) -> "Contents":
        return cls(**json.loads((folder / name).read_text("utf-8")))

    def save(self, folder: Path, name: str = FILE_NAME) -> None:
        (folder / name).write_text(json.dumps(asdict(self), indent=1), "utf-8")

    # ---- changes -----------------------------------------------------------------------------------

    def add_topic(self, topic: str, partition_count: int = 1, rows: Iterable[dict] = ()) -> None:
        """Note a topic that a command has created."""
        self.partition_counts[topic], self.settings[topic] = partition_count, {}
        self.records[topic] = list(rows)

    def create(
        self, bootstrap: str, topic: str, settings: str = "", partition_count: int = 1, replicas: int = 1
    ) -> None:
        """Create a topic. `settings` are pairs such as `segment.ms=1`, separated by spaces."""
        self.add_topic(topic, partition_count)
        self.settings[topic] = dict(pair.split("=") for pair in settings.split())
        admin = AdminClient(client_settings(bootstrap))
        results(
            admin.create_topics([NewTopic(topic, partition_count, replicas, config=self.settings[topic])])
        )

    def configure(self, bootstrap: str, topic: str, name: str, text: str) -> None:
        self.settings[topic][name] = text
        entry = ConfigEntry(name, text, incremental_operation=AlterConfigOpType.SET)
        admin = AdminClient(client_settings(bootstrap))
        results(
            admin.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[entry])])
        )

    def send(self, producer: Producer, records: Iterable[tuple], *, is_aborted: bool = False) -> None:
        """Send records, each a topic, a partition, a key, a value and any number of headers."""
        reports = []
        for topic, partition, key, value, *headers in records:
            self.sent_count += 1
            timestamp = FIRST_TIMESTAMP_MS + 1000 * self.sent_count
            row = {
                "partition": partition,
                "timestamp": timestamp,
                "key": key,
                "value": value,
                "headers": headers,
            }
            producer.produce(
                topic,
                _bytes(value),
                _bytes(key),
                partition,
                timestamp=timestamp,
                headers=[(name, _bytes(text)) for name, text in headers],
                on_delivery=lambda error, message, row=row: reports.append((error, message, row)),
            )
        assert producer.flush(PATIENCE_S) == 0
        for error, message, row in reports:
            assert error is None, (message.topic(), error)
            rows = (self.aborted if is_aborted else self.records).setdefault(message.topic(), [])
            rows.append(row | {"offset": message.offset()})

    def commit(self, bootstrap: str, group: str, topic: str, partition: int, offset: int) -> None:
        metadata = f"{group} at {offset}"
        with closing(Consumer(client_settings(bootstrap) | {"group.id": group})) as consumer:
            position = TopicPartition(topic, partition, offset, metadata)
            (answer,) = consumer.commit(offsets=[position], asynchronous=False)
        assert answer.error is None
        self.offsets.setdefault(group, {})[f"{topic}:{partition}"] = [offset, metadata]

    def drop(self, topic: str, is_gone) -> None:
        """Note that some records were deleted on purpose."""
        kept = [row for row in self.records[topic] if not is_gone(row)]
        assert kept != self.records[topic]
        self.records[topic] = kept

    # ---- comparisons -------------------------------------------------------------------------------

    def await_records(self, bootstrap: str, topic: str, what: str) -> None:
        """Wait for work in the background, after which a topic has the expected records."""
        counts, expected = {topic: self.partition_counts[topic]}, in_order(self.records[topic])
        until(lambda: read(bootstrap, counts)[topic] == expected, what, PATIENCE_S)

    def compare(self, bootstrap: str) -> None:
        """Assert that the cluster has exactly these topics, records, groups and offsets."""
        admin = AdminClient(client_settings(bootstrap))
        topics = admin.list_topics(timeout=PATIENCE_S).topics
        counts = {name: len(topic.partitions) for name, topic in topics.items() if not name.startswith("__")}
        assert counts == self.partition_counts
        assert read(bootstrap, counts) == {topic: in_order(rows) for topic, rows in self.records.items()}
        if self.aborted:
            uncommitted = read(
                bootstrap,
                {topic: counts[topic] for topic in self.aborted},
                **{"isolation.level": "read_uncommitted"},
            )
            assert uncommitted == {
                topic: in_order(rows + self.records[topic]) for topic, rows in self.aborted.items()
            }
        for topic, settings in self.settings.items():
            if settings:
                assert settings.items() <= topic_settings(admin, topic).items(), topic
        for group, offsets in self.offsets.items():
            (found,) = results(admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
            assert {
                f"{one.topic}:{one.partition}": [one.offset, one.metadata] for one in found.topic_partitions
            } == offsets


def topic_settings(admin: AdminClient, topic: str) -> dict[str, str]:
    (entries,) = results(admin.describe_configs([ConfigResource("topic", topic)]))
    own = ConfigSource.DYNAMIC_TOPIC_CONFIG.value
    return {name: entry.value for name, entry in entries.items() if entry.source == own}


@contextmanager
def producing(bootstrap: str, **settings: object) -> Iterator[Producer]:
    defaults = {"enable.idempotence": True, "linger.ms": 5, "retry.backoff.ms": 20}
    producer = Producer(client_settings(bootstrap) | defaults | settings)
    try:
        if "transactional.id" in settings:
            producer.init_transactions(PATIENCE_S)
        else:
            # An idempotent producer that is not connected yet asks for its id only half a second later.
            producer.list_topics(timeout=PATIENCE_S)
        yield producer
    finally:
        producer.purge()
        producer.close()
