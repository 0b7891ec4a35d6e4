"""The consumer's machine against a cluster in memory: positions, fetches, resets, commits."""

from contextlib import suppress
from random import Random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafka.client.consumer import partition
from rafka.client.errors import BrokerError, ClientError, NoOffset, RecordsDeleted
from rafka.client.offsets import TopicPartition
from rafka.client.settings import EARLIEST, LATEST
from rafka.core.errors import ConfigError, ErrorCode
from tests.client.machines import T0, T1, asked, poll, reading, write
from tests.client.model import MS, ClusterModel, Luck, refuse


def test_assigned_partitions_are_read_in_order_from_where_the_policy_says():
    cluster = ClusterModel({"t": 2})
    write(cluster, T0, b"a", b"b")
    write(cluster, T1, b"c")
    machine, net = reading(cluster)
    machine.assign([T0, T1])
    records = poll(net, 3)
    assert sorted((r.partition, r.offset, r.value) for r in records) == [
        (0, 0, b"a"),
        (0, 1, b"b"),
        (1, 0, b"c"),
    ]
    assert machine.high_watermark(T0) == 2
    latest, net = reading(cluster, auto_offset_reset="latest")
    latest.assign([T0])
    net.run(100)
    write(cluster, T0, b"new")
    assert [r.value for r in poll(net, 1)] == [b"new"]


@pytest.mark.parametrize("group_id", [None, "g"])
def test_a_partition_without_a_leader_holds_up_no_other(group_id):
    cluster = ClusterModel({"t": 2})
    write(cluster, T0, b"a", b"b")
    write(cluster, T1, b"c")
    cluster.committed["g", "t", 0] = 1
    cluster.logs[T1].leader = -1
    machine, net = reading(cluster, group_id=group_id)
    machine.assign([T0, T1])
    assert poll(net, 1)[0].partition == 0
    cluster.logs[T1].leader = 1
    assert b"c" in [record.value for record in poll(net, 1)]


@pytest.mark.parametrize("group_id", [None, "g"])
def test_a_topic_that_is_not_there_holds_up_no_other(group_id):
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a")
    machine, net = reading(cluster, group_id=group_id)
    machine.assign([TopicPartition("later", 0), T0])
    assert [r.value for r in poll(net, 1)] == [b"a"]
    machine.seek_to([T0], EARLIEST)
    assert [r.value for r in poll(net, 1)] == [b"a"]
    cluster.create("later", 1)
    write(cluster, ("later", 0), b"b")
    assert [r.value for r in poll(net, 1)] == [b"b"]


def test_one_fetch_a_leader_is_under_way_and_all_its_partitions_are_in_it():
    cluster = ClusterModel({"t": 2}, nodes=(1, 2))
    machine, net = reading(cluster)
    machine.assign([T0, T1])
    net.run(50)
    assert len(asked(cluster, "Fetch")[-1].topics[0].partitions) == 2
    cluster.logs[T1].leader = 2
    write(cluster, T1, b"moved")
    assert [r.value for r in poll(net, 1)] == [b"moved"]
    assert {node for node, api, _ in cluster.asked if api == "Fetch"} == {1, 2}


def test_no_more_is_fetched_of_a_partition_than_waits_to_be_polled():
    cluster = ClusterModel({"t": 1})
    for n in range(20):
        write(cluster, T0, *[b"%d" % n] * 10)
    machine, net = reading(cluster, max_poll_records=15, max_partition_fetch_bytes=150)
    machine.assign([T0])
    net.run(1_000)
    waiting = machine._assigned[T0].buffered_records
    assert 15 <= waiting < 40
    assert len(machine.poll(net.now)) == 15
    assert len(machine.poll(net.now, 3)) == 3
    assert [r.offset for r in poll(net, 182)] == list(range(18, 200))


def test_a_seek_drops_what_waits_and_what_is_under_way():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, *[b"%d" % n for n in range(10)])
    machine, net = reading(cluster, fetch_max_wait_ms=0)
    machine.assign([T0])
    assert poll(net, 1)[0].offset == 0
    for ms in range(1, 6):
        machine.seek(T0, 7)
        net.run(ms)  # a fetch from 7 is on its way, or there
        machine.seek(T0, 4)
        assert [r.offset for r in poll(net, 6)] == [4, 5, 6, 7, 8, 9]
    machine.seek_to([T0], LATEST)
    assert net.result(machine.position(T0, net.now)) == 10
    machine.seek_to([T0], EARLIEST)
    assert poll(net, 1)[0].offset == 0


