"""A wall clock that leaps ahead delays the deletions by age, also across a restart."""

import pytest

from rafka.core.api.describe_transactions_request import DescribeTransactionsRequest
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.config.resource_types import BROKER
from rafka.core.expiry_clock import LEAP_MS, ExpiryClock
from rafka.core.node.clock_guard import CAUGHT_UP, CLOCK_FILE, LEAPT
from rafka.core.record.batch import split
from rafka.core.record.builder import Record, build_batch, records_of
from rafka.core.tenant.image import TENANT
from rafka.core.types import MonoNs, Now, WallMs
from tests.cli.process import running
from tests.core.node.backup.backups import catalogue_of, live
from tests.core.node.requests.groups import commit
from tests.core.node.share.sharing import Worker
from tests.core.node.tiering.tiered import CHECK_MS, Tiered
from tests.core.node.topic_steps import alter
from tests.core.node.world import World

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS


def at(mono_ms, ahead_ms=0):
    return Now(MonoNs(mono_ms * 1_000_000), WallMs(mono_ms + ahead_ms))


def test_the_expiry_time_waits_and_then_catches_up_gradually():
    clock = ExpiryClock(HOUR_MS)
    assert clock.time(at(0)) == 0
    hours = [clock.time(at(hour * HOUR_MS, 46 * HOUR_MS)) // HOUR_MS for hour in range(5)]
    assert hours == [0, 1, 25, 49, 50]


def test_a_leap_of_decades_ends_after_a_day():
    clock, ahead_ms = ExpiryClock(HOUR_MS), 20_000 * DAY_MS
    clock.time(at(0))
    assert clock.time(at(0, ahead_ms)) == 0
    assert clock.time(at(25 * HOUR_MS, ahead_ms)) == 25 * HOUR_MS + ahead_ms


@pytest.mark.parametrize("step_ms", [LEAP_MS, -DAY_MS])
def test_a_small_step_and_a_step_back_are_followed_at_once(step_ms):
    clock = ExpiryClock(HOUR_MS)
    clock.time(at(0))
    assert clock.time(at(1, step_ms)) == 1 + step_ms


def test_a_second_leap_does_not_release_the_first():
    clock = ExpiryClock(HOUR_MS)
    assert [clock.time(at(day, day * 30 * DAY_MS)) for day in range(3)] == [0, 1, 2]


class Guarded:
    """Makes a `World` keep its clock file, as a real broker does."""

    def saved_clock(self):
        file = self.disk.files.get(CLOCK_FILE)
        return b"" if file is None else bytes(file.data)


class Shop(Guarded, World):
    """A broker with a record, its producer, a committed offset and a transactional id, all kept for a week at most."""

    def __init__(self, **settings):
        super().__init__(
            transaction_state_log_num_partitions="1", log_cleaner_backoff_ms="600000", **settings
        )
        self.topic_id = self.create("orders")
        client = self.connect()
        client.ask(FindCoordinatorRequest(key_type=1, coordinator_keys=["till"]))
        granted = client.ask(InitProducerIdRequest(transactional_id=None))
        assert not client.ask(
            InitProducerIdRequest(transactional_id="till", transaction_timeout_ms=1000)
        ).error_code
        self.write(
            self.topic_id,
            Record(None, b"pear"),
            producer_id=granted.producer_id,
            producer_epoch=0,
            base_sequence=0,
        )
        commit(self, "billing", 1)

    def write(self, topic_id, *records, **fields):
        batch = build_batch(records, timestamp=self.now.wall, **fields)
        assert not Worker(self.connect(), "", topic_id, "").produce(batch)

    def kept(self):
        log = self.node.partitions.find("orders", 0).log
        (state,) = (
            self.connect().ask(DescribeTransactionsRequest(transactional_ids=["till"])).transaction_states
        )
        presence = {
            "record": log.log_start_offset == 0,
            "producer": len(log.producers) > 0,
            "offset": any(shard.offsets.of for shard in self.node.groups.shards.values()),
            "transactional id": not state.error_code,
        }
        return {name for name, is_there in presence.items() if is_there}


EVERYTHING = {"record", "producer", "offset", "transactional id"}
CHECKS = {"transaction_remove_expired_transaction_cleanup_interval_ms": "600000"}


def test_nothing_is_deleted_by_a_clock_that_is_corrected_in_time():
    shop = Shop(**CHECKS)
    shop.ahead_ms = 30 * DAY_MS
    shop.wait(50 * MINUTE_MS)
    assert shop.kept() == EVERYTHING
    assert [fields["ahead_s"] for fields in shop.lines(LEAPT)] == [30 * 86_400]
    shop.ahead_ms = 0
    shop.wait(2 * HOUR_MS)
    assert (shop.kept(), shop.lines(CAUGHT_UP)) == (EVERYTHING, [{}])


def test_without_a_grace_period_the_clock_is_followed_at_once():
    shop = Shop(clock_leap_grace_ms="0", **CHECKS)
    shop.ahead_ms = 30 * DAY_MS
    shop.wait(20 * MINUTE_MS)
    assert (shop.kept(), shop.lines(LEAPT)) == (set(), [])


def test_after_a_long_downtime_things_expire_in_their_order():
    shop = Shop(**CHECKS)
    shop.ahead_ms = 30 * DAY_MS
    shop.restart()
    shop.wait(3 * HOUR_MS)
    assert shop.kept() == EVERYTHING - {"producer"}
    shop.wait(6 * HOUR_MS)
    assert shop.kept() == set()


def test_a_restart_does_not_end_the_grace_period():
    shop = Shop(**CHECKS)
    shop.ahead_ms = 30 * DAY_MS
    shop.wait(10 * MINUTE_MS)
    shop.restart()
    shop.wait(30 * MINUTE_MS)
    assert (shop.kept(), len(shop.lines(LEAPT))) == (EVERYTHING, 1)


def test_a_broker_that_runs_only_briefly_each_day_still_deletes():
    shop = Shop(**CHECKS)
    for _ in range(10):
        shop.ahead_ms += DAY_MS
        shop.restart()
        shop.wait(11 * MINUTE_MS)
    assert shop.kept() == set()


def test_a_damaged_clock_file_is_ignored_and_replaced():
    shop = Shop()
    shop.disk.files[CLOCK_FILE].data[3] ^= 1
    shop.restart()
    assert shop.lines(LEAPT) == []
    shop.ahead_ms = DAY_MS
    shop.restart()
    assert len(shop.lines(LEAPT)) == 1


@pytest.mark.parametrize(("grace_ms", "is_kept"), [(HOUR_MS, True), (0, False)])
def test_a_tombstone_outlives_a_leap(grace_ms, is_kept):
    shop = Shop(clock_leap_grace_ms=str(grace_ms))
    topic_id = shop.create(
        "prices", cleanup_policy="compact", segment_ms="1000", min_cleanable_dirty_ratio="0"
    )

    def write_and_clean(record):
        shop.write(topic_id, record)
        shop.wait(11 * MINUTE_MS)

    write_and_clean(Record(b"pear", None))
    write_and_clean(Record(b"plum", b"1"))
    shop.ahead_ms = 30 * DAY_MS
    write_and_clean(Record(b"plum", b"2"))
    write_and_clean(Record(b"plum", b"3"))
    segments = [
        file.data
        for name, file in shop.disk.files.items()
        if name.startswith("prices-0/") and name.endswith(".log")
    ]
    keys = [
        record.key
        for data in segments
        if data
        for batch, _ in split(memoryview(bytes(data)))
        for record in records_of(batch)
    ]
    assert (b"pear" in keys) == is_kept


class GuardedTiered(Guarded, Tiered):
    pass


@pytest.mark.parametrize(("grace_ms", "start"), [(HOUR_MS, 0), (0, 12)])
def test_tiered_records_outlive_a_leap(grace_ms, start):
    world = GuardedTiered(topic={"retention_ms": str(7 * DAY_MS)}, clock_leap_grace_ms=str(grace_ms)).fill()
    world.ahead_ms = 30 * DAY_MS
    world.wait(5 * CHECK_MS)
    assert world.log.earliest_offset == start


@pytest.mark.parametrize(("grace_ms", "is_kept"), [(HOUR_MS, True), (0, False)])
def test_old_backups_outlive_a_leap(grace_ms, is_kept):
    world = GuardedTiered(clock_leap_grace_ms=str(grace_ms)).fill()
    settings = {
        "backup_enable": "true",
        "backup_interval_ms": "500",
        "backup_full_interval_ms": "2000",
        "backup_retention_ms": "40000",
    }
    assert alter(world.connect(), "", BROKER, **settings) is None
    point = catalogue_of(world).points[0]
    live(world, 3000)
    world.ahead_ms = 30 * DAY_MS
    live(world, 11_000)
    assert (point in catalogue_of(world).points) == is_kept


@pytest.mark.parametrize(("grace_ms", "is_kept"), [(HOUR_MS, True), (0, False)])
def test_a_tenant_outlives_a_leap(grace_ms, is_kept):
    shop = Shop(clock_leap_grace_ms=str(grace_ms))
    assert alter(shop.connect(), "trial", TENANT, id="new", ttl_ms=str(DAY_MS)) is None
    shop.ahead_ms = 30 * DAY_MS
    shop.wait(MINUTE_MS)
    assert ("trial" in shop.node.image.tenants.by_name) == is_kept


def test_a_real_broker_reads_the_time_at_which_it_last_ran(tmp_path):
    clock_file = tmp_path / "data" / CLOCK_FILE
    with running(tmp_path / "data") as broker:
        assert broker.stop() == 0
    assert (LEAPT in broker.err, clock_file.exists()) == (False, True)
    clock_file.write_bytes(Shop().saved_clock())  # that broker's clock is in 2023
    with running(tmp_path / "data") as broker:
        assert broker.stop() == 0
    assert LEAPT in broker.err
