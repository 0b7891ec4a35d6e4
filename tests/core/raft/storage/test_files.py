"""The storage contract on a disk that loses unsynced data: a crash leaves a prefix of the operations.

A RaftLog generates the operations, and a model computes the state after every prefix. The recovered state must be one
of those, and must include all acknowledged operations.
"""

import errno
from random import Random

from hypothesis import example, given, settings
from hypothesis import strategies as st

from rafka.core.config import LogConfig
from rafka.core.effects import MakeDir, SyncDir
from rafka.core.errors import ErrorCode
from rafka.core.log.log import Log
from rafka.core.machine import Outbox
from rafka.core.raft.batch import VOTERS, RaftBatch
from rafka.core.raft.effects import AppendLog, ElectionState, SaveElection, SaveSnapshot, Snapshot
from rafka.core.raft.log import RaftLog
from rafka.core.raft.messages import SnapshotId
from rafka.core.raft.raft import PersistentState, Raft
from rafka.core.raft.settings import RaftSettings
from rafka.core.raft.storage.files import RaftStorage
from rafka.core.raft.storage.records import build_data, encoded, snapshot_bytes
from rafka.core.raft.storage.recovery import load
from rafka.core.raft.voters import NO_VOTERS
from rafka.core.script import run
from rafka.core.types import NO_ANSWER, File, MonoNs, Now, Uuid, WallMs
from rafka.sim.raft.disk import RaftDisk as Model
from rafka.sim.world.disk import SimDisk
from tests.core.raft.quorum import Fixed, key, voter_set

NOW = Now(MonoNs(5_000_000_000), WallMs(1_700_000_000_000))
VOTERS_OF_ALL = voter_set(1, 2, 3)


class Store:
    """RaftStorage on a disk that performs one operation at a time."""

    def __init__(self, disk):
        self.disk = disk
        self.out = Outbox()
        self.elected = 0
        self.logged = 0
        log = Log(File("__cluster_metadata-0"), self.out, LogConfig(), (Uuid(bytes(15) + b"\1"), 0))
        self.files = RaftStorage(
            self.out,
            log,
            lambda batch: encoded(batch, 1),
            self._elected,
            self._logged,
            self._dead,
            lambda: None,
        )
        self.queue = []

    def _elected(self, token, now):
        assert token > self.elected, "tokens are answered in order, each once"
        self.elected = token

    def _logged(self, token, now):
        assert token == self.logged + 1, "tokens are answered in order, each once"
        self.logged = token

    def _dead(self, code, now):
        raise AssertionError(code)

    def load(self):
        running = run(load(self.files, VOTERS_OF_ALL), self.out, None)
        while not running.finished:
            assert self.step(), "the script waits for something"
        self.drain()
        assert isinstance(running.result, PersistentState), running.result
        return running.result

    def drain(self):
        for one in list(dict.fromkeys(self.out.moved)):
            if isinstance(one, Log):
                self.files.moved(NOW)
        self.out.moved.clear()
        self.queue += [effect for effect in self.out.drain() if hasattr(effect, "file")]

    def step(self):
        """Perform one disk operation."""
        self.drain()
        if not self.queue:
            return False
        event = self.disk.perform(self.queue.pop(0))
        if event.token != NO_ANSWER:
            self.out.route(event, NOW)
        self.drain()
        return True


def seen(stored):
    """The state of a replica that starts from `stored`."""
    raft = Raft(key(1), RaftSettings(), Fixed())
    raft.open(stored, 0)
    log = raft.log
    snapshot = log.snapshot.id if log.snapshot is not None else None
    batches = tuple((one.base_offset, one.end_offset, one.epoch, one.kind) for one in log.batches)
    return (log.start_offset, snapshot, batches, len(log.voters.latest))


def restarted(model):
    """The same for a model. A snapshot that names no voters stands for the configured ones."""
    stored = model.stored()
    if stored.snapshot is not None and not len(stored.snapshot.voters):
        snapshot = Snapshot(stored.snapshot.id, stored.snapshot.data, VOTERS_OF_ALL)
        stored = PersistentState(stored.election, snapshot, stored.batches, stored.voters)
    return seen(stored)


