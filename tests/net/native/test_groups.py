import pytest

from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.api.offset_fetch_request import OffsetFetchRequest
from rafka.core.record.batch import Header
from rafka.core.record.builder import build_batch
from rafka.core.record.crc32c import crc32c
from tests.net.native.world import NativeWorld, hash_in, records


@pytest.fixture
def world():
    world = NativeWorld()
    world.create("t", 2)
    return world


def assigned(lines):
    return [line.partition("ASSIGNED ")[2] for line in lines if "ASSIGNED" in line]


def test_a_position_is_a_committed_offset_and_keeps_its_hash(world):
    client = world.dial()
    position = "1@" + hash_in(client.ok('APPEND t/1 "a"')[0])
    assert client.ok('POSITION t/1 "my group"', 500) == ["t OK [POSITION NIL]"]
    client.ok(f'STORE t/1 "my group" {position}')
    assert client.ok('POSITION t/1 "my group"') == [f"t OK [POSITION {position}]"]
    (topic,) = world.connect().ask(OffsetFetchRequest(group_id="my group", topics=None), 7).topics
    assert [(one.partition_index, one.committed_offset) for one in topic.partitions] == [(1, 1)]
    assert client.code("STORE t/7 g 1") == "NO NONEXISTENT"


def test_a_partition_moves_only_once_its_owner_confirms(world):
    first, second = world.dial(), world.dial()
    assert assigned(first.say("j JOIN g (t)", wait_ms=2500))[-1].endswith("(t/0 t/1)")
    assert assigned(second.say("j JOIN g (t)", wait_ms=4000)) == ["1 ()"]
    generation, kept = assigned(first.say())[-1].split(" ", 1)
    moving = {"(t/0)": "t/1", "(t/1)": "t/0"}[kept]
    assert first.code(f"STORE {moving} g 5") == "OK"
    assert second.code(f"STORE {moving} g 6") == world.dial().code(f"STORE {moving} g 7") == "NO FENCED"
    first.ok(f"CONFIRM j {generation}")
    assert assigned(second.say(wait_ms=1500)) == [f"2 ({moving})"]
    assert first.code(f"STORE {moving} g 8") == "NO FENCED"
    assert second.ok(f"POSITION {moving} g") == ["t OK [POSITION 5]"]
    first.close()
    assert assigned(second.say(wait_ms=2500)) == ["3 (t/0 t/1)"]


def test_a_silent_member_leaves(world):
    client = world.dial()
    client.say("j JOIN g (t)", wait_ms=25_000)
    assert client.say("n NOOP", wait_ms=25_000) == ["n OK"]
    assert client.say(wait_ms=7000)[0].startswith("j NO [FENCED]")
    assert client.code("STORE t/0 g 1") == "OK"  # the group is empty


def test_a_member_takes_its_own_place_after_a_restart(world):
    world.dial().say("j JOIN g (t) MEMBER me", wait_ms=2500)
    world.restart()
    assert assigned(world.dial().say("j JOIN g (t) MEMBER me", wait_ms=500)) == ["1 (t/0 t/1)"]


def test_a_member_whose_group_was_deleted_is_told_to_join_again(world):
    former, member = world.dial(), world.dial()
    former.say("j JOIN g (t) MEMBER me", wait_ms=2500)
    member.say("j JOIN g (t) MEMBER me", wait_ms=10)
    former.close()  # leaves for both
    assert world.connect().ask(DeleteGroupsRequest(groups_names=["g"]), 2).results[0].error_code == 0
    assert member.say(wait_ms=1500)[-1].startswith("j NO [FENCED] the group has dropped")


@pytest.mark.parametrize("is_cut", [True, False])
def test_a_member_that_comes_back_replaces_its_old_connection(world, is_cut):
    old, new = world.dial(), world.dial()
    old.say("j JOIN g (t) MEMBER me", wait_ms=2500)
    assert assigned(new.say("j JOIN g (t) MEMBER me")) == ["1 (t/0 t/1)"]
    if is_cut:
        old.close()
    assert new.say("s STORE t/0 g 1", wait_ms=3000) == ["s OK"]
    assert is_cut or old.say()[0].startswith("j NO [FENCED]")
    new.close()
    assert not world.server.listener_protocols["NATIVE"].members


