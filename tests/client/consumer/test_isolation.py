"""read_committed returns exactly the committed records, wherever a fetch begins."""

from hypothesis import given
from hypothesis import strategies as st

from rafka.client.consumer.completed_fetch import records_from
from rafka.core.api.fetch_response import AbortedTransaction
from rafka.core.record.builder import build_batch
from rafka.net.compression import Compression

STEPS = st.lists(
    st.tuples(st.integers(0, 2), st.sampled_from(["write", "write", "plain", "commit", "abort"]))
)


@given(STEPS, st.integers(0, 10))
def test_interleaved_transactions(steps, start):
    batches, aborted, expected, pending = [], [], [], {}
    for offset, (producer, step) in enumerate([*steps, (0, "abort"), (1, "commit"), (2, "abort")]):
        ends = step in ("commit", "abort")
        batches.append(
            build_batch(
                [b"v"],
                timestamp=0,
                base_offset=offset,
                producer_id=producer,
                transactional=step != "plain",
                control=ends,
            )
        )
        if not ends:
            (expected if step == "plain" else pending.setdefault(producer, [])).append(offset)
        elif step == "commit":
            expected += pending.pop(producer, [])
        elif (written := pending.pop(producer, [])) and offset >= start:
            aborted.append(AbortedTransaction(producer_id=producer, first_offset=written[0]))
    records, after = records_from(memoryview(b"".join(batches[start:])), start, Compression(), aborted)
    assert [one.offset for one in records] == sorted(offset for offset in expected if offset >= start)
    assert after == max(start, len(batches))
