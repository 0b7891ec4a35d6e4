"""The client library keeps its guarantees under faults, and the checkers catch bugs planted in it."""

import attrs
import pytest

from rafka.client.consumer.machine import ConsumerMachine
from rafka.client.consumer.partition import AssignedPartition
from rafka.client.producer.batches import BatchQueue, columns_of
from rafka.client.producer.machine import ProducerMachine
from rafka.core.log.compaction import cleaner, record_filter
from rafka.net.server import Server
from rafka.sim.clients import library
from rafka.sim.profile import PROFILES, Profile
from rafka.sim.run import Run, run
from tests.sim.seed_search import search

ALL_OF_IT = {"library_share": 1.0, "producers": 2, "readers": 1, "groups": 1, "members": 2, "has_admin": True}
COMPACTED = attrs.evolve(
    PROFILES["calm"],
    knobs={"compacts": True, "segment_bytes": 500, "cleaner_backoff_ms": 100, "value_bytes": 20},
)
NO_LOSS = {"flush_os": False, "retention_ms": -1, "retention_bytes": -1, "deletes_records": False}


def profile(base: str = "default", **knobs: object) -> Profile:
    return attrs.evolve(PROFILES[base], knobs={**ALL_OF_IT, **knobs}, flush_os=0.0)


def found(seeds: range, asked: Profile, time_ms: int = 2000) -> str:
    """Return the violation of one of the seeds."""
    return search(seeds, lambda seed: run(seed, asked, time_ms=time_ms).violation)


@pytest.mark.long
def test_every_library_client_works_under_faults() -> None:
    wanted = profile(compacts=True, silent_share=0.3, cleaner_backoff_ms=100, think_ms=60)
    done: dict[str, int] = {}
    for seed in range(1, 25):
        outcome = run(seed, wanted, time_ms=1500)
        assert outcome.is_ok, (seed, outcome.violation)
        for what, count in outcome.checked.items():
            done[what] = done.get(what, 0) + count
    for what in (
        "library: acknowledged",
        "library: sent with acks=0",
        "library: added to an open batch",
        "library: read",
        "library: read without a whole poll",
        "library: assigned",
        "library: commits",
        "library: administration",
        "compacted: acknowledged",
        "compacted: read to the end",
        "compacted: records gone",
    ):
        assert done.get(what, 0) > 10, (what, done)
    assert done["library: revocation callbacks"] > 0


class OnlyRecord:
    """A `BatchDelivery` of one record, as the workload reads a `Delivery`."""

    def __init__(self, whole):
        self.whole = whole

    is_done = property(lambda self: self.whole.is_done)
    error = property(lambda self: self.whole.error)
    partition = property(lambda self: self.whole.partitions()[0])
    offset = property(lambda self: self.whole.offsets()[0])


def test_batches_among_single_records_keep_the_guarantees(monkeypatch: pytest.MonkeyPatch) -> None:
    send, batches = ProducerMachine.send, []

    def mixed(self, topic, value, now, *, key, partition):
        if self.taken % 5:
            return send(self, topic, value, now, key=key, partition=partition)
        batches.append(
            self.send_batch(topic, columns_of(topic, [key], [value], None, now.wall), partition, now)
        )
        self.tick(now)  # the workload reads the partition at once, and a turn chooses it
        return OnlyRecord(batches[-1])

    monkeypatch.setattr(ProducerMachine, "send", mixed)
    for seed in range(1, 5):
        outcome = run(seed, profile("network", compacts=False, groups=0, think_ms=60), time_ms=1500)
        assert outcome.is_ok, (seed, outcome.violation)
    assert sum(batch.offsets()[0] >= 0 for batch in batches) > 10


def skipped_after_power_cuts(seed: int) -> list[str]:
    """Lose unsynced records, and return the records of the final log that the consumer has passed over."""
    take, read_all = library.LibraryReader._take, Run._read_all
    given, logs = set(), {}

    def taking(self, place, records):
        given.update(record.value.partition(b"\0")[0].decode() for record in records)
        take(self, place, records)

    def reading(self, *args, **named):
        read = read_all(self, *args, **named)
        logs.update(read)
        return read

    wanted = profile(**NO_LOSS | {"flush_os": True}, groups=0, has_admin=False, compacts=False, think_ms=40)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(library.LibraryReader, "_take", taking)
        patch.setattr(Run, "_read_all", reading)
        outcome = run(seed, attrs.evolve(wanted, faults={"proc.power": 2, "loss.suffix": 2}), time_ms=2000)
    assert outcome.is_ok, (seed, outcome.violation)
    skipped = []
    for log in logs.values():
        last = max((offset for offset, value in log.items() if value in given), default=0)
        skipped += [value for offset, value in log.items() if offset < last and value not in given]
    return skipped


