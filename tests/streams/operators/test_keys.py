"""Equal keys meet, different ones never share their bytes, and misplaced ones are noticed."""

import dataclasses
import enum
import subprocess
import sys
import zlib
from datetime import datetime
from decimal import Decimal

import pytest

from rafka.client.partitioner import partition_of
from rafka.streams import ProcessingFailed, TestDriver, hopping, session, sliding, stream, table
from rafka.streams.migrations import rekey
from rafka.streams.operators import packing
from rafka.streams.stores import MemoryStore
from rafka.streams.task import StreamTask


@dataclasses.dataclass
class Labels:
    names: dict


def counted(*keys, **options):
    driver = TestDriver(stream("in").key_by(keys.__getitem__, **options).count().to("out"), partitions=3)
    for at in range(len(keys)):
        driver.send("in", at)
    return driver.read("out", key="bytes")


@pytest.mark.parametrize(
    "keys",
    [
        ({"a": 1, "b": {"c": [2], "d": 3}}, {"b": {"d": 3, "c": (2,)}, "a": 1}),
        (["x", {"a": 1, "b": 2}], ("x", {"b": 2, "a": 1})),
        ({0, 8}, frozenset([8, 0])),
        (Labels({"a": 1, "b": 2}), Labels({"b": 2, "a": 1})),
    ],
)
def test_equal_keys_have_one_counter_and_one_spelling(keys):
    (first, one), (second, two) = counted(*keys)
    assert (first, one, two) == (second, 1, 2)


@pytest.mark.parametrize(
    ("keys", "options", "message"),
    [
        ((1, "1"), {}, "both written as b'1'"),
        (("a", b"a"), {}, "both written as"),
        ((Labels({}), {"names": {}}), {}, "both written as"),
        ((1, 1.0), {}, "written as b'1' and as b'1.0'"),
        (([1], [True]), {}, "are equal"),
        ((Decimal("1.0"), Decimal("1.00")), {}, "are equal"),
        (
            tuple(map(datetime.fromisoformat, ["2026-01-01T01:00+01:00", "2026-01-01T00:00Z"])),
            {},
            "are equal",
        ),
        (({"a": 1, "b": 2}, {"b": 2, "a": 1}), {"key": "json"}, "are equal"),
    ],
)
def test_keys_whose_bytes_and_equality_disagree_are_refused_at_their_source(keys, options, message):
    with pytest.raises(ProcessingFailed, match=f"offset 1 of in.*{message}"):
        counted(*keys, **options)


def test_keys_of_several_types_are_fine_while_they_agree():
    assert counted(1, "2", "1", key="json") == [(b"1", 1), (b'"2"', 1), (b'"1"', 1)]
    assert counted(1, "none", 1) == [(b"1", 1), (b"none", 1), (b"1", 2)]
    assert counted({"b": 1, "a": 2}, key="json") == [(b'{"b":1,"a":2}', 1)]


@pytest.mark.parametrize(
    "meet", [lambda a, b: a.join(b, max, within="1s", grace="0s"), lambda a, b: a.merge(b).count()]
)
def test_keys_from_two_tasks_are_refused_where_they_meet(meet):
    driver = TestDriver(meet(stream("a").key_by(int), stream("b").key_by(str)).to("out"), partitions=2)
    driver.send("a", 1)
    with pytest.raises(ProcessingFailed, match="both written as"):
        driver.send("b", 1, partition=1)


def test_a_foreign_key_join_finds_a_left_key_in_the_order_of_its_format():
    joined = table("left", key="json").join(table("right"), lambda _, row: row, on=str)
    driver = TestDriver(joined.to("out"), partitions=5)
    driver.send("right", "found", key="r")
    for number in range(5):
        driver.send("left", "r", key={"z": number, "a": 0})
    assert [value for _, value in driver.read("out")] == ["found"] * 5


def customer_key(order):
    return {"id": order, "tenant": 1}


JOINS_BY_TWO_COLUMNS = [
    lambda customers, on: table("orders", key="json").join(customers, max, on=on),
    lambda customers, on: stream("orders", key="json").key_by(on).join(customers, max),
]


def joined_orders(join, on, partitions):
    driver = TestDriver(join(table("customers", key="json"), on).to("out"), partitions=partitions)
    for number in range(20):
        driver.send("customers", number, key={"tenant": 1, "id": number})
    driver.restart()
    for number in range(20):
        driver.send("orders", number, key=number)
    return len(driver.read("out"))


@pytest.mark.parametrize("join", JOINS_BY_TWO_COLUMNS)
def test_a_join_refuses_another_order_of_a_keys_fields_only_where_it_would_miss_rows(join):
    with pytest.raises(
        ProcessingFailed, match=r"order \(id, tenant\).* customers in the order \(tenant, id\)"
    ):
        joined_orders(join, customer_key, partitions=4)
    assert joined_orders(join, customer_key, partitions=1) == 20
    assert joined_orders(join, lambda order: {"tenant": 1, "id": order}, partitions=4) == 20


