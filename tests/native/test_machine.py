"""The machine against a broker played by hand, in virtual time. The conformance kit and the simulator do the rest."""

import json

import pytest

from rafka.client.errors import Closed, RecordsDeleted, TimedOut
from rafka.native import Conflict, MaybeStored, NewRecord, PartitionMap, Refused, Unproven, WrongHash
from sdk.conformance.notary import Notary
from sdk.conformance.records import numbered, stored
from tests.native.scripted_broker import WALL, Play, digest


def record_line(offset, suffix=""):
    return f'RECORD {offset} {WALL} {digest(offset, b"v")} NIL "v" (){suffix}'


def writing(**native):
    play = Play(**native)
    play.append("0")
    play.acknowledge(0, b"0")
    return play


def test_pauses_grow_while_no_broker_answers_and_the_timeout_names_the_cause():
    play = Play(is_up=False)
    pending = play.machine.ping()
    play.turn(20_000)
    times, hosts = zip(*play.dials, strict=True)
    pauses = [later - earlier for earlier, later in zip(times, times[1:], strict=False)]  # noqa: RUF007
    assert (pauses[0] < 100, 800 <= pauses[-1] <= 1200, hosts[:3]) == (True, True, ("a", "b", "a"))
    with pytest.raises(TimedOut, match=r"within 20000 ms; .*connection refused"):
        pending.result()


def test_a_new_producer_has_one_append_open_until_the_broker_knows_it():
    play = Play(batch_size=0)
    play.append(*"abcdefgh")
    assert play.appends() == [(1, 0, "a")]
    play.acknowledge(0, b"a")
    assert play.appends() == [(1, number, value) for number, value in enumerate("bcdef", 1)]


def test_waiting_calls_share_a_command_and_each_gets_its_own_offset_and_hash():
    play = writing()
    results = play.append(*"abcdefg")
    assert play.appends() == [(1, 1, "abcdefg")]
    play.acknowledge(1, *(bytes([one]) for one in b"abcdefg"))
    found = [(one.result().first, one.result().hash) for one in results]
    assert found == [(offset, digest(offset, bytes([one]))) for offset, one in enumerate(b"abcdefg", 1)]


def test_a_refused_record_does_not_fail_those_that_shared_its_command():
    play = writing()
    results = play.append(*"abcdef")
    play.complete("APPEND", "NO [INVALID] no key")
    assert play.appends() == [(2, 0, "a")]
    play.complete("APPEND", "NO [INVALID] no key")
    for offset, value in enumerate(b"bcdef", 1):
        play.acknowledge(offset, bytes([value]))
    with pytest.raises(Refused, match=r"no key \[INVALID\]"):
        results[0].result()
    assert [one.result().first for one in results[1:]] == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("answer", ["NO [SEQUENCE] unknown producer", "NO [NOPERM] not any more"])
def test_a_refused_repeat_is_reported_as_perhaps_stored_and_never_renumbered(answer):
    play = writing()
    (result,) = play.append("a")
    play.turn()
    play.cut()
    play.turn(200)
    play.complete("APPEND", answer)
    assert (type(result.error), play.appends()) == (MaybeStored, [])


def test_a_conflict_after_a_referral_is_still_a_conflict():
    play = Play()
    result = play.machine.writer.append("t", ["a"], 0, 3)
    play.complete("APPEND", "NO [REFERRAL 2 b 2] not here")
    play.complete("APPEND", "NO [CONFLICT 4] the log ends at 4")
    with pytest.raises(Conflict, match="may or may not be stored: the log ends at 4") as caught:
        result.result()
    assert (caught.value.end, isinstance(caught.value, MaybeStored)) == (4, True)


def test_closing_before_a_receipt_is_checked_says_that_the_records_are_stored():
    play = writing()
    result = play.machine.writer.append("t", ["a"], 0, receipt=True)
    receipt = json.dumps(Notary().receipt([stored(numbered(1))], 0, 0))
    play.data("APPEND", f"RECEIPT {{{len(receipt)}}}\r\n{receipt}")
    play.acknowledge(1, b"a")
    assert play.texts("KEYS") == ["KEYS"]
    play.machine.abandon()
    assert (type(result.error), result.error.first) == (Unproven, 1)


def test_only_an_append_that_was_sent_is_perhaps_stored_after_its_timeout():
    play = writing(batch_size=0)
    results = play.append(*"abcdef")
    play.turn(20_000)
    assert [type(one.error) for one in results] == [MaybeStored] * 5 + [TimedOut]


def test_appends_wait_for_memory():
    play = writing(buffer_memory=10)
    play.append("a")
    room = play.machine.writer.room()
    assert not room.is_done
    play.acknowledge(1, b"a")
    assert (room.is_done, play.machine.writer.room()) == (True, None)


def test_credit_goes_back_only_for_records_that_are_taken():
    play = Play()
    reader = play.machine.subscribe("t", 0, 0, 8)
    play.data("IDLE t/0 0", "READY 0", "VANISHED 0 2 DELETED", *map(record_line, range(3, 10)))
    assert play.credits == [8]
    assert [record.offset for record in reader.take(3)] == [3, 4, 5]
    play.turn()
    assert play.credits == [8, 4]


def test_deleted_offsets_are_reported_between_the_records_around_them():
    play = Play()
    reader = play.machine.subscribe("t", 0, 0, 8)
    play.data("IDLE t/0 0", "READY 0", record_line(0), "VANISHED 1 2 DELETED", record_line(3))
    assert [record.offset for record in reader.take(9)] == [0]
    with pytest.raises(RecordsDeleted, match="t-0 offsets 1 to 2"):
        reader.take(9)
    assert [record.offset for record in reader.take(9)] == [3]


