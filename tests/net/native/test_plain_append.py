"""The fast path of APPEND beside the general one, which reads the same commands if their name is in lower case."""

from itertools import product

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.client.security.acls import creation
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.hashing import record_hash, row_hashes
from rafka.net.native.append_scanner import AppendScanner
from rafka.net.native.scanned_records import ScannedRecord, batch_of
from rafka.sim.tenants.listeners import tenant_change
from tests.core.node.quota.quota_requests import altering
from tests.core.node.security.acl_cases import acl
from tests.core.node.world import WALL_MS
from tests.net.native.commands import (
    AUTHORIZER,
    DAY_MS,
    literal,
    logged_in,
    on_both_paths,
    record,
    sequenced,
    stored,
    text_of,
)
from tests.net.native.world import NativeWorld


def session_of(world, client):
    return world.server._connections[client.conn].session


def with_topic(**config):
    def prepare():
        world = NativeWorld()
        world.create("t", retention_ms="-1", **config)
        return world, world.dial()

    return prepare


@pytest.fixture(scope="module")
def connection():
    world = NativeWorld()
    return session_of(world, world.dial())._connection


contents = st.none() | st.binary(max_size=70) | st.sampled_from([b"\r\n)" * 400, bytes(9000)])
headers = st.lists(st.tuples(st.text("a {", max_size=3), contents), max_size=2).map(tuple)
records = st.builds(Record, contents, contents, headers, st.integers(0, 10**18 - 1))


@settings(max_examples=40)
@given(st.lists(records, min_size=1, max_size=3), st.permutations(range(4)), st.integers(0, (1 << 31) - 1))
def test_a_scanned_append_has_the_same_batch_and_hashes(connection, some, order, number):
    line = sequenced(number, *(text_of(one, order) for one in some), epoch=3) + b"\r\n"
    append = AppendScanner(connection).scan(b"before" + line + b"after", 6, 1 << 20)
    assert (append.tag, append.size) == (b"a%d" % number, len(line))
    batch = batch_of(append.records, append.target.producer, append.target.epoch, append.sequence)
    assert batch == build_batch(some, timestamp=0, producer_id=7, producer_epoch=3, base_sequence=number)
    assert [one.hash_digits(5, 6).decode() for one in append.records] == [
        record_hash(5, 6, one.key, one.value, one.headers).hex() for one in some
    ]


def test_all_three_layouts_of_a_record_give_one_hash():
    strings = None, b"", b"abc"
    for key, value, pairs in product(strings, strings, [(), (("é", None), ("", b""), ("h", b"x"))]):
        scanned = ScannedRecord()
        scanned.key, scanned.value = key, value
        scanned.headers = [(name.encode(), one) for name, one in pairs] or None
        expected = record_hash(5, 6, key, value, pairs)
        assert row_hashes([(key, value, pairs, 6, 5)]) == [expected]
        assert scanned.hash_digits(5, 6).decode() == expected.hex()


@pytest.mark.parametrize("size", [0, 55, 56, 64, 5000])
def test_a_hash_is_the_same_at_the_ends_of_sha256_blocks(connection, size):
    line = b"a1 APPEND t/0 %b\r\n" % literal(content := bytes(max(size - 29, 0)))
    (scanned,) = AppendScanner(connection).scan(line, 0, 1 << 20).records
    assert scanned.hash_digits(5, 6).decode() == record_hash(5, 6, None, content, ()).hex()


OK, SEQUENCE = "OK APPENDED", "NO SEQUENCE"


@pytest.mark.parametrize(
    ("config", "odd", "code"),
    [
        ({}, record(None, None, 0, (("h", None), ("", b"x"))), OK),
        ({}, record(headers=(("é", b""),)), OK),
        ({}, record(time=WALL_MS + DAY_MS), "NO INVALID"),
        ({"message_timestamp_before_max_ms": str(DAY_MS)}, record(time=0), "NO INVALID"),
        ({"message_timestamp_type": "LogAppendTime"}, record(time=0), OK),
        ({"cleanup_policy": "compact"}, record(key=None), "NO INVALID"),
        ({"max_message_bytes": "1000"}, record(bytes(1000)), "NO TOOBIG"),
        ({"max_message_bytes": "1000"}, record(bytes(900)), OK),
    ],
    ids=lambda one: str(one)[:40],
)
def test_each_append_and_its_repeat_get_their_own_answer(config, odd, code):
    window = [sequenced(1), sequenced(2, record(b"x"), record(b"y")), sequenced(4, odd), sequenced(5)]
    answers = [OK, OK, code, OK if code == OK else SEQUENCE]
    found = on_both_paths(with_topic(**config), [sequenced(0)], window, window, window[1:2])
    assert found == [OK, *answers, *answers, OK]


