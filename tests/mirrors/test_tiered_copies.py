"""A mirror tiers its copies into the target's store, and every rewind leaves that store right."""

import pytest

from rafka.admin.mirrors.consistent import fail_over_consistently
from rafka.admin.mirrors.failover import fail_over, promote
from rafka.admin.mirrors.rejoin import rejoin
from rafka.admin.mirrors.rewind import reverse, truncate, truncate_logs
from rafka.client import make_producer
from rafka.client.errors import BrokerError, ClientError
from rafka.client.mirror_status import alter_mirror
from rafka.core.api.alter_mirror_request import AlteredMirrorTopic
from rafka.core.config.resource_types import BROKER
from rafka.core.metadata.features import PREVIOUS_RELEASE
from rafka.core.metadata.mirrors.model import MirrorAction
from rafka.core.node.free_space import INTERVAL_NS
from rafka.core.node.mirrors.point_floor import PointFloor
from rafka.core.node.quorum.restored_copy import RESTORED
from rafka.core.time_units import MS
from rafka.sim.clients.library_driver import WALL_MS
from rafka.sim.clients.scripted_client import Wait
from tests.mirrors.pair import CODECS, SETTINGS, cut, sites
from tests.mirrors.released_site import unfinalized
from tests.mirrors.steps import FIRST

STORE = {
    "remote_storage_url": "s3://simulated",
    "remote_log_manager_task_interval_ms": "200",
    "log_retention_check_interval_ms": "200",
}
TIERED = {"remote.storage.enable": "true", "local.retention.ms": "500"}
"""All records of a burst of writes end up in one object, and then leave the disks."""


def tiered_pair(sizes=(1, 1), configs=TIERED, **mirror):
    east, west = sites(*sizes, **STORE)
    east.admin("create_topic", "t", configs=configs)
    west.follow(east, **{"consistent_interval_ms": "0"} | mirror)
    west.until(lambda: west.logs("t"))
    return east, west


def write(site, *values):
    for value in values:
        site.until(lambda value=value: type(site.write("t", value, timestamp_ms=now_ms(site))) is int)


def now_ms(site):
    return site.world.time_ns // MS


def await_copy(target, source):
    target.until(lambda: target.range("t") == source.range("t"))


def await_eviction(site):
    """Wait until the topic's records are only in the store."""
    site.until(lambda: all(log.log_start_offset == log.log_end_offset > 0 for log in site.logs("t")))


def follow_back(target, source):
    return target.drive(reverse("m", {"bootstrap.servers": ",".join(source.servers)}, (), CODECS), source)


def overrides(site):
    return site.nodes()[0].image.own_config("t")


@pytest.mark.parametrize("configs", [TIERED, {"diskless.enable": "true", "local.retention.ms": "500"}])
def test_a_copy_leaves_the_disks_follows_the_start_and_stays_tiered_after_a_promotion(configs):
    east, west = tiered_pair(configs=configs)
    write(east, b"a", b"b", b"c")
    await_copy(west, east)
    await_eviction(west)
    assert west.values("t") == [b"a", b"b", b"c"]
    east.admin("delete_records", {FIRST: 1})
    await_copy(west, east)
    # After a restart, the copy compares its last batch, which is in the store, and goes on.
    west.hosts[0].crash(power=True)
    west.serve()
    write(east, b"d")
    await_copy(west, east)
    assert (west.status().problems, west.status().notices) == ([], [])
    west.drive(promote("m"), east)
    write(west, b"e")
    await_eviction(west)
    assert west.values("t") == [b"b", b"c", b"d", b"e"]


