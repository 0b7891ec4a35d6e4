"""Moving the clock: its effects are visible as soon as `advance` returns."""

from datetime import timedelta

import pytest
from confluent_kafka import KafkaException, Producer

import rafka.testing
from rafka.client.blocking import Admin, Consumer
from rafka.core.errors import ConfigError


def test_retention_deletes_records_after_their_time_and_not_before(kafka):
    kafka.create_topic("hour", 12, retention_ms=3_600_000)
    kafka.produce("hour", *"abcdefghijkl")
    kafka.advance(minutes=58)
    assert len(kafka.records("hour")) == 12
    kafka.advance(timedelta(minutes=3))
    assert kafka.records("hour") == []
    assert kafka.produce("hour", "new") == [(0, 1)]
    kafka.advance(seconds=1)
    assert kafka.records("hour") == [(None, b"new")]


def test_compaction_runs_and_tombstones_expire(kafka):
    kafka.create_topic("table", cleanup_policy="compact", segment_ms=60_000, min_cleanable_dirty_ratio=0)
    kafka.produce("table", ("a", "1"), ("b", "1"), ("a", "2"), ("b", None))
    kafka.advance(minutes=2)
    kafka.produce("table", ("c", "1"))
    kafka.advance()
    assert kafka.records("table") == [(b"a", b"2"), (b"b", None), (b"c", b"1")]
    kafka.advance(days=2)
    kafka.produce("table", ("d", "1"))  # the cleaner visits a log only when it has a dirty segment
    kafka.advance()
    assert kafka.records("table") == [(b"a", b"2"), (b"c", b"1"), (b"d", b"1")]


def test_a_silent_member_is_removed_and_its_offsets_expire_a_week_later(kafka):
    kafka.produce("work", "x")
    # A static member does not leave its group when it closes.
    options = {"group_instance_id": "one", "session_timeout_ms": 600_000, "auto_offset_reset": "earliest"}
    with Consumer(kafka.bootstrap, "work", group_id="g", **options) as consumer:
        next(consumer)
        consumer.commit()
    with Admin(kafka.bootstrap) as admin:
        kafka.advance(minutes=6)
        assert len(admin.describe_group("g").members) == 1
        kafka.advance(minutes=6)
        assert admin.describe_group("g").state == "Empty"
    kafka.advance(days=6)
    assert kafka.committed("g") == {("work", 0): 1}
    kafka.advance(days=2)
    assert kafka.committed("g") == {}


def test_small_steps_add_up_and_survive_a_restart(kafka):
    kafka.create_topic("stamped", 3, message_timestamp_type="LogAppendTime")
    expected = kafka.now_ms() + 10 * 45_000
    for _ in range(10):
        kafka.advance(seconds=45)
    kafka.produce("stamped", *"abc", timestamp=0)
    kafka.restart()
    kafka.produce("stamped", *"abc", timestamp=0)
    stamps = [one.timestamp for one in kafka.records("stamped", details=True)]
    assert len(stamps) == 6
    assert expected <= min(stamps) <= max(stamps) <= kafka.now_ms()


def test_a_duration_needs_a_unit_and_cannot_be_negative():
    with pytest.raises(ConfigError, match="has no unit"):
        rafka.testing.broker().advance(5)
    with pytest.raises(ConfigError, match="only moves forward"):
        rafka.testing.broker().advance(days=-1)


def test_a_transaction_times_out():
    with rafka.testing.broker() as b:
        b.create_topic("t")
        producer = Producer({"bootstrap.servers": b.bootstrap, "transactional.id": "slow", "log_level": 0})
        producer.list_topics("t", 30)
        producer.init_transactions(30)
        producer.begin_transaction()
        producer.produce("t", "late")
        assert producer.flush(30) == 0
        b.advance(minutes=2)
        with pytest.raises(KafkaException, match="fenced"):
            producer.commit_transaction(30)
