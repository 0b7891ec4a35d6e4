"""What the runtime relies on: batches, flushes, the cache and restarts change nothing, and state stays bounded."""

import json
import random

import pytest

from rafka.streams import every, hopping, session, sliding, stream, table, tumbling
from rafka.streams.operators import state
from rafka.streams.stores import MemoryStore
from rafka.streams.task import StreamTask


def append(seen, value):
    seen.append((value["n"],))
    del seen[:-5]
    return seen


def spoil(value, row):
    row["spoiled"] = row.get("spoiled", 0) + value["n"]
    return row


def remember(key, value, context):
    context.state.get(key, []).append("never stored")
    context.state[key] = [*context.state.get(key, [])[-2:], value["n"]]


def report(context):
    for key in context.state:
        yield key, context.state.pop(key)


def windowed(windows):
    results = stream("in").window(windows).aggregate([], append, merge=lambda a, b: a + b)
    return results.to("out") + results.suppress().to("out") + results.late().to("out")


BOUNDED = {
    "tumbling": windowed(tumbling("10ms", grace="3ms", keep="20ms")),
    "hopping": windowed(hopping("10ms", every="3ms", grace="0s")),
    "sliding": windowed(sliding("10ms", grace="3ms", keep="5ms")),
    "session": windowed(session("4ms", grace="3ms", keep="5ms")),
    "join": stream("in")
    .join(
        stream("in").filter(lambda v: v["n"] % 2), lambda *both: both, how="outer", within="5ms", grace="0s"
    )
    .to("out"),
}
TOPOLOGIES = BOUNDED | {
    "count": stream("in").count().to("out"),
    "aggregate": stream("in").aggregate([], append).to("out"),
    "mutating join": stream("in").join(table("in"), spoil).to("out"),
    "processor": stream("in").process(remember, every("25ms", report)).to("out"),
}


def records(count):
    chance = random.Random(1)
    return [
        (b"k%d" % (n // 20 + chance.randrange(3)), b'{"n": %d}' % n, (), n + chance.randrange(15), n)
        for n in range(count)
    ]


def run(topology, rows, chance=None):
    (part,) = topology.plan("app").subtopologies
    stores = {store.name: MemoryStore() for store in part.stores}
    task, output = StreamTask(part, 0, stores, {"out": 1}), []
    while rows:
        size = chance.randint(1, 9) if chance else len(rows)
        task.process("in", rows[:size])
        rows = rows[size:]
        output += task.take_output().get(("out", 0), [])
        if not rows or chance.random() < 0.5:
            task.flush()
            assert task.take_output() == {}
            if rows and chance.random() < 0.5:
                task = StreamTask(part, 0, stores, {"out": 1})
    return output, {name: store.entries for name, store in stores.items()}


@pytest.mark.parametrize("name", TOPOLOGIES)
def test_output_and_state_depend_on_the_records_alone(name, monkeypatch):
    expected = run(TOPOLOGIES[name], records(200))
    assert len(expected[0]) > 10
    assert run(TOPOLOGIES[name], records(200), random.Random(2)) == expected
    monkeypatch.setattr(state, "CACHE_BYTES", 500)
    monkeypatch.setattr(state, "PAGE", 2)
    assert run(TOPOLOGIES[name], records(200), random.Random(3)) == expected


@pytest.mark.parametrize("name", BOUNDED)
def test_what_has_expired_leaves_the_store(name):
    (entries,) = run(BOUNDED[name], [*records(500), (b"end", b'{"n": 0}', (), 9999, 500)])[1].values()
    assert [key for key in entries if not key.startswith(state.NUMBERS) and b"end" not in key] == []


def test_the_cache_is_written_out_when_it_is_full(monkeypatch):
    monkeypatch.setattr(state, "CACHE_BYTES", 10_000)
    raw = MemoryStore()
    store = state.CachedStore(raw)
    for number in range(1000):
        store.put(b"%d" % number, number if number < 500 else [number], 0)
        assert number - len(raw.entries) < 60
    assert [store.get(b"7"), store.get(b"999"), store.get(b"none")] == [[7, 0], [[999], 0], None]


def test_an_idle_task_writes_nothing():
    (part,) = TOPOLOGIES["join"].plan("app").subtopologies
    store = MemoryStore()
    StreamTask(part, 0, {part.stores[0].name: store}, {"out": 1}).flush()
    assert store.entries == {}


def test_the_clock_of_a_topic_gives_event_times():
    (part,) = stream("in", time=lambda value: value["at"]).to("out").plan("app").subtopologies
    clock = StreamTask(part, 0, {}, {"out": 1}).clock_of("in")
    values = json.dumps({"at": "1970-01-01T01:00:01+01:00"}).encode(), b"{"
    assert [clock((None, value, (), 5, 0)) for value in values] == [1000, 0]