def test_a_copy_follows_when_the_source_switches_tiering_on_and_cannot_switch_it_off():
    east, west = tiered_pair(configs={})
    write(east, b"a")
    east.admin("alter_configs", "t", TIERED)
    await_eviction(west)
    with pytest.raises(BrokerError, match="would lose the records in the object store"):
        west.admin(
            "alter_configs", "t", {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
        )
    # The copy's own local retention holds until the source's whole retention is shorter.
    west.admin("alter_configs", "t", {"local.retention.ms": "7200000"})
    east.admin("alter_configs", "t", {"retention.ms": "3600000"})
    west.until(lambda: overrides(west).get("retention.ms") == "3600000")
    assert overrides(west)["local.retention.ms"] == "500"


def test_an_excluded_setting_keeps_a_copy_on_the_disks():
    _, west = tiered_pair(topic_properties_exclude="remote.storage.enable")
    assert "remote.storage.enable" not in overrides(west)


def test_a_failback_cuts_inside_an_object_and_reopens_a_transaction_in_it():
    east, west = tiered_pair((3, 3))
    write(east, b"old")
    await_eviction(east)
    east.admin("alter_configs", "t", {"remote.log.copy.disable": "true", "local.retention.ms": "-2"})
    write(east, b"shared")

    def transact(machine, client):
        yield machine.transactions.ready(client.now)
        transaction = machine.transactions.begin()
        yield machine.send("t", b"torn", client.now, partition=0)
        yield Wait(1000)
        mend.append(cut(east, west))
        yield machine.transactions.commit(transaction)

    mend = []
    east.run(make_producer, transact, transactional_id="x")
    write(east, b"uncopied")
    east.admin("alter_configs", "t", {"remote.log.copy.disable": "false", **TIERED})
    await_eviction(east)
    west.drive(fail_over("m"))
    write(west, b"new")
    mend[0]()
    assert follow_back(east, west).saved == {"t.unmirrored": 2}
    await_copy(east, west)
    await_eviction(east)
    assert east.values("t") == west.values("t") == [b"old", b"shared", b"new"]
    assert east.values("t.unmirrored") == [b"torn", b"uncopied"]
    assert (east.status().problems, east.status().notices) == ([], [])


@pytest.mark.parametrize("stored_end", [2, 3], ids=["marker on the disk", "marker in the store"])
def test_a_rewind_goes_back_before_an_aborted_transaction_that_begins_in_the_store(stored_end, monkeypatch):
    monkeypatch.setattr(PointFloor, "final_end", lambda _floor, stable, *_: min(stable, stored_end))
    east, west = tiered_pair(configs=TIERED | {"segment.ms": "100"})
    write(east, b"old")
    await_eviction(west)

    def transact(machine, client):
        yield machine.transactions.ready(client.now)
        transaction = machine.transactions.begin()
        yield machine.send("t", b"aborted", client.now, partition=0)
        yield Wait(400)  # the marker begins a new segment
        yield machine.transactions.abort(transaction)

    east.run(make_producer, transact, transactional_id="x")
    (log,) = west.logs("t")
    west.until(lambda: log.log_start_offset == stored_end)
    extents = log.remote.extents
    assert [extents.at(index).end_offset for index in range(len(extents))] == [1, 2, 3][:stored_end]
    mend = cut(east, west)
    west.drive(truncate_logs("m", [AlteredMirrorTopic(name="t")], {FIRST: 2}, {FIRST: 3}))
    assert west.range("t") == (0, 1)
    mend()
    await_copy(west, east)
    assert west.values("t") == [b"old"]


def test_a_drill_whose_records_were_uploaded_is_undone():
    east, west = tiered_pair()
    write(east, b"old")
    await_eviction(west)
    write(east, b"shared")
    await_copy(west, east)
    west.drive(fail_over("m", is_drill=True))
    write(west, b"drill")
    await_eviction(west)
    write(east, b"real")
    west.drive(rejoin("m", (), CODECS, WALL_MS), east)
    await_copy(west, east)
    assert west.values("t") == [b"old", b"shared", b"real"]


def pair_that_copies_again(configs):
    """Return clusters whose copy has dropped the record "shared" in a `rejoin`, and the function that mends their link."""
    east, west = tiered_pair(configs=configs)
    write(east, (b"key", b"shared"))
    await_copy(west, east)
    west.drive(fail_over("m"))
    write(west, (b"key", b"own"))
    if configs is TIERED:
        await_eviction(west)
    mend = cut(east, west)
    west.drive(rejoin("m", (), CODECS, WALL_MS), east)
    assert west.values("t") == []
    return east, west, mend


@pytest.mark.parametrize("configs", [TIERED, {"cleanup.policy": "compact"}], ids=["tiered", "compacted"])
def test_a_failover_is_refused_until_the_records_that_a_rewind_has_dropped_are_copied_again(configs):
    _, west, mend = pair_that_copies_again(configs)
    west.hosts[0].crash(power=True)
    west.serve()
    with pytest.raises(BrokerError, match=r"t-0 is still copying .* offset 1 .* --allow-loss"):
        west.drive(fail_over("m"))
    mend()
    west.until(lambda: not west.status().recopying)
    west.drive(fail_over("m"))
    assert west.values("t") == [b"shared"]


def test_a_failover_with_consent_gives_up_the_dropped_records():
    _, west, _ = pair_that_copies_again(TIERED)
    west.drive(fail_over("m", allows_loss=True))
    write(west, b"new")
    assert west.values("t") == [b"new"]


@pytest.mark.simulator
def test_copies_are_tiered_and_tiered_topics_fail_back_only_after_finalize():
    (east,) = sites(1, **STORE)
    east.admin("create_topic", "t", configs=TIERED)
    write(east, b"a")
    store = {key.replace("_", "."): text for key, text in STORE.items()}
    north = unfinalized(
        east.world, PREVIOUS_RELEASE, SETTINGS | store | {"offsets.topic.replication.factor": "1"}
    )
    north.restart_upgraded()
    north.follow(east)
    north.has("t", 1)
    north.until(lambda: any("remote.storage.enable" in notice for notice in north.status().notices))
    assert "remote.storage.enable" not in overrides(north)
    with pytest.raises(BrokerError, match="rafka upgrade finalize"):
        north.admin("alter_configs", "t", TIERED)

    north.admin("create_topic", "own", configs=TIERED)
    north.until(lambda: north.write("own", b"shared") == 0)
    east.follow(north, "back", topics_include="own")
    east.has("own", 1)
    east.drive(fail_over("back"))
    settings = {"bootstrap.servers": ",".join(east.servers)}
    with pytest.raises(ClientError, match="rafka upgrade finalize"):
        north.drive(reverse("back", settings, (), CODECS), east)
    assert north.write("own", b"still writable") == 1

    north.finalize()
    await_eviction(north)
    assert north.values("t") == [b"a"]
    assert north.drive(reverse("back", settings, (), CODECS), east).saved == {"own.unmirrored": 1}


def pair_beyond_a_point():
    """Return clusters whose copy has the record "late" after its point, which stays the newest for a minute."""
    east, west = sites(1, 1, **STORE)
    east.admin("create_topic", "t", configs=TIERED)
    write(east, b"early")
    west.follow(east, consistent_interval_ms="60000")
    west.until(lambda: west.status().point_ms >= 0)
    write(east, b"late")
    await_copy(west, east)
    west.world.pass_time(3000)
    return east, west


def test_records_after_the_consistent_point_wait_for_the_next_one():
    _, west = pair_beyond_a_point()
    assert west.drive(fail_over_consistently("m", CODECS)).saved == {"t.unmirrored": 1}
    await_eviction(west)
    assert west.values("t") == [b"early"]


def test_a_backlog_larger_than_the_disk_costs_the_point_and_not_the_copying():
    east, west = tiered_pair(configs={"remote.storage.enable": "true"}, consistent_interval_ms="1000")
    west.until(lambda: west.status().point_ms >= 0)
    west.admin("alter_configs", "", {"log.min.free.bytes": "1000000"}, kind=BROKER)
    west.hosts[0].disk.limit(3_000_000)
    west.script(alter_mirror, "m", MirrorAction.PAUSE)
    values = [bytes([number]) * 200_000 for number in range(25)]
    write(east, *values)
    west.world.pass_time(INTERVAL_NS // MS)
    west.script(alter_mirror, "m", MirrorAction.RESUME)
    west.until(lambda: west.status().point_ms < 0)
    await_copy(west, east)
    assert west.values("t") == values


def test_a_point_that_the_store_has_passed_is_refused(monkeypatch):
    monkeypatch.setattr(PointFloor, "final_end", lambda _floor, stable, *_: stable)
    _, west = pair_beyond_a_point()
    with pytest.raises(ClientError, match="already has records of t-0 from after the consistent point"):
        west.drive(fail_over_consistently("m", CODECS))
    west.drive(fail_over("m"))
    assert west.values("t") == [b"early", b"late"]


def test_a_divergence_inside_the_store_saves_exactly_the_records_that_differ():
    east, west = tiered_pair()
    write(east, b"old")
    await_eviction(west)
    write(east, b"shared")
    backup = east.hosts[0].disk.copy()
    write(east, b"lost-1", b"lost-2", b"lost-3")
    await_copy(west, east)
    await_eviction(west)
    west.script(alter_mirror, "m", MirrorAction.PAUSE)
    east.hosts[0].crash(power=False)
    east.hosts[0].disk.hold({**backup, RESTORED: b""})
    east.serve()
    write(east, b"other-1", b"other-2")
    west.script(alter_mirror, "m", MirrorAction.RESUME)
    west.until(lambda: west.status().diverged)
    west.drive(truncate("m", CODECS))
    await_copy(west, east)
    assert west.values("t") == [b"old", b"shared", b"other-1", b"other-2"]
    assert west.values("t.unmirrored") == [b"lost-1", b"lost-2", b"lost-3"]


def test_a_failback_saves_the_records_that_differ_before_the_failover():
    east, west = tiered_pair()
    write(east, b"shared")
    backup = east.hosts[0].disk.copy()
    write(east, b"lost-1", b"lost-2")
    await_copy(west, east)
    west.drive(fail_over("m"))
    east.hosts[0].crash(power=False)
    east.hosts[0].disk.hold({**backup, RESTORED: b""})
    east.serve()
    write(east, b"other-1", b"other-2", b"other-3")
    await_eviction(east)
    await_eviction(west)
    follow_back(east, west)
    await_copy(east, west)
    assert east.values("t") == [b"shared", b"lost-1", b"lost-2"]
    assert east.values("t.unmirrored") == [b"other-1", b"other-2", b"other-3"]