@pytest.mark.parametrize(
    "config", [{}, {"compression_type": "gzip"}, {"message_timestamp_type": "LogAppendTime"}], ids=str
)
def test_other_records_under_numbers_in_use_are_refused(config):
    window = [sequenced(1), sequenced(2, record(b"x"), record(b"y"))]
    others = [
        [sequenced(0, record(b"other"))],
        [sequenced(1, record(key=None))],
        [sequenced(1, record(headers=(("h", None),)))],
        [sequenced(2, record(b"other"), record(b"y"))],
        [sequenced(3, record(b"x"))],
    ]
    late = [sequenced(0, record(time=WALL_MS + 1))]
    found = on_both_paths(with_topic(**config), [sequenced(0)], window, *others, window, late)
    is_stamped = "message_timestamp_type" in config
    assert found == [OK] * 3 + [SEQUENCE] * 5 + [OK] * 2 + [OK if is_stamped else SEQUENCE]


def test_each_part_of_a_shared_batch_that_repeats_another_is_compared():
    _world, client = with_topic()()
    client.say(sequenced(0))
    both = sequenced(1, record(), record(b"x"))
    lines = client.say(both, sequenced(1), sequenced(2, record(b"other")))
    assert sorted(line.split()[:5] for line in lines if "APPENDED" in line) == [
        ["a1", "OK", "[APPENDED", "1", last] for last in "12"
    ]
    assert [line for line in lines if line.startswith("a2 NO [SEQUENCE]") and "at offset 2" in line]


def test_gaps_epochs_and_the_last_sequence_number():
    last = (1 << 31) - 1
    wrapping = [sequenced(last - 1), sequenced(last), sequenced(0)]
    receives = [sequenced(last - 2)], wrapping, wrapping[2:], [sequenced(2), sequenced(3)]
    found = on_both_paths(with_topic(), *receives, [sequenced(0, epoch=1)], [sequenced(1), sequenced(2)])
    assert found == [OK] * 5 + [SEQUENCE] * 2 + [OK] + [SEQUENCE] * 2


def test_what_is_unusual_or_wrong_is_left_to_the_reader():
    lines = [
        b"a0 APPEND t/0 {1+}\r\nx",
        *(tag + b" APPEND t/0 {1+}\r\nx" for tag in (b"OK", b"x", b"1" * 32, b"1" * 33, b"a+1")),
        *(
            b"a1 APPEND t/0 " + rest
            for rest in (
                *(
                    b"(TIME 1 TIME 2)",
                    b"(TIME)",
                    b"(VALUE NILL)",
                    b"(KEY NIL X)",
                    b"()",
                    b"(HEADERS ())",
                    b"NIL",
                ),
                *(b"(TIME 9999999999999999999)", b"(HEADERS ({1+}\r\n\xff NIL))", b"(HEADERS (NIL NIL))"),
                *(b"(HEADERS ({1+}\r\nh))", b"(HEADERS )", b"{1+}\r\nx ", b"(VALUE {1+}\r\nx", b"{1+}\r\nxy"),
                *(
                    b"SEQUENCE 1 32768 0 (TIME 1)",
                    b"SEQUENCE 1 0 2147483648 (TIME 1)",
                    b"SEQUENCE 1 0 0 (KEY NIL)",
                ),
                *(b"AT 0 {1+}\r\nx", b" ".join([b"(TIME 1)"] * 1001)),
                record(headers=(("", None),) * 5000),
            )
        ),
    ]
    on_both_paths(with_topic(), *([lines[0], line] for line in lines))


