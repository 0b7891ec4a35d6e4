"""The simulator's catalogue of topologies, which together use every kind of operator.

Each case is a function. It makes an application, sends it the input that its `variant` selects, and returns a
function that checks the results.
"""

import operator
from collections import Counter
from collections.abc import Callable, Iterator
from random import Random
from typing import Any, Final

import attrs

from rafka.streams.dsl.sources import global_table, stream, table, topology
from rafka.streams.dsl.streams import Stream
from rafka.streams.operators.processor import ProcessorContext, every
from rafka.streams.operators.windows import counted, daily, hopping, session, sliding, tumbling
from rafka.streams.simulation.application import SimulatedApplication
from rafka.streams.simulation.generated import KEYS, GeneratedCase

Simulate = Callable[..., SimulatedApplication]
Expectation = Callable[[], bool]
VARIANTS: Final = 4
"""Seeds share this many inputs, and with them the runs without faults."""


@attrs.frozen
class Total:
    count: int
    amount: int


def _draws(variant: int) -> Random:
    return Random(variant % VARIANTS)  # noqa: S311 – test input


def _send_events(
    app: SimulatedApplication, topic: str, chance: Random, count: int, *, deletes: float = 0.0
) -> None:
    """Send keyed amounts whose times advance by fits, and sometimes go back."""
    for number in range(count):
        time = max(0, 400 * number + chance.choice([0, 0, 0, 150, -900, -3000]))
        event = {"amount": chance.randrange(100), "at": time, "owner": chance.choice(KEYS)}
        app.send(topic, None if chance.random() < deletes else event, key=chance.choice(KEYS), time=time)


def _latest(app: SimulatedApplication, topic: str, *, faults: bool = True) -> dict[str, Any]:
    return {key: value for key, value in dict(app.read(topic, faults=faults)).items() if value is not None}


def _as_without_faults(app: SimulatedApplication, topic: str) -> bool:
    return app.records(topic) == app.records(topic, faults=False) != []


def _amount(event: Any) -> Any:
    return event["amount"]


def _pair(left: Any, right: Any) -> list[Any]:
    return [left and left["amount"], right and right["amount"]]


def word_count(simulate: Simulate, variant: int) -> Expectation:
    """Count words, which takes a repartition."""
    words = stream("lines", "text").flat_map(str.split).key_by(str.lower)
    app = simulate(words.count().to("counts"))
    chance = _draws(variant)
    lines = [" ".join(chance.choices(KEYS, k=3)) for _ in range(16)]
    for line in lines:
        app.send("lines", line)
    counts = Counter(" ".join(lines).split())
    expected = sorted((word, n + 1) for word in counts for n in range(counts[word]))
    return lambda: sorted(app.read("counts")) == expected


def stateless(simulate: Simulate, variant: int) -> Expectation:
    """Filter, branch, map and merge, with a dead letter."""
    small, large = (
        stream("events", dead_letters="dead").filter(_amount).branch(lambda event: _amount(event) < 50)
    )
    merged = small.map(_amount).merge(large.flat_map(lambda event: [_amount(event)] * 2))
    app = simulate(merged.to("amounts") + large.to("large"))
    app.send("events", b"{not json", key="ash")
    _send_events(app, "events", _draws(variant), 24)
    return lambda: _as_without_faults(app, "amounts") and len(app.read("dead", "bytes")) == 1


def folds(simulate: Simulate, variant: int) -> Expectation:
    """Aggregate, reduce and sum."""
    events = stream("events")
    totals = events.aggregate(
        Total(0, 0), lambda total, event: Total(total.count + 1, total.amount + _amount(event))
    )
    by_owner = events.key_by(lambda event: event["owner"]).sum(_amount)
    app = simulate(totals.to("totals") + events.map(_amount).reduce(max).to("most") + by_owner.to("sums"))
    _send_events(app, "events", _draws(variant), 24)
    return lambda: (
        _as_without_faults(app, "totals") and _latest(app, "sums") == _latest(app, "sums", faults=False)
    )


