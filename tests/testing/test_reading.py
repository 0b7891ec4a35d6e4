"""What a test reads of a log directly, from answers that a real broker gives seldom."""

import pytest

from rafka.client import Admin
from rafka.client.offsets import EARLIEST_LOCAL, TopicPartition
from rafka.core.api.fetch_response import FetchableTopicResponse, FetchResponse, PartitionData
from rafka.core.errors import CorruptRecord
from rafka.core.record.batch import HEADER_BYTES, LENGTH_OVERHEAD, patch
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.crc32c import crc32c
from rafka.testing import broker, client
from tests.clients.support import until


def emptied(base_offset: int, count: int) -> bytes:
    """Return what compaction leaves of a batch whose records are all outdated."""
    batch = build_batch([Record(None, b"old")] * count, timestamp=1)[:HEADER_BYTES]
    batch[8:12] = (HEADER_BYTES - LENGTH_OVERHEAD).to_bytes(4, "big")
    batch[57:61] = bytes(4)
    batch[17:21] = crc32c(memoryview(batch)[21:]).to_bytes(4, "big")
    patch(batch, base_offset, 0)
    return bytes(batch)


def test_a_batch_that_compaction_has_emptied_is_passed_over(monkeypatch) -> None:
    log = {0: emptied(0, 3), 3: bytes(build_batch([Record(b"k", b"v")], timestamp=1, base_offset=3)), 4: b""}
    asked = []

    def ask(port, request):
        offset = request.topics[0].partitions[0].fetch_offset
        assert offset not in asked, "it gets no further"
        asked.append(offset)
        return [
            FetchResponse(responses=[FetchableTopicResponse(partitions=[PartitionData(records=log[offset])])])
        ]

    monkeypatch.setattr(client, "ask", ask)
    (record,) = client.read(client.LeaderEndpoint(1, 0, "t", bytes(16), 0), 0, 4)
    assert (record.key, record.value) == (b"k", b"v")


def test_an_empty_answer_below_the_end_is_not_taken_for_the_end(monkeypatch) -> None:
    """A broker gives one while it limits its checks of old records, as after an erasure."""
    answers = [b"", b"", bytes(build_batch([Record(b"k", b"v")], timestamp=1))]

    def ask(port, request):
        data = PartitionData(high_watermark=1, last_stable_offset=1, records=answers.pop(0))
        return [FetchResponse(responses=[FetchableTopicResponse(partitions=[data])])]

    monkeypatch.setattr(client, "ask", ask)
    monkeypatch.setattr(client, "list_offset", lambda *_: 0)
    records = client.read(client.LeaderEndpoint(1, 0, "t", bytes(16), 0), 0, 1, isolation=1)
    assert [record.value for record in records] == [b"v"]


def test_an_offset_past_the_high_watermark_is_not_taken_for_the_end(monkeypatch) -> None:
    flipped = bytes(build_batch([Record(b"k", b"v")], timestamp=1, base_offset=1 << 40))
    topic = FetchableTopicResponse(partitions=[PartitionData(high_watermark=4, records=flipped)])
    monkeypatch.setattr(client, "ask", lambda *_: [FetchResponse(responses=[topic])])
    with pytest.raises(CorruptRecord, match="past the high watermark"):
        client.read(client.LeaderEndpoint(1, 0, "t", bytes(16), 0), 0, 4)


def test_records_that_are_only_in_the_object_store_are_read(tmp_path) -> None:
    settings = {
        "remote.storage.url": str(tmp_path),
        "remote.log.manager.task.interval.ms": 50,
        "log.retention.check.interval.ms": 50,
    }
    with broker(settings=settings) as kafka, Admin(kafka.bootstrap) as admin:
        admin.create_topic("t", configs={"remote.storage.enable": "true", "local.retention.ms": "100"})
        kafka.produce("t", "old")
        partition = TopicPartition("t", 0)
        until(
            lambda: admin.list_offsets({partition: EARLIEST_LOCAL})[partition].offset, "it has left the disk"
        )
        assert kafka.records("t") == [(None, b"old")]
