"""The blocking and the asynchronous clients against a real broker."""

import asyncio
from itertools import islice

import pytest
import trio

import rafka.testing
from rafka import native
from rafka.client import Admin, Consumer
from rafka.client.partitioner import partition_of
from rafka.client.receipts import MalformedProof
from rafka.core.errors import ConfigError
from rafka.native import Client, NewRecord, aio, on_trio
from sdk.conformance.proxy import SETTINGS
from tests.sdk.support import ROOT, first_example

WAIT_S = 60


@pytest.fixture(scope="module")
def broker():
    settings = {name: value for name, value in SETTINGS.items() if name.startswith("group.")}
    settings["log.retention.ms"] = "-1"  # some records have times in 1970
    with rafka.testing.broker(settings=settings, native=True) as broker:
        yield broker


@pytest.fixture(scope="module")
def client(broker):
    with Client(broker.native) as client:
        yield client


@pytest.fixture
def topic(client, request):
    client.create(name := request.node.name.replace("[", "-").rstrip("]"), 2)
    return name


def take(reader, count):
    records = []
    while len(records) < count:
        records += reader.poll(WAIT_S, limit=count - len(records)) or pytest.fail("no record came")
    return records


def test_the_first_example_of_the_readme(broker, capsys):
    code, output = first_example(ROOT / "sdk" / "python" / "README.md", "python", broker.native)
    for _ in range(2):
        exec(code, {})
        assert capsys.readouterr().out.startswith(output)


@pytest.mark.parametrize("compress", [False, True])
def test_records_arrive_unchanged_by_both_protocols(broker, topic, compress):
    awkward = NewRecord(b'"\r\n{3+}\r\n\0' * 30_000, "é", [("h", None), ("h", "NIL")], time=5)
    with Client(broker.native, compress=compress) as client:
        stored = client.append(topic, NewRecord(None), awkward, partition=1)
        first, second = client.fetch(topic, 1)
    assert (first.key, first.value, second.next) == (None, None, stored.next)
    assert (second.key, second.headers, second.time) == ("é".encode(), [("h", None), ("h", b"NIL")], 5)
    with Consumer(broker.bootstrap, topic, auto_offset_reset="earliest") as consumer:
        assert [record.value for record in islice(consumer, 2)] == [None, awkward.value]


def test_many_open_appends_keep_their_order_and_go_where_their_keys_say(client, topic):
    enqueued = [client.enqueue(topic, NewRecord(str(number), f"k{number % 7}")) for number in range(2000)]
    results = [client.confirmed(one) for one in enqueued]
    assert [one.partition for one in results] == [partition_of(b"k%d" % (n % 7), 2) for n in range(2000)]
    for index in (0, 1):
        expected = [(b"%d" % n, one.hash) for n, one in enumerate(results) if one.partition == index]
        assert [(one.value, one.hash) for one in client.fetch(topic, index, limit=9999)] == expected
        assert client.offsets(topic, index) == range(len(expected))


def test_hashes_are_right_in_a_topic_that_uses_the_brokers_clock(broker, client):
    broker.create_topic("stamped", message_timestamp_type="LogAppendTime")
    enqueued = [client.enqueue("stamped", NewRecord("x", time=number)) for number in range(20)]
    assert [client.confirmed(one).hash for one in enqueued] == [
        one.hash for one in client.fetch("stamped", 0)
    ]


def test_a_conditional_append_and_a_position_of_another_log(client, topic):
    stored = client.append(topic, "one", partition=0, at=0)
    with pytest.raises(native.Conflict) as raised:
        client.append(topic, "late", partition=0, at=0)
    assert (raised.value.end, client.append(topic, "two", partition=0, at=stored.next).first) == (1, 1)
    with pytest.raises(native.Diverged):
        client.subscribe(topic, 0, start=f"1@{'0' * 64}").poll(WAIT_S)


def test_search(client, topic):
    client.append(topic, *(NewRecord("x", "ab"[n % 2], time=10 * n) for n in range(6)), partition=0)
    assert client.search(topic, 0, key="a") == [0, 2, 4]
    assert client.search(topic, 0, since=10, before=40, limit=2) == [1, 2]


def test_errors_bear_the_brokers_sentence(broker, client, topic):
    with pytest.raises(native.AlreadyExists, match="exists"):
        client.create(topic)
    with Client(broker.native, topic_timeout_ms=0) as hasty:
        for call in (lambda: hasty.append("absent", "x"), lambda: hasty.subscribe(topic, 2)):
            with pytest.raises(native.NotFound, match=r"absent|last partition"):
                call()
    with pytest.raises(ConfigError, match="did you mean compress"):
        Client(broker.native, compres=True)


def test_a_subscription_begins_at_the_end_and_another_at_its_positions(client, topic):
    client.append(topic, "old", partition=0)
    with client.subscribe(topic, start=native.END, credit=1) as subscription:
        client.append(topic, "a", "b", "c", partition=0)
        assert [record.value for record in islice(subscription, 2)] == [b"a", b"b"]
        positions = subscription.positions
    assert list(subscription) == []
    with client.subscribe(topic, start=positions) as subscription:
        assert take(subscription, 1)[0].value == b"c"


