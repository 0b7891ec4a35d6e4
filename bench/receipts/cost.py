"""What receipts cost: producing with and without them, the time of a proof, and the memory of a tree.

    python bench/receipts/cost.py [--records 10000000] [--rounds 4] [--singles 50000] [--leaves 10000000]

One broker takes batches of 16 KiB for a topic with receipts and for one without, in turns, until each has --records.
A turn with receipts ends when a head covers its last batch. The broker's CPU time is split into its loop and its other
threads. Then one client asks for proofs at random places, one at a time, and verifies them once the clock has stopped.
The same follows for --singles batches of one record. Producing --leaves of those would take too long, so their tree is
built on disk without a broker, for the one part of a receipt that grows with the log: its path.
"""

import argparse
import random
import socket
import statistics
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from rafka.client.receipts import parse_document, trusted_keys, verify_consistency, verify_receipt
from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.config import LogConfig
from rafka.core.log.log import Log
from rafka.core.machine import Outbox
from rafka.core.receipts import checkpoint
from rafka.core.receipts.documents import ProofKind
from rafka.core.receipts.kept_hashes import KeptHashes
from rafka.core.receipts.requests import proof_request
from rafka.core.record.builder import build_batch
from rafka.io.storage.script_runner import ReadWriteRunner
from rafka.net.kafka.session import request_bytes

sys.path.insert(0, str(Path(__file__).parents[2]))
from bench.peers import Rafka, cpu_seconds
from tests.jvm.differential.harness import Wire

RECORDS = 148
BATCH = bytes(build_batch([bytes(100)] * RECORDS, timestamp=time.time_ns() // 1_000_000))
SINGLE = bytes(build_batch([bytes(100)], timestamp=time.time_ns() // 1_000_000))
IN_FLIGHT = 64
PROOFS = 1000


def cpu_us(pid):
    """Return the CPU time of the main thread, and of the others, also of those that have ended."""
    loop = int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0]) / 1000
    return loop, cpu_seconds(pid) * 1e6 - loop


def produce(address, topic, batches, batch=BATCH):
    data = TopicProduceData(name=topic, partition_data=[PartitionProduceData(records=batch)])
    request = ProduceRequest(acks=-1, timeout_ms=60_000, topic_data=[data])
    frame = bytes(request_bytes(request, api_key=0, version=9, correlation_id=1, client_id="bench"))
    error_at = 12 + len(topic)
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port))) as connection, connection.makefile("rb") as answers:
        for number in range(batches + IN_FLIGHT):
            if number < batches:
                connection.sendall(frame)
            if number >= IN_FLIGHT:
                answer = answers.read(int.from_bytes(answers.read(4)))
                assert answer[error_at : error_at + 2] == bytes(2), "a batch was refused"


def head_of(wire, topic, size=-1):
    return parse_document(
        wire.ask(proof_request(ProofKind.HEAD, (topic, 0), size=size, wait_ms=60_000)).proof
    )


def compare(broker, wire, batches, rounds):
    rows = {"off": [], "on": []}
    for turn in range(1, rounds + 1):
        for topic, found in rows.items():
            before, began = cpu_us(broker.pids), time.perf_counter()
            produce(broker.bootstrap, topic, batches)
            if topic == "on":
                assert head_of(wire, topic)["size"] == turn * batches
            rate = batches / (time.perf_counter() - began)
            found.append(
                [rate, *((b - a) / batches for a, b in zip(before, cpu_us(broker.pids), strict=True))]
            )
    print(f"batches of {len(BATCH)} bytes, median of {rounds} rounds of {batches}")
    for topic, found in rows.items():
        rate, loop, others = map(statistics.median, zip(*found, strict=True))
        print(
            f"  receipts={topic:<4}{rate:8.0f} a second, CPU a batch: loop {loop:.1f} us, others {others:.1f} us"
        )
    lost = statistics.median(1 - on[0] / off[0] for off, on in zip(rows["off"], rows["on"], strict=True))
    print(f"  throughput lost: {lost:.1%}")


