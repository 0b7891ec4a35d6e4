"""The CPU time that a connector's worker needs for a record, from a source to a topic and from there to a sink.

The connectors do next to nothing. The broker runs in a thread, whose time is left out.
"""

import threading
import time

import rafka.testing
from rafka.connect import (
    ConnectorContext,
    ConnectRecord,
    SinkBatch,
    SinkConnector,
    SourceBatch,
    SourceConnector,
)
from rafka.connect.cluster import ConnectCluster
from rafka.connect.pipeline.topics import TopicSinkSettings, TopicSourceSettings
from rafka.connect.worker.loops import TaskRun
from rafka.connect.worker.runner import run_task
from rafka.connect.worker.task import ConnectTask
from rafka.io.limits import WORKER_GC, tuned_gc

RECORDS, BATCH_RECORDS = 100_000, 5000
ROW = {
    "name": "Ada",
    "total": 12.5,
    "paid": True,
    "city": "London",
    "n": 7,
    "at": "2026-01-01T00:00:00Z",
    "note": None,
}


class Rows(SourceConnector):
    """Its settings are the name of a format."""

    count = 0

    def poll(self, timeout_s: float) -> SourceBatch:
        del timeout_s
        numbers = range(self.count, self.count + BATCH_RECORDS)
        self.count = numbers.stop
        if self.settings == "json":
            records = [ConnectRecord({"id": n, **ROW}, {"id": n}) for n in numbers]
        else:
            records = [ConnectRecord(b"x" * 120, b"%d" % n) for n in numbers]
        return SourceBatch(records, {"count": self.count}, is_last=self.count >= RECORDS)


class Discard(SinkConnector):
    """Takes everything."""

    def write(self, batch: SinkBatch) -> None:
        pass


def worker_cpu_s() -> float:
    """Return the CPU time of all threads but the broker's."""
    brokers = [one.ident for one in threading.enumerate() if one.name == "rafka-1" and one.ident]
    return time.process_time() - sum(time.clock_gettime(time.pthread_getcpuclockid(one)) for one in brokers)


def main() -> None:
    """Print microseconds for each direction and format."""
    with tuned_gc(WORKER_GC), rafka.testing.broker() as broker:
        for form in ("bytes", "json"):
            reads = TopicSourceSettings(topic=(form,), format=form, key_format=form)
            for task in (
                ConnectTask(
                    pipeline=form, connector=Rows, settings=form, writes=TopicSinkSettings(topic=form)
                ),
                ConnectTask(pipeline=form, connector=Discard, reads=reads),
            ):
                run = TaskRun(task, ConnectorContext(form, ConnectCluster(broker.bootstrap)))
                run.draining.set()
                began_s = worker_cpu_s()
                run_task(run)
                print(f"{task.role} of {form}: {(worker_cpu_s() - began_s) / run.progress.read * 1e6:.1f} µs")


if __name__ == "__main__":
    main()