@pytest.mark.long
def test_validation_keeps_a_consumer_from_skipping_records_after_power_cuts() -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(AssignedPartition, "needs_validation", lambda self, epoch: False)
        harmful = search(range(1, 40), lambda seed: skipped_after_power_cuts(seed) and seed)
    for seed in range(harmful, harmful + 5):
        assert skipped_after_power_cuts(seed) == [], seed


def test_the_same_seed_is_the_same_run() -> None:
    wanted = profile(compacts=True)
    hashes = {run(3, wanted, time_ms=1000).trace_hash for _ in range(2)}
    assert len(hashes) == 1


def test_a_producer_that_renumbers_a_retry_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    put_back = BatchQueue.put_back

    def forgetful(self, batch):
        put_back(self, batch)
        batch.sequence, batch.data = -1, None

    monkeypatch.setattr(BatchQueue, "put_back", forgetful)
    assert found(range(1, 40), profile("network", **NO_LOSS)).partition(":")[0] in ("LO2", "TX1", "LB1")


def test_a_producer_that_reports_success_early_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    lost = ProducerMachine._lost

    def hopeful(self, queue, batch, error, now):
        if batch.sequence >= 0:
            self._acknowledged(queue, batch, -1, -1)
        else:
            lost(self, queue, batch, error, now)

    monkeypatch.setattr(ProducerMachine, "_lost", hopeful)
    stormy = attrs.evolve(profile("network", **NO_LOSS), faults={"net.reset": 2, "net.stall": 2})
    assert found(range(1, 40), stormy).partition(":")[0] in ("LO1", "TX1", "LB1")


def test_a_consumer_that_commits_unprocessed_records_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    def ahead(self):
        if not self._auto_commit.is_enabled:
            return {}
        return {place: r.at(r.next_fetch) for place, r in self._assigned.items() if r.has_position}

    monkeypatch.setattr(ConsumerMachine, "_offsets_to_commit", ahead)
    wanted = profile(**NO_LOSS, members=3, session_ms=400, batch_records=10, think_ms=100)
    dying = attrs.evolve(wanted, faults={"client.crash": 2, "client.zombie": 2})
    assert found(range(1, 40), dying).partition(":")[0] == "GR5"


def test_a_broker_that_lets_held_requests_go_last_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    pass_on = Server._pass_on

    def late(self, *arguments):
        released, self._released = self._released, []
        pass_on(self, *arguments)
        self._released = released + self._released

    monkeypatch.setattr(Server, "_pass_on", late)
    producers_only = {"producers": 4, "silent_share": 0.0, "readers": 0, "groups": 0, "has_admin": False}
    wanted = profile(**NO_LOSS, **producers_only, in_flight=5, batch_records=10, think_ms=5)
    assert found(range(1, 120), wanted, time_ms=400).partition(":")[0] in ("LO2", "TX1")


def test_a_cleaner_that_forgets_the_newest_of_a_key_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    kept = record_filter._kept

    def careless(records, header, offsets, *, is_over):
        return [one for one in kept(records, header, offsets, is_over=is_over) if one[5] != b"key 3"]

    monkeypatch.setattr(record_filter, "_kept", careless)
    assert found(range(1, 20), COMPACTED).partition(":")[0] == "CO2"


def test_a_cleaner_that_moves_records_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    compact = cleaner.compact

    def a_step_down(batch, header, *args, **kwargs):
        made = yield from compact(batch, header, *args, **kwargs)
        if made is None or made is batch or header.base_offset == 0:
            return made
        return resealed(made, header.base_offset - 1)

    monkeypatch.setattr(cleaner, "compact", a_step_down)
    how = found(range(1, 20), COMPACTED)
    assert how.partition(":")[0] in ("CO1", "LO7", "TX1") or "the last batch stays" in how


def resealed(batch, base_offset):
    """Return a batch with another base offset, which its CRC does not cover."""
    changed = bytearray(batch)
    changed[:8] = base_offset.to_bytes(8)
    return changed
