"""Three real brokers with cut connections and moving leaders. Kafka's protocol tells what they have stored."""

import time
from functools import partial
from threading import Event
from typing import Final

from rafka.client import GROUP, Admin
from rafka.client.partitioner import partition_of
from sdk.conformance.driver import Client, Reader, Refusal
from sdk.conformance.expectations import PATIENCE_S, require, require_equal, rounds
from sdk.conformance.kit import Kit, refused
from sdk.conformance.records import AWKWARD, Json, Record, numbered

APPEND: Final = rb"\S+ APPEND "
APPENDED: Final = rb"\S+ OK \[APPENDED "
RECORD: Final = rb"\* \S+ RECORD "


def check_both_protocols_see_the_same_records(kit: Kit) -> None:
    topic, client = kit.cluster.topic(3), _client(kit)
    keyed = [Record(b"by key", b"key %d" % number) for number in range(12)]
    results = client.append(*([record] for record in keyed), topic=topic, partition=None)
    expected = [partition_of(record.key or b"", 3) for record in keyed]
    require_equal([result.get("partition", result) for result in results], expected, "the partitions")
    client.append_one(AWKWARD, topic)
    kit.cluster.real.produce(topic, "from Kafka's protocol", headers={"source": "web"}, partition=0)
    _require_stored(
        kit, topic, [*(one for one, at in zip(keyed, expected, strict=True) if at == 0), *AWKWARD], 1
    )
    for partition in range(3):
        require_equal(
            client.fetch(topic=topic, partition=partition), _log(kit, topic, partition), "the records"
        )


def check_search_by_key_and_time(kit: Kit) -> None:
    topic, client, now = kit.cluster.topic(), _client(kit), int(time.time() * 1000)
    keys = [b"", b"\xff\r\n", None]
    records = [Record(None, keys[offset % 3], time=now + offset) for offset in range(1200)]
    client.append_one(records[:600], topic)
    client.append_one(records[600:], topic)
    search = partial(client.search, topic=topic)
    require_equal(search(key=keys[0], limit=3), [0, 3, 6], "the offsets of the empty key")
    require_equal(search(key=keys[1], since=now + 4, before=now + 10), [4, 7], "those of a key and two times")
    require_equal(search(5, 5000), list(range(5, 1200)), "more offsets than one SEARCH gives")
    require_equal(search(since=now + 1200), [], "the offsets after the last time")


def check_appends_through_cuts_and_a_dead_leader(kit: Kit) -> None:
    topic, records = kit.cluster.topic(), numbered(60)
    leader, is_dead = kit.cluster.real.leader(topic), Event()

    def kill() -> None:
        leader.kill()
        is_dead.set()

    kit.cluster.cut_at(APPENDED, 1, 9)
    kit.cluster.cut_at(APPEND, 25)
    kit.cluster.cut_at(APPENDED, 30, then=kill)
    try:
        results = _client(kit).append(*([record] for record in records), topic=topic)
        require(
            not kit.cluster.pending and is_dead.wait(PATIENCE_S), f"the appends ended early: {results[-1]}"
        )
    finally:
        leader.start()
    require_equal([one.get("last", one) for one in results], list(map(str, range(60))), "the offsets")
    _require_stored(kit, topic, records)


def check_a_conditional_append_whose_answer_is_lost(kit: Kit) -> None:
    topic, client, records = kit.cluster.topic(), _client(kit), numbered(3)
    first = client.append_one(records[:1], topic, at="0")
    kit.cluster.cut_at(APPENDED, 1)
    client.append_one(records[1:2], topic, at=f"1@{first['hash']}")
    with refused("a position before the end", "CONFLICT"):
        client.append_one([Record(b"late")], topic, at=f"1@{first['hash']}")
    client.append_one(records[2:], topic)
    _require_stored(kit, topic, records)
    with refused("a position with another hash", "DIVERGED"):
        client.subscribe(f"2@{first['hash']}", topic).take(1)


def check_a_subscription_through_cuts_and_a_moved_leader(kit: Kit) -> None:
    topic, real = kit.cluster.topic(), kit.cluster.real
    real.produce(topic, *map(str, range(30)))
    kit.cluster.cut_at(RECORD, 1, 12, 13)
    reader = _client(kit).subscribe("0", topic)
    records = reader.take(30)
    real.leader(topic).restart()
    real.produce(topic, *map(str, range(30, 40)))
    require_equal(records + reader.take(10), _log(kit, topic), "the records")