def test_a_paused_partition_gives_nothing_and_keeps_what_it_has():
    cluster = ClusterModel({"t": 2})
    write(cluster, T0, b"a")
    write(cluster, T1, b"b")
    machine, net = reading(cluster)
    machine.assign([T0, T1])
    net.run(100)
    machine.pause([T0])
    assert [r.value for r in machine.poll(net.now)] == [b"b"]
    machine.resume([T0])
    assert [r.value for r in machine.poll(net.now)] == [b"a"]


def test_an_offset_out_of_range_is_reset_and_not_to_what_was_committed():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a", b"b", b"c")
    cluster.logs[T0].start = 2
    cluster.committed["g", "t", 0] = 1
    machine, net = reading(cluster, group_id="g")
    machine.assign([T0])
    with pytest.raises(RecordsDeleted):
        poll(net, 1)
    assert [r.offset for r in poll(net, 1)] == [2]
    strict, net = reading(cluster, group_id="g", auto_offset_reset="none")
    strict.assign([T0])
    net.run(100)
    with pytest.raises(NoOffset, match="t-0"):
        strict.poll(net.now)


@pytest.mark.parametrize(("start", "expected"), [(0, [1, 2]), (2, [2])])
def test_a_reset_does_not_go_back_to_what_a_new_leader_has_not_deleted_yet(start, expected):
    cluster = ClusterModel({"t": 1}, nodes=(1, 2))
    for value in (b"a", b"b", b"c"):
        write(cluster, T0, value)
    log, listed = cluster.logs[T0], cluster.on_list_offsets
    log.leader, log.start = 1, 3

    def after_an_election(node, request):
        if log.leader == 1:
            log.elect(log.end)
            log.leader, log.start = 2, start
        return listed(node, request)

    cluster.on_list_offsets = after_an_election
    machine, net = reading(cluster)
    machine.assign([T0])
    machine.seek(T0, 1)
    if start:
        with pytest.raises(RecordsDeleted, match="offsets 1 to 1"):
            poll(net, 1)
    assert [r.offset for r in poll(net, len(expected))] == expected


def test_what_was_fetched_is_read_before_an_offset_out_of_range_is_reset():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a", b"b", b"c")
    machine, net = reading(cluster, auto_offset_reset="latest", fetch_max_wait_ms=10)
    machine.assign([T0])
    machine.seek(T0, 0)
    net.run(50)
    log = cluster.logs[T0]
    log.start = log.end = 5
    log.batches.clear()
    net.run(50)
    assert [r.value for r in poll(net, 3)] == [b"a", b"b", b"c"]
    assert net.result(machine.position(T0, net.now)) == 3
    with pytest.raises(RecordsDeleted, match="offsets 3 to 4"):
        poll(net, 1)
    assert net.result(machine.position(T0, net.now)) == 5


def test_a_group_begins_at_what_it_committed_and_commits_what_was_processed():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, *[b"%d" % n for n in range(10)])
    cluster.committed["g", "t", 0] = 3
    machine, net = reading(cluster, group_id="g", auto_commit_interval_ms=1_000, max_poll_records=2)
    machine.assign([T0])
    assert [r.offset for r in poll(net, 2)] == [3, 4]
    net.run(3_000)
    assert cluster.committed["g", "t", 0] == 3, "what was polled is not processed yet"
    machine.poll(net.now)
    net.run(3_000)
    assert cluster.committed["g", "t", 0] == 5
    net.result(machine.close(net.now))
    assert cluster.committed["g", "t", 0] == 7


def test_what_was_processed_is_committed_though_more_was_assigned_meanwhile():
    cluster = ClusterModel({"t": 2})
    write(cluster, T0, b"a", b"b")
    machine, net = reading(cluster, group_id="g", auto_commit_interval_ms=1_000)
    machine.assign([T0])
    poll(net, 2)
    machine.assign([T0, T1])
    machine.poll(net.now)
    net.run(3_000)
    assert cluster.committed["g", "t", 0] == 2


def test_what_was_processed_is_committed_when_other_partitions_are_assigned():
    cluster = ClusterModel({"t": 2})
    write(cluster, T0, b"a", b"b")
    machine, net = reading(cluster, group_id="g")
    machine.assign([T0])
    poll(net, 2)
    machine.poll(net.now)
    machine.assign([T1])
    net.run(50)
    assert cluster.committed["g", "t", 0] == 2
    cluster.committed["g", "t", 0] = 9  # another consumer reads it now
    net.run(20_000)
    assert cluster.committed["g", "t", 0] == 9


