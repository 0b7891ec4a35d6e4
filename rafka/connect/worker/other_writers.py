"""Keeps a filter without `old_rows` from deleting the rows of another pipeline that writes the same table or topic.

Two filters that share a table's rows, such as region = "eu" and region = "us", would each delete the other's.
"""

import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import Final

from rafka.client.errors import NotAuthorized
from rafka.client.reports.lineage.graph import WRITES, topic_node_id
from rafka.client.reports.lineage.record import PIPELINE, RETIRED, read_record
from rafka.client.reports.lineage.report import describe_lineage
from rafka.client.reports.lineage.survey import LineageDetail
from rafka.connect.cluster import ConnectCluster
from rafka.connect.errors import FatalError, RetriableError
from rafka.connect.records import EncodedRecord
from rafka.connect.worker.task import ConnectTask
from rafka.net.compression import Compression

PAUSE_FACTOR: Final = 20
"""What the cluster has said is trusted for this many times as long as it took to ask, which bounds the cost."""


def shared_output_problem(other: str, output: str) -> str:
    """Say that the pipeline `other` writes an output too, and what to do."""
    return (
        f"the pipeline {other} also writes {output}, so the filter could delete its rows: give the filter"
        ' old_rows = "keep" so that it deletes nothing, or "delete" if it may'
    )


class OtherWriters:
    """The checks of one task before it deletes rows. They raise FatalError, or a passing error if they cannot ask."""

    def __init__(self, task: ConnectTask, cluster: ConnectCluster | None) -> None:
        self._task = task
        self._cluster = cluster
        self._trusted_until: dict[tuple[str, ...], float] = {}

    def check_table(self, table: str, others: Collection[str]) -> None:
        """Implements `ConnectorContext.on_shared_deletion`."""
        if self._cluster is None or self._is_trusted(subject := (table, *sorted(others))):
            return
        started = time.monotonic()
        for other in sorted(others):
            if not _is_retired(self._cluster, other):
                raise _refusal(other, f"the table {table}")
        self._trust([subject], started)

    def check_topics(self, records: Iterable[EncodedRecord]) -> None:
        """Check the topics in which these records would delete rows."""
        task = self._task
        if self._cluster is None or task.is_linked or not (task.has_deleting_filter and task.keeps_table):
            return
        topics = {record.topic for record in records if record.value is None}
        if all(self._is_trusted((topic,)) for topic in topics):
            return
        started = time.monotonic()
        with self._cluster.admin() as admin:
            graph = admin.perform(
                lambda cluster: describe_lineage(
                    cluster.topology, Compression(), 0, LineageDetail.DIVERGENCES
                ),
                "looking for other writers",
            )
        if reason := graph.failures.get("groups"):
            raise RetriableError(f"cannot look for other writers: {reason}")
        for topic in sorted(topics):
            for edge in graph.incoming(topic_node_id(topic)):
                writer = graph.nodes[edge.source]
                if edge.role == WRITES and writer.kind == PIPELINE and writer.name != task.pipeline:
                    raise _refusal(writer.name, f"the topic {topic}")
        self._trust([(topic,) for topic in topics], started)

    def _is_trusted(self, subject: tuple[str, ...]) -> bool:
        return time.monotonic() < self._trusted_until.get(subject, 0.0)

    def _trust(self, subjects: Iterable[tuple[str, ...]], started: float) -> None:
        now = time.monotonic()
        self._trusted_until |= dict.fromkeys(subjects, now + PAUSE_FACTOR * (now - started))


def _refusal(other: str, output: str) -> FatalError:
    return FatalError(
        f"{shared_output_problem(other, output)}. If that pipeline is gone, run `rafka lineage --forget {other}`"
    )


def _is_retired(cluster: ConnectCluster, pipeline: str) -> bool:
    with suppress(NotAuthorized), cluster.admin() as admin:
        record = admin.perform(
            lambda client: read_record(client.topology, f"connect-{pipeline}"), "looking for other writers"
        )
        return record is not None and record.state == RETIRED
    return False
