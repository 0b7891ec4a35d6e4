"""The worker against a real broker: transactions, fencing, dead letters, offsets and outages."""

import json
import threading
import time

import attrs
import pytest

import rafka.testing
from rafka.client import Admin, Producer, TopicPartition
from rafka.client.dead_letters.letters import origin_of
from rafka.connect import ConnectRecord, FatalError, SourceBatch
from rafka.connect.connectors.files.sink import FileSink, FileSinkSettings
from rafka.connect.pipeline.registry import RegistrySettings
from rafka.connect.pipeline.topics import TopicSinkSettings, TopicSourceSettings
from rafka.connect.worker.task import ConnectTask
from rafka.web.clients import ClusterAccess
from rafka.web.registry.app import registry_app
from tests.connect.services import wait_until
from tests.connect.support import (
    Collect,
    Count,
    await_markers,
    collecting,
    committed,
    counting,
    drain,
    run_of,
    running,
    unique,
    values,
)
from tests.web.support import served


def numbers(broker, topic):
    return [one["n"] for one in values(committed(broker, topic))]


def test_a_source_resumes_at_positions_that_are_stored_as_kafka_connect_does(broker):
    name = unique()
    assert drain(broker, counting(name, 4)).written == 4
    assert drain(broker, counting(name, 9)).written == 5
    assert numbers(broker, name) == list(range(9))
    last = committed(broker, f"connect-{name}-offsets")[-1]
    assert (last.key, last.value) == (b'["%s",{"stream":"count"}]' % name.encode(), b"9")


def test_a_zombie_source_is_fenced(broker):
    name, frozen, thawed = unique(), threading.Event(), threading.Event()

    class Zombie(Count):
        def poll(self, timeout_s):
            if self.next:
                frozen.set()
                thawed.wait(60)
            return super().poll(timeout_s)

    with pytest.raises(FatalError, match="taken over"), running(broker, counting(name, 9, Zombie)) as zombie:
        frozen.wait(60)
        drain(broker, counting(name, 9))
        thawed.set()
        wait_until(lambda: zombie.progress.state == "failed")
    assert numbers(broker, name) == list(range(9))


def test_a_source_that_goes_away_is_waited_for(broker):
    name, outages = unique(), [3, 6]

    class Flaky(Count):
        def poll(self, timeout_s):
            batch = super().poll(timeout_s)
            if self.next in outages:
                outages.remove(self.next)
                raise ConnectionResetError("gone")
            return batch

    assert drain(broker, counting(name, 9, Flaky)).retries == 2
    assert numbers(broker, name) == list(range(9))


def test_a_record_that_is_too_large_becomes_a_shortened_dead_letter(broker):
    class Large(Count):
        def poll(self, timeout_s):
            return SourceBatch([ConnectRecord(b"x" * 3_000_000), ConnectRecord({"n": 1})], is_last=True)

    name = unique()
    with pytest.raises(FatalError, match=r"more than max_record .* set dead_letters"):
        drain(broker, counting(name, 0, Large))
    drain(broker, counting(name, 0, Large, dead_letters=f"{name}.dlq"))
    assert numbers(broker, name) == [1]
    (letter,) = committed(broker, f"{name}.dlq")
    assert dict(letter.headers)["__connect.errors.truncated.from"] == b"3000000"


def test_a_sink_reads_only_committed_records_and_resumes_with_its_group(broker):
    name, rows = unique(), []
    broker.create_topic(name)
    with Producer(broker.bootstrap, transactional_id=name) as producer:
        with pytest.raises(KeyError), producer.transaction():
            producer.send(name, b'{"n": "aborted"}')
            raise KeyError
        with producer.transaction():
            producer.send(name, b'{"n": 1}')
    await_markers(broker)
    drain(broker, collecting(name, rows))
    broker.produce(name, b'{"n": 2}')
    assert drain(broker, collecting(name, rows)).lag == {"records": 0}
    assert rows == [{"n": 1}, {"n": 2}]


