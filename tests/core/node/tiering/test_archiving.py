"""Uploads, retention and deletion of a tiered topic, and the rules for its settings."""

import pytest

from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.settings import Settings
from rafka.core.coordinator.extents import shard
from rafka.core.coordinator.extents.shard import ExtentShard
from rafka.core.effects import PutObject
from rafka.core.errors import ConfigError, ErrorCode
from rafka.core.metadata.features import PREVIOUS_RELEASE
from rafka.core.metadata.nodes.releases import release_record
from rafka.core.metadata.topics.names import REMOTE_EXTENTS
from rafka.core.node.requests.list_offsets import EARLIEST, EARLIEST_LOCAL, LATEST
from rafka.core.node.services import services_of
from rafka.core.store.failures import StoreFailure
from rafka.core.stored.config_record import ConfigRecord
from rafka.sim.clients import requests
from tests.core.node.datapath.fetching import values
from tests.core.node.tiering.tiered import (
    APART_MS,
    BATCH_BYTES,
    CHECK_MS,
    LOCAL_START,
    VALUES,
    Tiered,
    delete,
    ends,
)
from tests.core.node.topic_steps import alter
from tests.core.node.world import World


@pytest.mark.parametrize("failure", [StoreFailure.UNAVAILABLE, StoreFailure.FULL, StoreFailure.DENIED])
def test_records_stay_on_the_disk_until_their_upload_is_committed(failure):
    world = Tiered()
    world.store.failing = failure
    world.fill().wait(5000)
    lag = next(iter(world.service.archivers.values())).lag(world.now.wall)
    assert (world.listed(EARLIEST_LOCAL), world.read(), lag.size_bytes) == (0, VALUES, 8 * BATCH_BYTES)
    assert (lag.age_ms > 5000, world.notes.count(("warning", "upload failed"))) == (True, 1)
    world.store.failing = None
    world.wait(10_000)
    assert (world.listed(EARLIEST_LOCAL), world.read(), ends(world)) == (LOCAL_START, VALUES, [4, 8])


def test_a_damaged_segment_is_not_uploaded():
    world = Tiered(topic={"remote_log_copy_disable": "true", "local_retention_bytes": "-2"}).fill()
    world.disk.files[world.log.file(0, ".log")].data[65] ^= 1
    assert world.alter(remote_log_copy_disable="false") is None
    world.wait(3 * CHECK_MS)
    assert (world.log.is_damaged, ends(world)) == (True, [])


def test_an_idle_segment_leaves_the_disk_and_the_log_goes_on():
    world = Tiered(topic={"local_retention_ms": "1000"}).fill()
    assert world.listed(EARLIEST_LOCAL) == LOCAL_START
    world.wait(1500)
    world.restart()
    assert (world.listed(EARLIEST_LOCAL), world.log.size_bytes, ends(world)) == (12, 0, [4, 8, 12])
    world.write(12)
    assert world.read() == [*VALUES, b"12"]


@pytest.mark.parametrize(
    ("lag", "uploaded"),
    [
        ({"remote_copy_lag_ms": str(5 * APART_MS)}, [4]),
        ({"remote_copy_lag_ms": "-1", "remote_copy_lag_bytes": "400"}, [4]),
    ],
)
def test_an_upload_waits_for_its_lag(lag, uploaded):
    assert ends(Tiered(topic=lag | {"local_retention_bytes": "-1"}).fill()) == uploaded


@pytest.mark.parametrize(
    ("limit", "start"),
    [
        ({"retention_bytes": str(8 * BATCH_BYTES + 2)}, 4),
        ({"retention_bytes": str(8 * BATCH_BYTES + 3)}, 0),
        ({"retention_bytes": "1"}, 8),
        ({"retention_ms": str(7 * APART_MS)}, 4),
        ({"retention_ms": "1"}, 12),
    ],
)
def test_retention_counts_the_whole_log(limit, start):
    world = Tiered().fill()
    assert world.alter(**limit) is None
    world.wait(3 * CHECK_MS)
    assert (world.listed(EARLIEST), world.read(start)) == (start, VALUES[start:])
    assert ends(world) == [end for end in (4, 8) if end > start]


def test_retention_passes_records_that_could_not_be_uploaded():
    world = Tiered(topic={"retention_bytes": "1"})
    world.store.failing = StoreFailure.UNAVAILABLE
    world.fill()
    assert (world.listed(EARLIEST), world.listed(EARLIEST_LOCAL)) == (LOCAL_START, LOCAL_START)