def states(operations):
    """The state after every prefix of the operations, and of the batches of an append; with how many are whole."""
    model = Model(VOTERS_OF_ALL)
    yield 0, restarted(model)
    for count, effect in enumerate(operations):
        if isinstance(effect, AppendLog):
            for length in range(1, len(effect.batches)):
                torn = Model(VOTERS_OF_ALL)
                torn.batches, torn.snapshot = list(model.batches), model.snapshot
                torn.perform(AppendLog(effect.batches[:length], 0))
                yield count, restarted(torn)
        model.perform(effect)
        yield count + 1, restarted(model)


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("append"), st.integers(1, 3), st.integers(0, 1)),
        st.tuples(st.just("append"), st.integers(1, 3), st.integers(0, 1)),
        st.tuples(st.just("voters"), st.integers(1, 3)),
        st.tuples(st.just("flush")),
        st.tuples(st.just("flush")),
        st.tuples(st.just("truncate"), st.integers(1, 5)),
        st.tuples(st.just("snapshot"), st.integers(0, 5)),
        st.tuples(st.just("install"), st.integers(1, 9)),
        st.tuples(st.just("disk"), st.integers(1, 12)),
    ),
    max_size=40,
)


class History:
    """A RaftLog whose effects go to a store."""

    def __init__(self):
        self.out = []
        self.log = RaftLog(self.out)
        self.epoch = 1
        self.committed = 0

    def do(self, name, *args):
        log = self.log
        if name == "append":
            self.epoch += args[1]
            values = [b"%d/%d/%d" % (self.epoch, log.end_offset, n) for n in range(args[0])]
            log.append(build_data(values, log.end_offset, self.epoch, 1))
        elif name == "voters":
            batch = RaftBatch(
                log.end_offset, log.end_offset + 1, self.epoch, VOTERS, voter_set(*range(1, args[0] + 1))
            )
            encoded(batch, 1)
            log.append(batch)
        elif name == "truncate":
            bases = [one.base_offset for one in log.batches if one.base_offset >= self.committed]
            if bases:
                self.epoch += 1
                log.flush()
                log.truncate(bases[max(0, len(bases) - args[0])])
        elif name == "snapshot":
            ends = [one.end_offset for one in log.batches if one.end_offset <= log.durable_offset]
            if ends:
                log.flush()
                end_offset = ends[min(args[0], len(ends) - 1)]
                self.committed = max(self.committed, end_offset)
                log.begin_after(
                    self.save(SnapshotId(end_offset, log.epoch_at(end_offset)), log.voters_at(end_offset))
                )
        elif name == "install":
            log.flush()
            self.epoch += 1
            self.committed = log.end_offset + args[0]
            log.reset_to(self.save(SnapshotId(self.committed, self.epoch), VOTERS_OF_ALL))
        elif name == "flush":
            log.flush()

    def save(self, name, voters):
        data = snapshot_bytes([b"x"], name.epoch, voters, contained_ms=1, wall_ms=1)
        snapshot = Snapshot(name, data, voters)
        self.out.append(SaveSnapshot(snapshot, self.log.next_token(self.log.handed_offset)))
        return snapshot


def asked_by(history, *step):
    """Take a step and return its storage effects."""
    history.do(*step)
    found = list(history.out)
    history.out.clear()
    return found


@settings(max_examples=120, deadline=None)
@given(STEPS, st.integers(0, 1 << 20), st.sampled_from(["any", "nothing", "everything", "torn", "suffix"]))
@example([("append", 1, 0), ("flush",), ("disk", 1), ("disk", 2), ("snapshot", 0), ("disk", 3)], 1, "any")
def test_a_crash_leaves_a_prefix_of_the_operations(steps, seed, mode):
    disk, rng = SimDisk(), Random(seed)
    store, history, operations = Store(disk), History(), []
    store.load()
    for step in steps:
        if step[0] == "disk":
            for _ in range(step[1]):
                if not store.step():
                    break
            history.log.synced(store.logged)
            continue
        for effect in asked_by(history, *step):
            operations.append(effect)
            store.files.do(effect, NOW)
            store.drain()
    answered = store.logged
    whole = 0
    for count, effect in enumerate(operations):
        if getattr(effect, "token", answered + 1) <= answered:
            whole = count + 1
    disk.crash(rng, mode)
    found = seen(Store(disk).load())
    possible = [state for count, state in states(operations) if count >= whole]
    assert found in possible
    again = seen(Store(disk).load())
    assert again == found, "a start changes nothing that the next would see"


@settings(max_examples=120, deadline=None)
@given(STEPS)
def test_without_a_crash_all_is_there(steps):
    disk = SimDisk()
    store, history, operations = Store(disk), History(), []
    store.load()
    for step in steps:
        if step[0] == "disk":
            store.step()
            continue
        for effect in asked_by(history, *step):
            operations.append(effect)
            store.files.do(effect, NOW)
    while store.step():
        pass
    assert store.files.is_settled
    assert seen(Store(disk).load()) == list(states(operations))[-1][1]