def test_two_orders_of_fields_are_a_warning_while_the_producers_may_partition_by_something_else(caplog):
    joined = stream("a", key="json").join(stream("b", key="json"), max, within="1s", grace="0s")
    driver = TestDriver(joined.to("out"), partitions=2)
    driver.send("a", 1, key={"tenant": 1, "id": 7}, partition=0)
    driver.send("b", 2, key={"id": 7, "tenant": 1}, partition=0)
    assert [value for _, value in driver.read("out")] == [2]
    assert "write the fields of all keys in one order" in caplog.text


def test_a_foreign_key_join_still_takes_left_keys_in_two_orders():
    driver = TestDriver(table("left", key="json").join(table("right"), max, on=str).to("out"), partitions=2)
    driver.send("right", "x", key="r")
    for number in range(20):
        driver.send("left", "r", key={"z": number, "a": 0} if number % 2 else {"a": 0, "z": number})
    assert len(driver.read("out")) == 20


Country = enum.StrEnum("Country", "NO SE DK FI IS")
Level = enum.IntEnum("Level", "LOW MIDDLE HIGH")


class Sku(str):
    __slots__ = ()


class Digest(bytes):
    pass


@pytest.mark.parametrize(
    ("key_format", "keys", "plain_keys"),
    [
        ("text", list(Country), ["no", "se", "dk", "fi", "is"]),
        ("int64", list(Level), [1, 2, 3]),
        ("json", [(Country.NO, Level.HIGH), {"in": Country.SE}], [["no", 3], {"in": "se"}]),
        ("text", [Sku("a"), Sku("b")], ["a", "b"]),
        ("bytes", [Digest(b"a"), Digest(b"b")], [b"a", b"b"]),
    ],
)
@pytest.mark.parametrize("kind", ["table", "stream", "foreign key"])
def test_a_key_of_a_subclass_joins_the_equal_plain_key(kind, key_format, keys, plain_keys):
    rows, orders = stream("rows", key=key_format), stream("in").key_by(keys.__getitem__)
    joined = {
        "table": orders.join(rows.to_table(), max),
        "stream": orders.join(rows, max, within="1s", grace="0s"),
        "foreign key": table("in").join(rows.to_table(), max, on=keys.__getitem__),
    }[kind]
    driver = TestDriver(joined.to("out"), partitions=3)
    for index, key in enumerate(plain_keys):
        driver.send("rows", 100 + index, key=key)
        driver.send("in", index, key=str(index))
    assert [value for _, value in driver.read("out", key="bytes")] == list(range(100, 100 + len(keys)))


def test_a_member_of_a_str_enum_is_written_as_text_and_its_state_stays_where_it_was():
    counts = stream("in").key_by(Country).count(name="counts")
    driver = TestDriver(counts.to("out"), partitions=7)
    for country in Country:
        driver.send("in", country)
    assert [(record.key, record.partition) for record in driver.records("out")] == [
        (country, partition_of(country.encode(), 7)) for country in Country
    ]
    assert counts.to("out").plan("app").stores["counts"].key_bytes(Country.NO) == b'"no"'
    assert {type(row.key) for row in driver.query("counts")} == {Country}


@pytest.mark.parametrize("keys", [(Country.NO, "no"), ("no", Country.NO), (Level.LOW, 1)])
def test_a_member_and_its_value_are_not_counted_apart_in_silence(keys):
    with pytest.raises(ProcessingFailed, match="give all keys one type"):
        counted(*keys)


def test_a_table_that_is_stored_under_members_refuses_a_join_with_plain_keys():
    driver = TestDriver(stream("in").key_by(Country).count().join(table("rows"), max).to("out"), partitions=3)
    with pytest.raises(ProcessingFailed, match=r"would miss the key 'no'.*\.value"):
        driver.send("in", "no")


def test_a_join_of_computed_members_and_computed_strings_reports_its_misses():
    rows = stream("rows").key_by(str).count()
    driver = TestDriver(stream("in").key_by(Country).join(rows, max).to("out"), partitions=1)
    driver.send("rows", "elsewhere")  # with several partitions, a task sees other keys from each side
    driver.send("in", "no")
    assert driver.dropped == {"unmatchable": 1}


USERS = [f"user{n}" for n in range(200)]


def by_crc(driver, topic):
    for user in USERS:
        driver.send(topic, user, key=user, partition=zlib.crc32(user.encode()) % 2)


def test_a_table_of_another_partitioner_stops_a_join_until_it_is_repartitioned():
    clicks = stream("clicks").key_by(str)
    with pytest.raises(
        ProcessingFailed, match=r"of rows is in partition .* belongs in .* Call \.repartition\(\)"
    ):
        by_crc(TestDriver(clicks.join(table("rows"), max).to("out"), partitions=2), "rows")
    driver = TestDriver(clicks.join(table("rows").repartition(), max).to("out"), partitions=2)
    by_crc(driver, "rows")
    by_crc(driver, "clicks")
    assert len(driver.read("out")) == len(USERS)


