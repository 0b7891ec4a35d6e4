"""Each function of the C module returns what its Python twin returns, for any bytes, and keeps no reference."""

import gc
import sys
from struct import pack

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rafka import speedups
from rafka.core.api.fetch_request import FetchPartition
from rafka.core.api.fetch_response import AbortedTransaction, EpochEndOffset, LeaderIdAndEpoch, SnapshotId
from rafka.core.log.formats import chain  # noqa: F401 – the import registers its twin
from rafka.core.message import encode
from rafka.core.message.wire import put_uvarint
from rafka.core.node.datapath.fetch_results import served_partition
from rafka.core.pieces import sizes_of  # noqa: F401 – the import registers its twin
from rafka.core.record import scan
from rafka.core.record.batch import HEADER_BYTES, Header
from rafka.core.record.builder import Record
from rafka.core.types import FileSlice
from rafka.net.kafka import fetch_partitions, produce_partitions  # noqa: F401 – the imports register their twins
from tests.core.record.test_scan import records, splices
from tests.core.record.test_validate import NOW, batch_of
from tools.build_speedups import load_library

HUGE = 2**70
ODD_BYTES = (0, 1, 2, 3, 0x7F, 0x80, 0xFF)
RECORDS = [Record(b"k", None, (("h", None),), NOW + 70), Record(None, bytes(70), (("", b"v"),), NOW)]
PARTITIONS = [(1000, b"records"), (-1, b""), (7, bytes(130))]
BLANK_WANTED, BLANK_RESULT = FetchPartition(), served_partition(0, 0, 0, 0)
WANTED = [
    FetchPartition(partition=7, current_leader_epoch=2, fetch_offset=2**40, partition_max_bytes=2**31 - 1),
    FetchPartition(partition=-(2**31), fetch_offset=-(2**63), log_start_offset=2**63 - 1),
]

partitions = st.lists(
    st.tuples(st.integers(-(2**31), 2**31 - 1), st.binary(max_size=4) | st.just(bytes(200))), max_size=4
)
limits = st.sampled_from([1000, 1000, 1000, HUGE, -HUGE]) | st.integers(-1, 6)


@pytest.fixture(scope="module")
def module(library):
    return load_library(library)


def same_result(module, name, data, *numbers):
    """Call both twins, and return their common result."""
    result = getattr(module, name)(memoryview(data), *numbers)
    assert result == speedups.PYTHON_TWINS[name](memoryview(data), *numbers)
    return result


def edited(data, splices):
    data = bytearray(data)
    for at, length, replacement in splices:
        data[at : at + length] = replacement
    return bytes(data)


def cuts_and_changes(data):
    """Yield every prefix of the data, and the data with each byte replaced by each of ODD_BYTES."""
    for at in range(len(data)):
        yield data[:at]
        yield from (edited(data, [(at, 1, bytes([byte]))]) for byte in ODD_BYTES)


def body_of(records):
    """Return the encoded records, and their largest timestamp delta."""
    batch = batch_of(records)
    header = Header(batch)
    return bytes(batch[HEADER_BYTES:]), header.max_timestamp - header.base_timestamp


def array_of(partitions, is_flexible):
    """Encode the end of a Produce request, from the number of partitions on."""

    def length(number):
        compact = bytearray()
        put_uvarint(compact, number + 1)
        return bytes(compact) if is_flexible else pack(">i", number)

    tags = bytes(is_flexible)
    parts = [pack(">i", index) + length(len(data)) + data + tags for index, data in partitions]
    return length(len(partitions)) + b"".join(parts) + tags + tags


def test_the_module_has_the_version_and_the_functions_that_python_expects(module):
    assert module.VERSION == speedups.VERSION
    assert {name for name, member in vars(module).items() if callable(member)} == set(speedups.PYTHON_TWINS)


@settings(max_examples=200)
@given(records, splices, st.sampled_from([0, 0, 0, 1, -1, HUGE, -HUGE]), st.booleans(), limits, st.booleans())
def test_records_are_counted_alike(module, records, splices, error, is_in_count, items_max, needs_keys):
    body, latest = body_of(records)
    count, latest = (len(records) + error, latest) if is_in_count else (len(records), latest + error)
    data = b"head" + edited(body, splices)
    items = same_result(module, "count_items", data, 4, count, latest, items_max, needs_keys)
    if not (splices or error or needs_keys):
        expected = sum(1 + len(record.headers) for record in records)
        assert items == (expected if expected <= items_max else scan.UNUSUAL)


