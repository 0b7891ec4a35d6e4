"""A task is what one process does: it moves records between one connector and the cluster."""

import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from fnmatch import fnmatchcase
from functools import cached_property
from typing import Any, NamedTuple, Protocol, TypeAlias, runtime_checkable

import attrs

from rafka.client.dead_letters.letters import WITHHELD_NOTE
from rafka.common.formats.migrations import refuse_compatibility_variable
from rafka.connect.cluster import ConnectCluster
from rafka.connect.connector import ConnectorBase, ConnectorContext, SinkConnector
from rafka.connect.errors import FatalError, RejectedRecord, RetriableError
from rafka.connect.pipeline.field_types import runs_without_wrappers, without_wrappers
from rafka.connect.pipeline.topics import (
    PLACEHOLDER,
    TopicDecoder,
    TopicEncoder,
    TopicSinkSettings,
    TopicSourceSettings,
)
from rafka.connect.records import ConnectRecord, EncodedRecord, RecordOrigin, to_bytes
from rafka.connect.runs import (
    BatchRuns,
    ConnectRun,
    Rejections,
    changed_singly,
    convert_runs,
    runs_of,
    without,
)

RecordTransform: TypeAlias = Callable[[ConnectRecord], Iterable[ConnectRecord]]
"""Returns what becomes of a record: none, one or several. Raises RejectedRecord."""
ERROR_PREFIX = "__connect.errors."
"""That of the headers of Kafka Connect's dead letters (KIP-298)."""
LETTER_BYTES_MAX = 1_000_000
REASON_MAX = 1000
SAME_NUMBERS = range(sys.maxsize)
"""The `inputs` of records that have kept the numbers of their inputs."""
WITHHELD = "the reason is withheld, since it may quote a hidden field: `rafka connect test` shows it"


@runtime_checkable
class ConnectedTransform(Protocol):
    """A transform that uses the cluster. In a dry run it writes nothing."""

    def connect(self, cluster: ConnectCluster, *, is_dry_run: bool) -> None: ...
    def close(self) -> None: ...


@runtime_checkable
class RunTransform(Protocol):
    """A transform that makes at most one record of each, and has no side effects. Raises RejectedRecord."""

    def change_run(self, run: ConnectRun) -> list[ConnectRun]: ...


class TransformedRuns(NamedTuple):
    """What the transforms have made of a batch."""

    runs: list[ConnectRun]
    inputs: Sequence[int] = SAME_NUMBERS
    """By the number of each record, the number of the input that it was made of."""


@attrs.frozen
class LimitedTransform:
    """A transform of the records whose topic matches one of the patterns."""

    transform: RecordTransform
    patterns: tuple[str, ...]

    def applies_to(self, topic: str) -> bool:
        return any(fnmatchcase(topic, pattern) for pattern in self.patterns)

    def __call__(self, record: ConnectRecord) -> Iterable[ConnectRecord]:
        return self.transform(record) if self.applies_to(record.topic) else [record]


@attrs.frozen
class KeepingTransform:
    """A transform with the user's code and the setting `old_rows = "keep"`: it may leave rows behind on purpose."""

    transform: RecordTransform
    old_rows = "keep"

    def __call__(self, record: ConnectRecord) -> Iterable[ConnectRecord]:
        return self.transform(record)


class TransformCrashed(RejectedRecord):
    """A user's transform has raised an unexpected exception, which is the cause of this one."""


@contextmanager
def rejecting_on_error(name: str) -> Iterator[None]:
    """Run a user's transform, so that an unexpected exception rejects the record instead of ending the worker."""
    try:
        yield
    except (RejectedRecord, RetriableError, FatalError, MemoryError):
        raise
    except (ConnectionError, TimeoutError) as error:
        raise RetriableError(f"{name}: {error}") from error
    except Exception as error:
        reason = f"{name} raised {type(error).__name__}"
        raise TransformCrashed(f"{reason}: {error}", without_data=reason) from error