def test_a_sink_sets_aside_what_it_cannot_read_or_write(broker):
    name, rows = unique(), []
    broker.produce(name, b'{"n": 0}', b"{", b'{"bad": 2}', b'{"n": 3}')
    with pytest.raises(FatalError, match=f"offset 1 of {name}-0 is rejected: it is not JSON"):
        drain(broker, collecting(name, rows))
    progress = drain(broker, collecting(name, rows, dead_letters=f"{name}.dlq"))
    assert (progress.read, progress.written, progress.rejected) == (4, 2, 2)
    assert rows == [{"n": 0}, {"n": 3}]
    letters = committed(broker, f"{name}.dlq")
    assert [(one.value, origin_of(one.headers).offset) for one in letters] == [(b"{", 1), (b'{"bad": 2}', 2)]


def test_a_sinks_own_offsets_beat_the_groups(broker):
    name, rows, stored = unique(), [], [2]

    class Keeper(Collect):
        def stored_offsets(self, partitions):
            return dict.fromkeys(partitions, stored[0])

    broker.produce(name, *(b'{"n": %d}' % n for n in range(3)))
    drain(broker, collecting(name, []))
    drain(broker, collecting(name, rows, Keeper))
    assert rows == [{"n": 2}]
    stored[0] = 50
    with pytest.raises(FatalError, match="made anew"):
        drain(broker, collecting(name, rows, Keeper))


def make_anew(broker, name, *contents):
    with Admin(broker.bootstrap) as admin:
        admin.delete_topic(name)
    broker.create_topic(name)
    broker.produce(name, *contents)


def test_a_sink_that_may_skip_follows_a_topic_that_is_made_anew_while_it_is_stopped_or_runs(broker, tmp_path):
    name, path = unique(), tmp_path / "out.txt"
    task = collecting(name, FileSinkSettings(path=path), FileSink, skips_gaps=True)
    broker.produce(name, *"ab")
    drain(broker, task)
    make_anew(broker, name, *"cde")
    with running(broker, task) as run:
        wait_until(lambda: run.progress.written == 3)
        make_anew(broker, name, *"fghi")
        wait_until(lambda: run.progress.written == 7)
    assert (path.read_text().split(), run.progress.gaps) == (list("abcdefghi"), 2)


def test_records_that_are_deleted_ahead_of_a_running_sink_are_reported(broker):
    name, rows = unique(), []

    class Slow(Collect):
        def write(self, batch):
            if not rows:
                with Admin(broker.bootstrap) as admin:
                    admin.delete_records({TopicPartition(name, 0): 7})
            super().write(batch)

    for n in range(8):
        broker.produce(name, json.dumps({"n": n, "large": "x" * 600_000}))
    with pytest.raises(FatalError, match="were deleted before they were read"):
        drain(broker, collecting(name, rows, Slow))
    assert rows[-1]["n"] < 7
    assert drain(broker, collecting(name, rows, Slow, skips_gaps=True)).gaps == 1
    assert (rows[0]["n"], rows[-1]["n"]) == (0, 7)


def test_a_batch_is_bounded_in_bytes_also_if_its_records_were_compressed(broker):
    name, sizes = unique(), []

    class Small(Collect):
        batch_bytes = 500_000

        def write(self, batch):
            sizes.append(len(batch.records))

    broker.create_topic(name)
    with Producer(broker.bootstrap, compression_type="gzip") as producer:
        producer.send_batch(name, [json.dumps("x" * 100_000)] * 60)
    drain(broker, collecting(name, None, Small))
    assert (sum(sizes), max(sizes)) == (60, 5)


def test_a_sink_that_starts_at_the_end_misses_nothing_while_it_is_down(broker):
    name, rows = unique(), []
    broker.produce(name, b'{"n": 0}')
    drain(broker, collecting(name, rows, start="latest"))
    broker.produce(name, b'{"n": 1}')
    drain(broker, collecting(name, rows, start="latest"))
    assert rows == [{"n": 1}]


