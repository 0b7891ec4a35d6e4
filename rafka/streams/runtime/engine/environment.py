"""What the tasks of one engine share."""

from collections.abc import Callable, Mapping
from typing import Protocol

import attrs

from rafka.client.group.coordinator import CoordinatorClient
from rafka.core.record.compression import Codecs
from rafka.streams.plan import SubtopologyPlan
from rafka.streams.runtime.engine.global_copies import GlobalCopies
from rafka.streams.runtime.engine.settings import StreamsSettings
from rafka.streams.runtime.engine.storage import (
    StateStorage,
)
from rafka.streams.runtime.engine.undivided import CutFinder
from rafka.streams.stores import ByteStore
from rafka.streams.task import StreamTask

TaskFactory = Callable[[SubtopologyPlan, int, Mapping[str, ByteStore], Mapping[str, int]], StreamTask]


class GapReporter(Protocol):
    """Takes a message about a gap. `facts` identify the event, and a harmless gap leaves the result right.

    `is_unread` says that input was deleted before it was read, which stops the application.
    """

    def __call__(
        self, text: str, facts: object = (), *, is_harmless: bool = False, is_unread: bool = False
    ) -> None: ...


@attrs.frozen
class TaskEnvironment:
    """The objects that all tasks of an engine share."""

    group: CoordinatorClient
    storage: StateStorage
    codecs: Codecs
    new_task: TaskFactory
    note: Callable[[str], None]
    """Called with each message for the log."""
    settings: StreamsSettings
    global_copies: GlobalCopies
    report_gap: GapReporter
    """Called with a message if records were lost or are processed again, as after a restore or a failover."""
    cut_finder: CutFinder