def fixed_windows(simulate: Simulate, variant: int) -> Expectation:
    """Sum and count in tumbling and hopping windows."""
    events = stream("events", time=lambda event: event["at"])
    minutes = events.window(tumbling("2s", grace="500ms")).sum(_amount)
    hops = events.key_by(lambda event: event["owner"]).window(hopping("3s", every="1s", grace="0s")).count()
    app = simulate(minutes.suppress().to("closed") + minutes.late().to("late") + hops.to("hops"))
    _send_events(app, "events", _draws(variant), 30)
    return lambda: _as_without_faults(app, "closed")


def moving_windows(simulate: Simulate, variant: int) -> Expectation:
    """Count in sessions, and sum in sliding windows."""
    events = stream("events")
    visits = events.window(session("900ms", grace="1s")).count()
    recent = events.window(sliding("2s", grace="1s")).sum(_amount)
    app = simulate(visits.to("visits") + visits.suppress().to("ended") + recent.to("recent"))
    _send_events(app, "events", _draws(variant), 30)
    return lambda: _as_without_faults(app, "recent")


def stream_joins(simulate: Simulate, variant: int) -> Expectation:
    """Join a stream with a stream and with a table."""
    orders = stream("orders", time=lambda event: event["at"])
    paid = orders.join(stream("payments"), _pair, how="outer", within="1s", grace="1s")
    priced = orders.join(table("prices"), _pair, how="left")
    reorder = variant % 3 == 0
    app = simulate(paid.to("paid") + priced.to("priced"), reorder=reorder)
    chance = _draws(variant)
    _send_events(app, "orders", chance, 14)
    _send_events(app, "payments", chance, 14)
    _send_events(app, "prices", chance, 8, deletes=0.2)
    return lambda: reorder or _as_without_faults(app, "paid")


def table_joins(simulate: Simulate, variant: int) -> Expectation:
    """Join tables by key and by foreign key, and regroup one."""
    accounts = table("accounts")
    people = table("people")
    both = accounts.join(people, _pair, how="outer").to("both")
    owned = accounts.join(people, _pair, on=lambda event: event["owner"], how="left").to("owned")
    wealth = accounts.group_by(lambda event: event["owner"]).sum(_amount).filter(bool).to("wealth")
    app = simulate(topology(both, owned, wealth), reorder=True)
    chance = _draws(variant)
    _send_events(app, "accounts", chance, 12, deletes=0.15)
    _send_events(app, "people", chance, 8, deletes=0.15)
    return lambda: all(
        _latest(app, topic) == _latest(app, topic, faults=False) for topic in ("both", "owned", "wealth")
    )


def punctuations(simulate: Simulate, variant: int) -> Expectation:
    """Release a processor's state by stream time and by the wall clock."""

    def gather(key: str, event: Any, context: ProcessorContext) -> None:
        context.state[key] = context.state.get(key, 0) + _amount(event)

    def release(context: ProcessorContext) -> Iterator[tuple[str, int]]:
        for key in context.state:
            yield key, context.state.pop(key)

    batches: Stream[Any, Any] = stream("events").process(
        gather, every("2s", release), every("200ms", release, clock="wall")
    )
    app = simulate(batches.to("batches"))
    _send_events(app, "events", _draws(variant), 24)
    return lambda: bool(app.read("batches"))


