"""The counters of the batches that a log writes."""

from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from rafka.core.log.traffic import SAMPLES, Traffic
from rafka.core.record.batch import patch
from rafka.core.record.builder import Record, build_batch


def batch(base_offset, count, size):
    made = memoryview(build_batch([Record(None, b"v" * size) for _ in range(count)], timestamp=0))
    patch(made, base_offset, 0)
    return made


def written(shapes, base_offset=7):
    batches, offset = [], base_offset
    for count, size in shapes:
        batches.append(batch(offset, count, size))
        offset += count
    return batches, offset


@given(st.lists(st.tuples(st.integers(1, 20), st.integers(0, 300)), min_size=1, max_size=SAMPLES))
def test_few_batches_are_counted_exactly(shapes):
    batches, end = written(shapes)
    traffic = Traffic()
    traffic.appended(batches, sum(map(len, batches)), end)
    assert traffic.batch_bytes.total == sum(map(len, batches))
    assert traffic.batch_records.total == sum(count for count, _ in shapes)
    assert sorted(Counter(traffic.batch_bytes.counts).elements()) == sorted(
        len(one).bit_length() for one in batches
    )
    assert sorted(Counter(traffic.batch_records.counts).elements()) == sorted(
        n.bit_length() for n, _ in shapes
    )


@given(st.integers(1, 200))
def test_of_many_batches_bytes_records_and_their_number_are_exact(number):
    batches, end = written([(1 + n % 3, n) for n in range(number)])
    traffic = Traffic()
    traffic.appended(batches, sum(map(len, batches)), end)
    assert (
        Counter(traffic.batch_bytes.counts).total() == Counter(traffic.batch_records.counts).total() == number
    )
    assert traffic.batch_bytes.total == sum(map(len, batches))
    assert traffic.batch_records.total == end - 7
    seen = {len(one).bit_length() for one in batches}
    assert set(traffic.batch_bytes.counts) <= seen


@given(st.integers(1, 200))
def test_single_batches_are_counted_exactly_however_many_are_collected(number):
    batches, _ = written([(2, size) for size in range(number)], base_offset=0)
    traffic = Traffic()
    for index, single in enumerate(batches):
        traffic.appended([single], len(single), 2 * index + 2)
    assert (traffic.batch_records.counts, traffic.batch_records.total) == ({2: number}, 2 * number)
    assert traffic.batch_bytes.counts == Counter(len(single).bit_length() for single in batches)
    assert traffic.batch_bytes.total == sum(map(len, batches))
