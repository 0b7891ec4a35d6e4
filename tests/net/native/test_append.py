import hashlib
import struct

import pytest

from rafka.core.record.builder import Record
from tests.core.node.world import WALL_MS
from tests.net.native.commands import stored
from tests.net.native.world import NativeWorld, hash_in, records


@pytest.fixture
def world():
    world = NativeWorld()
    world.create("t", 2, retention_ms="-1")
    return world


def plain(tag, value, partition="t/0"):
    return f"{tag} APPEND {partition} {{{len(value)}+}}\r\n{value}"


def test_a_kafka_client_reads_the_record_whose_hash_was_acknowledged(world):
    (done,) = world.dial().say(b't append t/0 (time 5 key "k\\"" headers ("h" NIL) value {2+}\r\n\0\xff)')
    assert stored(world) == [[Record(b'k"', b"\0\xff", (("h", None),), 5, 0)]]
    fields = struct.pack(">xqqi2si2sii1si", 0, 5, 2, b'k"', 2, b"\0\xff", 1, 1, b"h", -1)
    assert done == f"t OK [APPENDED 0 0 5 {hashlib.sha256(fields).hexdigest()}]"


@pytest.mark.parametrize("has_plain", [True, False])
def test_a_thousand_pipelined_appends_are_each_answered_once_and_stored_in_order(world, has_plain):
    world.server.protocol.has_plain = has_plain
    client = world.dial()
    lines = [plain(f"a{n}", f"v{n}") if n % 7 else f'a{n} APPEND t/0 "v{n}"' for n in range(1000)]
    done = client.say(*lines)
    assert [line.split()[:4] for line in done] == [[f"a{n}", "OK", "[APPENDED", str(n)] for n in range(1000)]
    assert [one.value for batch in stored(world) for one in batch] == [b"v%d" % n for n in range(1000)]
    assert [hash_in(line) for line in client.ok("FETCH t/0 0:*")[:-1]] == [hash_in(line) for line in done]
    assert max(map(len, stored(world))) == 6


def test_a_shared_batch_stays_below_the_topics_limit(world):
    world.create("small", max_message_bytes="1000")
    done = world.dial().say(
        *[plain(f"a{n}", "x" * size, "small/0") for n, size in enumerate([300] * 6 + [2000, 1])]
    )
    assert sorted(line.split()[1] for line in done) == ["NO"] + ["OK"] * 7
    assert next(line for line in done if " NO " in line).startswith("a6 NO [TOOBIG]")


def test_each_append_of_a_refused_batch_is_answered(world):
    done = world.dial().say(
        plain("a", "1", "t/5"), plain("b", "2", "t/5"), plain("c", "3", "none/0"), "d NOOP"
    )
    assert [" ".join(line.split()[:3]) for line in done] == [f"{tag} NO [NONEXISTENT]" for tag in "abc"] + [
        "d OK"
    ]


@pytest.mark.parametrize("by_hash", [True, False])
def test_of_a_hundred_racers_one_wins(world, by_hash):
    racers = [world.dial() for _ in range(100)]
    previous = hash_in(racers[0].ok('APPEND t/0 "first"')[0])
    for racer in racers:
        racer.inbox.append(f't APPEND t/0 AT {f"1@{previous}" if by_hash else 1} "next"\r\n'.encode())
    answers = sorted(racer.say()[0][:17] for racer in racers)
    assert answers == ["t NO [CONFLICT 2]"] * 99 + ["t OK [APPENDED 1 "]
    assert len(stored(world)) == 2


def test_a_condition_with_a_wrong_hash_or_beyond_the_end_stores_nothing(world):
    client = world.dial()
    client.ok('APPEND t/0 "first"')
    wrong = "0" * 64
    assert [
        client.code(f'APPEND t/0 AT {at} "x"') for at in (f"1@{wrong}", f"2@{wrong}", f"9@{wrong}", 9)
    ] == [
        "NO DIVERGED",
        "NO CONFLICT",
        "NO DIVERGED",
        "NO CONFLICT",
    ]
    assert len(stored(world)) == 1


@pytest.mark.parametrize("stamps", ["CreateTime", "LogAppendTime"])
def test_a_repeat_on_another_connection_gets_the_same_answer(world, stamps):
    world.create("once", message_timestamp_type=stamps)
    producer = " ".join(world.dial().ok("PRODUCER", 200)[0].strip("]").split()[3:])
    command = (
        f'APPEND once/0 AT 0 SEQUENCE {producer} 0 (VALUE "a" TIME {WALL_MS}) (VALUE "b" TIME {WALL_MS + 1})'
    )
    first = world.dial().ok(command)
    world.wait(5000)
    client = world.dial()
    assert client.ok(command) == first
    assert hash_in(client.ok("FETCH once/0 1")[0]) == hash_in(first[0])
    assert client.code(f'APPEND once/0 SEQUENCE {producer} 3 (VALUE "gap" TIME 1)') == "NO SEQUENCE"
    assert client.code(f'APPEND once/0 SEQUENCE {producer} 2 "no time"') == "BAD"
    assert records(client.ok("FETCH once/0 0:*")) == [0, 1]


def test_the_appends_behind_a_conflict_do_not_overtake_it(world):
    client = world.dial()
    done = client.say(
        'a APPEND t/0 AT 5 SEQUENCE 7 0 0 (VALUE "a" TIME 1)',
        'b APPEND t/0 SEQUENCE 7 0 1 (VALUE "b" TIME 1)',
    )
    assert [line.split()[2] for line in done] == ["[CONFLICT", "[SEQUENCE]"]


def test_a_command_behind_a_failed_select_does_not_use_the_earlier_partition(world):
    done = world.dial().say("a SELECT t/0", "b SELECT typo/0", "c APPEND {1+}\r\nx")
    assert [line.split()[1] for line in done] == ["OK", "NO", "BAD"]
    assert stored(world) == []


def test_a_topics_rules_apply(world):
    world.create("keyed", cleanup_policy="compact")
    client = world.dial()
    assert client.code('APPEND keyed/0 "no key"') == "NO INVALID"
    assert client.code("APPEND t/0" + ' "x"' * 1001) == "NO TOOBIG"
    assert client.code('APPEND keyed/0 (KEY "tombstone")') == "OK APPENDED"


@pytest.mark.parametrize("has_plain", [True, False])
@pytest.mark.parametrize("spelling", ['"{}"', "{{1+}}\r\n{}"])
def test_an_append_that_retention_would_delete_at_once_fails_no_other(has_plain, spelling):
    world = NativeWorld()
    world.create("t", 1)
    world.server.protocol.has_plain = has_plain
    days = [0, 8, 6, 0, 9]
    lines = [
        f"a{n} APPEND t/0 (TIME {WALL_MS - age * 86_400_000} VALUE {spelling.format(age)})"
        for n, age in enumerate(days)
    ]
    done = sorted(world.dial().say(*lines))
    assert [line.split()[1] for line in done] == ["OK", "NO", "OK", "OK", "NO"]
    assert "raise retention.ms" in done[1]
    assert [one.value for batch in stored(world) for one in batch] == [b"0", b"6", b"0"]
