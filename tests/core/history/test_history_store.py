"""The store against a model that keeps everything: it may forget an event, but never reports a false one."""

from hypothesis import given
from hypothesis import strategies as st

from rafka.core.config import LogConfig
from rafka.core.history.kinds import HistoryKind
from rafka.core.history.store import ACTORS_MAX, ENTRY_BYTES, NAME_CHARS_MAX, HistoryStore
from rafka.core.machine import Outbox
from rafka.core.node.partitions import Partitions
from rafka.core.types import ZERO_UUID, Now


def store_of(entries):
    store, partitions = HistoryStore(entries * ENTRY_BYTES), Partitions(Outbox())
    return store, [partitions.create("t", ZERO_UUID, index, LogConfig()).log for index in range(3)]


def at(ms):
    return Now(ms * 1_000_000, ms)


STEPS = st.tuples(
    st.integers(0, 2), st.sampled_from(["append", "append", "sync", "copy", "fail"]), st.integers(1, 3)
)


@given(st.lists(STEPS, min_size=20, max_size=80), st.sampled_from([0, 2, 12, 100]))
def test_a_record_has_all_its_events_or_none(steps, limit):
    store, logs = store_of(limit)
    model = [[], [], []]
    for ms, (index, step, count) in enumerate(steps):
        log, records = logs[index], model[index]
        if step == "append":
            store.appended(log, 7, len(records), ms, str(ms), -1, at(ms))
            records += [{HistoryKind.APPENDED: ms} for _ in range(count)]
        elif step == "fail":
            del records[log.durable_offset :]
        elif step == "sync":
            log.head.durable_offset = len(records)
            store.advanced(log, 7, 0, at(ms))
        else:
            store.replicated(log, 7, 2, log.durable_offset, at(ms))
        for one in records[: log.durable_offset] if step in ("sync", "copy") else ():
            one.setdefault(HistoryKind.SYNCED if step == "sync" else HistoryKind.REPLICATED, ms)
        assert sum(map(len, store._entries.values())) <= store.bytes_max
    for log, records in zip(logs, model, strict=True):
        for offset, expected in enumerate(records):
            assert store.events(log, 8, offset) == []
            if (events := store.events(log, 7, offset)) or limit >= len(steps):
                assert {one.kind: one.time_us // 1000 for one in events} == expected
                assert events[0].actor.name == str(expected[HistoryKind.APPENDED])


def test_a_busy_partition_does_not_erase_a_quiet_one():
    store, (quiet, busy, _) = store_of(100)
    store.appended(quiet, 0, 0, 1, "a", 1, at(0))
    for offset in range(1000):
        store.appended(busy, 0, offset, 2, "b", 1, at(offset))
    assert [len(store.events(log, 0, offset)) for log, offset in [(quiet, 0), (busy, 0), (busy, 950)]] == [
        1,
        0,
        1,
    ]


def test_names_are_bounded_in_number_and_length():
    store, (log, *_) = store_of(10_000)
    for conn in range(ACTORS_MAX + 1):
        store.appended(log, 0, conn, conn, "x" * 30_000, 1, at(0))
    assert store.events(log, 0, 0)[0].actor is None
    assert len(store.events(log, 0, 1)[0].actor.name) == NAME_CHARS_MAX
