"""Dry runs for `rafka connect test`: they show a pipeline's records as its sink would get them.

Nothing is written, committed or acknowledged.
"""

import time
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any

from rafka.common.formats.documents import documents
from rafka.common.formats.stream import InputError, chunks_of, text_of
from rafka.connect.cluster import ConnectCluster
from rafka.connect.connector import ConnectorContext, SourceConnector
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.pipeline.fields import ABSENT, field_at
from rafka.connect.pipeline.record_names import check_only_with_tables
from rafka.connect.pipeline.transforms import sought_fields
from rafka.connect.records import ConnectRecord, fields_of, from_json
from rafka.connect.settings import suggestion
from rafka.connect.worker.loops import POLL_S
from rafka.connect.worker.policy import closed_afterwards
from rafka.connect.worker.task import ConnectTask, RecordTransform

PARTS = {"topic", "key", "value"}
NAMES_MAX = 100
"""The most field names that are remembered for suggesting a correct spelling."""


def json_documents(path: Path, encoding: str | None) -> Iterator[Any]:
    """Yield the documents of a file: one after another, or in an array. Raises FatalError."""
    with path.open("rb") as file:
        try:
            text = text_of(chunks_of(file, lambda: None), encoding)
            yield from (from_json(document.text) for document in documents(text))
        except InputError as error:
            raise FatalError(f"{path}:{error.line}: {error}") from error


def sample_records(
    path: Path, encoding: str | None, task: ConnectTask
) -> Generator[ConnectRecord | RejectedRecord, None, None]:
    """Yield a file's documents as records: they are values, or objects with a value and a key or a topic."""
    topic = task.reads.topic[0] if task.reads else ""
    for content in json_documents(path, encoding):
        # The object has "value", at least one of "key" and "topic", and nothing else.
        if isinstance(content, dict) and {"value"} < content.keys() <= PARTS:
            yield ConnectRecord(content["value"], content.get("key"), str(content.get("topic", topic)))
        else:
            yield ConnectRecord(content, topic=topic)


def live_records(
    task: ConnectTask, cluster: ConnectCluster, idle_s: float, log: Callable[[str], None]
) -> Generator[ConnectRecord | RejectedRecord, None, None]:
    """Yield a source's records from its beginning, until it ends or has none for `idle_s`."""
    if task.reads is not None:
        yield from _topic_records(task, cluster)
        return
    source: SourceConnector = task.instantiate(ConnectorContext(task.pipeline, log=log, is_dry_run=True))
    with closed_afterwards(source):
        source.open({})
        check_only_with_tables(task, source)
        deadline = time.monotonic() + idle_s
        while time.monotonic() < deadline:
            if batch := source.poll(POLL_S):
                yield from batch.records
                yield from (RejectedRecord(reason) for _, reason in batch.rejected)
                if batch.is_last:
                    return
                if batch.records:
                    deadline = time.monotonic() + idle_s


def _topic_records(task: ConnectTask, cluster: ConnectCluster) -> Iterator[ConnectRecord | RejectedRecord]:
    assert task.reads is not None
    decode = task.decoder()
    with cluster.consumer(*task.reads.topic, auto_offset_reset="earliest") as consumer:
        ends = consumer.end_offsets(consumer.assignment())
        while any(consumer.position(partition) < end for partition, end in ends.items()):
            for consumed in consumer.poll(POLL_S):
                try:
                    yield decode(consumed)
                except RejectedRecord as error:
                    yield error


class WatchedTransform:
    """Wraps a transform, and detects field names in its settings that no record has, since they may be misspelt."""

    def __init__(self, transform: RecordTransform) -> None:
        self.transform = transform
        self._unseen = list(sought_fields(transform))
        self._others: dict[str, None] = {}

    def __call__(self, record: ConnectRecord) -> Iterable[ConnectRecord]:
        with suppress(RejectedRecord):
            if self._unseen and record.value is not None:
                fields = fields_of(record)
                self._unseen = [name for name in self._unseen if field_at(fields, name) is ABSENT]
                self._others |= dict.fromkeys(islice(fields, max(0, NAMES_MAX - len(self._others))))
        return self.transform(record)

    def doubts(self) -> list[str]:
        """Return a warning for each field that the transform names and that no record has had so far."""
        return [
            f"no record had the field {name}; {suggestion(name, self._others)}"
            for name in self._unseen
            if self._others
        ]


def outcomes(task: ConnectTask, record: ConnectRecord | RejectedRecord) -> list[dict[str, object]]:
    """Return the topic, key and value of all that becomes of a record, or the reason for its rejection."""
    if isinstance(record, RejectedRecord):
        return [{"rejected": str(record)}]
    topic_template = "{topic}" if task.writes is None or task.is_linked else task.writes.topic
    try:
        return [
            {
                "topic": topic_template.replace("{topic}", result.topic or task.pipeline),
                "key": _shown(result.key),
                "value": _shown(result.value),
            }
            for result in task.transformed(record)
        ]
    except RejectedRecord as error:
        return [{"rejected": str(error)}]


def _shown(content: object) -> object:
    if not isinstance(content, bytes):
        return content
    try:
        return from_json(content)
    except RejectedRecord:
        return content.decode(errors="backslashreplace")