@settings(max_examples=80, deadline=None)
@given(
    st.lists(st.tuples(st.integers(1, 3), st.integers(0, 8)), min_size=1, max_size=12),
    st.integers(0, 1 << 20),
)
def test_the_election_that_a_crash_leaves_was_asked_for_and_is_no_older_than_the_last_answered(steps, seed):
    disk = SimDisk()
    store = Store(disk)
    store.load()
    elections = [ElectionState()]
    for step, moves in steps:
        epoch = elections[-1].epoch + step
        elections.append(ElectionState(epoch, key(step), -1))
        store.files.save_election(SaveElection(elections[-1], len(elections) - 1), NOW)
        for _ in range(moves):
            store.step()
    disk.crash(Random(seed))
    found = Store(disk).load().election
    assert found in elections[store.elected :]


def test_a_full_disk_is_tried_again_and_nothing_is_answered_before():
    disk = SimDisk()
    store, history = Store(disk), History()
    store.load()
    for effect in [*asked_by(history, "append", 2, 0), *asked_by(history, "flush")]:
        disk.fail("write", errno.ENOSPC)
        store.files.do(effect, NOW)
    while store.step():
        pass
    assert store.logged == 0
    later = Now(MonoNs(NOW.mono + 3_000_000_000), NOW.wall)
    assert store.files.retry in store.out.alarms.pop_due(later.mono)
    store.files.retry(later)
    while store.step():
        pass
    assert store.logged == 1
    assert seen(Store(disk).load())[2] == ((0, 2, 1, 0),)


def test_a_rename_before_a_kill_is_synced_before_use():
    disk = SimDisk()
    store = Store(disk)
    store.load()
    store.files.save_election(SaveElection(ElectionState(5, key(2)), 1), NOW)
    store.drain()
    while not isinstance(store.queue[0], SyncDir):
        store.step()
    found = Store(disk).load().election
    assert found == ElectionState(5, key(2)), "it was killed, and the page cache has its vote"
    disk.crash(Random(1), "nothing")
    assert Store(disk).load().election == found, "it may have told another node"


def test_a_directory_that_a_killed_process_has_made_is_durable_before_it_counts():
    disk = SimDisk()
    disk.perform(MakeDir(File("__cluster_metadata-0")))
    Store(disk).load()
    assert "__cluster_metadata-0" in disk.durable_names


def cut_after_a_start(disk):
    """Let a log with five batches be closed, opened again, and cut at 2 for one of a newer epoch."""
    store, history = Store(disk), History()
    store.load()
    for effect in [one for _ in range(5) for one in asked_by(history, "append", 1, 0)]:
        store.files.do(effect, NOW)
    for effect in asked_by(history, "flush"):
        store.files.do(effect, NOW)
    while store.step():
        pass
    run(store.files.log.close(), store.out, None)
    while store.step():
        pass
    again = Store(disk)
    again.load()
    again.logged = store.logged
    history.log.synced(store.logged)
    asked = [asked_by(history, *one) for one in (("truncate", 3), ("append", 1, 0), ("flush",))]
    return again, history, [effect for effects in asked for effect in effects]


def test_a_cut_whose_place_cannot_be_read_is_not_answered_but_tried_again():
    disk = SimDisk()
    store, history, asked = cut_after_a_start(disk)
    before = store.logged
    disk.fail("read", errno.EIO)
    for effect in asked:
        store.files.do(effect, NOW)
    while store.step():
        pass
    assert store.logged == before
    later = Now(MonoNs(NOW.mono + 3_000_000_000), NOW.wall)
    assert store.files.retry in store.out.alarms.pop_due(later.mono)
    for _ in range(2):  # the truncation, then the append; the store's clock does not advance
        store.files.retry(later)
        while store.step():
            pass
    assert store.logged == before + 2
    bases = [(one.base_offset, one.epoch) for one in Store(disk).load().batches]
    assert bases == [(one.base_offset, one.epoch) for one in history.log.batches]


def test_a_log_that_is_damaged_where_it_is_to_be_cut_is_dead():
    disk = SimDisk()
    store, _, asked = cut_after_a_start(disk)
    before, died = store.logged, []
    store.files.on_dead = lambda code, now: died.append(code)
    disk.inode("__cluster_metadata-0/00000000000000000000.log").flip(30, 0)
    for effect in asked:
        store.files.do(effect, NOW)
    while store.step():
        pass
    assert store.logged == before
    assert died == [ErrorCode.KAFKA_STORAGE_ERROR]


def test_the_first_voters_come_from_the_snapshot_that_a_format_writes():
    first = voter_set(4, 5)
    data = snapshot_bytes([], 0, first, contained_ms=0, wall_ms=1)
    name = "__cluster_metadata-0/00000000000000000000-0000000000.checkpoint"
    stored = Store(SimDisk.of({"__cluster_metadata-0": None, name: data})).load()
    assert (stored.voters, stored.snapshot) == (first, None)
    assert Store(SimDisk()).load().voters == VOTERS_OF_ALL
    assert first != NO_VOTERS
