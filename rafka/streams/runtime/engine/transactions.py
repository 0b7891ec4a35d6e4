"""The engine's transactions: output, changelogs and input offsets are committed together, one transaction at a
time.

Nothing is sent before a transaction is complete, so it is open at the broker for only a few round trips. A batch is
retried until it is answered. Every other failure has one remedy: a new producer epoch, which makes the broker
either commit or abort the transaction, and fences its delayed requests. The engine then reads the committed offsets
to learn which happened.

Sources: KIP-98, KIP-447, KIP-890.
"""

from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import Final

from rafka.client.batches.produce import TOO_LARGE
from rafka.client.batches.writer import BatchWriter
from rafka.client.configs import alter_configs, setting_steps, skip_refused
from rafka.client.errors import (
    FENCED,
    GAP,
    BrokerError,
    ClientError,
    CommitFailed,
    TimedOut,
    Unanswered,
    is_retriable,
)
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.group.requests import TRANSACTION_KEY
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import ConsumedOffsets, TopicPartition
from rafka.client.producer.transaction_requests import TransactionRequests
from rafka.client.script import Steps, persist
from rafka.client.settings import CODECS
from rafka.core.config.resource_types import TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.record.builder import build_batch
from rafka.core.record.columns import BatchEncoder
from rafka.core.record.compression import Codecs
from rafka.core.record.reader import rows_of
from rafka.streams.guard import RefusedFor
from rafka.streams.operators.operation import OutputRow
from rafka.streams.runtime.engine.expiry import OutputExpiry
from rafka.streams.runtime.engine.settings import StreamsSettings

RECOVERABLE: Final = frozenset(
    (
        *FENCED,
        *GAP,
        ErrorCode.DUPLICATE_SEQUENCE_NUMBER,
        ErrorCode.INVALID_TXN_STATE,
        ErrorCode.TRANSACTION_ABORTABLE,
        ErrorCode.UNKNOWN_SERVER_ERROR,
    )
)
ROUND_BYTES: Final = 8 << 20
"""The size at which a round of requests takes no more batches."""
REFUSALS: Final = (*TOO_LARGE, ErrorCode.INVALID_TIMESTAMP, ErrorCode.INVALID_RECORD)
"""The errors for which single records of a batch may be to blame."""
ANY_TIME: Final = {f"message.timestamp.{side}.max.ms": str((1 << 63) - 1) for side in ("before", "after")}
"""The topic configs that allow any timestamp. Repartition topics need them, since their records carry event times."""
WIDENINGS: Final = 8
"""How often the engine sets `ANY_TIME` on a repartition topic and retries, before the record counts as refused."""

LogEnds = dict[TopicPartition, int]
"""The offset after a transaction's last record, in each partition that it writes."""
_Outputs = dict[TopicPartition, BatchEncoder]


class RecordRefused(BrokerError):
    """The broker has refused one particular record. `flaw` says which property of the record is to blame."""

    topic: str
    row: OutputRow
    flaw: RefusedFor


def is_recoverable(error: ClientError) -> bool:
    """Return whether the same work may be committed under a new epoch."""
    if isinstance(error, BrokerError) and error.code in RECOVERABLE:
        return True
    return isinstance(error, CommitFailed | TimedOut) or is_retriable(error)