@pytest.mark.parametrize("offset", [1, 4, 7, 10, 12])
def test_deleted_records_stay_deleted(offset):
    world = Tiered().fill()
    assert (world.delete_before(offset), world.delete_before(0)) == (offset, offset)
    world.restart()
    assert world.fetch(offset - 1).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
    assert (world.listed(EARLIEST), world.listed(0), world.read(offset)) == (
        offset,
        offset if offset < 12 else -1,
        VALUES[offset:],
    )
    assert ends(world) == [end for end in (4, 8) if end > offset]


def test_a_long_list_is_read_and_removed_in_parts(monkeypatch):
    monkeypatch.setattr(shard, "PAGE_EXTENTS", 1)
    monkeypatch.setattr(shard, "REMOVALS_MAX", 1)
    world = Tiered(topic={"segment_ms": "1"}).fill()
    world.restart()
    assert (len(ends(world)), world.read()) == (12, VALUES)
    assert (world.delete_before(9), ends(world)) == (9, [10, 11, 12])


@pytest.mark.parametrize("crashes", [False, True])
def test_a_deleted_topic_leaves_no_object(crashes):
    world = Tiered().fill()
    world.store.plant(
        foreign := world.store.names[0].replace("segments/", "segments/0")[:41] + world.store.names[0][41:],
        b"",
    )
    world.store.failing = StoreFailure.THROTTLED
    assert delete(world, "jobs") == 0
    world.wait(1000)
    world.store.failing = None
    if crashes:
        world.restart()
    world.wait(2000)
    assert world.store.names == [foreign], "another cluster's object stays"
    assert not world.node.coordinators.find(REMOTE_EXTENTS).shards[0].lists


def test_a_put_that_lands_after_a_crash_is_collected_and_one_in_flight_is_not():
    world = Tiered()
    world.stalled = []
    world.fill()
    (put,) = [one for one in world.stalled if isinstance(one, PutObject)]
    world.store.plant(put.name, b"whatever")
    world.stalled = None
    world.wait(30_000)
    assert world.store.names == [put.name], "its append may still come"
    world.restart()
    world.wait(30_000)
    world.store.plant(put.name, b"whatever")
    world.wait(11_000)
    assert (put.name in world.store.names, ends(world), world.read()) == (False, [4, 8], VALUES)


def test_an_empty_log_continues_the_records_in_the_store():
    world = Tiered().fill()
    for name in [one for one in world.disk.files if one.startswith("jobs-0/") and "metadata" not in one]:
        del world.disk.files[name]
    world.restart()
    assert (world.listed(EARLIEST), world.listed(LATEST)) == (0, LOCAL_START)
    world.write(LOCAL_START)
    world.restart()
    assert world.read() == VALUES[: LOCAL_START + 1]


def test_a_topic_that_has_lost_its_first_records_can_be_tiered():
    world = Tiered(topic={"remote_storage_enable": "false"}).fill()
    assert (world.service, world.delete_before(5), world.alter(remote_storage_enable="true")) == (
        None,
        5,
        None,
    )
    assert world.listed(EARLIEST) in (5, -ErrorCode.LEADER_NOT_AVAILABLE)
    world.wait(3 * CHECK_MS)
    assert (world.listed(EARLIEST), world.listed(EARLIEST_LOCAL), world.read(5)) == (
        5,
        LOCAL_START,
        VALUES[5:],
    )


@pytest.mark.pure
def test_the_old_list_ends_although_the_shard_has_missed_the_time_without_tiering(monkeypatch):
    world = Tiered().fill()
    with monkeypatch.context() as unavailable:
        unavailable.setattr(ExtentShard, "_tidied", lambda *_: [])
        assert world.alter(remote_storage_enable="false", remote_log_delete_on_disable="true") is None
        assert world.delete_before(10) == 10
    assert world.alter(remote_storage_enable="true") is None
    world.wait(10 * CHECK_MS)
    assert (world.listed(EARLIEST), world.read(10)) == (10, VALUES[10:])
    assert world.fetch(0).error_code == ErrorCode.OFFSET_OUT_OF_RANGE


