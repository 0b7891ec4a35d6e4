"""Random topologies and input, drawn from a seed, to test the promise that final results depend only on the input.

A topology is a chain of steps, each of which also writes a topic. All values are objects with a number, so any step
can follow any other. The event times are milliseconds apart, so that windows close soon when the input goes quiet.
"""

from collections.abc import Callable, Iterator
from functools import reduce
from itertools import count
from operator import add
from random import Random
from typing import Any, Final, NamedTuple

from rafka.streams.dsl.sources import stream, table
from rafka.streams.dsl.streams import Stream
from rafka.streams.dsl.topology import StreamTopology
from rafka.streams.operators.processor import ProcessorContext, every
from rafka.streams.operators.windows import counted, hopping, session, sliding, tumbling

KEYS: Final = ["ash", "birch", "cedar", "elm", "fir"]
_Events = Stream[Any, Any]


class GeneratedRecord(NamedTuple):
    """The arguments of `send`."""

    topic: str
    value: Any
    key: str
    time: int


def _number(event: Any) -> Any:
    return event["n"]


def _mixed(*numbers: int) -> dict[str, int]:
    """Return an event that depends on some numbers, and on their order."""
    return {"n": reduce(lambda mix, number: (mix * 31 + number) % 1009, numbers, 7)}


def _joined(left: Any, right: Any) -> dict[str, int]:
    return _mixed(left["n"] if left else -1, right["n"] if right else -1)


def _chain(key: str, event: Any, context: ProcessorContext) -> Iterator[tuple[str, Any]]:
    context.state[key] = _mixed(context.state.get(key, 0), event["n"])["n"]
    yield key, {"n": context.state[key]}


def _remind(key: str, event: Any, context: ProcessorContext) -> None:
    context.state.setdefault(key, []).append(event["n"])
    context.set_timer(f"{event['n'] % 40}ms")


def _recall(key: str, context: ProcessorContext) -> Iterator[tuple[str, Any]]:
    yield key, context.state.get(key, [])


def _census(context: ProcessorContext) -> Iterator[tuple[str, Any]]:
    yield KEYS[0], _mixed(*context.state.values())


