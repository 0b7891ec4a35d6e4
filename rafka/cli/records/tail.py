"""`consume --tail`: the last records of several partitions, merged by timestamp.

Offsets do not count records: compaction, transaction markers and --grep leave gaps. Each partition is therefore read
backwards in growing steps until it has given enough. Memory is proportional to the number of records asked for.
"""

from collections import deque
from collections.abc import Callable, Mapping
from heapq import merge

from rafka.cli.network.offsets import PartitionKey
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.records.bounds import StopCondition, offsets_at
from rafka.cli.records.consumer import ConsoleConsumer
from rafka.client.batches.reader import ConsumerBatch
from rafka.client.offsets import EARLIEST, Position
from rafka.core.record.reader import RecordRow

GROWTH = 8


def last_records(
    cluster: ConnectionPool,
    ends: Mapping[PartitionKey, int],
    count: int,
    select: Callable[[ConsumerBatch], list[RecordRow]],
) -> deque[tuple[PartitionKey, RecordRow]]:
    """Return the last `count` selected records before the ends, oldest first. Raises RafkaError."""
    window: deque[RecordRow] = deque(maxlen=count)
    consumer = ConsoleConsumer(
        cluster, lambda batch: window.extend(select(batch)), StopCondition(), cluster.topics
    )
    newest: deque[tuple[PartitionKey, RecordRow]] = deque()
    for partition, earliest in offsets_at(cluster, ends, EARLIEST).items():
        rows: list[tuple[PartitionKey, RecordRow]] = []
        end = ends[partition]
        step = count
        while end > earliest and len(rows) < count:
            start = max(earliest, end - step)
            consumer.assign({partition: Position(start)}, {partition: end})
            while consumer.poll():
                pass
            rows[:0] = [(partition, row) for row in window]
            window.clear()
            end = start
            step *= GROWTH
        if rows:
            # Merge by timestamp, which is the fourth field of a row.
            newest = deque(merge(newest, rows[-count:], key=lambda entry: entry[1][3]), maxlen=count)
    return newest
