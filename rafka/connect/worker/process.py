"""The process of one connector.

Its supervisor writes JSON orders to standard input, which keeps credentials out of process lists, and later the words
`drain` and `stop`. The end of the input means that the supervisor is gone. Progress goes to a pipe of its own, as
lines of JSON, so that a connector may print what it likes.
"""

import json
import os
import signal
import threading
import time
import traceback
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO

import attrs

from rafka.client.security.settings import ClientSecurity
from rafka.common.hosting.python_process import descriptor_of, take_standard_input
from rafka.connect.cluster import ConnectCluster
from rafka.connect.connector import ConnectorContext
from rafka.connect.errors import FatalError
from rafka.connect.pipeline.file import PipelineError, parse_pipeline
from rafka.connect.worker.runner import run_task
from rafka.connect.worker.task import WITHHELD, TaskProgress
from rafka.connect.worker.task_run import TaskRun
from rafka.io.limits import WORKER_GC, keep_freed_memory, tuned_gc

REPORT_S = 0.5
STOP_S = 20.0
"""The time that a connector has to end. Killing it then loses nothing."""
ERROR_MAX = 2000
BATCH_HEAP_BYTES = 16 << 20
"""About what the encoded records of a batch take, which the next batch needs again."""


class _Reporter:
    """Writes the progress now and then, and at the end."""

    def __init__(self, descriptor: int, progress: TaskProgress) -> None:
        os.set_inheritable(descriptor, False)
        self._descriptor, self._progress = descriptor, progress
        self._lock = threading.Lock()

    def report(self) -> None:
        with self._lock, suppress(OSError):  # the supervisor is gone
            fields = attrs.asdict(self._progress) | {"error": self._progress.error[:ERROR_MAX]}
            os.write(self._descriptor, json.dumps(fields).encode() + b"\n")

    def keep_reporting(self) -> None:
        while True:
            self.report()
            time.sleep(REPORT_S)


def _obey(run: TaskRun, commands: BinaryIO) -> None:
    """Follow the supervisor's commands. If the supervisor is gone, stop the task, and exit after STOP_S."""
    for line in commands:
        if line == b"drain\n":
            run.draining.set()
        else:
            run.context.stopping.set()
    run.context.stopping.set()
    time.sleep(STOP_S)
    os._exit(1)


def _log(line: str) -> None:
    with suppress(OSError):
        os.write(2, line.encode(errors="backslashreplace") + b"\n")


def _work(orders: dict[str, Any], progress: TaskProgress, commands: BinaryIO) -> tuple[str, str]:
    """Return the last state, and the error that led to it."""
    try:
        task = parse_pipeline(Path(orders["path"]), orders["text"]).tasks[orders["task"]]
    except PipelineError as error:
        return "restarting", str(error)  # it was valid at the start, so the file of a secret may be back soon
    security = None if orders["security"] is None else ClientSecurity(orders["security"])
    cluster = ConnectCluster(orders["bootstrap"], security, orders["client_id"])
    context = ConnectorContext(task.pipeline, cluster, log=lambda line: _log(task.scrub(line)))
    run = TaskRun(task, context, progress)
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=context.stopping.set).start())
    threading.Thread(target=_obey, args=[run, commands], daemon=True).start()
    keep_freed_memory(BATCH_HEAP_BYTES)
    try:
        with tuned_gc(WORKER_GC):
            run_task(run, orders["instance"])
    except FatalError as error:
        return "failed", task.scrub(str(error))
    except Exception as error:  # noqa: BLE001 – a connector's bug, after which a new process may do better
        if task.hides_data:  # the message may quote a record
            context.log("".join([*traceback.format_tb(error.__traceback__), type(error).__name__]))
            return "restarting", f"{type(error).__name__}: {WITHHELD}"
        context.log(traceback.format_exc().rstrip())
        return "restarting", task.scrub(f"{type(error).__name__}: {error}")
    return "stopped" if context.stopping.is_set() else "finished", ""


def main() -> None:
    """Run the task that the orders name."""
    commands = take_standard_input()
    orders, progress = json.loads(commands.readline()), TaskProgress()
    reporter = _Reporter(descriptor_of(orders["reports"]), progress)
    threading.Thread(target=reporter.keep_reporting, daemon=True).start()
    state, progress.error = _work(orders, progress, commands)
    progress.state = state
    reporter.report()
    os._exit(0)  # threads that a connector has left must not hold the process


if __name__ == "__main__":
    main()
