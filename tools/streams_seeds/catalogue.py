"""Topologies with every kind of operator, each as a test for `rafka.streams.test` with input drawn from its seed."""

from collections import Counter
from random import Random

import attrs

from rafka.streams import every, hopping, session, sliding, stream, table, topology, tumbling

KEYS = ["ash", "birch", "cedar", "elm", "fir"]
VARIANTS = 4
"""Seeds share this many inputs, and with them the runs without faults."""


@attrs.frozen
class Total:
    count: int
    amount: int


def draws(simulate):
    return Random(simulate.seed // len(CASES) % VARIANTS)


def send_events(app, topic, chance, count, *, deletes=0.0):
    """Send keyed amounts whose times advance by fits, and sometimes go back."""
    for number in range(count):
        time = max(0, 400 * number + chance.choice([0, 0, 0, 150, -900, -3000]))
        event = {"amount": chance.randrange(100), "at": time, "owner": chance.choice(KEYS)}
        app.send(topic, None if chance.random() < deletes else event, key=chance.choice(KEYS), time=time)


def latest(app, topic, *, faults=True):
    return {key: value for key, value in dict(app.read(topic, faults=faults)).items() if value is not None}


def amount(event):
    return event["amount"]


def pair(left, right):
    return [left and left["amount"], right and right["amount"]]


def word_count(simulate, **where):
    words = stream("lines", "text").flat_map(str.split).key_by(str.lower)
    app, chance = simulate(words.count().to("counts"), **where), draws(simulate)
    lines = [" ".join(chance.choices(KEYS, k=3)) for _ in range(16)]
    for line in lines:
        app.send("lines", line)
    counts = Counter(" ".join(lines).split())
    assert sorted(app.read("counts")) == sorted((word, n + 1) for word in counts for n in range(counts[word]))


def stateless(simulate, **where):
    small, large = stream("events", dead_letters="dead").filter(amount).branch(lambda one: amount(one) < 50)
    merged = small.map(amount).merge(large.flat_map(lambda one: [amount(one)] * 2))
    app = simulate(merged.to("amounts") + large.to("large"), **where)
    app.send("events", b"{not json", key="ash")
    send_events(app, "events", draws(simulate), 24)
    assert app.records("amounts") == app.records("amounts", faults=False)
    assert len(app.read("dead", "bytes")) == 1


def folds(simulate, **where):
    events = stream("events")
    totals = events.aggregate(
        Total(0, 0), lambda total, one: Total(total.count + 1, total.amount + amount(one))
    )
    by_owner = events.key_by(lambda one: one["owner"]).sum(amount)
    app = simulate(
        totals.to("totals") + events.map(amount).reduce(max).to("most") + by_owner.to("sums"), **where
    )
    send_events(app, "events", draws(simulate), 24)
    assert app.records("totals") == app.records("totals", faults=False)
    assert latest(app, "sums") == latest(app, "sums", faults=False)


def fixed_windows(simulate, **where):
    events = stream("events", time=lambda one: one["at"])
    minutes = events.window(tumbling("2s", grace="500ms")).sum(amount)
    hops = events.key_by(lambda one: one["owner"]).window(hopping("3s", every="1s")).count()
    app = simulate(minutes.suppress().to("closed") + minutes.late().to("late") + hops.to("hops"), **where)
    send_events(app, "events", draws(simulate), 30)
    assert app.records("closed") == app.records("closed", faults=False) != []


def moving_windows(simulate, **where):
    events = stream("events")
    visits = events.window(session("900ms", grace="1s")).count()
    recent = events.window(sliding("2s", grace="1s")).sum(amount)
    app = simulate(visits.to("visits") + visits.suppress().to("ended") + recent.to("recent"), **where)
    send_events(app, "events", draws(simulate), 30)
    assert app.records("recent") == app.records("recent", faults=False) != []


def stream_joins(simulate, **where):
    orders = stream("orders", time=lambda one: one["at"])
    paid = orders.join(stream("payments"), pair, how="outer", within="1s", grace="1s")
    priced = orders.join(table("prices"), pair, how="left")
    reorder = simulate.seed // len(CASES) % 3 == 0
    app, chance = simulate(paid.to("paid") + priced.to("priced"), reorder=reorder, **where), draws(simulate)
    send_events(app, "orders", chance, 14)
    send_events(app, "payments", chance, 14)
    send_events(app, "prices", chance, 8, deletes=0.2)
    assert reorder or app.records("paid") == app.records("paid", faults=False) != []


def table_joins(simulate, **where):
    accounts, people = table("accounts"), table("people")
    both = accounts.join(people, pair, how="outer").to("both")
    owned = accounts.join(people, pair, on=lambda one: one["owner"], how="left").to("owned")
    wealth = accounts.group_by(lambda one: one["owner"]).sum(amount).filter(bool).to("wealth")
    app, chance = simulate(topology(both, owned, wealth), reorder=True, **where), draws(simulate)
    send_events(app, "accounts", chance, 12, deletes=0.15)
    send_events(app, "people", chance, 8, deletes=0.15)
    for topic in ("both", "owned", "wealth"):
        assert latest(app, topic) == latest(app, topic, faults=False)


def punctuations(simulate, **where):
    def gather(key, event, context):
        context.state[key] = context.state.get(key, 0) + amount(event)

    def release(context):
        for key in context.state:
            yield key, context.state.pop(key)

    batches = stream("events").process(gather, every("2s", release), every("200ms", release, clock="wall"))
    send_events(simulate(batches.to("batches"), **where), "events", draws(simulate), 24)


CASES = [word_count, stateless, folds, fixed_windows, moving_windows, stream_joins, table_joins, punctuations]
