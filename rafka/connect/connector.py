"""The two classes from which connectors derive.

A connector never recovers by itself. After any failure the worker closes it, and opens a new instance at the last
committed position, exactly as after a crash. So there is one way to resume, and every run exercises it.
"""

import logging
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar, Final

import attrs

from rafka.client.offsets import TopicPartition
from rafka.connect.batches import SinkBatch, SourceBatch
from rafka.connect.cluster import ConnectCluster
from rafka.connect.errors import RetriableError
from rafka.connect.positions import OffsetLedger, SinkOffset
from rafka.connect.records import ConnectRecord, SourcePositions

ANY_NAME: Final = "*"
"""Stands for a part of a record's name that is known only with the record."""


@attrs.frozen
class ConnectorContext:
    """What a connector knows of its surroundings."""

    pipeline: str
    """The pipeline's name: letters, digits, ".", "_" and "-". It stays the same over restarts."""
    cluster: ConnectCluster | None = None
    """The pipeline's cluster, for the rare connector that needs clients of its own; None in tests and most dry runs."""
    stopping: threading.Event = attrs.field(factory=threading.Event)
    """Set at shutdown. Pause with `stopping.wait(seconds)`, not with `time.sleep`."""
    log: Callable[[str], None] = logging.getLogger("rafka.connect").info
    """Writes a line to the log, with secrets removed."""
    is_dry_run: bool = False
    """Whether `rafka connect test` only looks at some records. A source then leaves nothing behind."""
    ledger: OffsetLedger = attrs.field(factory=OffsetLedger, kw_only=True)
    """Computes the offsets that an exactly-once sink stores with a batch. See `SinkConnector.stored_offsets`."""
    on_gap: Callable[[], None] = attrs.field(default=lambda: None, kw_only=True)
    """Called by `report_gap`, so that the worker counts the gap."""
    on_wait: Callable[[str], None] = attrs.field(default=lambda _: None, kw_only=True)
    """Called by `wait`, so that the worker shows the reason in the status and stays in its consumer group."""
    keys_have_schema: bool = attrs.field(default=False, kw_only=True)
    """Whether a source's keys are written with their schema or its id, so that a change of type changes their bytes."""
    on_divergence: Callable[[str], object] = attrs.field(default=lambda _: None, kw_only=True)
    """Called by `report_gap` with its message, so that the worker marks the pipeline as diverged."""
    on_first_snapshot: Callable[[str], bool] = attrs.field(default=lambda _: False, kw_only=True)
    """A source with `marks_rows` calls it with a table's `topic` before it reads a table that it has not followed.

    It returns whether the pipeline has written rows of that table before. The snapshot must then renew and sweep it.
    """
    last_rebuild_ms: Callable[[], int] = attrs.field(default=lambda: 0, kw_only=True)
    """For a sink: the time of the last `rafka rebuild` that has corrected its rows, or 0."""
    is_in_use: Callable[[str], bool] = attrs.field(default=lambda _: True, kw_only=True)
    """For a sink: whether the pipeline of that name runs, or has finished its last run."""
    on_shared_deletion: Callable[[str, Mapping[str, Sequence[str]]], None] | None = attrs.field(
        default=None, kw_only=True
    )
    """If set, a SQL sink calls it before it commits deletions in a table that other pipelines have written.

    It gets the table's name and the input topics of each of those pipelines, and may raise FatalError.
    """

    def report_gap(self, what: str) -> None:
        """Log and count a gap, and mark the pipeline as diverged: records were lost, or their source was replaced."""
        self.log(what)
        self.on_gap()
        self.on_divergence(what)

    def wait(self, reason: str, seconds: float) -> None:
        """Pause within `write`, before the refused part of a batch is sent again.

        Raises RetriableError if the write should be abandoned, because of a shutdown or a rebalance.
        """
        self.on_wait(reason)
        if self.stopping.wait(seconds):
            raise RetriableError(reason)


@attrs.frozen
class NoSettings:
    """The settings of a connector that has none."""


class ConnectorBase:
    """What sources and sinks share. A subclass declares `settings: ItsClass`, an attrs class or a dataclass.

    The constructor must not touch the other system: that is for `open`.

    A setting can be a `str`, `int`, `float`, `bool`, `Literal`, `Path`, `timedelta`, `ByteSize`, `Secret` or another
    settings class, or a list, tuple, dict or optional of these. For further checks, raise SettingError in
    `__post_init__`. The docstring below a field appears in `rafka connect list TYPE`.
    """

    settings: Any
    retriable: ClassVar[tuple[type[Exception], ...]] = (ConnectionError, TimeoutError)
    """The exceptions that are treated like RetriableError. After any other, the whole process is restarted."""

    def __init__(self, settings: Any, context: ConnectorContext) -> None:
        self.settings = settings
        self.context = context

    def is_retriable(self, error: Exception) -> bool:
        """Whether waiting may cure an error. Override it where the class of an exception does not tell."""
        return isinstance(error, (RetriableError, *self.retriable))

    def check(self) -> None:
        """Try the settings on the other system without changing it, for `rafka connect validate --connect`."""

    def close(self) -> None:
        """Release connections and files, also after an `open` that failed. A crash skips it, so it saves nothing."""