def test_a_topic_that_is_deleted_does_not_keep_the_offsets_of_others_from_being_committed():
    cluster = ClusterModel({"t": 1, "gone": 1})
    write(cluster, T0, b"a", b"b")
    machine, net = reading(cluster, group_id="g", auto_commit_interval_ms=1_000)
    machine.assign([T0, TopicPartition("gone", 0)])
    poll(net, 2)
    cluster.logs["gone", 0].leader = -1  # its brokers fetch and serve it no more …
    net.run(100)
    del cluster.logs["gone", 0]  # … and then no broker knows of it
    machine.poll(net.now)
    net.run(3_000)
    assert cluster.committed["g", "t", 0] == 2


def test_of_a_commit_that_is_repeated_only_what_was_refused_is():
    cluster = ClusterModel({"t": 1})
    machine, net = reading(cluster, group_id="g")
    commit = machine.commit(net.now, {T0: 1, ("gone", 0): 0})
    net.run(500)
    assert cluster.committed["g", "t", 0] == 1
    cluster.committed["g", "t", 0] = 9  # a later commit by another consumer
    net.run(3_000)
    assert not commit.is_done
    assert cluster.committed["g", "t", 0] == 9, "what was committed is not committed again"


def test_a_consumer_that_ends_in_trouble_commits_nothing_of_the_last_poll():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a", b"b")
    machine, net = reading(cluster, group_id="g", max_poll_records=1)
    machine.assign([T0])
    poll(net, 2)
    net.result(machine.close(net.now, is_processed=False))
    assert cluster.committed["g", "t", 0] == 1


def test_commits_are_repeated_while_the_coordinator_is_not_there():
    cluster = ClusterModel({"t": 1})
    machine, net = reading(cluster, group_id="g")
    machine.assign([T0])
    cluster.errors["OffsetCommit"] = [ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS]
    cluster.errors["FindCoordinator"] = [ErrorCode.COORDINATOR_NOT_AVAILABLE]
    net.result(machine.commit(net.now, {T0: 5}))
    assert cluster.committed["g", "t", 0] == 5
    assert net.result(machine.committed([T0], net.now)) == {T0: 5}
    cluster.errors["OffsetCommit"] = [ErrorCode.OFFSET_METADATA_TOO_LARGE]
    with pytest.raises(BrokerError, match="OFFSET_METADATA_TOO_LARGE"):
        net.result(machine.commit(net.now, {T0: 6}))


def test_an_automatic_commit_that_was_refused_is_not_repeated_over_what_the_user_commits_then():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a", b"b", b"c")
    machine, net = reading(cluster, group_id="g", auto_commit_interval_ms=5_000)
    machine.assign([T0])
    poll(net, 3)
    machine.poll(net.now)
    refusals = cluster.errors["OffsetCommit"] = [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS] * 3
    net.run(until=lambda: not refusals)
    net.run(5)
    machine.seek(T0, 1)
    net.result(machine.commit(net.now, {T0: 1}))
    net.run(4_000)
    assert cluster.committed["g", "t", 0] == 1, "b and c would be skipped"


def test_a_commit_is_repeated_as_the_member_that_asked_for_it():
    cluster = ClusterModel({"t": 1})
    machine, net = reading(cluster, group_id="g")
    machine._member.member_id, machine._member.generation = "m", 3
    cluster.errors["OffsetCommit"] = [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS]
    commit = machine.commit(net.now, {T0: 1})
    net.run(until=lambda: not cluster.errors["OffsetCommit"])
    machine._member.generation = 4
    net.result(commit)
    assert [r.generation_id_or_member_epoch for r in asked(cluster, "OffsetCommit")] == [3, 3]


def test_a_batch_that_was_damaged_is_told_and_not_skipped():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"good")
    cluster.logs[T0].batches[0][1][-1] ^= 1
    machine, net = reading(cluster)
    machine.assign([T0])
    net.run(100)
    with pytest.raises(ClientError, match=r"t-0 at 0: .*CRC"):
        machine.poll(net.now)
    assert net.result(machine.position(T0, net.now)) == 0


def test_markers_of_transactions_are_passed_over():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a")
    write(cluster, T0, b"\0\0\0\1", control=True, transactional=True)
    write(cluster, T0, b"b")
    machine, net = reading(cluster)
    machine.assign([T0])
    assert [(r.offset, r.value) for r in poll(net, 2)] == [(0, b"a"), (2, b"b")]
    assert net.result(machine.position(T0, net.now)) == 3


