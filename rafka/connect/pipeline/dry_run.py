"""A pipeline's records as its sink would get them. Nothing is written, committed or acknowledged."""

import time
from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import Any

from rafka.connect.cluster import ConnectCluster
from rafka.connect.connector import ConnectorContext, SourceConnector
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.records import ConnectRecord, from_json
from rafka.connect.worker.loops import POLL_S, closed_afterwards
from rafka.connect.worker.task import ConnectTask
from rafka.formats.documents import documents
from rafka.formats.stream import InputError, chunks_of, text_of, without_marks

PARTS = {"topic", "key", "value"}


def json_documents(path: Path) -> Iterator[Any]:
    """Yield the documents of a file: one after another, or in an array. Raises FatalError."""
    with path.open("rb") as file:
        try:
            text = without_marks(text_of(chunks_of(file, lambda: None), None, cr_ends_lines=True))
            yield from (from_json(document.text) for document in documents(text))
        except InputError as error:
            raise FatalError(f"{path}:{error.line}: {error}") from error


def sample_records(path: Path, task: ConnectTask) -> Generator[ConnectRecord | RejectedRecord, None, None]:
    """Yield a file's documents as records: they are values, or objects with a value and a key or a topic."""
    topic = task.reads.topic[0] if task.reads else ""
    for content in json_documents(path):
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
        while any(consumer.position(place) < end for place, end in ends.items()):
            for read in consumer.poll(POLL_S):
                try:
                    yield decode(read)
                except RejectedRecord as error:
                    yield error


def outcomes(task: ConnectTask, record: ConnectRecord | RejectedRecord) -> list[dict[str, object]]:
    """Return the topic, key and value of all that becomes of a record, or the reason for its rejection."""
    if isinstance(record, RejectedRecord):
        return [{"rejected": str(record)}]
    fixed = "{topic}" if task.writes is None or task.is_linked else task.writes.topic
    try:
        return [
            {
                "topic": fixed.replace("{topic}", one.topic or task.pipeline),
                "key": _shown(one.key),
                "value": _shown(one.value),
            }
            for one in task.transformed(record)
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