def test_a_sink_that_starts_at_the_end_reads_a_new_topic_and_a_new_partition_whole(broker):
    name, rows = unique(), []
    task = collecting(name, rows, start="latest", skips_gaps=True)
    broker.produce(name, b'{"n": 0}')
    drain(broker, task)
    with Admin(broker.bootstrap) as admin:
        admin.create_partitions(name, 2)
    broker.produce(name, b'{"n": 1}', partition=1)
    drain(broker, task)
    make_anew(broker, name, b'{"n": 2}', b'{"n": 3}')
    assert drain(broker, task).gaps == 1
    assert rows == [{"n": 1}, {"n": 2}, {"n": 3}]


class Backfill(Count):
    def poll(self, timeout_s):
        hour_ago_ms = time.time_ns() // 1_000_000 - 3_600_000
        return SourceBatch([ConnectRecord({"n": 1}, timestamp=one) for one in (5, hour_ago_ms)], is_last=True)


def test_only_records_that_retention_would_delete_get_the_present_time(broker):
    name, kept = unique(), unique()
    drain(broker, counting(name, 0, Backfill))
    old, recent = committed(broker, name)
    assert old.timestamp > recent.timestamp
    assert (list(old.headers), list(recent.headers)) == ([("rafka.connect.timestamp", b"5")], [])
    with Admin(broker.bootstrap) as admin:
        admin.create_topic(kept, 1, configs={"retention.ms": "-1"})
    drain(broker, counting(kept, 0, Backfill))
    assert committed(broker, kept)[0].timestamp == 5


