"""One broker is backed up to a store in memory, and a second one starts from a restore point."""

import pytest

from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState
from rafka.core.api.describe_backup_request import DescribeBackupRequest
from rafka.core.backup.committed import CommittedRecords
from rafka.core.backup.erasures import SavedErasures, newest_erasures
from rafka.core.backup.log_files import LogFiles
from rafka.core.backup.reads import BackupError
from rafka.core.backup.rows import Cut
from rafka.core.config.resource_types import BROKER
from rafka.core.config.security.erasures import Erasure, key_hash
from rafka.core.config.settings import Settings
from rafka.core.errors import ConfigError
from rafka.core.record.batch import patch, split
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker, build_marker
from rafka.core.store.failures import StoreFailure
from rafka.net.compression import Compression
from rafka.sim.world.disk import SimDisk
from tests.core.node.backup.backups import catalogue_of, enable, perform, restored
from tests.core.node.erasure.erasing import ADA, BOB, SECRET, erase, keys, settle
from tests.core.node.tiering.tiered import VALUES, Tiered
from tests.core.node.topic_steps import A, alter, write
from tests.core.node.world import World


def test_the_backup_needs_a_store_and_is_a_setting_of_all_brokers():
    assert "needs an object store" in enable(World())
    assert "whole cluster" in alter(Tiered().connect(), "1", BROKER, backup_enable="true")
    with pytest.raises(ConfigError, match="rafka backup enable"):
        Settings.from_pairs({"backup.enable": "true"})


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_key_that_was_erased_after_the_point_stays_erased(is_deleted):
    origin = Tiered(encryption_keys=A)
    origin.create("t", encryption_key="a")
    write(origin, ADA, BOB)
    assert enable(origin) is None
    point = catalogue_of(origin).points[-1]
    assert not any(SECRET in data for data in origin.store.objects.values())
    assert keys(restored(origin, point, encryption_keys=A)) == {0: ADA.key, 1: BOB.key}
    assert not erase(origin, ADA.key).error_code
    catalogue_of(origin)
    if is_deleted:
        origin.connect().ask(DeleteTopicsRequest(topics=[DeleteTopicState(name="t")]))
    assert keys(restored(origin, point, encryption_keys=A)) == {1: BOB.key}


def seldom_backed_up():
    """Return a broker whose topic t is in a restore point, and that point. The next is due in an hour."""
    origin = Tiered()
    origin.create("t")
    write(origin, ADA, BOB)
    alter(origin.connect(), "", BROKER, backup_enable="true", backup_interval_ms="3600000")
    return origin, catalogue_of(origin).points[-1]


def test_an_erasure_makes_a_point_due_and_is_pending_until_one_has_it():
    origin, point = seldom_backed_up()
    origin.store.failing = StoreFailure.FULL
    erase(origin, ADA.key)
    ((copy, why),) = settle(origin).items()
    assert (copy, why.endswith("full")) == ("the list in the backup", True)
    origin.store.failing = None
    origin.wait(60_000)
    assert settle(origin) == {}
    assert keys(restored(origin, point)) == {1: BOB.key}
    assert len(catalogue_of(origin).points) == 2


def test_a_saved_list_applies_the_erasures_that_came_after_the_backup():
    origin, point = seldom_backed_up()
    alter(origin.connect(), "", BROKER, backup_enable="false")
    erase(origin, ADA.key)
    assert settle(origin) == {}
    image = origin.node.image
    saved = SavedErasures(image.topics["t"].topic_id, image.erasures["t"].entries)
    assert keys(restored(origin, point)) == {0: ADA.key, 1: BOB.key}
    assert keys(restored(origin, point, [saved])) == {1: BOB.key}
    with pytest.raises(BackupError, match="has neither it nor a fork"):
        restored(origin, point, [saved._replace(topic_id=bytes(16))])


def test_an_old_chain_that_has_gone_beyond_a_new_ones_first_point_gives_its_erasures():
    origin, first = seldom_backed_up()
    erase(origin, ADA.key)
    assert settle(origin) == {}
    alter(origin.connect(), "", BROKER, backup_full_interval_ms="1000", backup_interval_ms="100")
    assert settle(origin) == {}
    catalogue, topic_id = catalogue_of(origin), origin.node.image.topics["t"].topic_id
    assert catalogue.points[-1].chain != first.chain
    catalogue.points[:] = catalogue.points[-1], first  # as if the chains had the opposite order
    assert len(perform(origin.store, newest_erasures(catalogue, first, [topic_id]))[topic_id]) == 1