def timed(broker, wire, name, requests):
    """Send the requests one by one, print their times, and return their documents."""
    before, times, answers = sum(cpu_us(broker.pids)), [], []
    for request in requests:
        began = time.perf_counter()
        answers.append(wire.ask(request).proof)
        times.append((time.perf_counter() - began) * 1e6)
    used = (sum(cpu_us(broker.pids)) - before) / len(times)
    cuts = statistics.quantiles(times, n=100)
    print(f"  {name:<22}broker's CPU {used:4.0f} us; round trip {cuts[49]:4.0f} us, p99 {cuts[98]:.0f} us")
    return map(parse_document, answers)


def prove(broker, wire, topic):
    head, keys = (
        head_of(wire, topic),
        trusted_keys(parse_document(wire.ask(proof_request(ProofKind.KEYS)).proof)),
    )
    print(f"{PROOFS} proofs each, among {head['end']} records in {head['size']} batches")
    anywhere = random.choices(range(head["end"]), k=PROOFS)
    for name, offsets in {
        "a random receipt": anywhere,
        "one in the same batch": anywhere[:1] * PROOFS,
    }.items():
        requests = [proof_request(ProofKind.RECEIPT, (topic, 0), offset=offset) for offset in offsets]
        for offset, receipt in zip(offsets, timed(broker, wire, name, requests), strict=True):
            verify_receipt(receipt, keys)
            assert (receipt["offset"], receipt["head"]) == (offset, head)
    sizes = random.choices(range(1, head["size"] + 1), k=PROOFS)
    requests = [proof_request(ProofKind.CONSISTENCY, (topic, 0), from_size=size) for size in sizes]
    for size, proof in zip(sizes, timed(broker, wire, "a consistency proof", requests), strict=True):
        verify_consistency(proof, head_of(wire, topic, size), keys)


def tree_alone(directory, leaves):
    (directory / "t-0").mkdir()
    runner, log = ReadWriteRunner(str(directory)), Log("t-0", Outbox(), LogConfig(), (bytes(16), 0))
    tree = checkpoint.empty_tree(log, 0)
    for index in range(1, leaves + 1):
        tree.append(index, 0, index.to_bytes(32))
        if index % (1 << 18) == 0 or index == leaves:
            runner.run(checkpoint.save(log, tree, KeptHashes()))
    began = time.process_time()
    for offset in random.choices(range(leaves), k=PROOFS):
        index, _ = runner.run(tree.find(offset))
        runner.run(tree.path(index, leaves))
    used = (time.process_time() - began) / PROOFS * 1e6
    stored = sum(file.stat().st_size for file in (directory / "t-0").iterdir()) / leaves
    held = sum(map(len, tree.edge))
    print(
        f"a tree of {leaves} batches: CPU {used:.0f} us a path, {held} bytes of edge, {stored:.1f} a batch on disk"
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--records", type=int, default=10_000_000)
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--singles", type=int, default=50_000)
    parser.add_argument("--leaves", type=int, default=10_000_000)
    options = parser.parse_args()
    batches = -(-options.records // (RECORDS * options.rounds))
    with tempfile.TemporaryDirectory() as scratch:
        broker = Rafka(Path(scratch), "fsync", "auto")
        try:
            with closing(Wire(broker.bootstrap)) as wire:
                for name, state in {"off": "off", "on": "on", "singles": "on"}.items():
                    configs = [CreatableTopicConfig(name="receipts", value=state)]
                    topic = CreatableTopic(name=name, num_partitions=1, replication_factor=1, configs=configs)
                    assert not wire.ask(CreateTopicsRequest(topics=[topic])).topics[0].error_code
                compare(broker, wire, batches, options.rounds)
                prove(broker, wire, "on")
                produce(broker.bootstrap, "singles", options.singles, SINGLE)
                prove(broker, wire, "singles")
        finally:
            broker.stop()
        tree_alone(Path(scratch), options.leaves)


if __name__ == "__main__":
    main()
