"""Reads the audit topic, which has one partition, as a stream of records or of parsed entries."""

from collections import OrderedDict
from collections.abc import Iterator

from rafka.cli.network.offsets import NO_EPOCH
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.records.bounds import Start, StopCondition
from rafka.cli.records.consumer import ConsoleConsumer
from rafka.client.batches.reader import ConsumerBatch
from rafka.client.network.topology import metadata_request
from rafka.client.offsets import EARLIEST, Position
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import ErrorCode, RafkaError
from rafka.core.metadata.topics.names import AUDIT_TOPIC
from rafka.core.record.builder import Record
from rafka.core.security.audit.entry import AuditEntry, parse_entry

_RECENT_MAX = 100_000
"""The number of recent entries that are remembered in order to drop duplicates."""
_AUDIT_PARTITION = AUDIT_TOPIC, 0


def read_records(
    cluster: ConnectionPool, since_ms: int | None = None, *, follows: bool = False
) -> Iterator[Record]:
    """Yield the records up to the present end, or for ever. Raises RafkaError."""
    answer = cluster.any.call(metadata_request([AUDIT_TOPIC], may_create=False), MetadataResponse)
    if answer.topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        raise RafkaError(
            "this cluster has no audit log, or the user is in a tenant: the nodes need audit.log.enable=true"
        )
    batches: list[ConsumerBatch] = []
    with ConnectionPool(cluster.any.address, [AUDIT_TOPIC]) as pool:
        consumer = ConsoleConsumer(pool, batches.append, StopCondition(to_end=not follows), [AUDIT_TOPIC])
        start = Start(EARLIEST if since_ms is None else since_ms).offsets(pool, [_AUDIT_PARTITION])[
            _AUDIT_PARTITION
        ]
        consumer.assign({_AUDIT_PARTITION: Position(start, NO_EPOCH)})
        while consumer.poll():
            yield from (Record(*row) for batch in batches for row in batch.rows())
            batches.clear()


def read_entries(
    cluster: ConnectionPool, since_ms: int | None = None, *, follows: bool = False
) -> Iterator[AuditEntry]:
    """Yield the entries, without those that a node's retry has stored again. Raises RafkaError."""
    recent: OrderedDict[int, None] = OrderedDict()
    for record in read_records(cluster, since_ms, follows=follows):
        entry = parse_entry(record.value)
        if entry is None or entry.time_ms < (since_ms or 0) or hash(record.value) in recent:
            continue
        recent[hash(record.value)] = None
        if len(recent) > _RECENT_MAX:
            recent.popitem(last=False)
        yield entry
