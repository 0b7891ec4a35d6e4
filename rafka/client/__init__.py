"""A Kafka client. `Producer`, `Consumer` and `Admin` block; `aio` and `on_trio` have the same for asyncio and trio.

Each wraps a state machine without I/O (`producer`, `consumer`, `admin.py`) that reaches brokers through `network`
and is run by one of the `drivers`. The names below are imported on first use.
"""

from typing import TYPE_CHECKING

from rafka.client.exports import lazy_exports
from rafka.core.config.resource_types import BROKER, GROUP

if TYPE_CHECKING:
    from rafka.client.batches.reader import ConsumerBatch, ConsumerRecord
    from rafka.client.blocking import Admin, Consumer, Producer, ShareConsumer, View, Worker
    from rafka.client.consumer.callbacks import Assigned, Lost, Revoked
    from rafka.client.drivers.factory import make_admin, make_consumer, make_producer, make_share_consumer
    from rafka.client.drivers.system import ClientEnvironment
    from rafka.client.errors import (
        AuthenticationFailed,
        BadLookup,
        BrokerError,
        ClientError,
        Closed,
        CommitFailed,
        CommitUnknown,
        Fenced,
        LogTruncated,
        NoOffset,
        NotAuthorized,
        RecordsDeleted,
        TimedOut,
        TransactionAborted,
        Unanswered,
        Unsupported,
        ViewNotReadable,
    )
    from rafka.client.offsets import OffsetAndTimestamp, TopicPartition
    from rafka.client.producer.batches import BatchDelivery, Delivery
    from rafka.client.producer.transaction import ProducerTransaction
    from rafka.client.reports.brokers import BrokerStatus
    from rafka.client.reports.descriptions import (
        BrokerAddress,
        ClusterDescription,
        ConfigEntry,
        GroupDescription,
        GroupListing,
        MemberDescription,
        PartitionDescription,
        RebalanceDescription,
        TopicDescription,
    )
    from rafka.client.reports.health import ClusterHealth
    from rafka.client.reports.lag import GroupLag, PartitionLag
    from rafka.client.reports.quorum import QuorumReplica, QuorumStatus
    from rafka.client.reports.quotas import ClientQuota
    from rafka.client.reports.receipts import ReceiptIncident
    from rafka.client.reports.replication import UnhealthyPartition
    from rafka.client.reports.topic import TopicStatus
    from rafka.client.reports.transactions import ActiveProducer, TransactionDescription
    from rafka.client.reports.usage import PartitionUsage, TopicUsage
    from rafka.client.security.acls import (
        Acl,
        AclFilter,
        AclOperation,
        AclPermission,
        PatternType,
        ResourceType,
    )
    from rafka.client.security.settings import ClientSecurity
    from rafka.client.settings import EARLIEST, LATEST
    from rafka.client.share.records import ShareRecord
    from rafka.client.view_reader.freshness import ViewFreshness
    from rafka.client.view_reader.reader import ViewAnswer, ViewChange
else:
    __getattr__ = lazy_exports(
        __name__,
        {
            "blocking": "Admin Consumer Producer ShareConsumer View Worker",
            "consumer.callbacks": "Assigned Lost Revoked",
            "batches.reader": "ConsumerBatch ConsumerRecord",
            "drivers.factory": "make_admin make_consumer make_producer make_share_consumer",
            "drivers.system": "ClientEnvironment",
            "errors": "BrokerError ClientError Closed CommitFailed Fenced LogTruncated NoOffset RecordsDeleted "
            "CommitUnknown TransactionAborted TimedOut Unanswered Unsupported AuthenticationFailed NotAuthorized "
            "BadLookup ViewNotReadable",
            "view_reader.freshness": "ViewFreshness",
            "view_reader.reader": "ViewAnswer ViewChange",
            "security.settings": "ClientSecurity",
            "security.acls": "Acl AclFilter AclOperation AclPermission PatternType ResourceType",
            "offsets": "OffsetAndTimestamp TopicPartition",
            "producer.batches": "BatchDelivery Delivery",
            "reports.descriptions": "BrokerAddress ClusterDescription ConfigEntry GroupDescription GroupListing "
            "MemberDescription PartitionDescription RebalanceDescription TopicDescription",
            "producer.transaction": "ProducerTransaction",
            "share.records": "ShareRecord",
            "reports.transactions": "ActiveProducer TransactionDescription",
            "settings": "EARLIEST LATEST",
            "reports.brokers": "BrokerStatus",
            "reports.health": "ClusterHealth",
            "reports.lag": "GroupLag PartitionLag",
            "reports.quorum": "QuorumReplica QuorumStatus",
            "reports.quotas": "ClientQuota",
            "reports.receipts": "ReceiptIncident",
            "reports.replication": "UnhealthyPartition",
            "reports.topic": "TopicStatus",
            "reports.usage": "PartitionUsage TopicUsage",
        },
    )

__all__ = [
    "BROKER",
    "EARLIEST",
    "GROUP",
    "LATEST",
    "Acl",
    "AclFilter",
    "AclOperation",
    "AclPermission",
    "ActiveProducer",
    "Admin",
    "Assigned",
    "AuthenticationFailed",
    "BadLookup",
    "BatchDelivery",
    "BrokerAddress",
    "BrokerError",
    "BrokerStatus",
    "ClientEnvironment",
    "ClientError",
    "ClientQuota",
    "ClientSecurity",
    "Closed",
    "ClusterDescription",
    "ClusterHealth",
    "CommitFailed",
    "CommitUnknown",
    "ConfigEntry",
    "Consumer",
    "ConsumerBatch",
    "ConsumerRecord",
    "Delivery",
    "Fenced",
    "GroupDescription",
    "GroupLag",
    "GroupListing",
    "LogTruncated",
    "Lost",
    "MemberDescription",
    "NoOffset",
    "NotAuthorized",
    "OffsetAndTimestamp",
    "PartitionDescription",
    "PartitionLag",
    "PartitionUsage",
    "PatternType",
    "Producer",
    "ProducerTransaction",
    "QuorumReplica",
    "QuorumStatus",
    "RebalanceDescription",
    "ReceiptIncident",
    "RecordsDeleted",
    "ResourceType",
    "Revoked",
    "ShareConsumer",
    "ShareRecord",
    "TimedOut",
    "TopicDescription",
    "TopicPartition",
    "TopicStatus",
    "TopicUsage",
    "TransactionAborted",
    "TransactionDescription",
    "Unanswered",
    "UnhealthyPartition",
    "Unsupported",
    "View",
    "ViewAnswer",
    "ViewChange",
    "ViewFreshness",
    "ViewNotReadable",
    "Worker",
    "make_admin",
    "make_consumer",
    "make_producer",
    "make_share_consumer",
]
