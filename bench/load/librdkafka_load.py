"""The application load from librdkafka. external.go starts this program, and describes its arguments and input."""

import itertools
import os
import random
import struct
import sys
import threading
import time

from confluent_kafka import Consumer, Producer

DUE_TIME = struct.Struct(">q")
"""A value begins with the time at which its record was due, in nanoseconds."""
ARRIVAL_TIMEOUT_S = 20


def fail(error: object, _message: object = None) -> None:
    """End the program from any thread, because a disturbed load measures nothing."""
    print(error, file=sys.stderr, flush=True)
    os._exit(1)


class Load:
    """Idempotent producers that send keyed records at a fixed rate, and a consumer group that reads them."""

    def __init__(self, bootstrap: str, topic: str, *numbers: str) -> None:
        producers, consumers, self.rate, value_bytes, linger_ms, batch_bytes = map(int, numbers)
        self.topic = topic
        self.padding = random.randbytes(value_bytes - DUE_TIME.size)
        self.start_ns = 0
        self.latencies_ns: list[int] = []
        self.is_closed = False
        settings = {
            "bootstrap.servers": bootstrap,
            "enable.idempotence": True,
            "linger.ms": linger_ms,
            "batch.size": batch_bytes,
            "delivery.report.only.error": True,
            "on_delivery": fail,
        }
        self.producers = [Producer(settings) for _ in range(producers)]
        for _ in range(consumers):
            threading.Thread(target=self.consume, args=[bootstrap]).start()

    def consume(self, bootstrap: str) -> None:
        consumer = Consumer(
            {
                "bootstrap.servers": bootstrap,
                "group.id": f"readers-of-{self.topic}",
                "auto.offset.reset": "earliest",
                "heartbeat.interval.ms": 500,
            }
        )
        consumer.subscribe([self.topic])
        while not self.is_closed:
            # With a timeout, consume() would wait until it has the full number of messages.
            first = consumer.poll(0.5)
            if first is None:
                continue
            messages = [first, *consumer.consume(1000, 0)]
            now_ns = time.monotonic_ns()
            for message in messages:
                if message.error():
                    fail(message.error())
                (due_ns,) = DUE_TIME.unpack_from(message.value())
                if due_ns >= self.start_ns:
                    self.latencies_ns.append(now_ns - due_ns)
        consumer.close()

    def send(self, seconds: float) -> int:
        """Hand the records that are due in each millisecond to the producers in turn, and return their number."""
        self.start_ns = time.monotonic_ns()
        self.latencies_ns.clear()
        sent = 0
        for tick in itertools.count():
            now_ns = time.monotonic_ns()
            if now_ns - self.start_ns >= seconds * 1e9:
                break
            due_ns = self.start_ns + tick * 1_000_000
            if due_ns > now_ns:
                time.sleep((due_ns - now_ns) / 1e9)
            value = DUE_TIME.pack(due_ns) + self.padding
            while sent < self.rate * (tick + 1) // 1000:
                producer = self.producers[sent % len(self.producers)]
                try:
                    producer.produce(self.topic, value, b"user-%d" % random.randrange(1_000_000))
                    sent += 1
                except BufferError:
                    producer.poll(0.001)
        return sent

    def await_arrival(self, sent: int) -> None:
        for producer in self.producers:
            # Short waits, because no delivery report wakes flush() after a success.
            while producer.flush(0.002):
                pass
        deadline = time.monotonic() + ARRIVAL_TIMEOUT_S
        while len(self.latencies_ns) < sent and time.monotonic() < deadline:
            time.sleep(0.002)


def main() -> None:
    load = Load(*sys.argv[1:])
    try:
        for line in sys.stdin:
            if line.strip() == "latencies":
                latencies_ns = load.latencies_ns.copy()
                print(len(latencies_ns), *latencies_ns, flush=True)
            else:
                sent = load.send(float(line))
                load.await_arrival(sent)
                print(sent, flush=True)
    finally:
        load.is_closed = True


if __name__ == "__main__":
    main()
