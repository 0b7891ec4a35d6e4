"""The worker against a real broker: transactions, fencing, dead letters, offsets and outages."""

import threading

import attrs
import pytest

from rafka.client import Producer
from rafka.client.reports.dead_letters import origin_of
from rafka.connect import ConnectRecord, FatalError, SourceBatch
from rafka.connect.pipeline.topics import TopicSinkSettings, TopicSourceSettings
from rafka.connect.worker.task import ConnectTask
from tests.connect.services import wait_until
from tests.connect.support import Collect, Count, CountSettings, committed, drain, running, unique, values


def counting(name, up_to, kind=Count, **more):
    writes = TopicSinkSettings(topic=name)
    return ConnectTask(pipeline=name, connector=kind, settings=CountSettings(up_to), writes=writes, **more)


def collecting(name, into, kind=Collect, start="earliest", **more):
    reads = TopicSourceSettings(topic=(name,), start=start)
    return ConnectTask(pipeline=name, connector=kind, settings=into, reads=reads, **more)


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


def test_a_sink_that_starts_at_the_end_misses_nothing_while_it_is_down(broker):
    name, rows = unique(), []
    broker.produce(name, b'{"n": 0}')
    drain(broker, collecting(name, rows, start="latest"))
    broker.produce(name, b'{"n": 1}')
    drain(broker, collecting(name, rows, start="latest"))
    assert rows == [{"n": 1}]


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