class GeneratedCase:
    """A random `topology`, with the input `records` and the number of `partitions` to run it with."""

    def __init__(self, seed: int) -> None:
        chance = self._chance = Random(seed)  # noqa: S311 – test input
        self.partitions = chance.choice([1, 2, 2, 3])
        self.is_quiet = chance.random() < 0.4
        """Whether the run goes on after the input until all windows have closed."""
        self.may_move = True
        """Whether another number of partitions would give the same results."""
        self._disorder = chance.choice([0, 0, 8, 25])
        """By how many milliseconds the input may be out of order."""
        self._is_sequence = not self._disorder
        """Whether the order of the records at the end of the chain is certain, so that a step may depend on it."""
        self._topics: list[str] = []
        self._names = (f"step-{number}" for number in count())
        events = self._source()
        ends = []
        aside = Random(f"aside {seed}")  # noqa: S311 – test input
        for number in range(chance.choice([1, 2, 2, 3])):
            steps = [self._window, self._window, self._join, self._join_itself, self._merge]
            steps += [self._look_up, self._process, self._fold] * self._is_sequence
            if aside.random() < 0.25:
                ends.append(self._aside(events, aside).to(f"aside-{number}"))
            events = chance.choice(steps)(self._stateless(events))
            ends.append(events.to(f"out-{number}"))
        self.topology: StreamTopology = reduce(add, ends)
        self.records = list(self._records())

    def _topic(self, kind: str) -> str:
        self._topics.append(f"{kind}-{len(self._topics)}")
        return self._topics[-1]

    def _source(self) -> _Events:
        time_of = self._chance.choice([None, lambda event: event["at"]])
        return stream(self._topic("stream"), time=time_of)

    def _stateless(self, events: _Events) -> _Events:
        chance = self._chance
        modulus = self._chance.choice([2, 3, 5])
        if chance.random() < 0.25:
            events = events.filter(lambda event: event["n"] % modulus)
        if not self._is_sequence and chance.random() < 0.15:
            events = events.flat_map(lambda event: [event, _mixed(event["n"])][: event["n"] % 3])
        return self._rekeyed(events) if chance.random() < 0.75 else events

    def _rekeyed(self, events: _Events) -> _Events:
        key_count = self._chance.choice([1, 3, 5])
        salt = self._chance.randrange(100)
        return events.key_by(lambda event: KEYS[_mixed(salt, event["n"])["n"] % key_count])

    def _grace(self) -> str:
        return f"{self._disorder + self._chance.choice([0, 0, 10])}ms"

    def _window(self, events: _Events) -> _Events:
        grace = self._grace()
        size = self._chance.choice([20, 40])
        windows = self._chance.choice(
            [
                tumbling(f"{size}ms", grace=grace),
                tumbling(f"{size}ms", grace=grace),
                hopping(f"{size}ms", every=f"{size // 2}ms", grace=grace),
                session(f"{size // 2}ms", grace=grace),
                sliding(f"{size // 2}ms", grace=grace),
            ]
        )
        if self._is_sequence and self._chance.random() < 0.5:
            results = (
                events.map(_number)
                .window(windows)
                .reduce(lambda first, second: _mixed(first, second)["n"], name=next(self._names))
            )
        else:
            results = events.window(windows).sum(_number, name=next(self._names))
        self._is_sequence = False
        return results.suppress().map_items(lambda window, result: (window.key, _mixed(window.start, result)))

    def _join(self, events: _Events, other: _Events | None = None) -> _Events:
        other = other or self._stateless(self._source())
        how: Any = self._chance.choice(["inner", "left", "outer"])
        within = f"{self._chance.choice([0, 10])}ms", f"{self._chance.choice([5, 15])}ms"
        self._is_sequence = False
        return events.join(
            other, _joined, how=how, within=within, grace=self._grace(), name=next(self._names)
        )

    def _join_itself(self, events: _Events) -> _Events:
        """Make a task read what it has written itself."""
        return self._join(events, self._rekeyed(events))

    def _merge(self, events: _Events) -> _Events:
        merged = events.merge(self._stateless(self._source()))
        return self._chance.choice([self._window, *[self._fold] * self._is_sequence])(merged)

    def _look_up(self, events: _Events) -> _Events:
        is_moved = self._chance.random() < 0.3
        rows = (
            self._rekeyed(self._source()).to_table(name=next(self._names))
            if is_moved
            else table(self._topic("table"))
        )
        return events.join(rows, _joined, how="left")

    def _process(self, events: _Events) -> _Events:
        punctuations = [every("30ms", _census)] * (self._chance.random() < 0.3)
        self._is_sequence, self.may_move = False, self.may_move and not punctuations
        return events.process(_chain, *punctuations, name=next(self._names))

    def _fold(self, events: _Events) -> _Events:
        combine: Callable[[Any, Any], Any] = _joined
        return events.reduce(combine, name=next(self._names)).to_stream()

    def _aside(self, events: _Events, chance: Random) -> Stream[Any, Any]:
        """Return a side branch at which the chain ends: a ranking, a join of windowed results, count windows or
        timers.
        """
        grace = f"{self._disorder}ms"
        windowed = events.window(
            chance.choice([tumbling("20ms", grace=grace), hopping("40ms", every="20ms", grace=grace)])
        )
        means = windowed.mean(_number, name=next(self._names)).map_with_key(
            lambda window, mean: [mean, window.key]
        )
        results: list[Stream[Any, Any]] = [
            means.group_by(lambda row: KEYS[len(row[1]) % 2]).top(2, name=next(self._names)).suppress(),
            windowed.max(_number, name=next(self._names))
            .join(
                windowed.distinct(_number, name=next(self._names)), lambda *both: both, name=next(self._names)
            )
            .suppress(),
        ]
        if self._is_sequence:
            results.append(events.window(counted(2)).min(_number, name=next(self._names)).suppress())
        if self._is_sequence and not self.is_quiet:  # a quiet run does not wait for timers
            results += [events.process(_remind, on_timer=_recall, ttl="25ms", name=next(self._names))] * 2
        return chance.choice(results)

    def _records(self) -> Iterator[GeneratedRecord]:
        """Yield records whose topics and keys come in bursts, so that partitions begin late and end early."""
        chance = self._chance
        time = 1000
        topic = self._topics[0]
        keys = KEYS
        for _ in range(chance.choice([12, 20, 30])):
            time += chance.choice([1, 2, 5, 5, 10, 40] + [0] * bool(self._disorder))
            if chance.random() < 0.5:
                topic = chance.choice(self._topics)
            if chance.random() < 0.15:
                keys = chance.sample(KEYS, chance.choice([1, 2, 5]))
            event_time = time - chance.choice([0, 0, chance.randint(0, self._disorder), self._disorder])
            is_deleted = topic.startswith("table") and chance.random() < 0.2
            value = None if is_deleted else {"n": chance.randrange(1000), "at": event_time}
            yield GeneratedRecord(topic, value, chance.choice(keys), event_time)
