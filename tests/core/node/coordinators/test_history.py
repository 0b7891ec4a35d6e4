"""A start and a failover replay the live state, not its history. The tests count records and bytes."""

from random import Random

import pytest

from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.coordinator.extents.records import bundle_record
from rafka.core.coordinator.group.records import offset_row
from rafka.core.coordinator.transaction.metadata import TransactionMetadata, transaction_record
from rafka.core.effects import Note, Read
from rafka.core.errors import ErrorCode
from rafka.core.events import Terminated
from rafka.core.metadata.topics.names import (
    CONSUMER_OFFSETS,
    SHARE_GROUP_STATE,
    TRANSACTION_STATE,
)
from rafka.core.node.coordinators import loader, log_growth, table
from rafka.core.node.quorum import snapshotter
from rafka.core.node.startup import Stage
from rafka.core.record.batch import TRANSACTIONAL, Header, batch_of_pairs
from rafka.core.record.builder import records_of
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker, build_marker
from rafka.core.replication.follower import whole_batches
from rafka.core.stored.offset_commit_value import OffsetCommitValue
from rafka.sim.clients import requests
from tests.core.coordinator.transaction.producer import RawProducer, fetch_offset
from tests.core.metadata.config_requests import SET, alter, step
from tests.core.metadata.node_releases import pass_for_kafka
from tests.core.node.brokers import WiredBrokers
from tests.core.node.requests.groups import Groups
from tests.core.node.share.share_queue import Queue
from tests.core.node.world import WALL_MS, World

pytestmark = pytest.mark.pure

ALLOWANCE_BYTES = 2_000
SETTLE_MS = 20_000
"""Enough for the cleaner's backoff, a roll and two cleanings."""


@pytest.fixture(autouse=True)
def small_allowance(monkeypatch):
    monkeypatch.setattr(log_growth, "LOG_ALLOWANCE_BYTES_MAX", ALLOWANCE_BYTES)


@pytest.fixture
def replayed(monkeypatch):
    """The records and markers that the coordinators' loads have unpacked."""
    records = []

    def counting(batch, codecs):
        unpacked = records_of(batch, codecs)
        records.extend(unpacked)
        return unpacked

    monkeypatch.setattr(loader, "records_of", counting)
    return records


def offsets(offset, indexes=(0,), group="g"):
    committed = OffsetCommitValue(offset=offset, commit_timestamp=WALL_MS)
    return [offset_row(group, "t", index, committed) for index in indexes]


def commits(first, count):
    return [batch_of_pairs(offsets(offset), WALL_MS) for offset in range(first, first + count)]


def transaction(epoch, offset, *, is_commit=True):
    """Return the batches of a transaction that commits an offset; its marker bumps the producer's epoch."""
    marker = TransactionMarker(ProducerIdAndEpoch(7, epoch + 1), is_commit, 0)
    return [
        batch_of_pairs(offsets(offset), WALL_MS, TRANSACTIONAL, 7, epoch, 0),
        build_marker(marker, WALL_MS),
    ]


def append(broker, batches, topic=CONSUMER_OFFSETS):
    """Write history to a coordinator's log. Only the next load applies it."""
    views = [memoryview(batch) for batch in batches]
    partition = broker.node.partitions.find(topic, 0)
    broker.node.partitions.append(partition, [(view, Header(view)) for view in views], broker.now)
    broker.run()


def log_of(broker, topic=CONSUMER_OFFSETS):
    return broker.node.partitions.find(topic, 0).log


class OneShard(Groups):
    def __init__(self, **settings):
        self.cleaned_bytes = 0
        super().__init__(
            offsets_topic_num_partitions="1", transaction_state_log_num_partitions="1", **settings
        )

    def perform(self, effect):
        if isinstance(effect, Note) and effect.name == "log cleaned":
            self.cleaned_bytes += effect.fields["bytes_before"]
        super().perform(effect)


@pytest.mark.parametrize("settings", [{}, {"log_journal_bytes": "1048576"}])
def test_a_start_replays_only_the_live_offsets_and_no_files_pile_up(replayed, settings):
    world = OneShard(**settings)
    file_counts = []
    for first in range(0, 400, 50):
        append(world, commits(first, 50))
        world.wait(SETTLE_MS + 60_000)  # replaced segments wait for file.delete.delay.ms
        file_counts.append(sum(name.startswith(CONSUMER_OFFSETS) for name in world.disk.files))
    assert max(file_counts[2:]) <= file_counts[1]
    world.restart(Random(1))
    assert (world.committed("g"), len(replayed)) == ({"g": [(0, 399)]}, 1)


