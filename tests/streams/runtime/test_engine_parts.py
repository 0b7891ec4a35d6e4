"""The engine's encoder, its merging of inputs, and its pace."""

from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.client.offsets import TopicPartition
from rafka.core.api.fetch_response import PartitionData
from rafka.core.record.builder import Record, build_batch
from rafka.core.types import Now
from rafka.streams.runtime.engine.feeds import PartitionFeed
from rafka.streams.runtime.engine.merging import InputMerger
from rafka.streams.runtime.engine.outgoing import PartitionOutput
from rafka.streams.runtime.engine.pacing import TurnPacing

FIELDS = st.none() | st.binary(max_size=5) | st.sampled_from([bytes(64), bytes(9000)])
TIMES = st.integers(0, 70) | st.integers(0, 1 << 21) | st.integers(0, 1 << 47)
ROWS = st.tuples(
    FIELDS, FIELDS, st.lists(st.tuples(st.text(max_size=2), FIELDS), max_size=2).map(tuple), TIMES
)


@settings(max_examples=60)
@given(st.lists(st.lists(ROWS, max_size=8), max_size=3), st.sampled_from([100, 400, 1 << 20]), st.booleans())
def test_batches_are_those_of_the_plain_builder_and_keep_their_limit(parts, limit, halves):
    output = PartitionOutput(limit)
    assert sum(map(output.add, parts)) == sum(len(batch.body) for batch in output.batches)
    if halves and output.batches:
        output.halve()
    records = [Record(*row) for rows in parts for row in rows]
    for batch in output.batches:
        own, records = records[: batch.count], records[batch.count :]
        plain = build_batch(
            own, timestamp=0, producer_id=5, producer_epoch=6, base_sequence=7, transactional=True
        )
        assert batch.framed((5, 6), 7, 0, None) == plain
        assert len(plain) <= output.limit or batch.count == 1
    assert records == []


class Taker(list):
    def process(self, topic, rows):
        self += [(topic, row[3]) for row in rows]

    def clock_of(self, topic):
        return None


def deliver(feed, times):
    batch = build_batch(
        [Record(None, b"", (), time) for time in times], timestamp=0, base_offset=feed.next_fetch
    )
    feed.add(PartitionData(records=batch))


@settings(max_examples=60)
@given(st.lists(st.lists(st.integers(0, 6), max_size=8), min_size=2, max_size=3), st.randoms())
def test_inputs_are_merged_by_time_however_they_arrive(inputs, chance):
    feeds = [
        PartitionFeed(TopicPartition(str(at), 0), b"", 0, len(times), None) for at, times in enumerate(inputs)
    ]
    merger = InputMerger(taken := Taker(), feeds)
    while merger.process(chance.randint(1, 4)) or any(feed.is_behind for feed in feeds):
        if behind := [pair for pair in zip(feeds, inputs, strict=True) if pair[0].is_behind]:
            feed, times = chance.choice(behind)
            deliver(feed, times[feed.next_fetch :][: chance.randint(1, 3)])
    rest, expected = [list(times) for times in inputs], []
    while heads := [(times[0], at) for at, times in enumerate(rest) if times]:
        expected.append((str(min(heads)[1]), rest[min(heads)[1]].pop(0)))
    assert taken == expected


def test_a_turn_grows_while_records_are_cheap_and_shrinks_to_one_when_they_are_slow():
    pacing, clock, budgets = TurnPacing(100), 0, []
    for record_ms in [0.001] * 9 + [1, 1, 500, 500]:
        pacing.begin_turn(Now(clock, 0))
        pacing.count(pacing.budget)
        budgets.append(pacing.budget)
        clock += int(pacing.budget * record_ms * 1e6)
    assert (budgets, pacing.is_slow) == ([1, 2, 4, 8, 16, 32, 64, 100, 100, 100, 10, 10, 1], True)