class SourceConnector(ConnectorBase, ABC):
    """The base class of connectors that read another system.

    If the system can be read again from a stored position, its records are delivered exactly once. A queue has no
    positions: its messages are acknowledged after the commit, and so are delivered at least once.
    """

    writes_topics: ClassVar[bool] = False
    """Whether the connector produces its records itself, as a mirror does.

    Its batches then carry only positions and the count `written`.
    """
    counts_deliveries: ClassVar[bool] = False
    """Whether the server drops a message after too many redeliveries.

    If such a message stops a pipeline that has no dead-letter topic, the worker first saves a copy of it.
    """
    needs_dead_letters: ClassVar[bool] = False
    """Whether the pipeline must have a dead-letter topic, because any stray sender could stop it otherwise."""
    keeps_input: ClassVar[bool] = False
    """Whether a rejected record can be read again at its `place`, so that its dead letter needs no copy."""

    @classmethod
    def record_names(cls, settings: Any) -> Sequence[str] | None:
        """Return each `topic` that the records can have, so that a misspelt `only` of a transform is refused.

        "" is for records without one, and * for a part that the data chooses. A database's source returns None
        if the names are those of the tables that it finds when it connects.
        """
        del settings
        return [ANY_NAME]

    def marks_rows(self) -> bool:
        """Whether keyed records get a generation header, so that a batch's `swept_tables` can delete them later."""
        return False

    def open(self, positions: SourcePositions) -> None:
        """Connect, and go to the committed positions. At the first start there are none."""

    @abstractmethod
    def poll(self, timeout_s: float) -> SourceBatch | None:
        """Return the next records, some thousands at most; None after waiting about `timeout_s` in vain.

        The worker polls again only after it has committed this batch, which holds back a fast source.
        """

    def take_blank_rows(self) -> Sequence[ConnectRecord]:
        """Return a record of nulls, with its schemas, for each table that is new or has changed since the last call.

        The worker does not write them. It creates their topics, and declares their columns to `rafka sql`.
        """
        return ()

    def note_rejection(self, batch: SourceBatch, record: ConnectRecord, reason: str) -> None:
        """Called before the commit for each record that a transform or the topic's format has rejected."""

    def acknowledge(self, batch: SourceBatch) -> None:
        """Tell the other system that a batch is committed. A crash may come between the commit and this call."""

    def lag(self) -> Mapping[str, int]:
        """Return how much waits to be read, by unit ("records" or "bytes"), if known. Called every few seconds."""
        return {}


class SinkConnector(ConnectorBase, ABC):
    """Writes to another system: at least once, or exactly once if it stores offsets together with the records."""

    format: ClassVar[str] = "json"
    """How values are read unless the pipeline says otherwise. With "bytes", keys stay bytes too."""
    takes_types: ClassVar[bool] = False
    """Whether the sink gets fields with their source's types (including JsonText and UnionValue) and a
    `value_schema`.
    """
    takes_protobuf_types: ClassVar[bool] = False
    """Whether Protobuf's messages have a `value_schema` too. Otherwise their fields are typed by their values."""
    takes_table_headers: ClassVar[bool] = False
    """Whether rows in plain JSON get the types and the primary key that their header `rafka.table` declares."""
    batch_records: int = 2000
    batch_bytes: int = 16 << 20
    batch_s: float = 0.0
    """A batch is written once it has that many records or bytes, or is that old. `open` may set all three."""

    @classmethod
    def format_for(cls, settings: Any) -> str:
        """Return `format`. Override it if that depends on the settings."""
        del settings
        return cls.format

    def open(self) -> None:
        """Connect."""

    def stored_offsets(
        self, partitions: Sequence[TopicPartition]
    ) -> Mapping[TopicPartition, SinkOffset | int] | None:
        """Return the next offset to read for each partition that has one stored; None to use the group's offsets.

        This is called whenever partitions are assigned. A sink that keeps its own offsets stores, atomically with
        the records, what `context.ledger.advanced` returns for each range of `batch.offsets`. A plain number does
        not identify its topic, so a topic that was deleted and recreated may then go unnoticed.
        """
        del partitions
        return None

    @abstractmethod
    def write(self, batch: SinkBatch) -> None:
        """Write a batch, and return only when it is durable. The group's offsets are committed next."""

    def check_destination(self) -> None:
        """Called every ten seconds between two writes, to notice a restore of the destination while the sink is idle.

        A sink that keeps its own offsets passes a function that reads them to `context.ledger.check_stored`.
        """