@attrs.frozen
class PluginTransform:
    """A transform from a plug-in, whose exceptions are treated like those of the transform `python`."""

    transform: RecordTransform
    name: str

    def __call__(self, record: ConnectRecord) -> Iterable[ConnectRecord]:
        with rejecting_on_error(f"the transform {self.name}"):
            results = list(self.transform(record))
            for result in results:
                if not isinstance(result, ConnectRecord):
                    raise TypeError(f"it returned a {type(result).__name__} instead of a ConnectRecord")
        return results


@attrs.frozen(kw_only=True)
class ConnectTask:
    """The definition of what one worker process does.

    A source task has a `connector` and `writes`; a sink task has `reads` and a `connector`. A task with `reads` and
    `writes` but no connector copies from topics to topics.
    """

    pipeline: str
    connector: type[ConnectorBase] | None = None
    settings: Any = None
    type_name: str = "topic"
    reads: TopicSourceSettings | None = None
    writes: TopicSinkSettings | None = None
    is_linked: bool = False
    """Whether its topic only links the pipeline's two connectors."""
    links_types: bool = False
    """Whether that topic carries the records' types."""
    links_table: bool = False
    """Whether the connector at the other end of that topic keeps a table."""
    sink_key: tuple[str, ...] = ()
    """The setting `key` of the pipeline's SQL sink."""
    sink_missing_fields: str | None = None
    """Its setting `missing_fields`."""
    has_deleting_filter: bool = False
    """Whether the pipeline has a filter without `old_rows`, which deletes rows if the pipeline keeps a table."""
    has_rows: bool = False
    """Whether its records are the rows of tables, and not events: those of a capture or of a compacted topic."""
    may_have_rows: bool = False
    """Whether an input's settings are hidden, so that it may be a table. Its records then must not expire."""
    is_compactable: bool = True
    """Whether the latest record of each key in an output topic is enough: it is one whole row, and no other's."""
    transforms: Sequence[RecordTransform] = ()
    table_rules: "Callable[[ConnectTask], Callable[[ConnectRecord], list[ConnectRecord]]] | None" = None
    """Makes the function that applies the transforms if the task keeps a table. See `pipeline/old_rows.py`."""
    definition: str = ""
    """A short hash of the settings that decide which rows the pipeline writes, and where. Its first task has it."""
    dead_letters: str | None = None
    """The dead-letter topic. Without one, a rejected record stops the task."""
    hides_data: bool = False
    """Whether a transform hides fields, so that errors and logs must not quote a record."""
    plain_letters: bool = False
    """Whether dead letters have their records and whole reasons even so."""
    decrypts: bool = False
    """Whether the transformed records have data that the input hides."""
    skips_gaps: bool = False
    """Whether the task goes on, without a mark, if its input was deleted before it was read."""
    scrub: Callable[[str], str] = str
    """Removes the pipeline's secrets from a text."""

    @property
    def role(self) -> str:
        return "source" if self.reads is None else "sink"

    @property
    def fixed_output(self) -> str | None:
        """The topic that the task writes, unless its records choose it."""
        return None if self.writes is None or PLACEHOLDER in self.writes.topic else self.writes.topic

    @property
    def keeps_table(self) -> bool:
        """Whether a later record replaces an earlier one in the destination, so that a missed one leaves an old row."""
        if self.writes is None:
            return getattr(self.settings, "mode", "") == "upsert"
        if self.is_linked:
            return self.links_table
        if self.reads is not None:
            return self.has_rows if self.writes.compact is None else self.writes.compact
        return bool(self.writes.compact) or "update" in captured_operations(self.type_name, self.settings)

    @property
    def keeps_rows(self) -> bool:
        """Whether the topics that the task writes, or else its link topic, must not let records expire."""
        if self.is_linked:
            return self.has_rows and (self.links_table or self.keeps_table)
        if self.writes is None:
            return False
        return (self.has_rows or self.may_have_rows) if self.writes.compact is None else self.writes.compact

    @property
    def compacts(self) -> bool:
        """Whether a new output topic for records with keys is compacted."""
        if self.writes is None or self.is_linked:
            return False
        if self.writes.compact is not None:
            return self.writes.compact
        return self.has_rows and self.keeps_table and self.is_compactable

    def topic_configs(self, *, has_keys: bool) -> dict[str, str]:
        """Return the settings by which a new output or link topic keeps the rows of tables."""
        if self.compacts and has_keys:
            return {"cleanup.policy": "compact"}
        return (
            {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
            if self.keeps_rows
            else {}
        )

    def __attrs_post_init__(self) -> None:
        refuse_compatibility_variable()

    def instantiate(self, context: ConnectorContext) -> Any:
        """Return a new instance of the connector."""
        assert self.connector is not None
        return self.connector(self.settings, context)

    def decoder(self) -> TopicDecoder:
        """Return the reader of the task's topics. A plain copy keeps the bytes."""
        assert self.reads is not None
        if self.connector is None or not issubclass(self.connector, SinkConnector):
            preferred = "auto" if self.transforms or (self.writes and self.writes.registry) else "bytes"
            return TopicDecoder(self.reads, preferred, is_copy=True)
        return TopicDecoder(
            self.reads,
            self.connector.format_for(self.settings),
            is_link=self.is_linked,
            types_protobuf=self.connector.takes_protobuf_types,
            types_rows=self.connector.takes_table_headers,
            opens_wrappers=self._opens_wrappers,
        )

    def encoder(self) -> TopicEncoder:
        assert self.writes is not None
        return TopicEncoder(self.writes, self.pipeline, is_link=self.is_linked, has_types=self.links_types)

    @contextmanager
    def transforms_connected(self, cluster: ConnectCluster, *, is_dry_run: bool = False) -> Iterator[None]:
        """Give the cluster to the transforms that use it, for the time of the block."""
        with ExitStack() as stack:
            for transform in self.transforms:
                inner: object = transform
                while isinstance(inner, LimitedTransform | KeepingTransform | PluginTransform):
                    inner = inner.transform
                if isinstance(inner, ConnectedTransform):
                    inner.connect(cluster, is_dry_run=is_dry_run)
                    stack.callback(inner.close)
            yield

    @cached_property
    def _table_transforms(self) -> Callable[[ConnectRecord], list[ConnectRecord]] | None:
        return self.table_rules(self) if self.table_rules and self.keeps_table else None

    def transformed(self, record: ConnectRecord) -> list[ConnectRecord]:
        """Apply all transforms. Raises RejectedRecord, and FatalError if one would leave an old row in a table."""
        records = [
            attrs.evolve(record, topic=self.pipeline) if self.transforms and not record.topic else record
        ]
        try:
            if self._table_transforms:
                records = self._table_transforms(records[0])
            else:
                for transform in self.transforms:
                    records = [result for current in records for result in transform(current)]
        except RetriableError as error:
            if self.hides_data and isinstance(cause := error.__cause__, ConnectionError | TimeoutError):
                raise RetriableError(f"a transform raised {type(cause).__name__}") from None
            raise
        return list(map(without_wrappers, records)) if self._opens_wrappers else records

    def transformed_runs(self, runs: list[ConnectRun], rejected: Rejections) -> TransformedRuns:
        """Apply all transforms to a batch. `rejected` gets the inputs that one of them rejects.

        Unless all transforms take runs, they get one record after another, as the user's code expects.
        """
        if not self.transforms:
            return TransformedRuns(runs)
        if len(self._run_transforms) == len(self.transforms):
            return TransformedRuns(convert_runs(self._transformed_run, runs, rejected))
        records: list[ConnectRecord] = []
        inputs: list[int] = []
        for number, record in BatchRuns(runs).by_number.items():
            try:
                results = self.transformed(record)
            except RejectedRecord as error:
                rejected[number] = error
            else:
                records += results
                inputs += [number] * len(results)
        return TransformedRuns(runs_of(records), inputs)

    def _transformed_run(self, run: ConnectRun) -> list[ConnectRun]:
        runs = [run if run.topic else run.replace(topic=self.pipeline)]
        for transform in self._run_transforms:
            changed = [result for current in runs for result in transform.change_run(current)]
            # A record that a transform leaves alone keeps its class, such as `UnchangedFields`.
            runs = [part for current in changed for part in current.by_class()]
        if self._opens_wrappers:
            runs = [result for current in runs for result in runs_without_wrappers(current)]
        if self._table_transforms and not run.is_new and sum(map(len, runs)) < len(run):
            # A record that a filter has dropped may have to delete its row.
            (dropped,) = without([run], {number for kept in runs for number in kept.numbers})
            runs += changed_singly(self.transformed, dropped)
        return runs

    @cached_property
    def _run_transforms(self) -> list[RunTransform]:
        transforms: Sequence[object] = self.transforms
        return [transform for transform in transforms if isinstance(transform, RunTransform)]

    @cached_property
    def _opens_wrappers(self) -> bool:
        connector = self.connector
        return connector is not None and issubclass(connector, SinkConnector) and not connector.takes_types

    def dead_letter(self, record: ConnectRecord | RecordOrigin, cause: str | RejectedRecord) -> EncodedRecord:
        """Return the dead letter of a record, as it was before the transforms. Raises FatalError if there are none.

        If the task hides data, the letter has only the record's position.
        """
        origin = record.origin if isinstance(record, ConnectRecord) else record
        is_withheld = self.hides_data and not (self.plain_letters and self.dead_letters)
        without_data = cause.without_data if isinstance(cause, RejectedRecord) else ""
        reason = self.scrub((without_data or WITHHELD) if is_withheld else str(cause))[:REASON_MAX]
        place = (record.place or record.topic) if isinstance(record, ConnectRecord) else ""
        if self.dead_letters is None:
            where = (place if is_withheld else "") or "the source"
            if origin:
                where = f"offset {origin.offset} of {origin.topic}-{origin.partition}"
            raise FatalError(
                f"a record from {where} is rejected: {reason}; to set it aside, set dead_letters"
            )
        notes: dict[str, object] = {"connector.name": self.pipeline, "exception.message": reason}
        if origin is not None:
            record = origin
            notes |= {"topic": origin.topic, "partition": origin.partition, "offset": origin.offset}
        key, value, headers = _any_bytes(record.key), _any_bytes(record.value), record.headers
        if is_withheld:
            key, value, headers = None, None, ()
            # The timestamp tells the record from one at the same offset of a later topic with the same name.
            notes |= {WITHHELD_NOTE: origin.timestamp} if origin else {"place": place}
        # An upper bound: a character has at most 4 bytes in UTF-8, and each of a header's two lengths at most 5.
        size = (
            len(key or b"")
            + len(value or b"")
            + sum(4 * len(name) + len(content or b"") + 10 for name, content in headers)
        )
        if size > LETTER_BYTES_MAX:
            key, value, headers = key and key[:10_000], value and value[: LETTER_BYTES_MAX - 10_000], ()
            notes["truncated.from"] = size
        added = ((ERROR_PREFIX + name, str(note).encode(errors="replace")) for name, note in notes.items())
        return EncodedRecord(self.dead_letters, key, value, (*headers, *added))


def captured_operations(type_name: str, settings: Any) -> Sequence[str]:
    """Return the operations on a table that a source turns into records. Empty if it reads no table."""
    if type_name == "sqlite" and hasattr(settings, "cursor"):
        return ("insert", "update") if settings.cursor else ("insert",)
    return tuple(getattr(settings, "wanted", ()))


def _any_bytes(content: object) -> bytes | None:
    try:
        return to_bytes(content)
    except RejectedRecord:
        return ascii(content).encode()


@attrs.define
class TaskProgress:
    """What a task has done since its process began. The worker writes it, and another thread reports it."""

    state: str = "starting"
    """One of "starting", "running", "rejecting" if the last records were all rejected, or "waiting" for a retry.

    The last report of a process has "finished", "stopped", "failed" or "restarting".
    """
    read: int = 0
    written: int = 0
    rejected: int = 0
    retries: int = 0
    gaps: int = 0
    """How often the task has reported that records may be lost or repeated."""
    lag: dict[str, int] = attrs.field(factory=dict)
    error: str = ""
    last_record_ms: int = 0
    turns: int = 0
    """Grows with each pass of the task's loop, also an idle one. The supervisor tells a hanging task by it."""
    topics: tuple[str, ...] = ()
    """The topics that the task has written records to, for its lineage."""
    is_diverged: bool = False
    """Whether the pipeline is marked because its result may no longer equal its input (`lineage/divergence.py`)."""
