"""Clients of three libraries at work on a topic of their own, while a test does something to the cluster.

A module that uses this needs `pytestmark = QUIET`: kafka-python never closes a socket that was refused. What is left of them
is collected at the end of a trial; nothing must hold them until then, such as the exceptions that it logs.
"""

import gc
import logging
from pathlib import Path
from typing import Self

import pytest

from tests.cli.command import in_process
from tests.clients.support import unique, until
from tests.process.cluster import Asked
from tests.process.history_clients import READERS, SENDERS, Notes

QUIET = pytest.mark.filterwarnings("ignore:unclosed:ResourceWarning")
PARTITIONS = 6
SESSION_S = 4.0
"""How long the controller waits for a broker of which it hears nothing."""
SETTINGS = {
    "broker.session.timeout.ms": str(int(SESSION_S * 1000)),
    "broker.heartbeat.interval.ms": "500",
    "offsets.topic.num.partitions": "4",
    "group.initial.rebalance.delay.ms": "0",
}
LONG_SESSIONS = SETTINGS | {"broker.session.timeout.ms": "600000"}
"""A session outlasts the test, so clients go on only if the cluster does not wait for one to expire."""


class Trial:
    """They begin with a `with` statement. When its block ends, what they saw is judged, and the replicas are compared."""

    def __init__(self, cluster: Asked, directory: Path) -> None:
        self.cluster = cluster
        self.history = directory / "history.jsonl"
        self.topic = self.group = unique("t")
        cluster.create(self.topic, PARTITIONS)
        self.notes = Notes(self.topic, PARTITIONS)

    def __enter__(self) -> Self:
        logging.getLogger("kafka").setLevel(logging.CRITICAL)
        self.senders = [kind(self.notes, self.cluster.bootstrap) for kind in SENDERS]
        self.readers = [kind(self.notes, self.cluster.bootstrap, self.group) for kind in READERS]
        self.go_on()
        return self

    def check(self) -> None:
        """Raise what any client's caller was told."""
        for worker in (*self.senders, *self.readers):
            worker.check()

    def go_on(self) -> None:
        """Wait until every producer has had some more acknowledged, and the group has committed more.

        The producers are at their full pace then, for the fault that follows.
        """
        self._hurry()
        wanted = {one: one.rounds + 5 for one in self.senders}
        commits = sum(one.commits for one in self.readers) + 5
        behind: list[str] = []

        def have() -> bool:
            self.check()
            behind[:] = [type(one).__name__ for one, rounds in wanted.items() if one.rounds < rounds]
            if sum(one.commits for one in self.readers) < commits:
                behind.append("the group")
            return not behind

        try:
            until(have, "all clients go on")
        except AssertionError as error:
            error.add_note(f"still waited for: {', '.join(behind)}")
            raise
        self._hurry()

    def _hurry(self) -> None:
        for sender in self.senders:
            sender.hurry()

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None:
                self._finish()
        finally:
            for worker in (*self.senders, *self.readers):
                worker.abandon()
            logging.getLogger("kafka").setLevel(logging.NOTSET)
            gc.collect()

    def _finish(self) -> None:
        for sender in self.senders:
            sender.stop()
        notes = self.notes
        until(lambda: self.check() or notes.committed == notes.acknowledged, "the group has read everything")
        for reader in self.readers:
            reader.stop()
        self.history.write_text("\n".join(notes.recorder.lines()))
        judged = in_process("check", self.history)
        assert judged.returncode == 0, judged.stdout
        too_early = {type(one).__name__: one.too_early for one in self.readers if one.too_early}
        assert not too_early, f"began before a commit (partition, commit, offset): {too_early}"
        until(lambda: self.cluster.agree_on(self.topic, PARTITIONS), "all replicas are the same")
