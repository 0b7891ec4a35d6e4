"""The public names of `rafka.client`, and the import paths of version 0.1.0."""

import subprocess
import sys
from importlib import import_module

import pytest

from rafka import client

RELEASED = {
    "admin": "Admin BROKER TOPIC",
    "aio": "Admin Consumer Producer",
    "asynchronous": "Admin Consumer Producer",
    "batches": "Delivery",
    "blocking": "Admin Consumer Producer",
    "cluster": "Cluster",
    "consumer": "Assigned Consumer Lost Notice Revoked",
    "described": "BrokerAddress ClusterDescription ConfigEntry GroupDescription GroupListing MemberDescription PartitionDescription TopicDescription",
    "errors": "BrokerError BufferFull ClientError Closed CommitFailed Fenced NoOffset NotThere TimedOut Unanswered Unsupported",
    "machine": "ClientMachine",
    "making": "make_admin make_consumer make_producer",
    "offsets": "OffsetAndTimestamp TopicPartition",
    "on_trio": "Admin Consumer Producer",
    "outputs": "Dial HangUp Output Pending Settled Transmit",
    "partitioner": "murmur2 partition_of",
    "producer": "Headers Producer",
    "reading": "ConsumerRecord",
    "script": "Ask Sleep Steps call persist",
    "settings": "ClientOptions ClientSettings ConsumerOptions ConsumerSettings EARLIEST LATEST ProducerOptions ProducerSettings",
    "world": "Chance now",
}


@pytest.mark.parametrize("module", RELEASED)
def test_released_import_paths_work(module):
    imported = import_module(f"rafka.client.{module}")
    assert [name for name in RELEASED[module].split() if not hasattr(imported, name)] == []


def test_the_package_exports_its_listed_names():
    assert [name for name in [*client.__all__, "missing"] if not hasattr(client, name)] == ["missing"]


def test_short_commands_do_not_import_the_state_machines():
    modules = "records.consume topic.status group.commands broker.commands health"
    imports = ", ".join(f"rafka.cli.{name}" for name in modules.split())
    program = f"import sys, {imports}; print('rafka.client.network.network_client' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "False\n"