def test_a_partition_is_given_up_only_after_its_taken_records_are_processed_and_stored():
    play = Play()
    member = play.machine.join("g", ["t"], 0, 8, auto_store=True)
    play.data("JOIN", "ASSIGNED 1 (t/0)")
    play.complete("CONFIRM")
    play.complete("POSITION", "OK [POSITION NIL]")
    play.data("IDLE", "READY 0", record_line(0), record_line(1))
    member.take(1)
    play.data("JOIN", "ASSIGNED 2 ()")
    play.turn(5_000)
    assert play.texts(("STORE", "CONFIRM")) == []
    assert member.take(1) == []
    assert play.texts(("STORE", "CONFIRM")) == [f'STORE t/0 "g" 1@{digest(0, b"v")}']
    play.complete("STORE")
    assert play.texts("CONFIRM") == ["CONFIRM c1 2"]


def test_a_group_that_begins_at_the_end_stores_where_that_was():
    play = Play()
    play.machine.join("g", ["t"], "*", 8, auto_store=True)
    play.data("JOIN", "ASSIGNED 1 (t/0)")
    play.complete("POSITION", "OK [POSITION NIL]")
    play.data("IDLE t/0 *", "READY 7")
    play.turn(1_000)
    assert play.texts("STORE") == ['STORE t/0 "g" 7']


def test_a_wrong_hash_in_one_partition_is_not_hidden_by_the_records_of_another():
    play = Play()
    reader = play.machine.subscribe("t", None, 0, 8)
    play.data("LIST", "TOPIC t x (1 1)", "VERSION 1")
    play.complete("LIST")
    play.data("IDLE t/0", "READY 0", record_line(0), record_line(1).replace('"v"', '"w"'))
    play.data("IDLE t/1", "READY 0", record_line(0))
    assert [(record.partition, record.offset) for record in reader.take(9)] == [(0, 0)]
    with pytest.raises(WrongHash, match="t-0: the record at offset 1"):
        reader.take(9)


def test_an_accepted_record_is_not_handed_out_again_after_its_lock_had_expired():
    play = Play()
    member = play.machine.share("g", ["t"], 8)
    play.data("JOIN", "ASSIGNED 1 (t/0)")
    play.data("IDLE", "READY NIL", record_line(0, " 1"))
    member.settle("ack", member.take(1))
    play.data("IDLE", record_line(0, " 2"), record_line(1, " 1"))
    play.complete("ACK")
    assert [record.offset for record in member.take(9)] == [1]


def test_changes_of_the_map_that_wait_are_merged_and_a_cut_resumes_at_the_version():
    play = Play()
    follower = play.machine.follow_map()
    play.data("LIST", "RESET", "BROKER 1 a 1", "TOPIC t x (1)", "TOPIC u y (1 1)", "VERSION 5")
    play.data("LIST", "BROKER 1 a 1", "DELETED t", "VERSION 6", "TOPIC u y (-1 1)")
    change = follower.take()
    assert (change.is_reset, change.version, change.topics) == (True, "6", {"t": None, "u": ("y", (1, 1))})
    play.cut()
    play.turn(200)
    assert play.texts("LIST") == ['LIST "*" SINCE 6 FOLLOW']


def test_new_leaders_apply_in_their_order_among_whole_topics():
    play, followed = Play(), PartitionMap()
    follower = play.machine.follow_map()
    play.data("LIST", "RESET", "TOPIC t x (1 1)", "TOPIC u y (1 1)", "VERSION 5")
    play.data("LIST", "LEADERS t (0 2 1 2)", "LEADERS u (0 2)", "LEADERS gone (0 2)", "VERSION 6")
    play.data("LIST", "LEADERS t (1 -1 9 3)", "TOPIC u z (3)", "VERSION 7")
    followed.apply(follower.take())
    assert (followed.version, followed.topics) == ("7", {"t": ("x", (2, -1)), "u": ("z", (3,))})


def test_closing_ends_every_call_and_reader():
    play = writing()
    machine = play.machine
    (sent,), ping, reader = play.append("a"), machine.create("u"), machine.subscribe("t", 0, 0, 8)
    play.turn()
    machine.abandon()
    assert (type(sent.error), type(ping.error)) == (MaybeStored, Closed)
    with pytest.raises(Closed):
        reader.take(1)


@pytest.mark.parametrize(
    "call",
    [
        lambda machine: machine.create("t\r\nc9 LOGOUT"),
        lambda machine: machine.subscribe("t", 0, "1 CREDIT 5", 8),
        lambda machine: machine.subscribe("t", -1, 0, 8),
        lambda machine: machine.writer.append("t", [], 0),
        lambda machine: machine.writer.append("t", ["x"] * 1001, 0),
        lambda machine: machine.writer.append("t", ["x"], None, 0),
        lambda machine: machine.writer.append("t", [NewRecord("x", None, [("h", "v")] * 5)] * 1000, 0),
        lambda machine: machine.writer.append("t", [NewRecord("x", "a"), NewRecord("x", "b")]),
        lambda machine: machine.join("g", [], 0, 8, auto_store=True),
    ],
)
def test_a_wrong_argument_is_refused_before_anything_is_sent(call):
    play = Play()
    with pytest.raises(ValueError, match=r"\w+ \w+"):
        call(play.machine)
    play.turn(100)
    assert play.dials == []