def test_what_cannot_be_is_refused():
    machine, net = reading(ClusterModel({"t": 1}))
    with pytest.raises(ClientError, match="group_id"):
        machine.subscribe(["t"], net.now)
    with pytest.raises(ClientError, match="not assigned"):
        machine.pause([T0])
    with pytest.raises(ConfigError, match="heartbeat_interval_ms"):
        reading(ClusterModel({}), heartbeat_interval_ms=45_000)
    with pytest.raises(ConfigError, match="max_poll_records"):
        reading(ClusterModel({}), max_poll_records=0)
    with pytest.raises(ConfigError, match="group_instance_id"):
        reading(ClusterModel({}), group_instance_id="me")
    grouped, net = reading(ClusterModel({"t": 1}), group_id="g")
    with pytest.raises(ClientError, match="a list"):
        grouped.subscribe("t", net.now)
    grouped.subscribe(["t"], net.now)
    with pytest.raises(ClientError, match="by the group"):
        grouped.assign([T0])


def test_a_topic_that_is_not_there_is_asked_about_once_and_forgotten():
    cluster = ClusterModel({"t": 1})
    machine, net = reading(cluster)
    with pytest.raises(BrokerError, match="nowhere"):
        net.result(machine.partitions_for("nowhere", net.now))
    before = len(asked(cluster, "Metadata"))
    net.run(30_000)
    assert len(asked(cluster, "Metadata")) <= before + 1
    machine.assign([T0])
    net.run(1_000)
    machine.assign([TopicPartition("nowhere", 0)])
    net.run(3_000)
    assert [topic.name for topic in asked(cluster, "Metadata")[-1].topics] == ["nowhere"]


def test_a_topic_that_was_not_there_is_found_once_it_is():
    cluster = ClusterModel({"t": 1})
    machine, net = reading(cluster)
    net.delay = 20 * MS
    with pytest.raises(BrokerError, match="late"):
        net.result(machine.partitions_for("late", net.now))
    net.run(10_000)
    cluster.create("late", 1)
    assert net.result(machine.partitions_for("late", net.now)) == [("late", 0)]


def test_a_topic_that_may_be_read_at_last_is_read():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a")
    machine, net = reading(cluster)
    refuse(cluster, ErrorCode.TOPIC_AUTHORIZATION_FAILED)
    machine.assign([T0])
    net.run(1_000)
    with pytest.raises(BrokerError, match="AUTHORIZATION"):
        machine.poll(net.now)
    del cluster.on_metadata
    with suppress(BrokerError):
        machine.poll(net.now)  # the last refusal
    net.run(3_000)
    assert [record.value for record in machine.poll(net.now)] == [b"a"]


def test_plain_tuples_are_partitions_too():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a", b"b")
    machine, net = reading(cluster, group_id="g")
    machine.assign([("t", 0)])
    net.result(machine.commit(net.now, {("t", 0): 1}))
    assert net.result(machine.committed([("t", 0)], net.now)) == {T0: 1}
    assert net.result(machine.offsets_for({("t", 0): LATEST}, net.now))[T0].offset == 2


def is_due(machine, net):
    due = machine.deadline()
    return due is not None and due <= net.time


def test_whatever_the_user_changes_the_machine_wants_a_turn_for_it():
    cluster = ClusterModel({"t": 1})
    machine, net = reading(cluster, group_id="g")
    machine.assign([T0])
    net.run(100)
    for change in (
        lambda: machine.seek(T0, 0),
        lambda: machine.seek_to([T0], LATEST),
        lambda: machine.resume([T0]),
        lambda: machine.assign([]),
        lambda: machine.subscribe(["t"], net.now),
        lambda: machine.commit(net.now, {T0: 1}),
        lambda: machine.close(net.now),
    ):
        net.turn()
        assert not is_due(machine, net)
        change()
        assert is_due(machine, net)
    alone, net = reading(cluster)
    closed = alone.close(net.now)
    assert is_due(alone, net)
    net.turn()
    assert closed.is_done


@pytest.mark.parametrize("trouble", ["none", "paused", "down", "refused", "no topic"])
def test_a_consumer_with_nothing_to_do_takes_few_turns(trouble):
    cluster = ClusterModel({} if trouble == "no topic" else {"t": 1})
    machine, net = reading(cluster, group_id="g", auto_commit_interval_ms=1_000)
    machine.assign([T0])
    net.run(1_000)
    if trouble == "paused":
        machine.pause([T0])
    elif trouble == "down":
        net.down = {1}
        net.cut_all()
    elif trouble == "refused":
        cluster.errors["Fetch"] = [ErrorCode.NOT_LEADER_OR_FOLLOWER] * 1_000
    turns = []
    turn = net.turn
    net.turn = lambda: (turns.append(net.time), turn())
    net.run(10_000)
    assert len(turns) < 700
    assert net.time == 12_000_000_000


