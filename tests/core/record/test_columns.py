"""The column-wise encoder against the plain one."""

from hypothesis import given, settings
from hypothesis import strategies as st

from rafka.core.record.builder import Record, build_batch
from rafka.core.record.columns import BatchEncoder, RecordColumns
from rafka.core.record.reader import rows_of

FIELDS = st.none() | st.binary(max_size=5) | st.sampled_from([bytes(64), bytes(9000)])
TIMES = st.integers(0, 70) | st.integers(0, 1 << 21) | st.integers(0, 1 << 47)
ROWS = st.tuples(
    FIELDS, FIELDS, st.lists(st.tuples(st.text(max_size=2), FIELDS), max_size=2).map(tuple), TIMES
)
PLAIN_ROWS = st.tuples(
    st.binary(max_size=70), st.sampled_from([b"", b"1", bytes(2047), bytes(2048)]), st.just(()), TIMES
)


@given(
    st.lists(st.sampled_from([(), (("a", b"1"),), (("a", b"2"),), (("a", b"1"), ("b", None))]), min_size=1)
)
def test_each_record_is_read_with_its_own_headers(all_headers):
    batch = build_batch([Record(None, b"v", headers) for headers in all_headers], timestamp=0)
    assert [row[2] for row in rows_of(batch)] == all_headers


@settings(max_examples=120)
@given(
    st.lists(st.lists(ROWS, max_size=8) | st.lists(PLAIN_ROWS, max_size=8), max_size=3),
    st.sampled_from([100, 400, 1 << 20]),
    st.booleans(),
)
def test_batches_are_those_of_the_plain_builder_and_keep_their_limit(parts, limit, halves):
    output = BatchEncoder(limit)
    assert sum(map(output.add, parts)) == sum(len(batch.body) for batch in output.batches)
    if halves and output.batches:
        output.halve()
    records = [Record(*row) for rows in parts for row in rows]
    for batch in output.batches:
        own, records = records[: batch.count], records[batch.count :]
        plain = build_batch(own, timestamp=0)
        assert build_batch(batch, timestamp=0) == plain
        assert len(plain) <= output.limit or batch.count == 1
    assert records == []


@settings(max_examples=60)
@given(st.lists(ROWS, min_size=1, max_size=8), st.booleans(), st.booleans(), st.booleans())
def test_columns_encode_as_their_records_do(rows, has_keys, has_headers, has_times):
    keys, values, headers, times = zip(*rows, strict=True)
    columns = RecordColumns(
        keys if has_keys else None, values, headers if has_headers else None, times if has_times else 7
    )
    records = [
        Record(key if has_keys else None, value, pairs if has_headers else (), time if has_times else 7)
        for key, value, pairs, time in rows
    ]
    for indices in (range(len(rows)), range(len(rows) // 2, len(rows)), [len(rows) - 1, 0]):
        plain = build_batch([records[index] for index in indices], timestamp=0)
        assert build_batch(columns.select(indices).encoded(), timestamp=0) == plain
