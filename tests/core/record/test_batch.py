"""Headers, batches and records: round trips, and every way a batch can be wrong."""

import contextlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.core.errors import CorruptRecord
from rafka.core.record.batch import CONTROL, TRANSACTIONAL, Header, batch_of_pairs, check, patch, split, stamp
from rafka.core.record.builder import Record, build_batch, records_of
from rafka.core.record.control import COMMIT, control_record, control_type
from rafka.core.record.crc32c import crc32c
from rafka.core.record.reader import rows_of, values_of
from rafka.core.record.values import pack_values
from rafka.core.record.varint import read_varint, write_varint

fields = st.none() | st.binary(max_size=40)
headers = st.lists(st.tuples(st.text(max_size=5), fields), max_size=3).map(tuple)
record_lists = st.lists(
    st.builds(Record, key=fields, value=fields, headers=headers, timestamp=st.integers(0, 1 << 41)),
    min_size=1,
    max_size=8,
)


def test_the_checksum_is_castagnolis() -> None:  # RFC 3720, B.4
    assert crc32c(b"123456789") == 0xE3069283


@given(st.integers(-(1 << 63), (1 << 63) - 1))
def test_a_varint_reads_back(number: int) -> None:
    out = bytearray()
    write_varint(out, number)
    assert read_varint(out, 0) == (number, len(out))


@pytest.mark.parametrize("count", [1, 2, 70])
@pytest.mark.parametrize("value", [None, b"", b"v", bytes(63), bytes(64), bytes(9_000)], ids=range(6))
def test_a_batch_of_pairs_is_that_of_the_builder(count: int, value: bytes | None) -> None:
    pairs = [(b"k" * index, value) for index in range(count)]
    records = [Record(*pair) for pair in pairs]
    assert batch_of_pairs(pairs, 1 << 41) == build_batch(records, timestamp=1 << 41)
    assert batch_of_pairs(pairs, 5, TRANSACTIONAL | CONTROL, 1 << 62, 3, 4) == build_batch(
        records,
        timestamp=5,
        producer_id=1 << 62,
        producer_epoch=3,
        base_sequence=4,
        transactional=True,
        control=True,
    )


def test_a_varint_that_never_ends_is_corrupt() -> None:
    for data in (b"", b"\x80", b"\xff" * 11):
        with pytest.raises(CorruptRecord):
            read_varint(data, 0)


@given(record_lists, st.integers(0, 1 << 40))
def test_a_batch_gives_back_its_records(records: list[Record], base: int) -> None:
    batch = build_batch(records, timestamp=0, base_offset=base)
    expected = [Record(r.key, r.value, r.headers, r.timestamp, base + i) for i, r in enumerate(records)]
    assert records_of(batch) == expected


def test_a_place_is_patched_without_touching_the_checksum() -> None:
    batch = build_batch([Record(b"k", b"v")], timestamp=9)
    crc = Header(batch).crc
    patch(batch, 77, 5)
    header = check(memoryview(batch))
    assert (header.base_offset, header.leader_epoch, header.crc, header.last_offset) == (77, 5, crc, 77)


def test_append_time_replaces_every_timestamp_and_is_summed_anew() -> None:
    batch = build_batch([Record(b"a", None), Record(b"b", None)], timestamp=9)
    stamp(batch, 1234)
    assert check(memoryview(batch)).is_log_append_time
    assert [r.timestamp for r in records_of(batch)] == [1234, 1234]


def test_a_buffer_is_cut_into_the_batches_it_holds() -> None:
    parts = [build_batch([Record(None, bytes(n))] * n, timestamp=n) for n in (1, 2, 3)]
    views = split(memoryview(bytearray().join(parts)))
    assert [bytes(view) for view, _ in views] == [bytes(part) for part in parts]


@given(st.data())
def test_no_flipped_bit_after_the_place_is_accepted(data: st.DataObject) -> None:
    batch = build_batch([Record(b"key", b"value")], timestamp=9)
    at = data.draw(st.integers(16, len(batch) - 1))
    batch[at] ^= 1 << data.draw(st.integers(0, 7))
    with pytest.raises(CorruptRecord):
        split(memoryview(batch))


@given(st.integers(0, 80))
def test_no_torn_batch_is_accepted(length: int) -> None:
    batch = build_batch([Record(b"key", b"value" * 10)], timestamp=9)
    with pytest.raises(CorruptRecord):
        split(memoryview(batch)[:length])


@given(st.binary(max_size=60))
def test_records_of_garbage_are_corrupt_or_nothing_else(body: bytes) -> None:
    batch = build_batch([Record(b"key", b"value")], timestamp=9)[:61] + body
    batch[8:12] = (49 + len(body)).to_bytes(4, "big")
    with contextlib.suppress(CorruptRecord):
        records_of(batch)


def test_a_transaction_marker_says_what_it_marks() -> None:
    marker = control_record(COMMIT, b"\0\0\0\0\0\3")
    assert (marker.key, marker.value) == (b"\0\0\0\1", b"\0\0\0\0\0\3")
    assert control_type(marker.key) == COMMIT
    with pytest.raises(CorruptRecord):
        control_type(b"")


def test_a_timestamp_that_needs_more_than_64_bits_goes_round() -> None:
    batch = build_batch([Record(b"k", b"v", timestamp=0), Record(b"k", b"v", timestamp=1)], timestamp=0)
    batch[27:35] = ((1 << 63) - 1).to_bytes(8, "big")
    assert [record.timestamp for record in records_of(batch)] == [(1 << 63) - 1, -(1 << 63)]


@given(record_lists, st.integers(0, 1 << 40))
def test_values_alone_are_those_of_the_records(records: list[Record], base: int) -> None:
    batch = build_batch(records, timestamp=0, base_offset=base)
    assert values_of(batch) == [record.value for record in records]


@pytest.mark.parametrize("count", [1, 63, 64, 65, 8191, 8192, 8193, 16_385])
def test_values_are_packed_as_records_with_nothing_else(count: int) -> None:
    values = [b"v" * (place * place % 200) for place in range(count)]
    batch = build_batch(values, timestamp=5)
    assert batch == build_batch([Record(None, value) for value in values], timestamp=5)
    assert values_of(batch) == values
    assert [row[4] for row in rows_of(batch)] == list(range(count))


def test_the_offset_of_a_value_may_take_four_bytes() -> None:
    last = 1 << 20
    packed = pack_values([b""] * (last + 1))
    delta = bytearray()
    write_varint(delta, last)
    assert (len(delta), packed[-10:]) == (4, b"\x12\0\0" + delta + b"\x01\0\0")


@given(st.binary(max_size=60))
def test_values_of_garbage_are_corrupt_or_nothing_else(body: bytes) -> None:
    batch = build_batch([Record(b"key", b"value")], timestamp=9)[:61] + body
    batch[8:12] = (49 + len(body)).to_bytes(4, "big")
    with contextlib.suppress(CorruptRecord):
        values_of(batch)