@settings(max_examples=80, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(
    st.lists(
        st.tuples(st.integers(0, 1), st.integers(1, 4), st.integers(0, 900), st.booleans()),
        min_size=3,
        max_size=25,
    ),
    st.integers(0, 1 << 32),
    st.sampled_from([0.0, 0.1, 0.4]),
)
def test_whatever_is_lost_each_record_is_read_once_and_in_order(steps, seed, trouble):
    random = Random(seed)
    cluster = ClusterModel({"t": 2}, nodes=(1, 2))
    is_over = False
    passing = [
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.KAFKA_STORAGE_ERROR,
    ]

    def fate(api):
        if is_over or random.random() >= trouble:
            return "ok"
        if api in ("Fetch", "ListOffsets") and random.random() < 0.3:
            cluster.errors[api] = [random.choice(passing)]
            return "ok"
        return random.choice(["lost", "unheard", "never"])

    machine, net = reading(cluster, fate, Luck(random), max_poll_records=3, fetch_max_wait_ms=50)
    machine.assign([T0, T1])
    written, found = {T0: [], T1: []}, {T0: [], T1: []}

    def take():
        for record in machine.poll(net.now):
            found[TopicPartition(record.topic, record.partition)].append((record.offset, record.value))

    for index, size, pause_ms, moves in steps:
        place = (T0, T1)[index]
        values = [b"%d-%d" % (index, len(written[place]) + n) for n in range(size)]
        write(cluster, place, *values)
        written[place] += values
        if moves:
            cluster.logs[place].leader = 3 - cluster.logs[place].leader
        net.run(pause_ms)
        take()
    is_over = True
    for _ in range(400):
        net.run(100)
        take()
        if all(len(found[place]) == len(written[place]) for place in written):
            break
    assert found == {place: list(enumerate(values)) for place, values in written.items()}


def test_a_consumer_waits_for_offsets_in_an_open_transaction():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a", b"b")
    cluster.errors["OffsetFetch"] = [ErrorCode.UNSTABLE_OFFSET_COMMIT] * 3
    cluster.committed["g", "t", 0] = 1
    machine, net = reading(cluster, group_id="g")
    machine.assign([T0])
    assert [record.value for record in poll(net, 1)] == [b"b"]
    assert [request.require_stable for request in asked(cluster, "OffsetFetch")] == [True] * 4


def test_batches_continue_where_records_were_polled_and_move_the_position():
    cluster = ClusterModel({"t": 1})
    write(cluster, T0, b"a", b"b", b"c")
    write(cluster, T0, b"d")
    write(cluster, T0, b"\0\0\0\1", control=True, transactional=True)
    machine, net = reading(cluster)
    machine.assign([T0])
    machine.seek(T0, 1)
    net.run(100)
    assert [record.value for record in machine.poll(net.now, 1)] == [b"b"]
    batches = machine.poll_batches(net.now)
    assert [(len(one), one.values(), one.offsets()) for one in batches] == [
        (1, [b"c"], [2]),
        (1, [b"d"], [3]),
    ]
    assert net.result(machine.position(T0, net.now)) == 5
    assert machine.poll_batches(net.now) == []


def test_an_interrupted_poll_moves_no_position(monkeypatch):
    cluster = ClusterModel({"t": 2})
    write(cluster, T0, b"a", b"b")
    write(cluster, T1, b"c", b"d")
    machine, net = reading(cluster)
    machine.assign([T0, T1])
    net.run(100)
    assert [record.value for record in machine.poll(net.now, 1)] == [b"a"]

    def interrupt_at_the_last(place, rows):
        if place == T0:
            raise KeyboardInterrupt
        return rows

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(partition, "records_at", interrupt_at_the_last)
        machine.poll(net.now)
    assert [net.result(machine.position(place, net.now)) for place in (T0, T1)] == [1, 0]
    assert sorted(record.value for record in poll(net, 3)) == [b"b", b"c", b"d"]


def test_an_interrupted_poll_of_batches_moves_no_position(monkeypatch):
    cluster = ClusterModel({"t": 2})
    write(cluster, T0, b"a", b"b")
    write(cluster, T1, b"c")
    machine, net = reading(cluster)
    machine.assign([T0, T1])
    net.run(100)

    def interrupt_at_the_last(state, take=partition.AssignedPartition.take_batch):
        if state.place == T1:
            raise KeyboardInterrupt
        return take(state)

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(partition.AssignedPartition, "take_batch", interrupt_at_the_last)
        machine.poll_batches(net.now)
    assert [net.result(machine.position(place, net.now)) for place in (T0, T1)] == [0, 0]
    assert sorted(record.value for record in poll(net, 3)) == [b"a", b"b", b"c"]
