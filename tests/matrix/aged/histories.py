"""Seeded histories that leave logs as years of use would. A seed gives the same offsets on every kind of cluster.

A history has three *eras*. The producers expire after the first, and the leaders change after the first and the second.
"""

import time
from random import Random
from typing import ClassVar

from rafka.client import TopicPartition
from tests.clients.support import PATIENCE, producer_of, until
from tests.matrix.aged.logs import Log

ERAS = range(3)
SEGMENT_BYTES = 1 << 20
LARGE_BYTES = 530_000
"""Two values of this size do not fit into one segment."""
DAY_MS = 86_400_000
HOT_KEYS = [b"a", b"b", b"c"]
COMPACTED = {"cleanup_policy": "compact"}
COMMON_CONFIG = {
    "segment_bytes": SEGMENT_BYTES,
    "retention_ms": -1,
    "min_cleanable_dirty_ratio": 0,
    "delete_retention_ms": 100,
    "min_compaction_lag_ms": DAY_MS,  # compaction runs only when the history says so
}


class Producers:
    """The producers that write all logs of one cluster. Each `flush` sends one batch."""

    def __init__(self, bootstrap):
        self._bootstrap = bootstrap
        self.plain = self.new()
        self.idempotent = [
            self.new(enable_idempotence=True, compression_type=codec) for codec in ("none", "gzip")
        ]
        self.transactional = [self.new_transactional(name) for name in ("first", "second")]

    def new(self, **settings):
        return producer_of(self._bootstrap, linger_ms=1000, retry_backoff_ms=10, **settings)

    def new_transactional(self, name):
        producer = self.new(transactional_id=name, transaction_timeout_ms=DAY_MS, message_timeout_ms=60_000)
        producer.init_transactions(4 * PATIENCE)
        return producer


class History:
    """The history of one topic. A subclass says what happens in each era."""

    topic: str
    config: ClassVar = {}
    store_config: ClassVar = {}
    """Further settings for a cluster that has an object store. Elsewhere, the topic is an ordinary one."""

    def __init__(self, site, producers, seed):
        self.site, self.producers = site, producers
        self.random = Random(f"{seed} {self.topic}")
        self.timestamp_ms = 0
        """The time of new records; 0 is the present."""
        self.create()

    def live_through(self, era):
        raise NotImplementedError

    def create(self):
        config = COMMON_CONFIG | self.config | (self.store_config if self.site.has_store else {})
        self.site.create([self.topic], **config)
        self.log = Log(self.topic, is_compacted=config.get("cleanup_policy") == "compact")

    def write(self, producer, records):
        """Write pairs of key and value as one batch, and return their offsets."""
        offsets, reports = range(self.log.end, self.log.end + len(records)), []
        producer.list_topics(self.topic, PATIENCE)
        for key, value in records:
            producer.produce(
                self.topic,
                value,
                key,
                partition=0,
                timestamp=self.timestamp_ms,
                on_delivery=lambda error, message: reports.append(error or message.offset()),
            )
            self.log.append(key, value)
        assert producer.flush(2 * PATIENCE) == 0
        assert reports == list(offsets), self.topic
        return offsets

    def random_value(self, size):
        return self.random.randbytes(4).hex().encode().ljust(size, b".")

    def random_key(self, hot_share):
        """Return one of the few keys that are updated all the time, or a key that is never written again."""
        is_hot = self.random.random() < hot_share
        return self.random.choice(HOT_KEYS) if is_hot else self.random.randbytes(4).hex().encode()

    def write_batch(self, producer):
        records = []
        for _ in range(self.random.choice([1, 1, 2, 4])):
            key = self.random_key(hot_share=0.85)
            is_tombstone = self.random.random() < 0.15
            records.append((key, None if is_tombstone else self.random_value(self.random.randrange(8, 120))))
        return self.write(producer, records)

    def write_batches(self, count):
        for _ in range(count):
            self.write_batch(self.random.choice([self.producers.plain, *self.producers.idempotent]))

    def write_transactions(self, outcomes=None):
        """Write two interleaved transactions, each of which commits or aborts."""
        written = {producer: [] for producer in self.producers.transactional}
        for producer in written:
            producer.begin_transaction()
        for producer in [*written, self.random.choice([*written])]:
            written[producer] += self.write_batch(producer)
        outcomes = outcomes or self.random.choices(["commit", "abort"], k=2)
        for (producer, offsets), outcome in zip(written.items(), outcomes, strict=True):
            if outcome == "commit":
                producer.commit_transaction(PATIENCE)
            else:
                producer.abort_transaction(PATIENCE)
                self.log.aborted.update(offsets)
            self.log.markers.add(self.log.end)
            self.log.end += 1
            until(lambda: self.site.end_of(self.topic) == self.log.end, "the marker is written")

    def begin_segment(self):
        """Write a large record. If it stays, compaction cannot merge its segment with another such segment."""
        (offset,) = self.write(
            self.producers.plain, [(self.random_key(0.25), self.random_value(LARGE_BYTES))]
        )
        self.log.segment_starts.append(offset)

    def write_segment(self, *, with_transactions=False):
        self.begin_segment()
        self.write_batches(self.random.randrange(4, 12))
        if with_transactions:
            self.write_transactions()
            self.write_batches(self.random.randrange(2))

    def served_offsets(self):
        return {message.offset() for message in self.site.records_of([self.topic])}

    def compact(self, before=None, **config):
        """Let the cleaner run until it has done the closed segments, or all offsets before the given one."""
        superseded = self.log.superseded(before or self.log.segment_starts[-1])
        self.site.alter(self.topic, min_compaction_lag_ms=0, **config)
        until(
            lambda: superseded.isdisjoint(self.served_offsets()), f"{self.topic} is compacted", 2 * PATIENCE
        )

    def pause_compaction(self):
        self.site.alter(self.topic, min_compaction_lag_ms=DAY_MS)

    def trim(self, offset):
        self.site.admin.delete_records({TopicPartition(self.topic, 0): offset})
        self.log.start = offset