def check_receipts(kit: Kit) -> None:
    topic, client = kit.cluster.topic(receipts="on"), _client(kit)
    kit.cluster.cut_at(APPENDED, 2)
    results = [client.append_one(batch, topic, receipt=True) for batch in (numbered(1), AWKWARD)]
    require_equal([one["receipt"]["hash"] for one in results], [one["hash"] for one in results], "the hashes")
    _require_stored(kit, topic, [*numbered(1), *AWKWARD])
    with refused("a topic without receipts", "UNPROVEN"):
        client.append_one(numbered(1), kit.cluster.topic(), receipt=True)


def check_members_of_a_group_share_the_partitions(kit: Kit) -> None:
    topic, real = kit.cluster.topic(4), kit.cluster.real
    real.produce(topic, *"abcd")
    first = _client(kit).join(topic, topic)
    require_equal(_places(first.take(4)), [(index, 0) for index in range(4)], "the only member's records")
    first.store()
    require_equal(real.committed(topic), {(topic, index): 1 for index in range(4)}, "the committed offsets")

    second, end = _client(kit).join(topic, topic), 1
    for _ in rounds("each of two members to read its own partitions"):
        real.produce(topic, *"abcd")
        end += 1
        shares = _take_together([first, second], [(index, end - 1) for index in range(4)])
        if len(shares[0]) == len(shares[1]) == 2 and shares[0].isdisjoint(shares[1]):
            break

    first.close()
    kit.cluster.cut_all()
    real.produce(topic, *"abcd")
    _take_together([second], [(index, end) for index in range(4)])
    for _ in rounds("the positions to be stored"):
        if real.committed(topic) == {(topic, index): end + 1 for index in range(4)}:
            break
        _take_together([second], [])


def check_a_share_group(kit: Kit) -> None:
    _start_at_the_earliest(kit, "workers")
    topic, real = kit.cluster.topic(), kit.cluster.real
    real.produce(topic, "accepted", "released", "rejected", "abandoned")
    reader = _client(kit).join("workers", topic, share=True)
    records = sorted(reader.take(4), key=lambda record: int(record["offset"]))
    require_equal(
        records, [{**record, "deliveries": 1} for record in _log(kit, topic)], "the first deliveries"
    )
    for action, index in (("extend", 0), ("ack", 0), ("reject", 2), ("nack", 1)):
        reader.settle(action, records[index])
    (again,) = reader.take(1)
    require_equal(again, {**records[1], "deliveries": 2}, "the released record")
    reader.settle("ack", again)
    kit.cluster.cut_all()
    require_equal([record["offset"] for record in reader.take(1)], ["3"], "the deliveries after a cut")


def check_a_share_member_with_many_partitions(kit: Kit) -> None:
    _start_at_the_earliest(kit, "wide")
    topic, real = kit.cluster.topic(49, replicas=1), kit.cluster.real  # one of the brokers leads over 16
    real.produce(topic, *map(str, range(49)))
    records = _client(kit).join("wide", topic, share=True).take(49)
    require_equal(_places(records), [(index, 0) for index in range(49)], "the deliveries")


def _start_at_the_earliest(kit: Kit, group: str) -> None:
    """Configure a group before its topic is created, so that a broker that knows the topic knows this too."""
    with Admin(kit.cluster.real.bootstrap) as admin:
        admin.alter_configs(group, {"share.auto.offset.reset": "earliest"}, GROUP)


def _client(kit: Kit) -> Client:
    return kit.driver.connect(*kit.cluster.servers)


def _log(kit: Kit, topic: str, partition: int = 0) -> list[Json]:
    return [
        Record(one.value, one.key, tuple(one.headers), one.timestamp, one.offset).as_received(
            topic, partition
        )
        for one in kit.cluster.real.records(topic, partition, details=True)
    ]


def _require_stored(kit: Kit, topic: str, records: list[Record], others: int = 0) -> None:
    """Require that partition 0 has these records, and then some others."""
    log = kit.cluster.real.records(topic, 0, details=True)
    found = [Record(one.value, one.key, tuple(one.headers)) for one in log[: len(log) - others]]
    require_equal(found, records, "the stored records")


def _places(records: list[Json]) -> list[tuple[int, int]]:
    return sorted((record["partition"], int(record["offset"])) for record in records)


def _take_together(members: list[Reader], wanted: list[tuple[int, int]]) -> list[set[int]]:
    """Take and store until the members have had these places; return the partitions in which each had them.

    A record may come again if its position could not be stored.
    """
    shares: list[set[tuple[int, int]]] = [set() for _ in members]
    for _ in rounds(f"the records at {wanted}"):
        for member, share in zip(members, shares, strict=True):
            share.update(set(_places(member.take(4, wait=30))).intersection(wanted))
            try:
                member.store()
            except Refusal as refusal:
                require(refusal.code in ("FENCED", "UNAVAILABLE"), str(refusal))
        if set().union(*shares) == set(wanted):
            break
    return [{partition for partition, _ in share} for share in shares]
