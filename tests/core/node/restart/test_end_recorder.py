"""Every log's durable end is on record within seconds, so that damage and missing files are noticed after a crash."""

from random import Random
from struct import pack
from zlib import crc32

import pytest

from rafka.core.api.describe_log_dirs_request import DescribeLogDirsRequest
from rafka.core.config.log import LogConfig
from rafka.core.effects import Sync, Write
from rafka.core.errors import ErrorCode
from rafka.core.log.formats.log_ends import HIGH_WATERMARKS, LOG_ENDS, SLOT_BYTES, decode_entries
from rafka.core.node.quorum.config import DIRECTORY
from rafka.core.node.quorum.restored_copy import RESTORED
from rafka.core.node.restart.end_recorder import PARTITION_NS
from rafka.core.record.batch import split
from rafka.core.sweep import SWEEP_NS
from rafka.core.types import ZERO_UUID, MonoNs
from tests.core.node.datapath.fetching import Topic, rows, values
from tests.core.node.replicas.power_cuts import SEGMENT, Site, missing, remove_partition
from tests.core.node.requests.partition_queries import EARLIEST, listed
from tests.core.node.restart.restarts import fill_disk, start, stop

VALUES = [b"first", b"second", b"third", b"fourth"]
METADATA_SEGMENT = f"{DIRECTORY}/{0:020}.log"


def flip(disk, file, text):
    inode = disk.inode(file)
    inode.flip(bytes(inode.data).index(text), 0)


def remove(disk, prefix):
    disk.hold({name: data for name, data in disk.copy().items() if not name.startswith(prefix)})


def log_of(topic):
    return topic.world.node.partitions.find("t", 0).log


def quiet_topic(**configs):
    """Return a single broker that wrote VALUES some seconds ago."""
    topic = Topic(**configs)
    topic.write(*VALUES)
    topic.world.wait(6_000)
    return topic


def described(topic):
    """Return what DescribeLogDirs says about the first partition of each topic."""
    (directory,) = topic.reader.ask(DescribeLogDirsRequest(topics=None)).results
    return {entry.name: entry.partitions[0] for entry in directory.topics}


def disk_effects(world, wait_ms):
    """Return the writes and syncs during a wait."""
    effects, perform = [], world.perform
    world.perform = lambda effect: (effects.append(effect), perform(effect))
    world.wait(wait_ms)
    del world.perform
    return [effect for effect in effects if isinstance(effect, Write | Sync)]


@pytest.mark.parametrize("value", [b"second", b"fourth"])
def test_damage_in_a_quiet_log_is_not_cut_off_after_a_crash(value):
    topic = quiet_topic()
    flip(topic.world.disk, SEGMENT, value)
    damaged = bytes(topic.world.disk.inode(SEGMENT).data)
    for _ in range(2):
        start(topic, Random(0))
        topic.world.wait(6_000)
        assert ("error", "log offline") in topic.world.notes
        assert topic.world.disk.durable(SEGMENT) == damaged


@pytest.mark.parametrize(
    ("is_clean", "code"), [(True, ErrorCode.CORRUPT_MESSAGE), (False, ErrorCode.KAFKA_STORAGE_ERROR)]
)
def test_the_records_before_damage_stay_readable_and_the_damage_is_reported(is_clean, code):
    topic = quiet_topic()
    if is_clean:
        stop(topic)
    flip(topic.world.disk, SEGMENT, b"third")
    start(topic)
    assert listed(topic, EARLIEST).offset == 0
    assert values(rows(topic.fetch((0, 0)))[0]) == VALUES[:2]
    assert rows(topic.fetch((0, 2)))[0].error_code == code
    assert described(topic)["t"].damage == "corrupt"


def test_a_log_opens_without_its_unreadable_chain():
    topic = quiet_topic()
    stop(topic)
    topic.world.disk.inode(SEGMENT.replace(".log", ".chain")).bad.add(0)
    start(topic)
    assert values(rows(topic.fetch((0, 0)))[0]) == VALUES
    topic.write(b"fifth")


def test_damage_in_the_metadata_log_stops_the_start_and_changes_nothing():
    topic = quiet_topic()
    topic.world.create("quiet-topic", 1)
    topic.world.wait(6_000)
    flip(topic.world.disk, METADATA_SEGMENT, b"quiet-topic")
    before = topic.world.disk.copy()
    with pytest.raises(AssertionError, match="cannot start"):
        start(topic)
    assert topic.world.disk.copy() == before


@pytest.mark.parametrize("directory", ["t-0", DIRECTORY])
def test_a_single_broker_reports_a_directory_that_is_gone_after_a_crash(directory):
    topic = quiet_topic()
    remove(topic.world.disk, directory)
    start(topic)
    assert ("error", "log shortened") in topic.world.notes
    replica = described(topic)[directory.removesuffix("-0")]
    assert replica.missing_start == 0 < replica.missing_end
    topic.world.wait(6_000)
    start(topic)
    assert ("error", "log shortened") not in topic.world.notes


def test_a_torn_write_is_cut_off_in_a_log_that_has_begun_again():
    topic = quiet_topic()
    remove(topic.world.disk, "t-0")
    start(topic)
    topic.write(b"kept", b"torn")
    flip(topic.world.disk, SEGMENT, b"torn")
    start(topic)
    assert (log_of(topic).is_offline, log_of(topic).log_end_offset) == (False, 1)


