"""A backup has one copy of each object of a tiered topic, and a restored broker reads it from there."""

import pytest

from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.describe_backup_request import DescribeBackupRequest
from rafka.core.backup.metadata import RETENTION, suspend_retention
from rafka.core.backup.names import CHAINS, new_chain
from rafka.core.backup.points import read_state
from rafka.core.backup.segments import begin_chain, read_extents
from rafka.core.config.resource_types import TOPIC
from rafka.core.effects import PutObject
from rafka.core.events import Done, Failed
from rafka.core.node.backup.restore import plan_restoration
from rafka.core.record.builder import Record, build_batch
from rafka.core.store.failures import StoreFailure
from rafka.core.stored.config_record import ConfigRecord
from rafka.sim.world.disk import SimDisk
from tests.core.node.backup.backups import Restored, backed_up, catalogue_of, enable, in_folder, live, perform
from tests.core.node.datapath.fetching import values
from tests.core.node.erasure.erasing import erase
from tests.core.node.tiering.tiered import LOCAL_START, VALUES, Tiered, time_of
from tests.garbage import without_cycles


def test_a_restored_broker_downloads_only_the_tail_and_copies_the_rest_while_it_serves():
    origin = backed_up()
    before = dict(origin.store.objects)
    world = Restored(origin)
    assert (world.log.earliest_offset, world.log.log_start_offset) == (0, LOCAL_START)
    assert world.read() == VALUES
    assert world.listed(time_of(5)) == 5
    assert (len(in_folder(world, "pins")), world.log.remote.extents.borrowed) == (1, 2)
    world.release()
    assert (len(in_folder(world, "pins")), world.log.remote.extents.borrowed) == (0, 0)
    assert before.items() <= origin.store.objects.items()
    for name in list(origin.store.names):
        if name in before or name.startswith("backups/"):
            origin.store.lose(name)
    assert world.read() == VALUES


def test_the_end_of_the_copy_is_logged_also_if_it_comes_before_the_pin():
    class Unpinned(Restored):
        def perform(self, effect):
            if isinstance(effect, PutObject) and "/pins/" in effect.name:
                failed = Failed(effect.name, effect.token, effect.op, int(StoreFailure.UNAVAILABLE), "away")
                self.server.handle(failed, self.now)
            else:
                Tiered.perform(self, effect)

    assert Unpinned(backed_up()).notes.count(("info", "restored records copied")) == 1


def test_a_restored_broker_that_deletes_its_records_leaves_the_backup_whole():
    origin = backed_up()
    world, before = Restored(origin), dict(origin.store.objects)
    assert world.delete_before(4) == 4
    world.connect().ask(DeleteTopicsRequest(topics=[DeleteTopicState(name="jobs")]))
    world.release()
    assert before.keys() - origin.store.objects.keys() == {name for name in before if "/pins/" in name}
    assert Restored(origin, borrower=b"").read() == VALUES


@pytest.mark.parametrize("borrower", [b"", b"1"])
def test_a_restore_names_the_topics_that_have_expired_since_and_can_keep_them(borrower):
    origin = backed_up()
    catalogue = catalogue_of(origin)
    restoration = perform(
        origin.store, plan_restoration(catalogue, catalogue.points[-1], [1], borrower=borrower)
    )
    logs = perform(origin.store, restoration.write_logs(1, lambda *_: None), SimDisk())
    now_ms, later_ms = time_of(0), origin.now.wall + 8 * 86_400_000
    assert restoration.expired_topics(logs.first_segment_ms, {}, later_ms) == []
    restoration.image.apply(
        ConfigRecord(resource_type=TOPIC, resource_name="jobs", name=RETENTION, value=None)
    )
    assert restoration.expired_topics(logs.first_segment_ms, {}, now_ms) == []
    assert restoration.expired_topics(logs.first_segment_ms, {}, later_ms) == ["jobs"]
    assert restoration.expired_topics(logs.first_segment_ms, {"log.retention.ms": "-1"}, later_ms) == []
    suspend_retention(restoration.image)
    assert restoration.expired_topics(logs.first_segment_ms, {}, later_ms) == []


def test_two_brokers_from_one_point_have_homes_and_pins_of_their_own():
    origin = backed_up()
    point = catalogue_of(origin).points[-1]
    first, second = Restored(origin, point), Restored(origin, point, borrower=b"2")
    assert len({one.service.collector.shard.home for one in (origin, first, second)}) == 3
    first.release()
    assert len(in_folder(origin, "pins")) == 1


def test_a_replaced_chain_leaves_no_reference_cycles():
    origin = backed_up(backup_full_interval_ms="1000", backup_retention_ms="1000")
    first = catalogue_of(origin).chains[0]
    with without_cycles("rafka.core"):
        live(origin, 4000)
    assert first not in catalogue_of(origin).chains


