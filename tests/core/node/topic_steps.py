"""Writes, reads and alters a topic of a broker in memory that has master keys, and restarts that broker."""

from random import Random

from rafka.core.api.fetch_request import FetchPartition, FetchRequest, FetchTopic
from rafka.core.api.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from rafka.core.config.resource_types import TOPIC
from rafka.core.record.builder import build_batch
from rafka.net.compression import Compression
from tests.core.node.datapath.fetching import rows
from tests.core.node.datapath.producing import send
from tests.core.node.world import World

A, B, WRONG = "a=" + "a" * 64, "b=" + "b" * 64, "a=" + "c" * 64
COMPACTED = {"cleanup_policy": "compact", "segment_ms": "1", "min_cleanable_dirty_ratio": "0"}


def broker(**configs):
    world = World(encryption_keys=f"{A},{B}")
    world.create("t", **{"encryption_key": "a"} | configs)
    return world


def write(world, *records, topic="t", **fields):
    data = build_batch(records, timestamp=world.now.wall, codecs=Compression(), **fields)
    return send(world.connect(), topic, bytes(data), 12, acks=1)


def fetching(offset=0, limit=1 << 30, **fields):
    wanted = FetchPartition(fetch_offset=offset, partition_max_bytes=limit)
    return FetchRequest(topics=[FetchTopic(topic="t", partitions=[wanted])], **fields)


def read(world, *args, **fields):
    return rows(world.connect().ask(fetching(*args, **fields), 12))[0]


def alter(client, name="t", kind=TOPIC, **changes):
    """Return the error message, or None."""
    steps = [
        AlterableConfig(name=key.replace("_", "."), config_operation=int(text is None), value=text)
        for key, text in changes.items()
    ]
    resource = AlterConfigsResource(resource_type=kind, resource_name=name, configs=steps)
    return client.ask(IncrementalAlterConfigsRequest(resources=[resource])).responses[0].error_message


def restart(world, keys, allows_missing="false"):
    world.pairs |= {"encryption.keys": keys, "encryption.allow.missing.keys": allows_missing}
    world.restart(Random(1))