class TransactionWriter:
    """Buffers the records of the open transaction, and provides the scripts that commit it or get a new epoch."""

    def __init__(
        self,
        cluster: NetworkClient,
        group: CoordinatorClient,
        transactional_id: str,
        settings: StreamsSettings,
        codecs: Codecs,
        repartition_topics: Collection[str] = (),
    ) -> None:
        self.size_bytes = 0
        """The size of the buffered records."""
        self.expiry: OutputExpiry | None = None
        """Checks the age of the records before they are sent."""
        self._cluster = cluster
        self._group = group
        self._coordinator = CoordinatorClient(cluster, transactional_id, key_type=TRANSACTION_KEY)
        self._requests = TransactionRequests(
            transactional_id, settings.transaction_timeout_ms, settings.transaction_version_max
        )
        self._writer = BatchWriter(self._requests, CODECS[settings.compression_type], codecs)
        self._batch_bytes = settings.batch_bytes
        self._limits: dict[str, int] = {}
        """Smaller batch sizes for the topics that have refused a batch of `batch_bytes`."""
        self._is_compressing = settings.compression_type != "none"
        self._widenings = dict.fromkeys(repartition_topics, WIDENINGS)
        self._open: _Outputs = {}
        self._has_doubts = False
        """Whether a request of this epoch has failed in a way that may yet let it reach the broker."""

    def add(self, topic: str, partition: int, rows: Sequence[OutputRow]) -> None:
        """Add records to the open transaction."""
        topic_partition = TopicPartition(topic, partition)
        if topic_partition not in self._open:
            self._open[topic_partition] = BatchEncoder(self._limits.get(topic, self._batch_bytes))
        self.size_bytes += self._open[topic_partition].add(rows)

    def discard(self) -> None:
        """Forget the records of the open transaction."""
        self._open = {}
        self.size_bytes = 0

    def restart(self) -> Steps[LogEnds]:
        """Discard the open transaction, and return the script that gets a new epoch."""
        self.discard()
        return self._renewing()

    def commit(self, consumed: Callable[[LogEnds], ConsumedOffsets]) -> Steps[LogEnds]:
        """Begin the next transaction, and return the script that commits the current one.

        `consumed` is called once the records are written, with their end offsets, and returns the input offsets to
        commit.
        """
        outputs = self._open
        self.discard()
        return self._committing(outputs, consumed)

    def _renewing(self) -> Steps[LogEnds]:
        def initialize(node: int) -> Steps[None]:
            self._requests.producer_id = self._requests.epoch = -1  # the broker may know a later epoch
            return self._requests.initialize(node)

        yield from self._ask(initialize)
        self._writer.restart_sequences()
        self._has_doubts = False
        return {}

    def _committing(
        self, outputs: _Outputs, consumed: Callable[[LogEnds], ConsumedOffsets]
    ) -> Steps[LogEnds]:
        requests = self._requests
        ends = LogEnds()
        if self.expiry:
            yield from persist(partial(self.expiry.check, outputs))
        # With version 1 of the transaction protocol, partitions and the group must be added explicitly. Version 2
        # (KIP-890) does that implicitly, and bumps the epoch at each commit.
        if requests.version == 1:
            if outputs:
                yield from self._ask(partial(requests.add_partitions, list(outputs)))
            yield from self._ask(partial(requests.add_group, self._group.group_id))
        while any(output.batches for output in outputs.values()):
            yield from persist(partial(self._noting_doubts, partial(self._produce, outputs, ends)))
        yield from self._ask(
            partial(requests.commit_offsets, self._cluster.topology, consumed(ends)), self._group
        )
        yield from self._ask(partial(requests.end, commits=True))
        if requests.version > 1:
            self._writer.restart_sequences()
        elif self._has_doubts:
            # Version 1 keeps its epoch, so a delayed EndTxn could end the next transaction.
            yield from self._renewing()
        return ends

    def _ask(
        self, request: Callable[[int], Steps[None]], group: CoordinatorClient | None = None
    ) -> Steps[None]:
        """Send a request with retries, to the transaction coordinator or else to the coordinator of `group`."""
        target = group or self._coordinator

        def attempt() -> Steps[None]:
            yield from request((yield from target.coordinator()))

        return target.persist(partial(self._noting_doubts, attempt))

    def _noting_doubts(self, attempt: Callable[[], Steps[None]]) -> Steps[None]:
        """Run one attempt. If it fails and may still take effect, set `_has_doubts` and refresh the metadata."""
        try:
            yield from attempt()
        except ClientError as error:
            has_no_effect = isinstance(error, BrokerError) and error.code == ErrorCode.CONCURRENT_TRANSACTIONS
            if not has_no_effect:
                self._has_doubts = True
                self._cluster.refresh()
            raise

    def _produce(self, outputs: _Outputs, ends: LogEnds) -> Steps[None]:
        """Send the first batch of each partition. An accepted batch is removed, and a refused one is split in two.

        Splitting goes on until the refused record is alone. If several partitions fail, the least recoverable error
        is raised.
        """
        cluster = self._cluster
        batches = {}
        size = 0
        for topic_partition, encoder in outputs.items():
            if encoder.batches and size < ROUND_BYTES:
                batches[topic_partition] = self._writer.build(topic_partition, encoder.batches[0], 0)
                size += len(batches[topic_partition])
        outcomes = yield from self._writer.send(
            cluster.topology, batches, cluster.settings.request_timeout_ms
        )
        errors: list[ClientError] = []
        for topic_partition, outcome in outcomes.items():
            encoder = outputs[topic_partition]
            if isinstance(outcome, int):
                ends[topic_partition] = outcome + encoder.batches.popleft().count
            elif not isinstance(outcome, BrokerError) or outcome.code not in REFUSALS:
                errors.append(outcome)
            elif outcome.code == ErrorCode.INVALID_TIMESTAMP and self._widenings.get(topic_partition.topic):
                yield from self._widen(topic_partition.topic)
                errors.append(Unanswered(f"{topic_partition} does not take any time yet"))
            elif encoder.batches[0].count > 1:
                encoder.halve()
                if outcome.code in TOO_LARGE:
                    self._limits[topic_partition.topic] = encoder.limit
            else:
                errors.append(self._refusal(topic_partition, encoder, outcome))
        if errors:
            raise min(errors, key=lambda error: (is_recoverable(error), is_retriable(error)))

    def _widen(self, topic: str) -> Steps[None]:
        """Set `ANY_TIME` on a repartition topic. If that is denied, the record is refused in the end.

        The topic is not created with these configs, because its configs are part of the group's topology, which
        must stay the same.
        """
        self._widenings[topic] -= 1
        yield from alter_configs({(TOPIC, topic): setting_steps(ANY_TIME)}, on_refusal=skip_refused)

    def _refusal(
        self, topic_partition: TopicPartition, encoder: BatchEncoder, error: BrokerError
    ) -> RecordRefused:
        """Return the error for a refused batch that holds a single record."""
        batch = encoder.batches[0]
        why = error.message
        row = rows_of(build_batch(batch, timestamp=0))[0][:4]
        flaw: RefusedFor = "content"
        if error.code in TOO_LARGE:
            why = f"a record of {len(batch.body)} bytes exceeds the topic's max.message.bytes"
            flaw = "content" if self._is_compressing else "size"
        elif error.code == ErrorCode.INVALID_TIMESTAMP:
            flaw = "time"
        elif row[0] is None and "compacted" in (why or "").lower():
            flaw = "no key"
        refusal = RecordRefused(error.code, str(topic_partition), why)
        refusal.topic = topic_partition.topic
        refusal.row = row
        refusal.flaw = flaw
        return refusal