def test_a_history_that_an_earlier_release_left_is_compacted_after_one_start(replayed):
    world = OneShard()
    append(world, commits(0, 200))
    world.restart()
    assert len(replayed) == 200
    world.wait(1_500)
    replayed.clear()
    world.restart()
    assert (world.committed("g"), len(replayed)) == ({"g": [(0, 199)]}, 1)


def test_a_start_replays_only_the_last_state_of_a_transactional_id(replayed):
    world = OneShard()
    world.connect().ask(FindCoordinatorRequest(key_type=1, coordinator_keys=["tx"]))
    states = [TransactionMetadata(7, epoch, 60_000, WALL_MS) for epoch in range(200)]
    append(
        world,
        [batch_of_pairs([transaction_record("tx", state, 2)], WALL_MS) for state in states],
        TRANSACTION_STATE,
    )
    world.wait(SETTLE_MS)
    world.restart()
    assert (RawProducer(world.connect().ask).describe().producer_epoch, len(replayed)) == (199, 1)


def test_the_markers_of_superseded_and_aborted_transactions_do_not_pile_up(replayed):
    world = OneShard()
    for epoch in range(100):
        append(world, transaction(epoch, epoch, is_commit=epoch < 50))
    world.wait(SETTLE_MS)
    world.restart(Random(1))
    assert world.committed("g") == {"g": [(0, 49)]}
    assert len(replayed) <= 3  # the live offset, its marker, and the marker with the producer's epoch
    assert len(list(log_of(world).transactions.aborted.overlapping(0, 200))) <= 1


def test_segments_do_not_pile_up_behind_an_open_transaction():
    world = OneShard()
    pending, marker = transaction(0, 1000)
    append(world, [pending])
    for first in range(0, 200, 50):
        append(world, commits(first, 50))
        world.wait(SETTLE_MS)
    assert log_of(world).segment_count == 2
    append(world, [marker])
    world.wait(SETTLE_MS)
    assert log_of(world).size_bytes < ALLOWANCE_BYTES


def test_with_a_large_live_state_the_cleaner_reads_a_multiple_of_what_is_written():
    world = OneShard()
    append(world, [batch_of_pairs(offsets(0, range(500), "large"), WALL_MS)])
    world.wait(SETTLE_MS)
    live_bytes, written_bytes, world.cleaned_bytes = log_of(world).size_bytes, 0, 0
    for first in range(0, 600, 30):
        batches = commits(first, 30)
        written_bytes += sum(map(len, batches))
        append(world, batches)
        world.wait(SETTLE_MS)
        assert log_of(world).size_bytes < 2.1 * live_bytes
    assert 0 < world.cleaned_bytes <= 2 * written_bytes


def test_a_tool_reads_the_offsets_and_the_deletions_from_the_compacted_topic():
    world = OneShard()
    tombstone = offset_row("deleted", "t", 0, None)
    append(world, [batch_of_pairs(pairs, WALL_MS) for pairs in (offsets(1, group="deleted"), [tombstone])])
    append(world, commits(0, 100))
    world.wait(SETTLE_MS)
    (partition,) = (
        world.connect().ask(requests.fetch(0, 1 << 20, CONSUMER_OFFSETS), 11).responses[0].partitions
    )
    records = [
        record for batch, _ in whole_batches(memoryview(partition.records)) for record in records_of(batch)
    ]
    assert [(record.key, record.value) for record in records] == [tombstone, *offsets(99)]


class LoadingWorld(OneShard):
    """A broker that stops taking turns as soon as it serves, if `is_watching` is set."""

    is_watching = False

    def run(self):
        while self.is_watching and ("info", "serving") not in self.notes:
            self.turn()
        if not self.is_watching:
            super().run()


@pytest.fixture
def loading(monkeypatch):
    """A broker that has begun to serve while it loads a long log of offsets."""
    monkeypatch.setattr(table, "PRELOAD_BYTES", 1000)
    monkeypatch.setattr(loader, "STEP_BYTES", 1)
    world = LoadingWorld()
    append(world, commits(0, 200))
    world.is_watching = True
    world.restart()
    return world


def test_other_topics_are_served_while_a_long_log_loads(loading):
    def ask(request, version):
        client = loading.connect()
        correlation = client.send(request, version)
        while not client.sent:
            loading.turn()
        return client.answers()[correlation]

    assert ask(requests.fetch(0, 1000, "t"), 11).responses[0].partitions[0].error_code == 0
    assert fetch_offset(ask, "g", "t", 0) == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS.name
    loading.is_watching = False
    loading.run()
    assert loading.committed("g") == {"g": [(0, 199)]}


def test_a_broker_stops_cleanly_while_it_loads(loading):
    loading.server.handle(Terminated("SIGTERM"), loading.now)
    loading.is_watching = False
    loading.run()
    assert loading.stopped == 0
    loading.restart()
    assert loading.committed("g") == {"g": [(0, 199)]}