class Skewed(Count):
    """Its clock is at first right, then two hours fast, and then a day slow."""

    def poll(self, timeout_s):
        times = [time.time_ns() // 1_000_000 + hours * 3_600_000 for hours in (0, 2, -24)]
        return SourceBatch([ConnectRecord(b"%d" % one, timestamp=one) for one in times], is_last=True)


@pytest.mark.parametrize("is_copy", [False, True])
def test_a_time_that_the_topic_would_refuse_moves_to_a_header(broker, is_copy):
    name = unique()
    strict = f"{name}.copy" if is_copy else name
    with Admin(broker.bootstrap) as admin:
        admin.create_topic(strict, 1, configs={"message.timestamp.before.max.ms": "3600000"})
        if is_copy:
            admin.create_topic(name, 1, configs={"message.timestamp.after.max.ms": str(1 << 62)})
    drain(broker, counting(name, 0, Skewed))
    if is_copy:
        drain(broker, collecting(name, None, None, writes=TopicSinkSettings(topic="{topic}.copy")))
    right, *wrong = committed(broker, strict)
    assert (right.timestamp, list(right.headers)) == (int(right.value), [])
    assert [list(one.headers) for one in wrong] == [[("rafka.connect.timestamp", one.value)] for one in wrong]
    assert len(wrong) == 2


def test_a_task_is_rejecting_from_its_fifth_dead_letter_in_a_row_to_its_next_good_record(broker):
    run, states = run_of(broker, counting(unique(), 0)), []
    for read, written, rejected in [(4, 0, 4), (1, 0, 1), (0, 0, 0), (9, 0, 8), (5, 0, 5), (2, 1, 1)]:
        run.count(read, written, rejected)
        states.append(run.progress.state)
    assert states == ["running", "rejecting", "rejecting", "running", "rejecting", "running"]


def test_a_linked_sink_gets_an_old_record_with_its_own_time(broker):
    name, found = unique(), []

    class Times(Collect):
        def write(self, batch):
            found.extend((one.timestamp, one.headers) for one in batch.records)

    drain(broker, counting(name, 0, Backfill, is_linked=True))
    drain(broker, collecting(name, None, Times, is_linked=True))
    assert (found[0], committed(broker, name)[0].timestamp > 5) == ((5, ()), True)


def test_a_copy_commits_records_with_their_offsets(broker):
    name = unique()
    broker.produce(name, b'{"n": 0}', b'{"n": 1}')
    task = collecting(name, None, None, writes=TopicSinkSettings(topic="{topic}.copy"))
    drain(broker, task)
    broker.produce(name, b'{"n": 2}')
    drain(broker, task)
    assert numbers(broker, f"{name}.copy") == [0, 1, 2]
    with pytest.raises(FatalError, match="a topic that it reads"):
        drain(broker, attrs.evolve(task, pipeline=unique(), writes=TopicSinkSettings()))


def test_avro_is_written_and_read_by_a_registry(broker):
    name, rows = unique(), []
    schema = {"type": "record", "name": "Count", "fields": [{"name": "n", "type": "long"}]}
    broker.produce(name, b'{"n": 1}', b'{"n": "x"}')
    with served(registry_app(ClusterAccess(broker.bootstrap))) as client:
        avro = {"format": "registry", "registry": RegistrySettings(url=str(client.base_url))}
        writes = TopicSinkSettings(topic=f"{name}.avro", **avro)
        task = collecting(name, None, None, writes=writes, dead_letters=f"{name}.dlq")
        with pytest.raises(FatalError, match="Register a schema"):
            drain(broker, task)
        client.post(f"/subjects/{name}.avro-value/versions", json={"schema": json.dumps(schema)})
        assert drain(broker, task).rejected == 1
        reads = TopicSourceSettings(topic=(f"{name}.avro",), **avro)
        drain(broker, attrs.evolve(collecting(unique(), rows), reads=reads))
    assert (broker.records(f"{name}.avro"), rows) == ([(None, b"\0\0\0\0\1\2")], [{"n": 1}])


@pytest.mark.parametrize("start", ["earliest", "latest"])
def test_two_instances_share_partitions_and_write_each_record_once(broker, tmp_path, start):
    name, path, sent = unique(), tmp_path / "out.txt", []
    broker.create_topic(name, 2)
    task = collecting(name, FileSinkSettings(path=path), FileSink, start)
    if start == "latest":
        drain(broker, task)  # stores where the pipeline starts

    def send():
        for partition in (0, 1):
            sent.append(str(len(sent)))
            broker.produce(name, sent[-1], partition=partition)
        return wait_until(lambda: path.exists() and set(path.read_text().split()) == set(sent))

    with running(broker, task, "0"):
        send()
        with running(broker, task, "1") as second:
            wait_until(lambda: send() and second.progress.written)
    assert sorted(path.read_text().split()) == sorted(sent)


def test_a_source_and_a_sink_outlast_a_crash_of_the_broker(tmp_path):
    path, allowed = tmp_path / "out.jsonl", [6]

    class Held(Count):
        def poll(self, timeout_s):
            return super().poll(timeout_s) if self.next < allowed[0] else time.sleep(0.01)

    def lines():
        return path.read_text().splitlines() if path.exists() else []

    with (
        rafka.testing.broker(topics={"n": 1}) as broker,
        running(broker, counting("n", 30, Held)),
        running(broker, collecting("n", FileSinkSettings(path=path), FileSink)),
    ):
        wait_until(lines)
        broker.kill()
        allowed[0] = 30
        broker.start()
        wait_until(lambda: len(lines()) >= 30)
    assert [json.loads(line)["n"] for line in lines()] == list(range(30))


@pytest.mark.parametrize("kind", ["sink", "copy"])
def test_a_run_to_the_end_waits_for_the_partitions_of_a_dead_instance(broker, caplog, kind):
    broker.create_topic(name := unique(), partitions=2)
    task = collecting(name, [])
    if kind == "copy":
        task = ConnectTask(pipeline=name, reads=task.reads, writes=TopicSinkSettings(topic=unique()))
    caplog.set_level("INFO")
    drain(broker, task)
    assert "other instances" not in caplog.text
    with running(broker, task), running(broker, task, "1"), Admin(broker.bootstrap) as admin:
        wait_until(
            lambda: [len(one.partitions) for one in admin.describe_group(f"connect-{name}").members] == [1, 1]
        )
    for partition in range(2):
        broker.produce(name, "{}", partition=partition)
    with running(broker, task) as run:
        run.draining.set()
        wait_until(lambda: "waiting for other instances" in caplog.text)
        with Admin(broker.bootstrap) as admin:
            assert sum(admin.group_offsets(f"connect-{name}").values()) == 1
        with running(broker, task, "1") as other:
            wait_until(lambda: other.progress.read)
        assert run.progress.read + other.progress.read == 2
