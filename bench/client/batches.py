"""`rafka.client`'s batches beside confluent-kafka: each produces and consumes a million short records.

    python bench/client/batches.py [--records 1000000] [--runs 3] [--keys 0]

The clients take turns against one broker process, each run on a new topic of one partition. Both are idempotent with
acks=all. A job is timed from making its client to closing it; CPU time is that of all the client's threads, and leaves
out the broker's. What was read is compared with what was sent. Figures are medians.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from statistics import median

import confluent_kafka

from rafka.client import Admin, Consumer, Producer, TopicPartition
from rafka.hosting.ports import steady_port

CALL_RECORDS = 10_000


def rafka_produce(at, topic, keys, values):
    with Producer(at) as producer:
        sent = [
            producer.enqueue_batch(
                topic, values[n : n + CALL_RECORDS], keys=keys and keys[n : n + CALL_RECORDS]
            )
            for n in range(0, len(values), CALL_RECORDS)
        ]
    for delivery in sent:
        delivery.result()


def rafka_consume(at, topic, count):
    values = []
    with Consumer(at, auto_offset_reset="earliest") as consumer:
        consumer.assign([TopicPartition(topic, 0)])
        while len(values) < count:
            batches = consumer.poll_batches(30)
            assert batches, "records are missing"
            for batch in batches:
                values += batch.values()
    return values


def confluent_produce(at, topic, keys, values):
    producer = confluent_kafka.Producer(
        {"bootstrap.servers": at, "enable.idempotence": True, "queue.buffering.max.messages": len(values)}
    )
    producer.list_topics(topic, 30)  # otherwise it may wait a second for the topic's metadata
    produce = producer.produce
    if keys:
        for key, value in zip(keys, values, strict=True):
            produce(topic, value, key)
    else:
        for value in values:
            produce(topic, value)
    assert producer.flush(120) == 0


def confluent_consume(at, topic, count):
    settings = {"bootstrap.servers": at, "group.id": topic, "enable.auto.commit": False}
    # By default it pauses for a second whenever its queue is full.
    consumer, values = confluent_kafka.Consumer(settings | {"fetch.queue.backoff.ms": 10}), []
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, 0)])
    while len(values) < count:
        messages = consumer.consume(min(CALL_RECORDS, count - len(values)), 30)
        assert messages, "records are missing"
        values += [message.value() for message in messages]
    consumer.close()
    return values


CLIENTS = {"rafka": (rafka_produce, rafka_consume), "confluent": (confluent_produce, confluent_consume)}


@contextmanager
def broker():
    with tempfile.TemporaryDirectory() as data:
        at = f"127.0.0.1:{steady_port()}"
        command = [sys.executable, "-m", "rafka", "run", "--listen", at, "--data-dir", data]
        command += ["--console", "none", "--log-level", "error"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                yield at
            finally:
                process.terminate()


def timed(times, job, *arguments):
    wall, cpu = time.perf_counter(), time.process_time()
    result = job(*arguments)
    times.setdefault(job, []).append((time.perf_counter() - wall, time.process_time() - cpu))
    return result


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--records", type=int, default=1_000_000)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--keys", type=int, default=0, help="the number of distinct keys; 0 for none")
    args = parser.parse_args()
    values = [b"record %07d" % n for n in range(args.records)]
    keys = [b"key %d" % (n % args.keys) for n in range(args.records)] if args.keys else None
    times = {}
    with broker() as at, Admin(at) as admin:
        for run in range(args.runs):
            for name, (produce, consume) in CLIENTS.items():
                admin.create_topic(topic := f"{name}-{run}", partitions=1)
                timed(times, produce, at, topic, keys, values)
                assert timed(times, consume, at, topic, len(values)) == values
    print(f"{'seconds':14}{'rafka':>10}{'confluent':>10}{'ratio':>7}")
    for name, jobs in zip(("produce", "consume"), zip(*CLIENTS.values(), strict=True), strict=True):
        for column, clock in enumerate(("wall", "CPU")):
            ours, theirs = (median(row[column] for row in times[job]) for job in jobs)
            print(f"{name + ', ' + clock:14}{ours:10.2f}{theirs:10.2f}{ours / theirs:7.2f}")


if __name__ == "__main__":
    main()