def test_a_member_stores_what_it_has_processed_but_not_what_has_failed(broker, client, topic):
    client.append(topic, "a", "b", "c", partition=0)
    with pytest.raises(KeyError), client.join("billing", topic) as member:
        for record in member:
            {b"a": 1}[record.value]
    assert client.position("billing", topic, 0) == client.fetch(topic, 0)[0].next
    with client.join("billing", topic) as member:
        assert [record.value for record in take(member, 2)] == [b"b", b"c"]
    assert broker.committed("billing") == {(topic, 0): 3}
    client.store("billing", topic, 0, 1)
    assert client.position("billing", topic, 0) == native.Position(1)


def test_a_share_member_settles_each_record(broker, client, topic):
    with Admin(broker.bootstrap) as admin:
        admin.alter_configs("workers", {"share.auto.offset.reset": "earliest"}, kind=rafka.client.GROUP)
    client.append(topic, "accepted", "rejected", "released", partition=0)
    with client.share("workers", topic) as member:
        accepted, rejected, released = take(member, 3)
        member.extend(accepted)
        member.ack(accepted)
        member.nack(rejected, reject=True)
        member.nack(released)
        assert [(one.value, one.deliveries) for one in take(member, 1)] == [(b"released", 2)]
        with pytest.raises(native.NotHeld):
            member.ack(accepted)


def test_the_map_follows_a_new_topic(broker, client):
    maps = client.follow_map("mapped-*")
    assert next(maps).topics == {}
    client.create("mapped-1", 3)
    found = next(one for one in maps if one.topics)
    assert (found.topics["mapped-1"].leaders, "{}:{}".format(*found.brokers[1])) == ((1, 1, 1), broker.native)
    maps.close()


def test_receipts_heads_and_consistency_are_verified(broker, client, topic):
    broker.create_topic("proven", receipts="on")
    stored = client.append("proven", "a", "b", receipt=True)
    keys, earlier = client.keys(), client.head("proven", 0)
    native.verify_receipt(stored.receipt, keys)
    listed = {"type": "keys", "version": 1, "cluster": "c", "keys": [{"broker": 1, "key": min(keys)}]}
    for form in (listed, [min(keys).upper()]):
        native.verify_receipt(stored.receipt, form)
        with Client(broker.native, trusted_keys=form) as trusting:
            assert trusting.head("proven", 0) == earlier
    for mistake in (min(keys), "keys.json", listed["keys"], None):
        with pytest.raises(MalformedProof, match="the keys must be"):
            native.verify_receipt(stored.receipt, mistake)
    client.append("proven", "c", receipt=True)
    assert client.consist(earlier)["head"]["end"] == 3
    old = client.prove("proven", 0, 0, size=earlier["size"], with_record=True)
    assert (old["head"]["root"], old["record"]["value"]) == (earlier["root"], "YQ==")
    with pytest.raises(native.Unproven, match="offsets 0 to 0 are stored"):
        client.append(topic, "x", partition=0, receipt=True)
    with Client(broker.native, trusted_keys=["0" * 64]) as wary, pytest.raises(native.InvalidProof):
        wary.head("proven", 0)


async def round_trip(module, address, topic):
    async with module.Client(address) as client:
        async with client.subscribe(topic, start=native.END) as subscription:
            enqueued = await client.enqueue(topic, "one", partition=0)
            await client.append(topic, "two", partition=0)
            pushed = [await anext(subscription), await anext(subscription)]
        assert pushed == await client.fetch(topic, 0)
        assert (await client.confirmed(enqueued)).hash == pushed[0].hash
        async with client.join(topic, topic) as member:
            async for record in member:
                if record.offset == 1:
                    break
        assert await client.position(topic, topic, 0) == pushed[1].next
        await client.enqueue(topic, "flushed at the end", partition=0)


def test_on_asyncio(broker, client, topic):
    asyncio.run(round_trip(aio, broker.native, topic))
    assert client.offsets(topic, 0) == range(3)


def test_on_trio(broker, client, topic):
    trio.run(round_trip, on_trio, broker.native, topic)
    assert client.offsets(topic, 0) == range(3)


def test_tls_and_a_login_on_each_driver():
    async def ping(module, options):
        async with module.Client(broker.native, **options) as client:
            await client.ping()

    with rafka.testing.broker(secure=True, native=True) as broker:
        security = broker.client_settings()
        del security["bootstrap.servers"]
        asyncio.run(ping(aio, {"security": security}))
        trio.run(ping, on_trio, {"security": security})
        refusal = pytest.raises(native.LoginFailed, match="check that the user 'admin' has this password")
        with Client(broker.native, security=security, sasl_password="wrong") as client, refusal:
            client.append("orders", "x", partition=0)