def calls(simulate: Simulate, variant: int) -> Expectation:
    """Call async functions in both orders, with dead letters, and count the results in windows of other keys."""

    async def checked(event: Any) -> Any:
        return event | {"share": 1 / (_amount(event) % 7)}

    async def amount_of(event: Any) -> Any:
        return _amount(event)

    events = stream("events", dead_letters="dead", catch=ZeroDivisionError)
    results = events.map_async(checked, parallel=4, retries=1, backoff="10ms", name="checked")
    counts = results.key_by(lambda event: event["owner"]).window(tumbling("2s", grace="4s")).count()
    amounts = events.map_async(amount_of, parallel=3, order="partition", name="amounts")
    app = simulate(results.to("results") + counts.to("counts") + amounts.to("amounts"))
    _send_events(app, "events", _draws(variant), 20)

    def by_key(topic: str, *, faults: bool) -> list[tuple[Any, Any]]:
        return sorted(app.read(topic, faults=faults), key=lambda pair: pair[0])

    return lambda: (
        _as_without_faults(app, "amounts")
        and by_key("results", faults=True) == by_key("results", faults=False)
        and len(app.read("results")) + len(app.read("dead")) == len(app.read("amounts"))
        and sum(_latest(app, "counts").values()) == len(app.read("results"))
    )


def generated(simulate: Simulate, seed: int) -> Expectation:
    """Run a topology that is drawn from the seed. The oracles are all of its test, so they must cover each output."""
    case = GeneratedCase(seed)
    app = simulate(case.topology, partitions=case.partitions, reorder=True, quiet=case.is_quiet)
    app.needs_calm_run = False
    for topic, value, key, time in case.records:
        app.send(topic, value, key=key, time=time)

    def is_covered() -> bool:
        app.check()
        assert app.run is not None
        return len(app.compared) == len(case.topology.ends) or not app.run.is_input_punctual

    return is_covered


def look_ups(simulate: Simulate, variant: int) -> Expectation:
    """Join with a global table, and route by what was found."""
    owned = stream("events").join(global_table("people"), _pair, on=lambda event: event["owner"], how="left")
    marked = owned.set_headers(lambda record: {"from": f"{record.topic} {record.partition}"})
    routed = marked.route(
        lambda record: "owned" if None not in (record.value or ()) else "stray", ["owned", "stray"]
    )
    app = simulate(routed)
    chance = _draws(variant)
    _send_events(app, "people", chance, 10, deletes=0.3)
    _send_events(app, "events", chance, 24)
    return lambda: _as_without_faults(app, "owned") and len(app.read("owned") + app.read("stray")) == 24


def timers(simulate: Simulate, variant: int) -> Expectation:
    """Report a key's recent amounts, which are in an ordered state that expires, once it has paused."""

    def note(key: str, event: Any, context: ProcessorContext) -> None:
        context.state.setdefault((key, context.time), []).append(_amount(event))
        context.set_timer("1s")

    def report(key: str, context: ProcessorContext) -> Iterator[tuple[str, Any]]:
        yield key, [amounts for _, amounts in context.state.range(prefix=(key,))]

    reports: Stream[Any, Any] = stream("events").process(note, on_timer=report, ttl="3s", ordered=True)
    app = simulate(reports.to("reports"))
    _send_events(app, "events", _draws(variant), 24)
    return lambda: _as_without_faults(app, "reports")


def rankings(simulate: Simulate, variant: int) -> Expectation:
    """Rank the keys of each window, join two results of it, and fold by count and by day."""
    events = stream("events")
    windowed = events.window(tumbling("2s", grace="3s"))
    spread = windowed.max(_amount).join(windowed.min(_amount), operator.sub).filter(bool)
    ranked = windowed.mean(_amount).map_with_key(lambda window, mean: [mean, window.key]).group_by(len).top(2)
    runs = events.window(counted(3)).distinct(_amount)
    days = events.window(daily("Asia/Tokyo", grace="0s")).count()
    app = simulate(spread.to("spread") + ranked.suppress().to("ranked") + runs.to("runs") + days.to("days"))
    _send_events(app, "events", _draws(variant), 30)
    return lambda: (
        _as_without_faults(app, "runs") and _latest(app, "ranked") == _latest(app, "ranked", faults=False)
    )


CASES: Final[list[Callable[[Simulate, int], Expectation]]] = [
    word_count,
    stateless,
    folds,
    fixed_windows,
    moving_windows,
    stream_joins,
    table_joins,
    punctuations,
    look_ups,
    timers,
    rankings,
    calls,
]
