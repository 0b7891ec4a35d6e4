"""Clients that keep working during an operation on a cluster, and record what they observe."""

import threading

from tests.cli.command import in_process
from tests.cli.process import until
from tests.clients.support import consumer_of, producer_of


class Traffic:
    """A light producer and a group's consumer, which must see no errors."""

    def __init__(self, bootstrap, topic):
        self.bootstrap, self.topic = bootstrap, topic
        self.trouble, self.sent, self.read = [], [], []
        self.is_over = threading.Event()
        self.producing, self.consuming = (
            threading.Thread(target=one) for one in (self.produce, self.consume)
        )

    def __enter__(self):
        # A broker that has not heard of the topic yet would give the consumer an error.
        until(lambda: all(map(self.is_known_at, self.bootstrap.split(","))), "all brokers know the topic")
        self.producing.start()
        self.consuming.start()
        return self

    def __exit__(self, *_):
        self.is_over.set()
        self.producing.join()
        self.consuming.join()

    def is_known_at(self, address):
        return self.topic in in_process("topic", "list", "--names", "--bootstrap", address).stdout.split()

    def delivered(self, error, message):
        (self.trouble if error else self.sent).append(error or message.value())

    def produce(self):
        producer = producer_of(self.bootstrap, enable_idempotence=True)
        number = 0
        while not self.is_over.wait(0.01):
            producer.produce(self.topic, b"%d" % number, key=b"%d" % (number % 9), on_delivery=self.delivered)
            producer.poll(0)
            number += 1
        left = producer.flush(30)
        self.trouble += ["not delivered"] * left

    def consume(self):
        # It commits by itself: were its group to lose it, it would read again what it had not committed.
        consumer = consumer_of(self.bootstrap, "readers", enable_auto_commit=True, session_timeout_ms=45_000)
        consumer.subscribe([self.topic])
        try:
            while self.producing.is_alive() or len(self.read) < len(self.sent):
                messages = consumer.consume(100, 0.2)
                self.trouble += [message.error() for message in messages if message.error()]
                self.read += [message.value() for message in messages if not message.error()]
        finally:
            consumer.close()
