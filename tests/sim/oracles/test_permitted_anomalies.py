"""The checkers accept what a run's configuration permits, and report the same symptom under any other."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from rafka.core.log.producers import Producers
from rafka.core.record.batch import Header, patch
from rafka.core.record.builder import build_batch
from rafka.sim.knobs import Knobs, as_dict
from rafka.sim.oracles.history_check import header_of
from rafka.sim.oracles.ledger import Ledger
from rafka.sim.oracles.memory_audit import _check_rebuilt_state
from rafka.sim.world.disk import SimDisk
from tests.sim.oracles.scenario import breaks


def batch_at(offset):
    batch = bytearray(build_batch([b"v"], timestamp=1, producer_id=7, producer_epoch=0, base_sequence=offset))
    patch(batch, offset, 0)
    return batch


@pytest.mark.parametrize(
    ("fsync", "stored_offsets", "is_violation"),
    [
        pytest.param(False, (1, 3, 5), False, id="compaction and a power loss"),
        pytest.param(True, (1, 3, 5), True, id="no power loss can explain it"),
        pytest.param(True, (0, 2, 3, 4, 5), False, id="compaction and the loss of an unsynced batch"),
        pytest.param(True, (0,), True, id="all cached batches are missing"),
        pytest.param(False, (1, 3, 5, 6), True, id="the last batch is forgotten"),
    ],
)
def test_a_producers_state_may_include_compacted_batches_only_as_a_crash_explains(
    fsync, stored_offsets, is_violation
):
    producers = Producers()
    for offset in range(6):
        producers.update(Header(batch_at(offset)), offset, 0)
    content = b"".join(map(batch_at, stored_offsets))
    segment = SimpleNamespace(file="t-0/00000000000000000000.log", size_bytes=len(content))
    log = SimpleNamespace(
        directory="t-0",
        head=SimpleNamespace(buffer=None),
        segments=[segment],
        producers=producers,
        epochs=SimpleNamespace(latest=0),
    )
    disk = SimDisk.of({"t-0": None, segment.file: content})
    with breaks("LO5", "producer 7") if is_violation else nullcontext():
        _check_rebuilt_state(log, Ledger(disk, {}, fsync=fsync))


@pytest.mark.parametrize(("retention_minutes", "allowed"), [(1, ["commit-regress"]), (10_080, [])])
def test_a_committed_offset_may_go_back_only_if_offsets_can_expire_in_the_run(retention_minutes, allowed):
    knobs = as_dict(Knobs()) | {
        "offsets_retention_minutes": retention_minutes,
        "flush_os": False,
        "deletes_records": False,
        "retention_ms": -1,
        "retention_bytes": -1,
    }
    outcome = SimpleNamespace(knobs=knobs, violation="", excused={}, levels={})
    assert header_of(outcome)["allow"] == allowed