@settings(max_examples=200)
@given(
    records, splices, st.sampled_from([HUGE, HUGE, 100]), st.sampled_from([2**63, NOW]), limits, st.booleans()
)
def test_batches_are_scanned_alike(module, records, splices, size_max, timestamp_max, items_max, needs_keys):
    data = edited(batch_of(records), splices)
    same_result(module, "scan_batch", data, size_max, timestamp_max, items_max, needs_keys)


@pytest.mark.parametrize("count", [1, 2])
@pytest.mark.parametrize("producer", [{}, {"producer_id": 7, "producer_epoch": 0, "base_sequence": 0}])
def test_every_cut_and_every_changed_byte_of_a_batch(module, count, producer):
    damaged = cuts_and_changes(bytes(batch_of(RECORDS[:count], **producer)))
    results = {same_result(module, "scan_batch", data, 1000, HUGE, 9, False) for data in damaged}
    assert results == {2 * count, scan.UNREAD, scan.UNUSUAL}


def test_each_limit_of_a_batch_is_exact(module):
    data = bytes(batch_of(RECORDS))
    size, latest = len(data), Header(data).max_timestamp
    assert same_result(module, "scan_batch", data, size, latest, 4, False) == 4
    assert same_result(module, "scan_batch", data, size - 1, latest, 4, False) == scan.UNUSUAL
    assert same_result(module, "scan_batch", data, size, latest - 1, 4, False) == scan.UNUSUAL
    assert same_result(module, "scan_batch", data, size, latest, 3, False) == scan.UNREAD
    assert same_result(module, "scan_batch", data, size, latest, 4, True) == scan.UNREAD


@settings(max_examples=200)
@given(partitions, splices, st.booleans(), limits)
def test_partitions_are_split_alike(module, partitions, splices, is_flexible, count_max):
    data = b"head" + edited(array_of(partitions, is_flexible), splices)
    batches = same_result(module, "split_partitions", data, 4, is_flexible, count_max)
    if not splices:
        assert batches == (partitions if 0 < len(partitions) <= count_max else None)


def test_every_cut_and_every_changed_byte_of_records(module):
    body, latest = body_of(RECORDS)
    results = {
        same_result(module, "count_items", data, 0, 2, latest, 9, False) for data in cuts_and_changes(body)
    }
    assert results == {4, scan.UNUSUAL}


@pytest.mark.parametrize("is_flexible", [False, True])
def test_every_cut_and_every_changed_byte_of_partitions(module, is_flexible):
    damaged = cuts_and_changes(array_of(PARTITIONS, is_flexible))
    results = [same_result(module, "split_partitions", data, 0, is_flexible, 300) for data in damaged]
    assert None in results
    assert PARTITIONS in results


@pytest.mark.parametrize("varint", [b"\x82\x00", b"\x82\x80\x80\x80\x00", b"\x82\x80\x80\x80\x80\x00"])
def test_a_padded_varint_may_have_five_bytes(module, varint):
    frame = varint + array_of([(0, b"x")], True)[1:]
    assert bool(same_result(module, "split_partitions", frame, 0, True, 300)) == (len(varint) <= 5)
    record = b"\0" + varint + b"\0\1\1\0"  # the varint is the timestamp delta, 1
    items = same_result(module, "count_items", bytes([2 * len(record)]) + record, 0, 1, 1, 9, False)
    assert items == (1 if len(varint) <= 5 else scan.UNUSUAL)


@pytest.mark.parametrize("start", [8, 9, 2**63 - 1, HUGE, -HUGE])
def test_a_start_outside_the_buffer_finds_nothing(module, start):
    assert same_result(module, "count_items", bytes(8), start, 1, 0, 9, False) == scan.UNUSUAL
    assert same_result(module, "split_partitions", bytes(8), start, True, 9) is None


def wanted_bytes(partitions, is_flexible):
    return b"".join(encode(partition, 16 if is_flexible else 11) for partition in partitions)


@pytest.mark.parametrize("is_flexible", [False, True])
def test_every_cut_and_every_changed_byte_of_fetched_partitions(module, is_flexible):
    damaged = cuts_and_changes(b"head" + wanted_bytes(WANTED, is_flexible))
    results = [
        same_result(module, "decode_partitions", data, 4, 2, is_flexible, BLANK_WANTED) for data in damaged
    ]
    assert None in results
    assert WANTED in results


