"""The state that the simulated clients of one run share: known topics, the history and the run's progress.

The history is a Jepsen-style list of the clients' operations, which the checkers in `sim/check` can read.
"""

from collections.abc import Callable, Generator
from typing import Any

import attrs

from rafka.client.consumer.completed_fetch import records_from
from rafka.core.api.metadata_request import MetadataRequest, MetadataRequestTopic
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.errors import CorruptRecord
from rafka.core.message import Message
from rafka.core.record.builder import Record
from rafka.core.types import Uuid
from rafka.net.compression import Compression
from rafka.sim.clients.scripted_client import WorkloadStep, ask
from rafka.sim.knobs import Knobs
from rafka.sim.oracles.ledger import Ledger
from rafka.sim.random_streams import RandomStream
from rafka.sim.world.disk_scheduler import VirtualClock

LINES_MAX = 2_000_000
ADDRESS = "127.0.0.1:9092"


@attrs.define(eq=False)
class WorkloadTopic:
    """A topic as the clients know it. The history uses the same name."""

    name: str
    topic_id: Uuid
    partitions: int

    def key(self, index: int) -> str:
        """Name a partition."""
        return f"{self.name}-{index}"


@attrs.define(eq=False)
class SharedState:
    """What all clients of one run have in common."""

    clock: VirtualClock
    ledger: Ledger
    """The checker to which clients report what they sent, what was acknowledged and what they read."""
    knobs: Knobs
    """The run's parameters, such as batch sizes and timeouts."""
    chance: RandomStream
    records_history: bool = False
    prefix: str = ""
    """A tag that keeps the names of the run's topics and groups distinct from existing ones."""
    bootstrap: str = ADDRESS
    """The bootstrap servers."""
    topics: dict[str, WorkloadTopic] = attrs.field(factory=dict)
    is_over: bool = False
    """Once this is true, clients start no new work, and finish their pending work."""
    rest_ms: int = 0
    """The producers' extra pause, which lets lagging replicas catch up."""
    history: list[dict[str, Any]] = attrs.field(factory=list)
    codecs: Compression = attrs.field(factory=Compression)
    on_trigger_point: Callable[[str], None] = attrs.field(default=lambda _: None)
    """Called with the name of a moment, such as "rebalance", at which a fault is likely to expose a bug."""
    await_convergence: Callable[[], None] = attrs.field(default=lambda: None)
    """Advances time, once the faults are over, until all nodes are healthy and all replicas are equal."""
    out_of_sync_ends: Callable[[str], list[int]] = attrs.field(default=lambda _: [])
    """Returns the log ends of a partition's out-of-sync replicas."""
    has_former_leader: Callable[[str], bool] = attrs.field(default=lambda _: False)
    """Returns whether a deposed leader of a partition still acts as leader."""
    has_former_coordinator: Callable[[str], bool] = attrs.field(default=lambda _: False)
    """Returns whether a deposed coordinator of a group still serves it."""
    _processes: dict[str, int] = attrs.field(factory=dict)
    _values: dict[str, int] = attrs.field(factory=dict)

    def note(self, process: int | str, kind: str, f: str, content: object = None, **fields: object) -> None:
        """Add an operation to the history, in the form of docs/internals/history.md.

        `kind` is "invoke", "ok", "fail" or "info" (result unknown), and `f` names the operation, such as "send".
        """
        if self.records_history and len(self.history) < LINES_MAX:
            line = {"process": process, "type": kind, "f": f, "value": content, "time": self.clock.time_ns}
            self.history.append({**line, **fields})

    def process(self, name: str) -> int:
        """Return the number of a process in the history."""
        return self._processes.setdefault(name, len(self._processes))

    def process_names(self) -> dict[int, str]:
        """Return the name of each process in the history."""
        return {number: name for name, number in self._processes.items()}

    def value(self, producer: str) -> str:
        """Return a new unique record value."""
        number = self._values[producer] = self._values.get(producer, -1) + 1
        return f"{producer}/{number}"

    def ask(self, request: Message) -> Generator[WorkloadStep, list[Message], Any]:
        """Send one request within a script, and return its response. Count a lost connection, and return None."""
        answer = yield from ask(request)
        if answer is None:
            self.ledger.count("connections lost")
        return answer

    def records_in(self, key: str, data: Any, offset: int = 0) -> list[Record]:
        """Decode the fetched records of the partition `key`, from an offset on.

        If a batch is corrupt, return no records, and have the ledger check that a fault explains the corruption.
        """
        try:
            return records_from(memoryview(bytes(data or b"")), offset, self.codecs)[0]
        except CorruptRecord as error:
            self.ledger.count("corrupt batches noticed")
            self.ledger.corrupt(key, error.reason)
            return []

    def named(self, topic_id: Uuid) -> WorkloadTopic | None:
        """Return the topic of an id."""
        return next((topic for topic in self.topics.values() if topic.topic_id == topic_id), None)


def ask_for(names: list[str]) -> list[Message]:
    """Return the Metadata request for some topics."""
    return [MetadataRequest(topics=[MetadataRequestTopic(name=name) for name in names])]


def learn(shared: SharedState, answer: Message) -> None:
    """Update the known topics from a Metadata response."""
    assert isinstance(answer, MetadataResponse)
    for metadata in answer.topics:
        topic = shared.topics.get(metadata.name or "")
        if metadata.error_code == 0 and metadata.name is not None:
            if topic is None or topic.topic_id != metadata.topic_id:
                shared.topics[metadata.name] = WorkloadTopic(
                    metadata.name, metadata.topic_id, len(metadata.partitions)
                )
            else:
                topic.partitions = max(topic.partitions, len(metadata.partitions))
