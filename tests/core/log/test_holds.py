"""Holds limit deletion and compaction, each by itself."""

import pytest

from rafka.core.config import LogConfig
from rafka.core.config.log import RECEIPTS_HOLD, TIER_HOLD, Hold, Tiering
from rafka.core.errors import ErrorCode
from rafka.core.log.state import NEVER
from tests.core.log.keyed import Keyed, small

BACKUP = Hold("backup", compact_to=NEVER)


def limits(log):
    return log.removable_offset, log.compactable_offset


@pytest.mark.pure
def test_the_lowest_hold_decides_and_a_restart_holds_everything(monkeypatch):
    monkeypatch.setattr(LogConfig, "holds", (RECEIPTS_HOLD, BACKUP))
    world = Keyed()
    world.log.move_hold(RECEIPTS_HOLD, keep_from=7, compact_to=5)
    assert limits(world.log) == (0, 5)
    for keep_from, expected in ((3, 3), (9, 7)):
        world.log.move_hold(BACKUP, keep_from=keep_from, compact_to=NEVER)
        assert limits(world.log) == (expected, 5)
    world.reopen()
    assert limits(world.log) == (0, 0)


def test_a_hold_that_the_settings_do_not_demand_keeps_nothing():
    world = Keyed(small())
    world.log.move_hold(RECEIPTS_HOLD, keep_from=1, compact_to=1)
    world.log.mark_altered(5)
    assert (limits(world.log), world.log.lacks_originals) == ((NEVER, NEVER), False)


@pytest.mark.parametrize(
    ("hold", "settings"), [(RECEIPTS_HOLD, {"receipts": True}), (TIER_HOLD, {"tiering": Tiering(-1, -1)})]
)
def test_held_records_are_not_deleted(hold, settings):
    world = Keyed(small(cleanup_compact=False, **settings))
    for offset in range(30):
        world.append((b"k", b"%d" % offset))
        world.settle()
    assert world.script(world.log.delete_before(1, world.now)) is ErrorCode.REQUEST_TIMED_OUT
    world.log.move_hold(hold, keep_from=12, compact_to=0)
    assert world.script(world.log.delete_before(13, world.now)) is ErrorCode.REQUEST_TIMED_OUT
    assert world.script(world.log.delete_before(12, world.now)) is None