def test_two_streams_may_share_another_partitioner_but_not_differ():
    joined = stream("clicks").join(stream("rows"), max, within="1s", grace="0s").to("out")
    alike, unlike = TestDriver(joined, partitions=2), TestDriver(joined, partitions=2)
    by_crc(alike, "rows")
    by_crc(alike, "clicks")
    assert len(alike.read("out")) == len(USERS)
    for user in USERS:
        unlike.send("rows", user, key=user)
    with pytest.raises(ProcessingFailed, match="would miss the records of rows"):
        by_crc(unlike, "clicks")


def test_other_bytes_for_the_same_key_are_noticed():
    driver = TestDriver(stream("a").key_by(dict).join(table("rows", key="json"), max).to("out"), partitions=4)
    spaced = next(
        key
        for n in range(9)
        if partition_of(key := b'{"id": %d}' % n, 4) != partition_of(b'{"id":%d}' % n, 4)
    )
    with pytest.raises(ProcessingFailed, match="as the topology writes it"):
        driver.send("rows", 1, key=spaced)


def test_misplaced_keys_stop_a_store_that_queries_would_miss_them_in():
    (part,) = stream("in").count(name="seen").to("out").plan("app").subtopologies
    task = StreamTask(part, 3, {"seen": MemoryStore()}, {"in": 4, "out": 1})
    with pytest.raises(ProcessingFailed, match=r"queries of seen by key would miss it\. Call \.repartition"):
        task.process("in", [(user.encode(), b"1", (), 0, at) for at, user in enumerate(USERS)])


def test_keys_from_before_partitions_were_added_do_not_stop_a_store():
    (part,) = stream("in").count(name="seen").to("out").plan("app").subtopologies
    task = StreamTask(part, 1, {"seen": MemoryStore()}, {"in": 4, "out": 1})
    keys = [key for n in range(40) if partition_of(key := b"%d" % n, 2) == 1]
    assert any(partition_of(key, 4) != 1 for key in keys)
    assert task.process("in", [(key, b"1", (), 0, at) for at, key in enumerate(keys)])


def source():
    return stream("in", key="json")


def both(results):
    return results.to("out") + results.suppress().to("out")


STATEFUL = {
    "table": source().sum().to("out"),
    "hopping": both(source().window(hopping("20ms", every="10ms", grace="0s")).sum()),
    "session": both(source().window(session("9ms", keep="20ms", grace="0s")).sum()),
    "sliding": both(source().window(sliding("20ms", grace="0s")).sum()),
    "join": source()
    .join(source().filter(lambda n: n % 7 == 0), lambda *two: two, how="outer", within="9ms", grace="0s")
    .to("out"),
}


def run(topology, stores, numbers, key=b'{"z":[%d],"a":0}'):
    (part,) = topology.plan("app").subtopologies
    task = StreamTask(
        part, 0, {one.name: stores.setdefault(one, MemoryStore()) for one in part.stores}, {"out": 1}
    )
    task.process("in", [(key % (n % 3), b"%d" % n, (), 4 * n, n) for n in numbers])
    task.flush()
    return task.take_output()["out", 0]


def rekey_all(stores):
    return sum(rekey(store, plan.layout, plan.merge) for plan, store in stores.items())


@pytest.mark.parametrize("name", STATEFUL)
def test_every_kind_of_entry_gets_its_new_key(name, monkeypatch):
    old, new = {}, {}
    with monkeypatch.context() as released:
        released.setattr(packing, "_canonical", lambda key, _: key)
        run(STATEFUL[name], old, range(23))
    run(STATEFUL[name], new, range(23))
    assert (rekey_all(old) > 0, rekey_all(old), rekey_all(new)) == (True, 0, 0)
    assert [store.entries for store in old.values()] == [store.entries for store in new.values()]


PROGRAM = """
import dataclasses, sys
from rafka.streams import stream
from rafka.streams.operators.packing import pack, unpack

@dataclasses.dataclass
class Total:
    count: int

topology = stream("in").to("out")

def check(given):
    assert unpack(bytes.fromhex(given)) == Total(1)
    print(pack(Total(1)).hex())

if __name__ == "__main__":
    check(sys.argv[1])
"""


def test_a_class_is_the_same_however_its_file_is_started(tmp_path):
    (tmp_path / "shop.py").write_text(PROGRAM)
    (tmp_path / "other.py").write_text("class Total: ...")
    released, present = (
        packing.pack(packing.msgpack.ExtType(0, packing.pack([module, "Total", {"count": 1}]))).hex()
        for module in ("__main__", "shop")
    )
    for arguments in (["shop.py", present], ["-c", f"import other, shop; shop.check('{released}')"]):
        done = subprocess.run(
            [sys.executable, *arguments], cwd=tmp_path, capture_output=True, text=True, check=False
        )
        assert (done.stderr, done.stdout.strip()) == ("", present)
