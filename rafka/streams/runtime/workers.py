"""Several instances on one machine, each in a process of its own, under a supervisor."""

import gc
import logging
import multiprocessing
import signal
import sys
import threading
import time
from collections.abc import Sequence
from contextlib import ExitStack
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from typing import Any, Final

import attrs

from rafka.core.errors import RafkaError
from rafka.formats.address import join_address
from rafka.streams.errors import ProcessingFailed
from rafka.streams.runtime.application import LOG, Application
from rafka.streams.runtime.engine.machine import STOP_MS
from rafka.streams.runtime.http_queries import listen_address
from rafka.streams.runtime.loading import default_name, load_topology, user_traceback

LOOK_S: Final = 0.2
PAUSE_S_MAX: Final = 30.0
STEADY_S: Final = 60.0
"""A worker that has lived this long is restarted without a pause."""


@attrs.define(eq=False)
class _Worker:
    """process: None between two lives; failures: where it reports what has stopped it."""

    number: int
    options: dict[str, Any]
    process: BaseProcess | None = None
    failures: Connection | None = None
    started_s: float = 0.0
    pause_s: float = 0.0


def run_workers(
    target: str,
    bootstrap_servers: str | Sequence[str],
    *,
    workers: int = 1,
    name: str | None = None,
    **options: Any,
) -> None:
    """Run `FILE.py:NAME` until SIGINT or SIGTERM. options: those of Application; workers take consecutive ports.

    A single worker is this process. Of several, one that is killed is started again; one that fails stops them all.
    Raises RafkaError, whose message has the traceback of the user's function.
    """
    if workers < 1:
        raise ValueError(f"workers is {workers}: give a number from 1")
    options |= {"name": name or default_name(target), "bootstrap_servers": bootstrap_servers}
    if workers == 1:
        _work(target, options, None)
        return
    Application(load_topology(target), **options)  # a mistake is reported once
    crew = [_Worker(number + 1, _with_port(options, number)) for number in range(workers)]
    stopping = threading.Event()
    with ExitStack() as stack:
        for number in (signal.SIGINT, signal.SIGTERM):
            stack.callback(signal.signal, number, signal.signal(number, lambda *_: stopping.set()))
        stack.callback(_stop, crew)
        while not stopping.is_set():
            for worker in crew:
                _supervise(worker, target)
            wait([one.process.sentinel for one in crew if one.process], LOOK_S)


def log_to_stderr(speaker: str = "") -> None:
    """Print what applications log, with the time."""
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter(f"%(asctime)s {speaker}%(message)s", "%H:%M:%S"))
    LOG.handlers, LOG.propagate = [handler], False
    LOG.setLevel(logging.INFO)


def _with_port(options: dict[str, Any], step: int) -> dict[str, Any]:
    if options.get("http") is None:
        return options
    host, port = listen_address(options["http"])
    return options | {"http": join_address(host, port and port + step)}


def _supervise(worker: _Worker, target: str) -> None:
    if worker.process is None:
        if time.monotonic() >= worker.started_s:
            context = multiprocessing.get_context("spawn")
            worker.failures, theirs = context.Pipe(duplex=False)
            worker.process = context.Process(
                target=_main, args=(target, worker.number, worker.options, theirs)
            )
            worker.process.start()
            theirs.close()
            LOG.info("worker %d is process %s", worker.number, worker.process.pid)
        return
    assert worker.failures is not None
    has_ended = not worker.process.is_alive()
    if failure := _failure(worker.failures):
        raise RafkaError(failure)
    if has_ended:
        is_steady = time.monotonic() - worker.started_s > STEADY_S
        worker.pause_s = 0.0 if is_steady else min(2 * worker.pause_s + 0.1, PAUSE_S_MAX)
        LOG.warning("worker %d has ended with %s, and starts again", worker.number, worker.process.exitcode)
        worker.failures.close()
        worker.process, worker.started_s = None, time.monotonic() + worker.pause_s


def _failure(pipe: Connection) -> str:
    try:
        return pipe.recv_bytes().decode() if pipe.poll() else ""
    except (EOFError, OSError):
        return ""


def _stop(crew: list[_Worker]) -> None:
    due = time.monotonic() + 2 * STOP_MS / 1000
    for worker in crew:
        if worker.process is not None:
            worker.process.terminate()
    for worker in crew:
        if worker.process is not None and worker.failures is not None:
            worker.failures.close()
            worker.process.join(max(due - time.monotonic(), 0))
            worker.process.kill()
            worker.process.join()


def _main(target: str, number: int, options: dict[str, Any], failures: Connection) -> None:
    """Be a worker, for no longer than the supervisor lives."""
    stopping, parent = threading.Event(), multiprocessing.parent_process()
    assert parent is not None

    def follow_parent() -> None:
        parent.join()
        stopping.set()

    signal.signal(signal.SIGINT, signal.SIG_IGN)  # until it runs, the supervisor answers Ctrl-C
    threading.Thread(target=follow_parent, daemon=True).start()
    log_to_stderr(f"worker {number}: ")
    try:
        _work(target, options, stopping)
    except RafkaError as error:
        try:
            failures.send_bytes(str(error).encode(errors="replace"))
        except OSError:  # the supervisor is gone, or is stopping for another's failure
            LOG.error("%s", error)
        sys.exit(1)


def _work(target: str, options: dict[str, Any], stopping: threading.Event | None) -> None:
    application = Application(load_topology(target), **options)
    gc.freeze()
    gc.set_threshold(100_000)  # records make no cycles, and collections would scan the caches again and again
    try:
        application.run(stopping)
    except ProcessingFailed as error:
        cause = f"\n{user_traceback(error.__cause__)}" if error.__cause__ else ""
        raise RafkaError(f"{error}\nNothing of it is committed.{cause}") from error
