"""confluent-kafka behind the calls of `clients.py`, which also lists the arguments."""

import json
import sys

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

REQUEST_MS = 3_000


def login_settings(ca_file, user, password):
    return {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": ca_file,
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": user,
        "sasl.password": password,
    }


class Client:
    def __init__(self, bootstrap, name, timeout_ms, *login):
        self._name, self._timeout_s = name, int(timeout_ms) / 1000
        self._settings = {
            "bootstrap.servers": bootstrap,
            "socket.timeout.ms": REQUEST_MS,
            "socket.connection.setup.timeout.ms": 5_000 if login else 1_000,
            "reconnect.backoff.max.ms": 500,
            "topic.metadata.refresh.interval.ms": 2_000,
            "metadata.recovery.strategy": "none",
            "log_level": 3,
        }
        if login:
            self._settings |= login_settings(*login)
        reading = {
            "group.id": name,
            "enable.auto.commit": False,
            "isolation.level": "read_committed",
            "auto.offset.reset": "error",
            "fetch.wait.max.ms": 100,
        }
        self._consumer = Consumer(self._settings | reading)
        self._producer = None

    def open(self):
        self._producer = Producer(self._settings | {"transactional.id": self._name, "linger.ms": 1})
        self._producer.init_transactions(self._timeout_s)

    def send(self, records):
        reports = {}
        self._producer.begin_transaction()
        for number, (topic, partition, value) in enumerate(records):
            self._producer.produce(
                topic,
                value,
                partition=partition,
                on_delivery=lambda _, one, n=number: reports.update({n: one}),
            )
        if self._producer.flush(self._timeout_s):
            raise TimeoutError("not all records are acknowledged")
        for report in reports.values():
            if report.error():
                raise KafkaException(report.error())
        return [reports[number].offset() for number in range(len(records))]

    def offsets(self, topic, offsets):
        places = [TopicPartition(topic, partition, offset) for partition, offset in offsets]
        group = self._consumer.consumer_group_metadata()
        self._producer.send_offsets_to_transaction(places, group, self._timeout_s)

    def commit(self):
        self._producer.commit_transaction(self._timeout_s)

    def abort(self):
        self._producer.abort_transaction(self._timeout_s)

    def committed(self, topic, partitions):
        found = self._consumer.committed([TopicPartition(topic, one) for one in partitions], self._timeout_s)
        for one in found:
            if one.error:
                raise KafkaException(one.error)
        return [max(one.offset, -1) for one in found]

    def assign(self, places):
        self._consumer.unassign()
        self._consumer.assign([TopicPartition(*place) for place in places])

    def poll(self):
        messages = self._consumer.consume(500, 0.1)
        for one in messages:
            if one.error():
                raise KafkaException(one.error())
        return [[one.topic(), one.partition(), one.offset(), one.value().decode()] for one in messages]


def main():
    client = Client(*sys.argv[1:])
    print("ready", flush=True)
    for line in sys.stdin:
        name, *arguments = json.loads(line)
        try:
            answer = {"result": getattr(client, name)(*arguments)}
        except (KafkaException, TimeoutError) as error:
            answer = {"error": str(error)}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    main()