def test_a_select_or_an_id_applies_to_the_next_append():
    world, client = with_topic()()
    world.create("u")
    append = "a1 APPEND {1+}\r\nx"
    client.say("s SELECT t/0", append, "a2 APPEND u/0 {1+}\r\ny", append, "s SELECT u/0", "i ID me", append)
    assert [[batch[0].value for batch in stored(world, name)] for name in "tu"] == [
        [b"x", b"x"],
        [b"y", b"x"],
    ]
    assert session_of(world, client)._appender._scanner.target.head.client_id == "me"


def test_a_command_may_be_cut_anywhere():
    world, client = with_topic()()
    for cut in range(1, 110):
        line = sequenced(cut, record(b"\r\n"), record(headers=(("h", None),))) + b"\r\n"
        line = line.replace(b" 7 0 %d " % cut, b" 7 0 %d " % (2 * cut))
        assert client.write(line[:cut]) == b""
        assert session_of(world, client).frames.is_between_commands
        assert client.write(line[cut:]).startswith(b"a%d OK [APPENDED %d " % (cut, 2 * cut - 2))
    assert client.write(*(bytes([byte]) for byte in sequenced(220) + b"\r\n")).startswith(b"a220 OK")


def test_a_window_shares_a_batch_whose_parts_are_known_after_a_restart():
    world, client = with_topic()()
    window = [sequenced(number) for number in range(1, 5)]
    client.say(sequenced(0))
    answers = client.say(*window)
    world.restart()
    assert sorted(world.dial().say(*window[1:], sequenced(5)))[:3] == answers[1:]
    assert list(map(len, stored(world))) == [1, 4, 1]


def test_a_repeated_part_of_a_batch_is_not_acknowledged_before_the_commit():
    world, client = with_topic()()
    client.say(sequenced(0))
    other = world.dial()
    client.inbox.append(b"%b\r\n%b\r\n" % (sequenced(1), sequenced(2)))
    assert other.say(sequenced(2))[0].startswith("a2 NO [UNAVAILABLE]")
    assert other.say(sequenced(2)) == client.say()[1:]


def test_a_shared_batch_that_an_earlier_attempt_has_overtaken_may_be_repeated():
    _, client = with_topic()()
    client.say(sequenced(0))
    window = sequenced(1), sequenced(2)
    assert [line.split()[2] for line in client.say(sequenced(1), *window) if line[:2] == "a2"] == [
        "[UNAVAILABLE]"
    ]
    assert [line.split()[3] for line in sorted(client.say(*window))] == ["1", "2"]


def test_acls_tenants_and_quotas_apply():
    def with_acl(operation):
        world = NativeWorld(**AUTHORIZER)
        world.create("t")
        world.connect().ask(creation(acl("alice", operation, "t")))
        return world, logged_in(world)

    def with_tenant():
        world = NativeWorld(tenant_listeners="NATIVE:alpha")
        world.connect().ask(tenant_change("alpha", {"id": "new", "admins": "User:ANONYMOUS"}))
        world.create("t", cleanup_policy="compact")
        (client := world.dial()).ok("CREATE t")
        return world, client

    def with_quota():
        world, client = with_topic()()
        world.connect().ask(altering({"client-id": "slow"}, producer_byte_rate=1000))
        client.ok("ID slow")
        return world, client

    window = [sequenced(1), sequenced(2, record(key=None))]
    receives = [sequenced(0)], window, window[1:]
    assert on_both_paths(lambda: with_acl("Topic.Write"), *receives) == [OK] * 4
    assert on_both_paths(lambda: with_acl("Topic.Read"), *receives) == ["NO NOPERM"] * 4
    assert on_both_paths(with_tenant, *receives) == [OK] * 4
    assert on_both_paths(with_quota, [sequenced(0, record(bytes(30_000)))], window) == [OK]


def test_a_tenants_first_appends_are_not_judged_by_the_topic_of_another():
    def prepare():
        world = NativeWorld(tenant_listeners="NATIVE:alpha")
        world.connect().ask(tenant_change("alpha", {"id": "new"}))
        world.create("t")
        (creator := world.dial()).ok("CREATE u")
        world.create(world.node.router.clients[creator.conn].tenant + "t", cleanup_policy="compact")
        return world, world.dial()

    lines = [b"a1 APPEND t/0 " + record(), b"a2 APPEND t/0 " + record(key=None)]
    assert on_both_paths(prepare, lines) == [OK, "NO INVALID"]
