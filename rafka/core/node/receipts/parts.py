"""The parts of a node that its receipts use."""

from typing import Protocol

from rafka.core.machine import Entropy, Outbox
from rafka.core.metadata.image import Image
from rafka.core.node.broker_client import BrokerClient
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.partitions import Partitions
from rafka.core.node.replicas.manager import ReplicaManager
from rafka.core.node.requests.controller import ControllerRuntime
from rafka.core.node.requests.partition_queries import PartitionQueries
from rafka.core.node.shutdown import Shutdown


class ReceiptParts(Protocol):
    """A node, as its receipts see it."""

    out: Outbox
    entropy: Entropy
    image: Image
    partitions: Partitions
    replicas: ReplicaManager
    brokers: BrokerClient
    coordinators: Coordinators
    queries: PartitionQueries
    control: ControllerRuntime
    shutdown: Shutdown