@pytest.mark.parametrize(
    ("start", "count", "expected"),
    [(0, 0, []), (66, 0, []), (33, 1, WANTED[1:]), (34, 1, None), (0, 3, None), (67, 0, None), (-33, 1, None)]
    + [
        (start, count, None)
        for number in (2**62, HUGE, -HUGE, -1)
        for start, count in [(number, 1), (0, number)]
    ],
)
def test_fetched_partitions_must_lie_within_the_buffer(module, start, count, expected):
    data = wanted_bytes(WANTED, True)
    assert same_result(module, "decode_partitions", data, start, count, True, BLANK_WANTED) == expected


def result_with(**fields):
    result = served_partition(1, 2, 3, 4)
    for name, value in fields.items():
        setattr(result, name, value)
    return result


def encoded_alike(module, results, is_flexible):
    pieces = module.encode_partitions(results, is_flexible, BLANK_RESULT)
    assert pieces == speedups.PYTHON_TWINS["encode_partitions"](results, is_flexible, BLANK_RESULT)
    return pieces


int32s, int64s = st.integers(-(2**31), 2**31 - 1), st.integers(-(2**63), 2**63 - 1)
usual_results = st.builds(
    result_with,
    partition_index=int32s,
    error_code=st.integers(-(2**15), 2**15 - 1),
    high_watermark=int64s,
    last_stable_offset=int64s,
    log_start_offset=int64s,
    aborted_transactions=st.sampled_from([None, []]),
    preferred_read_replica=int32s,
    records=st.just(b"") | st.integers(1, 20_000).map(lambda length: [FileSlice("file", 0, length)]),
)


@given(st.lists(usual_results, max_size=4), st.booleans())
def test_usual_results_are_encoded_as_by_the_generated_codec(module, results, is_flexible):
    pieces = encoded_alike(module, results, is_flexible)
    assert pieces[1::2] == [result.records[0] for result in results if result.records]
    for result in results:
        result.records = bytes(sum(piece.length for piece in result.records))
    sent = [bytes(piece.length) if isinstance(piece, FileSlice) else piece for piece in pieces]
    assert b"".join(sent) == b"".join(encode(result, 16 if is_flexible else 11) for result in results)


@pytest.mark.parametrize("is_flexible", [False, True])
@pytest.mark.parametrize(
    "fields",
    [
        {"partition_index": 2**31},
        {"error_code": -(2**15) - 1},
        {"high_watermark": 2**63},
        {"last_stable_offset": None},
        {"log_start_offset": -HUGE},
        {"preferred_read_replica": -(2**31) - 1},
        {"aborted_transactions": [AbortedTransaction()]},
        {"diverging_epoch": EpochEndOffset()},
        {"current_leader": LeaderIdAndEpoch()},
        {"snapshot_id": SnapshotId()},
        {"records": None},
        {"records": b"batch"},
        {"records": memoryview(b"")},
        {"records": []},
        {"records": [b"batch"]},
        {"records": [FileSlice("file", 0, 0)]},
        {"records": [FileSlice("file", 0, 2**31)]},
        {"records": [FileSlice("file", 0, 1), FileSlice("file", 1, 1)]},
    ],
)
def test_one_unusual_result_is_refused_with_all_others(module, fields, is_flexible):
    longest = result_with(records=[FileSlice("file", 0, 2**31 - 1)])
    assert len(encoded_alike(module, [longest], is_flexible)) == 3
    assert encoded_alike(module, [longest, result_with(**fields), longest], is_flexible) is None


@given(st.integers(0, 2**64 - 1), st.binary(max_size=30), st.sampled_from([bytes, bytearray, memoryview]))
def test_batches_are_chained_alike(module, value, data, kind):
    assert module.chained(value, kind(data)) == speedups.PYTHON_TWINS["chained"](value, kind(data))


def test_the_chain_is_the_crc_of_the_xz_format(module):
    assert module.chained(0, b"123456789") == 0x995DC9BBDF1939FA


pieces = st.lists(
    st.integers(0, 2**62).map(lambda length: FileSlice("file", 0, length))
    | st.builds(lambda kind, data: kind(data), st.sampled_from([bytes, bytearray, memoryview]), st.binary())
)


