"""Reads partition 0 of each BOOTSTRAP/TOPIC with kafka-python 2.0, and prints the values and the remaining lag."""

import importlib
import json
import sys
import time
from types import SimpleNamespace

PATIENCE = 30  # seconds


def read_to_end(kafka, target):
    bootstrap, topic = target.split("/")
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=bootstrap, auto_offset_reset="earliest", fetch_max_wait_ms=20
    )
    partition = kafka.TopicPartition(topic, 0)
    consumer.assign([partition])
    end, deadline, values = consumer.end_offsets([partition])[partition], time.monotonic() + PATIENCE, []
    while consumer.position(partition) < end and time.monotonic() < deadline:
        values += [record.value.decode("latin-1") for record in consumer.poll(50).get(partition, ())]
    print(json.dumps({"fact": target, "seen": {"values": values, "lag": end - consumer.position(partition)}}))
    consumer.close()


if __name__ == "__main__":
    # The library's own copy of `six` cannot provide this module on Python 3.12 and later.
    sys.modules["kafka.vendor.six.moves"] = SimpleNamespace(range=range)
    library = importlib.import_module("kafka")
    assert library.__version__.startswith("2.0."), library.__file__
    for argument in sys.argv[1:]:
        read_to_end(library, argument)
