"""Produces at every stage of their way. It runs under 0.2.0 and today's version; as a script it prints snapshots."""

import pickle
import sys

from rafka.core.api.find_coordinator_request import FindCoordinatorRequest
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.produce_request import PartitionProduceData, ProduceRequest, TopicProduceData
from rafka.core.record.builder import Record, build_batch
from rafka.core.recording.frozen import freeze
from tests.core.node.world import WALL_MS, World

WIDTH = 201
"""Release 0.2.0 divides a request with this many batches into three."""


def entry(index, value=b"v", **fields):
    records = bytes(build_batch([Record(b"k", value)], timestamp=WALL_MS, **fields))
    return PartitionProduceData(index=index, records=records)


def request(entries, **fields):
    topic = TopicProduceData(name="t", partition_data=entries)
    return ProduceRequest(acks=-1, timeout_ms=1000, topic_data=[topic], **fields)


def begin():
    """Return a world, and its clients with a wide request, a wide transaction, and a true and a false repeat."""
    world = World(transaction_state_log_num_partitions="1", record_validation="header")
    world.create("t", 3)
    clients = wide, transactional, repeating = [world.connect() for _ in range(3)]
    wide.ask(request([entry(index) for index in range(3)]), 12)
    transactional.ask(FindCoordinatorRequest(key_type=1, coordinator_keys=["id"]))
    state = transactional.ask(InitProducerIdRequest(transactional_id="id", transaction_timeout_ms=60_000))
    producer = {"producer_id": state.producer_id, "producer_epoch": state.producer_epoch}

    absent = entry(9)
    wide.send(request([absent, *[entry(0)] * WIDTH]), 12)
    wide.send(request([entry(0)]), 12)
    first = entry(1, base_sequence=0, transactional=True, **producer)
    transactional.send(request([first, *[absent] * WIDTH], transactional_id="id"), 12)
    for value in (b"first", b"first", b"other"):
        repeating.send(request([entry(2, value, producer_id=77, producer_epoch=0, base_sequence=0)]), 12)
    return world, clients


if __name__ == "__main__":
    world, _ = begin()
    snapshots = []
    for _ in range(5):  # no effect is performed, so the disk stays as `begin` has left it
        snapshots.append(freeze(world.server, world.chance))
        world.server.tick(world.now)
    sys.stdout.buffer.write(pickle.dumps(snapshots))