@pytest.mark.pure
@pytest.mark.parametrize("drops_consent_first", [False, True])
def test_an_unrecorded_end_of_tiering_in_an_upgraded_cluster_is_recorded_later(
    monkeypatch, drops_consent_first
):
    world = Tiered().fill()
    image = world.node.image
    image.apply(release_record(PREVIOUS_RELEASE))
    stored = dict(image.carried)
    with monkeypatch.context() as unavailable:
        unavailable.setattr(ExtentShard, "_tidied", lambda *_: [])
        for name, text in (("remote.log.delete.on.disable", "true"), ("remote.storage.enable", "false")):
            image.apply(ConfigRecord(resource_type=TOPIC, resource_name="t", name=name, value=text))
        assert world.alter(segment_ms="1800000") is None
        assert world.delete_before(10) == 10
        assert world.alter(segment_ms="3600000") is None
        assert image.carried == stored

        if drops_consent_first:
            assert world.alter(remote_log_delete_on_disable=None) is None
        assert world.alter(remote_storage_enable="true") is None
    world.wait(10 * CHECK_MS)
    assert (world.listed(EARLIEST), world.read(10)) == (10, VALUES[10:])


def test_switching_off_needs_consent_and_deletes_the_objects():
    world = Tiered().fill()
    assert "remote.log.delete.on.disable=true" in world.alter(remote_storage_enable="false")
    assert world.alter(remote_storage_enable="false", remote_log_delete_on_disable="true") is None
    world.wait(CHECK_MS)
    assert (ends(world), world.listed(EARLIEST), values(world.fetch(LOCAL_START))) == (
        [],
        LOCAL_START,
        VALUES[LOCAL_START:],
    )
    assert world.alter(remote_storage_enable="true") is None
    for offset in range(12, 14):
        world.wait(APART_MS // 1000)
        world.write(offset)
    world.wait(3 * CHECK_MS)
    assert (ends(world), world.listed(EARLIEST), len(world.read(LOCAL_START))) == ([12], LOCAL_START, 6)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"cleanup_policy": "compact"}, "a compacted topic cannot be tiered"),
        ({"retention_ms": "10", "local_retention_ms": "11"}, "must not exceed retention.ms"),
        ({"retention_bytes": "10", "local_retention_bytes": "-1"}, "must not exceed retention.bytes"),
        ({"remote_log_copy_disable": "true"}, "new records stay on the disks"),
        ({"remote_copy_lag_bytes": "2"}, "must not exceed local.retention.bytes"),
        ({"remote_storage_enable": None}, "deletes the records in the object store"),
    ],
)
def test_contradicting_settings_are_refused(changes, reason):
    assert reason in Tiered().alter(**changes)


def test_the_lists_are_protected_while_a_topic_is_tiered():
    world = Tiered()
    assert "can change" in alter(world.connect(), REMOTE_EXTENTS, cleanup_policy="delete")
    assert "cannot be tiered" in alter(world.connect(), "__consumer_offsets", remote_storage_enable="true")
    codes = [delete(world, name) for name in (REMOTE_EXTENTS, "jobs", REMOTE_EXTENTS)]
    assert codes == [ErrorCode.POLICY_VIOLATION, 0, 0]


def test_a_broker_without_a_store_refuses_tiering_and_builds_nothing():
    world = World()
    topics = [
        requests.new_topic("t", {"remote.storage.enable": "true"}, replicas=1),
        CreatableTopic(name=REMOTE_EXTENTS),
    ]
    tiered, internal = world.connect().ask(CreateTopicsRequest(topics=topics)).topics
    assert "start every node with remote.storage.url" in tiered.error_message
    assert (internal.error_code, services_of(world.node.context)["tiering"]) == (
        ErrorCode.POLICY_VIOLATION,
        None,
    )
    with pytest.raises(ConfigError, match=r"set remote\.storage\.url"):
        Settings.from_pairs({"remote.log.storage.system.enable": "true"})


def test_records_from_the_future_leave_the_disk_and_stay_in_the_store():
    world = Tiered(topic={"local_retention_ms": "1000", "retention_ms": "2000"})
    world.write(12)
    world.wait(5000)
    assert (world.listed(EARLIEST), world.listed(EARLIEST_LOCAL), world.read()) == (0, 1, [b"12"])


def test_records_from_the_future_do_not_expire_while_the_store_is_away():
    world = Tiered(topic={"local_retention_ms": "1000", "retention_ms": "2000"})
    world.store.failing = StoreFailure.UNAVAILABLE
    world.write(12)
    world.wait(5000)
    assert (world.listed(EARLIEST), world.read()) == (0, [b"12"])


def test_a_backfill_of_old_records_is_uploaded_once_it_pauses():
    world = Tiered(topic={"local_retention_ms": "1000"}, log_retention_check_interval_ms="300000")
    for _ in range(10):
        world.write(0)
        world.wait(3 * CHECK_MS)
    assert ends(world) == [1]
    world.wait(1000)
    assert ends(world) == [1, 10]