def test_a_lower_retention_applies_at_once():
    origin, point = seldom_backed_up()
    settings = {"backup_retention_ms": "1000", "backup_full_interval_ms": "1000", "backup_interval_ms": "100"}
    assert alter(origin.connect(), "", BROKER, **settings) is None
    for _ in range(50):
        origin.wait(100)
    assert point not in catalogue_of(origin).points


def test_tiered_records_outlast_their_topic():
    origin = Tiered().fill()
    assert origin.log.log_start_offset
    enable(origin)
    point = catalogue_of(origin).points[-1]
    origin.connect().ask(DeleteTopicsRequest(topics=[DeleteTopicState(name="jobs")]))
    catalogue_of(origin)
    assert not [name for name in origin.store.names if name.startswith("segments")]
    log = restored(origin, point).node.partitions.find("jobs", 0).log
    assert (log.log_start_offset, log.log_end_offset) == (0, len(VALUES))


def test_the_status_has_the_age_and_the_answer_of_a_failing_store():
    origin = Tiered()
    enable(origin)
    point = catalogue_of(origin).points[-1]
    origin.store.failing = StoreFailure.FULL
    origin.wait(5000)
    found = origin.connect().ask(DescribeBackupRequest())
    assert (found.point_ms, found.age_ms) == (point.time_ms, origin.now.wall - point.time_ms)
    assert found.problem.endswith("full")
    origin.store.failing = None
    assert catalogue_of(origin).points[-1].number > point.number


def test_no_point_ends_between_a_compacted_record_and_the_one_that_replaced_it():
    origin = Tiered(log_cleaner_backoff_ms="100")
    origin.create("t", cleanup_policy="compact", segment_ms="1000", min_cleanable_dirty_ratio="0.01")
    alter(origin.connect(), "", BROKER, backup_enable="true", backup_interval_ms="3600000")
    first = catalogue_of(origin).points[-1]
    for key in (b"a", b"b", b"c"):
        write(origin, Record(key, bytes(2000)))
    # The copy stops at its first bundle, which has only "a". Then "b" is replaced beyond the cut, and compacted.
    origin.stalled = []
    alter(origin.connect(), "", BROKER, backup_bundle_bytes="1024", backup_interval_ms="100")
    origin.wait(1000)
    write(origin, Record(b"b", b"new"))
    for _ in range(30):
        origin.wait(100)
    assert keys(origin) == {0: b"a", 2: b"c", 3: b"b"}
    origin.unstall()
    problem = origin.connect().ask(DescribeBackupRequest()).problem
    _, second, *_ = catalogue_of(origin).points
    assert second.chain == first.chain
    assert keys(restored(origin, second)) == {0: b"a", 2: b"c", 3: b"b"}
    assert (
        problem
        == "compaction may have replaced records of t-0 with newer ones, which the next attempt copies"
    )
    assert not origin.connect().ask(DescribeBackupRequest()).problem


def placed(offset, batch):
    batch = bytearray(batch)
    patch(batch, offset, 0)
    return split(memoryview(batch))[0]


def transactional(offset, producer_id):
    fields = {"producer_id": producer_id, "producer_epoch": 0, "base_sequence": 0, "transactional": True}
    return placed(offset, build_batch([Record(b"%d" % offset, b"")], timestamp=1, **fields))


def marker(offset, producer_id, *, is_commit):
    return placed(
        offset, build_marker(TransactionMarker(ProducerIdAndEpoch(producer_id, 0), is_commit, 0), 1)
    )


def test_segments_begin_where_the_last_one_ended_and_open_transactions_are_aborted():
    disk, files = SimDisk(), LogFiles("t-0", Cut(bytes(15) + b"1", 0, 0, 3, 10, 0), segment_bytes=100)
    for script in (files.begin(), files.append([transactional(one, 7) for one in (1, 4, 9)]), files.end(1)):
        perform(None, script, disk)
    segments = {
        name[4:]: split(memoryview(data)) for name, data in disk.copy().items() if name[-4:] == ".log"
    }
    found = {
        int(name[:-4]): [(one.base_offset, one.is_control) for _, one in all_]
        for name, all_ in segments.items()
    }
    assert found == {3: [(4, False)], 5: [(9, False)], 10: [(10, True)]}


def test_a_topic_gets_only_the_records_that_are_committed_and_neither_deleted_nor_erased():
    topic_id = bytes(16)
    batches = [transactional(offset, producer) for offset, producer in enumerate((1, 1, 2, 1, 3))]
    batches += [marker(5, 2, is_commit=False), marker(6, 1, is_commit=True), transactional(7, 1)]
    erasure = Erasure(1, 1, topic_id, key_hash(b"3", topic_id), 0)
    log = CommittedRecords(Cut(topic_id, 0, 0, 1, 8, 0), [erasure], Compression())
    log.study(batches)
    assert [one.offset for one in log.records(batches)] == [1]
