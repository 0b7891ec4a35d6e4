"""Measures how a coordinator's history affects the CPU time of a start.

    python bench/history.py [--kind commits] [--count 1000000]

The history is that of one group with 100 offsets (`commits`), of one transactional id that commits an offset in each
transaction (`transactions`), or of one share partition (`acknowledgements`). `--count` is the number of committed
offsets, transactions or acknowledgements. The batches are appended to the segment files of a stopped broker, which is
much cheaper than sending requests, and leaves what release 0.2.0 would have: long logs that were never compacted.
The next start warns that the logs' ends have changed.

A start is timed until the coordinators answer. Its figure is the broker's CPU time, the least of --runs starts:

    none    with the live state alone
    first   the one start that finds the whole history. It includes checking the appended batches, which have no index
    after   the starts that follow it, once that broker has become idle
"""

import argparse
import socket
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from peers import Rafka, cpu_seconds

from rafka.core.api import APIS, response_header_version
from rafka.core.api.create_topics_request import CreatableTopic, CreateTopicsRequest
from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_transactions_request import ListTransactionsRequest
from rafka.core.api.read_share_group_state_summary_request import (
    PartitionData,
    ReadShareGroupStateSummaryRequest,
    ReadStateSummaryData,
)
from rafka.core.api_rules import API_KEYS
from rafka.core.coordinator.group.records import offset_row
from rafka.core.coordinator.share.records import StoredShareState, snapshot_record, update_record
from rafka.core.coordinator.transaction.metadata import (
    LAST_EPOCH,
    TransactionMetadata,
    TransactionStatus,
    transaction_record,
)
from rafka.core.message import decode
from rafka.core.metadata.topics.names import CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE
from rafka.core.record.batch import TRANSACTIONAL, Header, batch_of_pairs, place
from rafka.core.record.marker import ProducerIdAndEpoch, TransactionMarker, build_marker
from rafka.core.share.state import SharePartitionKey
from rafka.core.stored.offset_commit_value import OffsetCommitValue
from rafka.net.kafka.session import request_bytes

SETTINGS = [
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
]
PARTITIONS = 100
UPDATES_PER_SNAPSHOT = 500
QUIET_S = 7.0
"""A broker is idle once it has used next to no CPU time for this long, which exceeds the delay of an early pruning."""

History = Iterator[tuple[str, bytearray]]
"""Batches, each with its topic."""


def commits(count: int, _topic_id: bytes, now_ms: int) -> History:
    committed = OffsetCommitValue(offset=1, commit_timestamp=now_ms)
    batch = batch_of_pairs([offset_row("g", "t", index, committed) for index in range(PARTITIONS)], now_ms)
    for _ in range(max(count // PARTITIONS, 1)):
        yield CONSUMER_OFFSETS, batch


def transactions(count: int, _topic_id: bytes, now_ms: int) -> History:
    offset = offset_row("g", "t", 0, OffsetCommitValue(offset=1, commit_timestamp=now_ms))
    statuses = TransactionStatus.ONGOING, TransactionStatus.PREPARE_COMMIT, TransactionStatus.COMPLETE_COMMIT
    for number in range(count):
        producer_id, epoch = divmod(number, LAST_EPOCH)
        for status in statuses:
            state = TransactionMetadata(
                producer_id, epoch, 60_000, now_ms, status, ((CONSUMER_OFFSETS, 0),), now_ms
            )
            yield TRANSACTION_STATE, batch_of_pairs([transaction_record("tx", state, 2)], now_ms)
        yield CONSUMER_OFFSETS, batch_of_pairs([offset], now_ms, TRANSACTIONAL, producer_id, epoch, 0)
        marker = TransactionMarker(ProducerIdAndEpoch(producer_id, epoch + 1), True, 0)
        yield CONSUMER_OFFSETS, build_marker(marker, now_ms)


def acknowledgements(count: int, topic_id: bytes, now_ms: int) -> History:
    key, state = SharePartitionKey("g", topic_id, 0), StoredShareState(0, 0, 0, 1, 0, [])
    snapshot = batch_of_pairs([snapshot_record(key, state, now_ms)], now_ms)
    update = batch_of_pairs([update_record(key, state, [])], now_ms)
    for number in range(count):
        yield SHARE_GROUP_STATE, update if number % UPDATES_PER_SNAPSHOT else snapshot


KINDS = {kind.__name__: kind for kind in (commits, transactions, acknowledgements)}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--kind", choices=KINDS, default="commits")
    parser.add_argument("--count", type=int, default=1_000_000)
    parser.add_argument("--runs", type=int, default=3)
    args = parser.parse_args()
    for count in 1, args.count:
        with tempfile.TemporaryDirectory(prefix="rafka-history-") as name:
            temp = Path(name)
            topic_id = prepare(temp)
            write_logs(temp, KINDS[args.kind](count, topic_id, int(time.time() * 1000)))
            if count > 1:
                report("first", temp, start(temp, topic_id, waits_until_idle=True))
            report(
                "after" if count > 1 else "none", temp, min(start(temp, topic_id) for _ in range(args.runs))
            )


def report(label: str, temp: Path, seconds: float) -> None:
    size_bytes = sum(file.stat().st_size for file in temp.glob("data/__*/*.log"))
    print(f"{label:6}{seconds:8.2f} CPU-s; the internal logs now have {size_bytes:,} bytes", flush=True)


def prepare(temp: Path) -> bytes:
    """Create a data directory with the topic `t` and the coordinators' topics; return the id of `t`."""
    broker = Rafka(temp, "fsync", "auto", SETTINGS)
    try:
        topic = CreatableTopic(name="t", num_partitions=PARTITIONS, replication_factor=1)
        (created,) = ask(broker.bootstrap, CreateTopicsRequest(topics=[topic], timeout_ms=30_000), 7).topics
        for key_type, key in enumerate(["g", "tx", "g:AAAAAAAAAAAAAAAAAAAAAQ:0"]):
            request = FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key])
            while ask(broker.bootstrap, request, 6).coordinators[0].error_code:
                time.sleep(0.05)
        return created.topic_id
    finally:
        broker.stop()