class Compacted(History):
    topic, config = "compacted", COMPACTED
    has_transactions = False

    def live_through(self, era):
        self.pause_compaction()
        for _ in range(2):
            self.write_segment(with_transactions=self.has_transactions)
        self.compact()


class Changelog(Compacted):
    topic, has_transactions = "changelog", True


class Idle(History):
    """Rafka also compacts the last segment of this log, which then ends with a gap. Kafka would wait for another write."""

    topic, config = "idle", COMPACTED

    def live_through(self, era):
        self.write_batches(8)
        if era == ERAS[-1]:
            self.write(self.producers.idempotent[0], [(key, None) for key in HOT_KEYS])
            if not self.site.is_kafka:
                self.compact(before=self.log.end, max_compaction_lag_ms=100)


class OnceCompacted(Compacted):
    topic = "once-compacted"

    def live_through(self, era):
        if era > 0:
            super().live_through(era)
        if era == ERAS[-1]:
            self.site.alter(self.topic, cleanup_policy="delete")
            self.write_batches(3)


class NewlyCompacted(History):
    topic = "newly-compacted"

    def live_through(self, era):
        self.write_segment(with_transactions=era == 1)
        if era == ERAS[-1]:
            self.log.is_compacted = True
            self.compact(cleanup_policy="compact")


class Transactions(History):
    """The log ends with aborted transactions."""

    topic = "transactions"

    def live_through(self, era):
        self.write_batches(2)
        self.write_transactions()
        self.write_transactions(["abort", "abort"] if era == ERAS[-1] else None)


class OpenTransaction(History):
    """A transaction stays open through a change of leader, and for ever."""

    topic = "open-transaction"

    def live_through(self, era):
        if era == 1:
            self.producer = self.producers.new_transactional("open")
            self.producer.begin_transaction()
            self.log.open_from = self.write_batch(self.producer)[0]
        self.write_batches(2)
        self.write_transactions()


class Trimmed(History):
    """The log starts inside a batch of an aborted transaction."""

    topic = "trimmed"

    def live_through(self, era):
        self.write_segment()
        if era == 1:
            self.write_transactions(["abort", "commit"])
            self.trim(min(self.log.aborted) + 1)


class Emptied(History):
    topic = "emptied"

    def live_through(self, era):
        self.write_batches(3)
        self.trim(self.log.end)


class Expired(History):
    """Retention deletes the first era, whose records are a month old."""

    topic = "expired"

    def live_through(self, era):
        self.timestamp_ms = int(time.time() * 1000) - 30 * DAY_MS if era == 0 else 0
        self.write_segment()
        if era == ERAS[-1]:
            self.log.start = self.log.segment_starts[1]
            self.site.alter(self.topic, retention_ms=DAY_MS)
            until(lambda: self.site.start_of(self.topic) == self.log.start, "the first segment has expired")


class Recreated(History):
    topic = "recreated"

    def live_through(self, era):
        if era == 1:
            self.site.delete([self.topic])
            self.create()
        producer = self.producers.new(enable_idempotence=True)
        for _ in range(4):
            self.write_batch(producer)


class Tiered(History):
    topic, store_config = "tiered", {"remote_storage_enable": "true", "local_retention_ms": 100}

    def live_through(self, era):
        self.write_segment(with_transactions=True)
        if era == ERAS[-1] and self.site.has_store:
            last_segment = self.log.segment_starts[-1]
            until(
                lambda: self.site.local_start_of(self.topic) >= last_segment, "old records have left the disk"
            )


class Diskless(History):
    topic = "diskless"
    store_config: ClassVar = {"diskless_enable": "true", "local_retention_ms": 100}

    live_through = Tiered.live_through


class Erased(History):
    """`rafka erase` removes two of the three hot keys. On Kafka they stay."""

    topic = "erased"

    def live_through(self, era):
        self.write_segment(with_transactions=era == 1)
        if era > 0 and not self.site.is_kafka:
            key = HOT_KEYS[era]
            self.site.run("erase", self.topic, "--key", key.decode())
            self.log.records = [record for record in self.log.records if record.key != key]


class ErasedCompacted(Erased):
    topic, config = "erased-compacted", COMPACTED

    def live_through(self, era):
        super().live_through(era)
        self.compact()


class ErasedTiered(Erased):
    topic, store_config = "erased-tiered", Tiered.store_config


HISTORIES = [
    Compacted,
    Changelog,
    Idle,
    OnceCompacted,
    NewlyCompacted,
    Transactions,
    OpenTransaction,
    Trimmed,
    Emptied,
    Expired,
    Recreated,
    Tiered,
    Diskless,
    Erased,
    ErasedCompacted,
    ErasedTiered,
]


def age(site, seed, kinds=HISTORIES):
    """Take a cluster through the histories, and note in `site.logs` what was acknowledged."""
    producers = Producers(site.bootstrap)
    histories = [kind(site, producers, seed) for kind in kinds]
    topics = [history.topic for history in histories]
    for era in ERAS:
        for history in histories:
            history.live_through(era)
        if era == 0:
            site.expire_producers(topics)
        if era != ERAS[-1]:
            site.change_leaders(topics)
    site.logs = {history.topic: history.log for history in histories}