def test_unsynced_batches_are_not_on_record_as_synced():
    topic = quiet_topic(flush="os")
    flip(topic.world.disk, SEGMENT, b"fourth")
    start(topic)
    assert (log_of(topic).is_offline, log_of(topic).log_end_offset) == (False, 3)
    assert ("error", "log shortened") in topic.world.notes


def test_sound_batches_behind_damage_that_is_not_on_record_are_kept():
    topic = Topic()
    topic.write(*VALUES)
    batches = [bytes(view) for view, _ in split(memoryview(bytes(topic.world.disk.inode(SEGMENT).data)))]
    flip(topic.world.disk, SEGMENT, b"second")
    start(topic)
    assert ("error", "log cut behind damage") in topic.world.notes
    assert topic.world.disk.durable(f"t-0/cut-0-{2:020}") == b"".join(batches[2:])
    assert (log_of(topic).log_end_offset, described(topic)["t"].damage) == (1, "cut behind damage")


def test_the_record_of_a_copied_directory_may_be_newer_than_its_logs():
    topic = quiet_topic()
    files = topic.world.disk.copy()
    topic.world.disk.hold(files | {SEGMENT: files[SEGMENT][:-3], RESTORED: b""})
    start(topic)
    assert (log_of(topic).is_offline, log_of(topic).log_end_offset) == (False, 3)


def test_one_write_and_one_sync_serve_all_partitions_and_an_idle_broker_needs_none():
    topic = Topic(partitions=20)
    topic.world.wait(6_000)
    for index in range(20):
        topic.write(b"value", index=index)
    assert [(type(effect), effect.file) for effect in disk_effects(topic.world, 6_000)] == [
        (Write, LOG_ENDS),
        (Sync, LOG_ENDS),
    ]
    assert not disk_effects(topic.world, 60_000)


def test_the_ends_of_many_partitions_are_collected_over_several_turns():
    node = (topic := quiet_topic()).world.node
    count = 2 * SWEEP_NS // PARTITION_NS + 1
    for index in range(count):
        partition = node.partitions.create("many", ZERO_UUID, index, LogConfig())
        partition.log.clear(7, {})
        partition.log.mark_durable()
        node.partitions.open(partition)
    node.startup.ends.schedule(topic.world.now)
    topic.world.mono_ns += 6_000_000_000
    written = []
    for _ in range(3):
        for alarm in node.out.alarms.pop_due(MonoNs(topic.world.mono_ns), 100):
            alarm(topic.world.now)
        written.append([len(effect.buffers[0]) for effect in node.out.drain() if isinstance(effect, Write)])
    assert written == [[], [], [(count + 3) * SLOT_BYTES]]


def test_idle_logs_whose_ends_are_recorded_take_no_turns():
    node = (topic := quiet_topic()).world.node
    for index in range(2 * SWEEP_NS // PARTITION_NS):
        node.partitions.open(node.partitions.create("many", ZERO_UUID, index, LogConfig()))
    node.startup.ends.schedule(topic.world.now)
    topic.world.mono_ns += 6_000_000_000
    for alarm in node.out.alarms.pop_due(MonoNs(topic.world.mono_ns), 100):
        alarm(topic.world.now)
    assert node.out.alarms.next() != 0


def test_a_save_that_a_full_disk_has_refused_is_repeated():
    topic = Topic()
    topic.write(*VALUES)
    fill_disk(topic.world)
    topic.world.wait(6_000)
    del topic.world.perform
    topic.world.wait(6_000)
    assert ((topic.id, 0), (4, 4)) in decode_entries(bytes(topic.world.disk.durable(LOG_ENDS))).values()


@pytest.mark.parametrize("is_record_writable", [True, False])
def test_a_torn_write_after_a_truncation_is_not_taken_for_damage(is_record_writable):
    site = Site(replicas=(1, 2))
    site.write()
    copy = site.files(1)
    site.write(2)
    site.wait(6_000)
    site.cut_power()
    site.put_back(1, copy)
    site.start(1, 3)
    site.until(lambda: site.serves(1))
    site.write(value=b"torn")
    disk = site.hosts[2].disk
    perform = disk.perform
    if not is_record_writable:
        disk.perform = lambda effect: (
            disk.fail_now(effect, 28, 0.0)
            if isinstance(effect, Write) and effect.file == LOG_ENDS
            else perform(effect)
        )
    site.start(2)
    site.until(lambda: b"torn" in site.files(2)[SEGMENT])
    site.cut_power(2)
    flip(disk, SEGMENT, b"torn")
    site.start(2)
    site.until(lambda: site.notes(2, "torn tail cut off"))
    assert not site.notes(2, "log offline")


def test_the_high_watermarks_of_an_earlier_release_are_read_once():
    site = Site(replicas=(1, 2))
    site.write(3)
    entry = pack(">16siq", site.replica(1).topic_id, 0, 3)
    site.cut_power()
    remove_partition(site, 1)
    site.put_back(1, site.files(1) | {HIGH_WATERMARKS: pack(">II", len(entry), crc32(entry)) + entry})
    remove(site.hosts[1].disk, LOG_ENDS)
    site.start(1, 3)
    site.until(lambda: HIGH_WATERMARKS not in site.files(1))
    assert missing(site, 1) == (0, 3)
    site.cut_power(1)
    site.start(1)
    site.serve()
    assert missing(site, 1) == (0, 3)