@given(pieces, st.sampled_from([list, tuple, iter]))
def test_pieces_are_measured_alike(module, pieces, container):
    assert module.sizes_of(container(pieces)) == speedups.PYTHON_TWINS["sizes_of"](container(pieces))


def test_measuring_leaves_the_pieces_as_they_are(module):
    pieces = [b"ab", FileSlice("file", 1, 3)]
    assert module.sizes_of(pieces) == [2, 3]
    assert pieces == [b"ab", FileSlice("file", 1, 3)]


def test_the_batches_are_writable_views_of_the_frame(module):
    frame = bytearray(array_of([(0, b"old")], False))
    ((_, batch),) = module.split_partitions(memoryview(frame), 0, False, 1)
    batch[:] = b"new"
    assert frame == array_of([(0, b"new")], False)


@pytest.mark.parametrize(
    ("name", "numbers"),
    [
        ("count_items", (0, 1, 0, 9, 0)),
        ("scan_batch", (9, 0, 9, 0)),
        ("split_partitions", (0, 0, 9)),
        ("decode_partitions", (0, 0, 0, BLANK_WANTED)),
    ],
)
def test_wrong_arguments_raise_an_error(module, name, numbers):
    function, data = getattr(module, name), memoryview(bytes(8))
    for arguments in [
        (),
        (data, *numbers[1:]),
        (data, *numbers, 0),
        ("text", *numbers),
        (data, None, *numbers[1:]),
    ]:
        with pytest.raises(TypeError):
            function(*arguments)
    with pytest.raises(BufferError):
        function(data[::2], *numbers)


class UnsliceableFrame(bytearray):
    """A buffer that makes `split_partitions` fail after it has begun its result."""

    def __getitem__(self, part):
        if part.start > 20:
            raise MemoryError
        return super().__getitem__(part)


def test_no_call_keeps_an_object_or_a_buffer(module):
    body, latest = body_of(RECORDS)
    records, frame = bytearray(body), UnsliceableFrame(array_of(PARTITIONS, False))
    batch, wanted = bytearray(batch_of(RECORDS)), bytearray(wanted_bytes(WANTED, True))

    def call_in_every_way():
        assert module.scan_batch(batch, HUGE, HUGE, 9, False) == 4
        assert module.scan_batch(batch, 0, HUGE, 9, False) == scan.UNUSUAL
        assert module.count_items(records, 0, 2, latest, 9, False) == 4
        assert module.count_items(records, 0, 3, latest, 9, False) == scan.UNUSUAL
        assert module.split_partitions(memoryview(frame), 0, False, 9) == PARTITIONS
        assert module.split_partitions(memoryview(frame)[:-1], 0, False, 9) is None
        assert module.sizes_of([frame, FileSlice("file", 0, HUGE)]) == [len(frame), HUGE]
        assert module.chained(2**63, batch)
        assert module.decode_partitions(wanted, 0, 2, True, BLANK_WANTED) == WANTED
        assert module.decode_partitions(wanted[:-1] + b"\1", 0, 2, True, BLANK_WANTED) is None
        served = result_with(
            high_watermark=2**40, aborted_transactions=[], records=[FileSlice("file", 0, 999)]
        )
        assert len(module.encode_partitions([served, served], True, BLANK_RESULT)) == 5
        assert module.encode_partitions([served, result_with(records=None)], True, BLANK_RESULT) is None
        with pytest.raises(AttributeError):
            module.encode_partitions([served, None], True, BLANK_RESULT)
        with pytest.raises(AttributeError):
            module.decode_partitions(wanted, 0, 2, True, BLANK_RESULT)
        with pytest.raises(OverflowError):
            module.chained(-1, batch)
        with pytest.raises(AttributeError):
            module.sizes_of([bytes(1000), None, bytes(1000)])
        with pytest.raises(MemoryError):
            module.split_partitions(frame, 0, False, 9)

    def counts():
        gc.collect()
        return sys.getallocatedblocks(), sys.getrefcount(None)

    call_in_every_way()
    before = counts()
    for _ in range(1000):
        call_in_every_way()
    assert counts() == pytest.approx(before, abs=500)
    for buffer in (records, frame, batch, wanted):
        buffer.clear()  # raises BufferError while anything has a view of it