def write_logs(temp: Path, history: History) -> None:
    """Write each topic's batches to the first segment of its partition 0."""
    files, end_offsets = {}, {}
    for topic, batch in history:
        if topic not in files:
            directory = temp / "data" / f"{topic}-0"
            directory.mkdir(exist_ok=True)
            files[topic], end_offsets[topic] = (directory / f"{0:020}.log").open("wb"), 0
        place(memoryview(batch), end_offsets[topic], 0)
        end_offsets[topic] += Header(batch).count
        files[topic].write(batch)
    for file in files.values():
        file.close()


def start(temp: Path, topic_id: bytes, *, waits_until_idle: bool = False) -> float:
    """Start and stop a broker; return the CPU seconds that it had used when all coordinators answered."""
    (temp / "ready").unlink(missing_ok=True)
    broker = Rafka(temp, "fsync", "auto", SETTINGS)
    try:
        while not has_loaded(broker, topic_id):
            time.sleep(0.1)
        loaded_s, previous_s = cpu_seconds(broker.pids), 0.0
        while waits_until_idle and cpu_seconds(broker.pids) - previous_s > 0.05:
            previous_s = cpu_seconds(broker.pids)
            time.sleep(QUIET_S)
        if waits_until_idle:
            print(f"      {previous_s - loaded_s:8.2f} CPU-s for compaction after the first load")
        return loaded_s
    finally:
        broker.stop()


def has_loaded(broker: Rafka, topic_id: bytes) -> bool:
    topics = [ReadStateSummaryData(topic_id=topic_id, partitions=[PartitionData(partition=0)])]
    summary = ask(broker.bootstrap, ReadShareGroupStateSummaryRequest(group_id="g", topics=topics), 0)
    return not (
        summary.results[0].partitions[0].error_code
        or ask(broker.bootstrap, ListGroupsRequest(), 4).error_code
        or ask(broker.bootstrap, ListTransactionsRequest(), 0).error_code
    )


def ask(address: str, request, version: int):
    key = API_KEYS[type(request).__name__.removesuffix("Request")]
    host, _, port = address.rpartition(":")
    with socket.create_connection((host, int(port))) as wire, wire.makefile("rb") as responses:
        wire.sendall(
            request_bytes(request, api_key=key, version=version, correlation_id=1, client_id="bench")
        )
        frame = responses.read(int.from_bytes(responses.read(4)))
    return decode(APIS[key].response, version, frame[4 + response_header_version(key, version) :])


if __name__ == "__main__":
    main()
