"""A backup makes segments of a topic that is not tiered, and a restore borrows them on request."""

import pytest

from rafka.core.config.resource_types import BROKER
from rafka.core.effects import PutObject
from rafka.core.record.builder import Record, build_batch
from tests.core.node.backup.backups import Restored, catalogue_of, enable, in_folder, live
from tests.core.node.datapath.fetching import values
from tests.core.node.erasure.erasing import erase
from tests.core.node.tiering.tiered import VALUES, Tiered, time_of
from tests.core.node.topic_steps import alter

PLAIN = {"remote_storage_enable": "false", "local_retention_bytes": "-2"}


def backed_up(origin=None, **settings):
    """The log grows by a segment's size with three records."""
    origin = origin or Tiered(PLAIN).fill()
    assert alter(origin.connect(), "", BROKER, backup_segment_bytes="200", **settings) is None
    enable(origin)
    catalogue_of(origin)
    return origin


def test_a_topic_comes_back_tiered_without_a_download_and_outlives_the_backup():
    origin = backed_up()
    assert not in_folder(origin, "data")
    world = Restored(origin, as_tiered=["jobs"])
    assert (world.logs.size_bytes, world.read(), world.listed(time_of(5))) == (0, VALUES, 5)
    world.write(12)
    world.release()
    for name in in_folder(origin, "segments"):
        origin.store.lose(name)
    world.restart()
    world.pass_time()
    assert world.read() == [*VALUES, b"12"]


@pytest.mark.parametrize(
    ("topic", "asked"),
    [({}, []), ({"retention_bytes": "100000", "local_retention_bytes": "200000"}, ["jobs"])],
    ids=["not asked for", "its settings forbid it"],
)
def test_a_topic_that_does_not_become_tiered_is_downloaded(topic, asked):
    world = Restored(backed_up(Tiered(PLAIN | topic).fill()), as_tiered=asked)
    assert (world.log.config.tiering, world.log.log_start_offset, world.read()) == (None, 0, VALUES)


def test_only_the_records_since_the_last_segment_are_downloaded():
    origin = backed_up(Tiered(PLAIN))
    for offset in range(11):
        origin.write(offset)
        live(origin, 300)
    world = Restored(origin, as_tiered=["jobs"])
    assert (world.log.log_start_offset, world.read()) == (9, VALUES[:11])


@pytest.mark.parametrize(
    "change",
    [
        lambda origin: origin.alter(remote_storage_enable="true"),
        lambda origin: origin.alter(cleanup_policy="compact", min_compaction_lag_ms=str(1 << 40)),
        lambda origin: alter(origin.connect(), "", BROKER, backup_segment_bytes="0"),
    ],
    ids=["tiered", "compacted", "no segments"],
)
def test_a_chain_goes_on_when_a_topic_no_longer_gets_such_segments(change):
    origin = backed_up()
    before = in_folder(origin, "segments")
    assert change(origin) is None
    live(origin, 500)
    point = catalogue_of(origin).points[-1]
    for name in before:
        origin.store.lose(name)
    assert Restored(origin, point, as_tiered=["jobs"]).read() == VALUES


def test_a_segment_does_not_count_if_its_file_may_have_changed_during_the_upload():
    class Rewritten(Tiered):
        def perform(self, effect):
            if isinstance(effect, PutObject) and "/segments/" in effect.name:
                self.log.invalidate_lookups()
            super().perform(effect)

    assert not catalogue_of(backed_up(Rewritten(PLAIN).fill())).points


def test_an_erased_key_stays_erased_and_leaves_the_store_with_its_chain():
    origin = Tiered(PLAIN)
    for offset, key in enumerate((b"kept", b"secret") * 2):
        assert not origin.admin.produce(build_batch([Record(key, key)], timestamp=time_of(offset)), 0)
    backed_up(origin, backup_full_interval_ms="2000", backup_retention_ms="1000")
    point = catalogue_of(origin).points[-1]
    assert not erase(origin, b"secret", topic="jobs").error_code
    world = Restored(origin, point, as_tiered=["jobs"])
    assert world.log.remote.extents.borrowed
    assert {value for offset in range(4) for value in values(world.fetch(offset))} == {b"kept"}
    world.release()
    live(origin, 3000)
    assert not any(b"secret" in data for data in origin.store.objects.values())