def replicated(topic):
    cluster = WiredBrokers()
    cluster.topic(topic, [1, 2, 3], cleanup_policy="compact")
    cluster.wait(500)
    return cluster


def committed_at(broker):
    return broker.node.groups.shards[0].offsets.find("g", ("t", 0)).offset


@pytest.mark.parametrize(("held_bytes_max", "is_copied"), [(100_000, False), (1_000, True)])
def test_a_failover_replays_only_the_live_state_also_on_a_follower_that_was_away(
    replayed, monkeypatch, held_bytes_max, is_copied
):
    monkeypatch.setattr(log_growth, "HELD_BYTES_MAX", held_bytes_max)
    cluster = replicated(CONSUMER_OFFSETS)
    aborted, marker = transaction(0, 1000, is_commit=False)
    append(cluster[1], [*commits(5, 1), aborted])
    cluster.wait(500)
    cluster.stop(3)
    cluster.controlled.fence(3)
    append(cluster[1], [marker])
    for epochs in range(1, 25), range(25, 75):
        for epoch in epochs:
            append(cluster[1], transaction(epoch, 1000, is_commit=False))
        cluster.wait(SETTLE_MS, step=500)
    cluster.start(3)
    cluster.wait(3_000)
    assert (("warning", "tombstones or markers missed") in cluster[3].notes) == is_copied
    cluster.wait(2 * SETTLE_MS, step=500)
    for deposed, successor in (1, 2), (2, 3):
        replayed.clear()
        cluster.depose(deposed)
        cluster.wait(500)
        assert committed_at(cluster[successor]) == 5
        assert len(replayed) <= 2
        assert not log_of(cluster[successor]).transactions.open


def test_markers_stay_while_a_broker_of_apache_kafka_cannot_copy_a_log_anew():
    cluster = replicated(CONSUMER_OFFSETS)
    pass_for_kafka(cluster[1].node.image.brokers[3])
    for epoch in range(50):
        append(cluster[1], transaction(epoch, epoch))
    cluster.wait(SETTLE_MS, step=500)
    batches = whole_batches(memoryview(b"".join(cluster[1].values(CONSUMER_OFFSETS))))
    assert [header.is_control for _, header in batches].count(True) == 50
    assert len(batches) == 51


def test_the_tombstones_of_bundles_do_not_pile_up(monkeypatch):
    monkeypatch.setattr("rafka.core.node.log_manager.REMOTE_EXTENTS", "extents")
    for module in "log_manager", "coordinators.log_growth":
        monkeypatch.setattr(f"rafka.core.node.{module}.COMPACTED_TOPICS", ("extents",))
    world = World()
    world.create("extents", cleanup_policy="compact")
    records = [bundle_record((0, nonce), rows) for nonce in range(100) for rows in (b"", None)]
    live = bundle_record((0, 100), b"")
    append(world, [batch_of_pairs([record], WALL_MS) for record in (*records, live)], "extents")
    world.wait(SETTLE_MS)
    assert log_of(world, "extents").size_bytes == len(batch_of_pairs([live], WALL_MS))


def test_a_start_replays_only_the_share_state_since_the_last_snapshots(replayed):
    world = Queue(records=300)
    worker = world.join()
    assert len(worker.fetch()) == 300
    for offset in range(250):
        assert worker.acknowledge((offset, offset, 1)) == 0
    world.wait(6_000)
    log = log_of(world, SHARE_GROUP_STATE)
    assert log.log_end_offset > 250
    read_bytes = []
    perform = world.perform

    def counting(effect):
        if (
            isinstance(effect, Read)
            and effect.file == log.segments[0].file
            and world.node.startup.stage is Stage.LOADING
        ):
            read_bytes.append(log.size_bytes - effect.position)
        perform(effect)

    world.perform = counting
    world.restart()
    assert world.admin.offsets() == [(250, 50)]
    assert len([record for record in replayed if record.offset >= 250]) == 1
    assert len(replayed) < 20
    assert 0 < sum(read_bytes) < log.size_bytes / 3


def test_the_metadata_log_is_snapshotted_in_proportion_to_the_live_state(monkeypatch):
    monkeypatch.setattr(snapshotter, "EARLY_SNAPSHOT_BYTES", 2_000)
    world = World()
    world.create("t")
    for number in range(200):
        assert alter(world.connect(), step(SET, "retention.ms", str(number + 1)), name="t") == 0
    world.restart()
    log = world.node.quorum.raft.log
    assert log.end_offset > 200
    assert log.end_offset - log.start_offset < 70
    assert world.node.image.log_config("t").retention_ms == 200

    start_offset = log.start_offset
    world.create("wide", 100)  # far more than EARLY_SNAPSHOT_BYTES, but all of it is live
    assert log.start_offset == start_offset