def test_chains_share_segments_until_no_chain_and_no_pin_needs_them():
    origin = backed_up(backup_full_interval_ms="1000", backup_retention_ms="1000")
    first, segments = catalogue_of(origin).chains[0], in_folder(origin, "segments")
    live(origin, 4000)
    assert first not in catalogue_of(origin).chains
    assert in_folder(origin, "segments") == segments
    assert len(segments) == 2
    world = Restored(origin)
    origin.connect().ask(DeleteTopicsRequest(topics=[DeleteTopicState(name="jobs")]))
    live(origin, 5000)
    assert in_folder(origin, "segments") == segments
    assert world.read() == VALUES
    world.release()
    live(origin, 500)
    assert not in_folder(origin, "segments")


def expiring_origin_with_a_discarded_drill():
    """Return a broker with a pin that stays, and the segments that the pin needs. A later segment follows them."""
    origin = backed_up(backup_full_interval_ms="1000", backup_retention_ms="1000")
    Restored(origin)
    needed = in_folder(origin, "segments")
    origin.write(12)
    live(origin, 500)
    assert len(in_folder(origin, "segments")) == len(needed) + 1
    assert not origin.connect().ask(DescribeBackupRequest()).notices
    return origin, needed


@pytest.mark.parametrize("is_from_0_2", [False, True])
def test_a_pin_keeps_only_the_segments_that_it_lists_and_is_reported_when_it_does(is_from_0_2):
    origin, kept = expiring_origin_with_a_discarded_drill()
    (pin,) = in_folder(origin, "pins")
    if is_from_0_2:
        origin.store.plant(pin, b"")
        kept = in_folder(origin, "segments")
    origin.connect().ask(DeleteTopicsRequest(topics=[DeleteTopicState(name="jobs")]))
    live(origin, 4000)
    assert in_folder(origin, "segments") == kept
    status = origin.connect().ask(DescribeBackupRequest())
    assert status.pinned_bytes == sum(len(origin.store.objects[name]) for name in kept)
    assert [notice.endswith(f"delete {pin}") for notice in status.notices] == [True]
    origin.store.lose(pin)
    live(origin, 500)
    status = origin.connect().ask(DescribeBackupRequest())
    assert (in_folder(origin, "segments"), status.pinned_bytes, status.notices) == (set(), 0, [])


def test_a_pin_is_not_replaced():
    origin = backed_up()
    world, puts = Restored(origin), []
    origin.store.on_put = lambda name, _: puts.append(name)
    world.wait(25_000)
    assert (len(in_folder(origin, "pins")), puts) == (1, [])


def test_a_chain_takes_over_no_segment_of_one_that_is_deleted_before_its_marker_is_stored():
    origin = backed_up()
    point = catalogue_of(origin).points[-1]
    spare = perform(origin.store, read_extents(point, perform(origin.store, read_state(point)).cuts))
    for is_deleted in (False, True):
        script = begin_chain(new_chain(point.chain.source, 2, 0, 0), point.chain, spare)
        marker = next(script)
        if is_deleted:
            origin.store.lose(point.chain.folder(CHAINS))
        listing = script.send(Done(marker.name, 0))
        try:
            script.send(origin.store.answer_at_once(listing))
        except StopIteration as stop:
            assert bool(stop.value) is not is_deleted
        assert script.gi_frame is None


def test_a_key_that_was_erased_after_its_segment_was_copied_stays_erased():
    origin = Tiered()
    for offset in range(len(VALUES)):
        record = Record(b"%d" % (offset % 2), VALUES[offset])
        assert not origin.admin.produce(build_batch([record], timestamp=time_of(offset)), 0)
    live(origin, 300)
    enable(origin)
    catalogue_of(origin)
    assert not erase(origin, b"1", topic="jobs").error_code
    live(origin, 3000)
    assert origin.log.config.erasures.is_stored(0)
    world = Restored(origin)
    assert world.log.remote.extents.borrowed
    for _ in ("borrowed", "copied"):
        assert [value for offset in (0, 2, 4, 6) for value in values(world.fetch(offset))] == VALUES[:8:2]
        world.release()


def test_a_damaged_object_is_not_copied_and_its_partition_is_named():
    origin = Tiered().fill()
    name = origin.log.remote.extents.at(0).object_id.name
    origin.store.plant(name, b"!" + origin.store.objects[name][1:])
    enable(origin)
    assert not catalogue_of(origin).points
    assert "tiered records of jobs-0 cannot be read" in origin.connect().ask(DescribeBackupRequest()).problem


def test_a_missing_segment_is_a_problem_of_the_restored_topic():
    origin = backed_up()
    origin.store.lose(max(in_folder(origin, "segments")))
    world = Restored(origin)
    (archiver,) = world.service.archivers.values()
    assert "cannot be copied from the backup: backups/" in archiver.problem(world.now)


def test_records_are_copied_anew_when_tiering_is_switched_off_and_the_disk_still_has_them():
    origin = Tiered({"local_retention_bytes": "-1"}).fill()
    enable(origin)
    catalogue_of(origin)
    assert origin.alter(remote_storage_enable="false", remote_log_delete_on_disable="true") is None
    world = Restored(origin)
    assert (world.log.log_start_offset, world.read()) == (0, VALUES)
