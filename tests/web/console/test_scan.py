"""Paging over logs with gaps, markers and disordered timestamps."""

import asyncio

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafka.client.reports.records import FetchedBatch
from rafka.core.errors import CorruptRecord
from rafka.core.record.batch import Header
from rafka.core.record.builder import Record, build_batch
from rafka.web.console.records.content import ContentDecoder, RecordMasks
from rafka.web.console.records.scan import RecordScan, backward, forward

BATCH = st.tuples(
    st.sampled_from([0, 0, 3, 5000]), st.lists(st.integers(0, 30), min_size=1, max_size=6), st.booleans()
)
DECODER = ContentDecoder(None, RecordMasks(), "auto", "auto")


def log_of(batches):
    """batches: the gap before each, its timestamps, and whether it is hidden."""
    log, offset = [], 0
    for gap, times, is_hidden in batches:
        data = build_batch(
            [Record(None, b"v", (), time) for time in times], timestamp=0, base_offset=offset + gap
        )
        log.append(FetchedBatch(Header(data), memoryview(data), is_hidden))
        offset += gap + len(times)
    return log


def pages(logs, per_fetch, *scan, start=0, step=1):
    async def fetch(partition, offset):
        return [one for one in logs[partition] if one.header.last_offset >= offset][:per_fetch]

    async def select(partition, row):
        return None if row[4] % step else await DECODER.record(partition, row)

    async def read():
        rest = {index: range(start, log[-1].header.last_offset + 1) for index, log in enumerate(logs)}
        found = []
        while rest:
            page = await RecordScan(fetch, select, *scan).page(rest)
            assert page.rest != rest
            rest = page.rest
            found.append(page.records)
        return found

    return asyncio.run(read())


@given(
    logs=st.lists(st.lists(BATCH, min_size=1, max_size=6).map(log_of), min_size=1, max_size=3),
    per_fetch=st.integers(1, 4),
    is_backward=st.booleans(),
    limit=st.integers(1, 7),
    budget_s=st.sampled_from([None, 0]),
    start=st.integers(0, 3),
    step=st.integers(1, 3),
)
def test_pages_show_each_record_once_in_the_order_of_its_partition(
    logs, per_fetch, is_backward, limit, budget_s, start, step
):
    found = pages(logs, per_fetch, is_backward, limit, budget_s, start=start, step=step)
    for partition, log in enumerate(logs):
        wanted = [row[4] for one in log for row in one.rows(None, start, 1 << 60) if row[4] % step == 0]
        shown = [one.offset for page in found for one in page if one.partition == partition]
        assert shown == sorted(wanted, reverse=is_backward)
    assert all(len(page) <= limit if budget_s == 0 else len(page) == limit for page in found[:-1])


@given(
    st.lists(st.lists(st.integers(0, 30), min_size=1, max_size=9).map(sorted), min_size=1, max_size=4),
    st.booleans(),
    st.sampled_from([None, 0]),
)
def test_partitions_are_merged_by_time(partitions, is_backward, budget_s):
    found = pages([log_of([(0, times, False)]) for times in partitions], 1, is_backward, 3, budget_s)
    wanted = sorted((time for times in partitions for time in times), reverse=is_backward)
    assert [one.timestamp for page in found for one in page] == wanted


def test_a_page_of_a_huge_log_reads_little_of_it():
    fetched = []

    async def fetch(_partition, offset):
        fetched.append(offset)
        return log_of([(offset, [0] * 100, False)])

    for is_backward, first in ((False, 5), (True, 10**12 - 1)):
        page = asyncio.run(
            RecordScan(fetch, DECODER.record, is_backward, 50, None).page({0: range(5, 10**12)})
        )
        assert (page.records[0].offset, page.scanned) == (first, 50)
    assert len(fetched) == 2


@pytest.mark.parametrize(("read", "offsets"), [(forward, [0, 1]), (backward, [4, 3])])
def test_small_batches_are_joined_up_to_a_damaged_one(read, offsets):
    log, runs = log_of([(0, [0], False)] * 5), []
    log[2] = FetchedBatch(log[2].header, log[2].data[:-2], False)

    async def fetch(_partition, _offset):
        return log

    async def collect():
        async for rows, _ in read(fetch, 0, range(5)):
            runs.append([row[4] for row in rows])

    with pytest.raises(CorruptRecord):
        asyncio.run(collect())
    assert runs == [offsets]
