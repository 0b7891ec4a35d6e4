"""Plans: their topics and stores, the mistakes that they refuse, their drawings, and their changes."""

import json
import re
import subprocess
import sys

import pytest

from rafka.streams import (
    TestDriver,
    TopologyError,
    every,
    hopping,
    session,
    stream,
    table,
    topology,
    tumbling,
)
from rafka.streams.changes import compare
from rafka.streams.drawing import as_mermaid, as_text
from rafka.streams.dsl.compiler import compile_plan
from rafka.streams.query import keys_spelled


def pair(left, right):
    return left, right


async def later(value):
    return value


def totals(size="1m", name=None):
    orders = stream("orders", dead_letters="dead").key_by(str).join(table("users"), pair)
    return orders.window(tumbling(size, grace="0s")).count(name=name).suppress().to("totals")


MISTAKES = {
    "needs a function of (value), and this one takes (left, right)": lambda: stream("a").map(pair),
    "needs a function of (value), not 'amount'": lambda: stream("a").sum("amount"),
    "is not async": lambda: stream("a").filter(later),
    "The name of a topic is 'a b'": lambda: stream("a b"),
    "'yaml' is not a format": lambda: stream("a", "yaml"),
    "give a duration with its unit": lambda: tumbling(60, grace="0s"),
    "is '1 month': give a duration": lambda: tumbling("1 month", grace="0s"),
    "from 1 ms": lambda: session("0s", grace="0s"),
    "would leave gaps": lambda: hopping("1m", every="2m", grace="0s"),
    "more than 10,000 windows": lambda: hopping("1d", every="1s", grace="0s"),
    'such as tumbling("1m", grace="10s")': lambda: stream("a").window("1m"),
    "give aggregate() merge=": lambda: stream("a").window(session("1m", grace="0s")).aggregate(0, pair),
    'such as within="5m"': lambda: stream("a").join(stream("b"), pair),
    'such as grace="10s"': lambda: stream("a").join(stream("b"), pair, within="1s"),
    "leave out within=": lambda: stream("a").join(table("b"), pair, within="1s", grace="0s"),
    "cannot be 'outer'": lambda: stream("a").join(table("b"), pair, how="outer"),
    "A table joins a table": lambda: table("a").join(stream("b"), pair),
    "text on one side and int64 on the other": lambda: stream("a").join(table("b", key="int64"), pair),
    "call .to_stream()": lambda: stream("a").merge(table("b")),
    "Two steps are named 'n'": lambda: topology(stream("a").count(name="n"), stream("b").count(name="n")),
    "would never end": lambda: stream("a").map(str).to("a"),
    "its own dead letters": lambda: stream("a", dead_letters="a").to("b"),
    'use "stream" or "wall"': lambda: every("1s", print, clock="system"),
    "takes one or more": lambda: topology(stream("a").window(tumbling("1s", grace="0s"))),
    "numbers of partitions differ": lambda: TestDriver(
        table("a").join(table("b"), pair).to("c"), partitions={"a": 2}
    ),
}


@pytest.mark.parametrize("advice", MISTAKES)
def test_a_mistake_is_refused_with_advice(advice):
    with pytest.raises(TopologyError, match=re.escape(advice)):
        MISTAKES[advice]()


def test_a_repartition_lets_topics_of_different_sizes_meet():
    driver = TestDriver(table("a").repartition().join(table("b"), pair).to("c"), partitions={"a": 2, "b": 5})
    for key in "abcdef":
        driver.send("a", 1, key=key)
        driver.send("b", 2, key=key)
    assert driver.read("c") == [(key, [1, 2]) for key in "abcdef"]


def test_a_plan_is_drawn_as_text():
    assert as_text(totals(name="n").plan("app")).splitlines() == [
        "subtopology 0",
        "  from orders, dead letters to dead",
        "  └─ key_by",
        "     └─ to app-orders-join-repartition",
        "subtopology 1",
        "  from app-orders-join-repartition",
        "  └─ join inner",
        "     └─ count in tumbling(1m) [store n]",
        "        └─ (final) to totals",
        "  from users",
        "  └─ table [store users-table]",
        "     └─ join inner, as above",
        "  partitioned alike: app-orders-join-repartition, users",
    ]


def test_a_plan_is_drawn_for_mermaid():
    assert as_mermaid(stream("a").count().to("b").plan("app")).splitlines() == [
        "flowchart TD",
        '  subgraph s0 ["subtopology 0"]',
        '    n0["count [store a-count]"]',
        "  end",
        '  n1[("a")]',
        '  n2[("b")]',
        "  n1 --> n0",
        "  n0 --> n2",
    ]


def fates(old, new):
    stored = json.loads(json.dumps(old.plan("app").description()))
    return {one.store: one for one in compare(stored, new.plan("app").description())}


def test_steps_without_state_and_a_longer_grace_keep_every_store():
    old = stream("a").window(tumbling("1m", grace="0s")).count().to("b")
    new = stream("a").filter(bool).window(tumbling("60s", grace="5s")).count().to_stream().map(str).to("b")
    assert old.plan("app").description() == new.plan("app").description()
    assert fates(old, new)["a-count"].fate == "kept"


def test_other_windows_conflict_and_a_renamed_store_is_pointed_out():
    found = fates(totals(), totals("5m"))
    assert {name: one.fate for name, one in found.items()} == {
        "users-table": "kept",
        "orders-count": "conflict",
    }
    found = fates(totals(), totals(name="n"))
    assert (found["orders-count"].fate, found["n"].fate) == ("unused", "new")
    assert 'name="orders-count"' in found["n"].reason


def test_a_key_in_a_url_may_stand_for_several():
    stores = (
        topology(stream("a").key_by(len).count(name="n"), table("b", key="int64", name="b"))
        .plan("app")
        .stores
    )
    assert keys_spelled(stores["n"], "42") == ["42", b"42", 42]
    assert ("a", 1) in keys_spelled(stores["n"], '["a", 1]')
    assert keys_spelled(stores["b"], "42") == [42]


def test_the_packages_import_nothing_until_they_are_used():
    code = "import sys, rafka.streams, rafka.serdes; assert not {'msgspec', 'msgpack', 'fastavro'} & set(sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)


def test_unnamed_steps_of_one_kind_are_refused_with_the_names_that_keep_their_state():
    def totals(first=(None, None), second=(None, None)):
        orders = table("orders")
        by_shop = orders.group_by(lambda order: order["shop"], name=first[0]).count(name=first[1])
        by_city = orders.group_by(lambda order: order["city"], name=second[0]).count(name=second[1])
        return by_shop.to("shops") + by_city.to("cities")

    with pytest.raises(TopologyError) as refusal:
        totals().plan("app")
    assert str(refusal.value).splitlines()[1:] == [
        """  group_by(…, name="orders-group_by") before to('shops')""",
        """  group_by(…, name="orders-group_by-2") before to('cities')""",
        """  count(…, name="orders-count") before to('shops')""",
        """  count(…, name="orders-count-2") before to('cities')""",
    ]
    named = totals(("orders-group_by", "orders-count"), ("orders-group_by-2", "orders-count-2"))
    # The same stores and internal topics as before the steps had names.
    assert named.plan("app").description() == compile_plan(totals().ends, "app").description()