@pytest.fixture
def worker(world):
    client = world.dial()
    assert assigned(client.say("j JOIN q (t) SHARE", wait_ms=4000))[-1].endswith("(t/0 t/1)")
    assert client.say("i IDLE t/0 SHARE q CREDIT 100", wait_ms=1000) == ["* i READY NIL"]
    return client


def deliveries(lines):
    return [(int(line.split()[3]), int(line.split()[-1])) for line in lines if " RECORD " in line]


def test_records_are_accepted_released_and_rejected_by_their_hashes(world, worker):
    world.produce("t", [b"a", b"b", b"c", b"d"])
    lines = worker.say(wait_ms=100)
    assert deliveries(lines) == [(0, 1), (1, 1), (2, 1), (3, 1)]
    a, b, c, d = map(hash_in, lines)
    assert worker.code(f"ACK i {a} {'0' * 64}") == worker.code(f"ACK j {a}") == "NO NOTHELD"
    assert worker.code(f"ACK i {a}", 100) == worker.code(f"NACK i REJECT {b}", 100) == "OK"
    assert worker.code(f"ACK i {a} {c}", 100) == "NO NOTHELD"
    assert deliveries(worker.say(f"n NACK i {c}", wait_ms=20_000)) == [(2, 2)]
    assert worker.code(f"EXTEND i {d}", 100) == "OK"
    assert deliveries(worker.say(wait_ms=15_000)) == [(2, 3)]


def test_a_record_that_another_member_has_accepted_is_not_held(world, worker):
    world.produce("t", [b"x"] * 100)  # uses up the credit
    digest = hash_in(worker.say(wait_ms=100)[0])
    other = world.dial()
    for _ in range(2):
        worker.say("n NOOP", wait_ms=16_000)
    lines = other.say("i IDLE t/0 SHARE q CREDIT 1", wait_ms=100)
    assert (deliveries(lines), other.code(f"ACK i {digest}", 100)) == ([(0, 2)], "OK")
    assert worker.code(f"ACK i {digest}", 100) == "NO NOTHELD"


def test_a_record_that_is_accepted_while_it_waits_for_credit_is_not_pushed_again(world, worker):
    world.produce("t", [b"x" * 100_000, b"y"])
    small = hash_in(worker.say(wait_ms=100)[1])  # leaves a credit of 1
    worker.say("c CREDIT 1", wait_ms=16_000)
    assert deliveries(worker.say("n NOOP", wait_ms=16_000)) == [(0, 2)]
    assert worker.code(f"ACK i {small}", 100) == "OK"
    assert deliveries(worker.say("c CREDIT 500", wait_ms=100)) == []


def test_the_end_of_an_idle_releases_its_records(world, worker):
    world.produce("t", [b"a"])
    assert records(worker.say(wait_ms=100)) == [0]
    other = world.dial()
    assert deliveries(other.say("i IDLE t/0 SHARE q CREDIT 9", wait_ms=100)) == []
    worker.say("d DONE i", wait_ms=100)
    assert deliveries(other.say()) == [(0, 2)]


def test_a_share_group_gets_no_more_than_the_credit(world, worker):
    world.produce("t", [b"x"] * 300)
    assert len(records(worker.say(wait_ms=100))) == 100
    assert records(world.dial().say("i IDLE t/0 SHARE q CREDIT 2", wait_ms=100)) == [100, 101]


def test_the_records_behind_an_unreadable_batch_reach_a_share_group(world, worker):
    batches = [build_batch([value], timestamp=world.now.wall) for value in (b"a", b"bad", b"c")]
    batches[1][61] += 20
    batches[1][17:21] = crc32c(memoryview(batches[1])[21:]).to_bytes(4)
    partition = world.node.partitions.find("t", 0)
    world.node.partitions.append(partition, [(memoryview(one), Header(one)) for one in batches], world.now)
    assert deliveries(worker.say(wait_ms=1000)) == [(0, 1), (2, 1)]
