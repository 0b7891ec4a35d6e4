"""Consumers that are as easily confused by empty batches and markers as the real clients of their Fetch versions."""

from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.record.builder import records_of
from rafka.core.replication.follower import whole_batches
from rafka.net.compression import Compression

CLIENTS = {
    "kafka-python": (4, ""),
    "kafka-go": (10, ""),
    "kafkajs": (11, ""),
    "librdkafka": (16, "librdkafka"),
}
"""The version of Fetch that each client uses, and the software that it names."""
MIRROR = (17, "")


def fetch(world, client, offset, topic="t", limit=1 << 20, **fields):
    """Return the whole batches of one response."""
    version, software = client
    connection = world.connect()
    if software:
        connection.ask(ApiVersionsRequest(client_software_name=software, client_software_version="1"))
    wanted = FetchTopic(partitions=[FetchPartition(fetch_offset=offset, partition_max_bytes=limit)])
    if version >= 13:
        wanted.topic_id = world.node.image.topics[topic].topic_id
    else:
        wanted.topic = topic
    request = FetchRequest(topics=[wanted], **{"max_wait_ms": 50, "min_bytes": 1} | fields)
    (partition,) = connection.ask(request, version, wait_ms=50).responses[0].partitions
    assert not partition.error_code
    return whole_batches(memoryview(bytes(partition.records)))


def consume(fetch_at, version, end, position=0):
    """Read to `end` as the most easily confused client of a Fetch version would. Return the delivered offsets."""
    delivered, committed = [], position
    while position < end:
        batches = fetch_at(position)
        assert batches, f"stuck at {position}"
        for batch, header in batches:
            assert header.count, f"an empty batch at {header.base_offset}"
            offsets = [
                record.offset for record in records_of(batch, Compression()) if record.offset >= position
            ]
            if not header.is_control or version < 11:
                delivered += offsets
            committed = offsets[-1] + 1 if offsets else committed
            assert header.last_offset >= position
            position = header.last_offset + 1
    assert position == end
    assert version < 11 or committed == end, "librdkafka commits the offset after the last record or marker"
    return delivered


def read(world, client, end, position=0, **options):
    return consume(lambda offset: fetch(world, client, offset, **options), client[0], end, position)
