"""Starts a view reader's scripts on a client's state machine, for the blocking and the asynchronous `View`."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeVar

from rafka.client.admin import AdminMachine
from rafka.client.drivers.system import ClientClock
from rafka.client.errors import BadLookup
from rafka.client.network.topology import Topology
from rafka.client.outputs import Pending
from rafka.client.script import Steps, persist
from rafka.client.view_reader.follower import TopicFollower
from rafka.client.view_reader.reader import ViewAnswer, ViewChange, ViewLookup, ViewReader
from rafka.client.view_reader.waiting import AwaitedRecord, StoredWrite

T = TypeVar("T")


class ViewOperations:
    """The operations of one client on one view. A result of None means that the operation must be repeated."""

    def __init__(self, machine: AdminMachine, name: str, clock: ClientClock, *, allow_stale: bool) -> None:
        self._machine = machine
        self._clock = clock
        self._allow_stale = allow_stale
        self._reader = ViewReader(name, clock)
        self._follower = self._reader.new_follower()

    def get(self, key: Sequence[Any], columns: Mapping[str, Any]) -> Pending[ViewAnswer | None]:
        return self._look_up(ViewLookup(columns, key))

    def find(self, where: Mapping[str, Any], limit: int, after: str | None) -> Pending[ViewAnswer | None]:
        if limit < 1:
            raise BadLookup("the limit must be at least 1")
        return self._look_up(ViewLookup(dict(where), None, limit, after))

    def _look_up(self, lookup: ViewLookup) -> Pending[ViewAnswer | None]:
        return self._run(
            lambda topology: self._reader.look_up(
                topology, self._follower, lookup, allow_stale=self._allow_stale
            )
        )

    def new_follower(self) -> TopicFollower:
        return self._reader.new_follower(notes_changes=True)

    def changes(self, follower: TopicFollower) -> Pending[list[ViewChange] | None]:
        return self._run(
            lambda topology: self._reader.changes(topology, follower, allow_stale=self._allow_stale)
        )

    def wait_for(self, write: StoredWrite | str, timeout_s: float) -> Pending[None]:
        if not isinstance(write, str):  # an object of another kind must fail here, and not in the machine
            write = AwaitedRecord(write.topic, int(write.partition), int(write.offset))
        return self._run(
            lambda topology: self._reader.wait_for(topology, write), "waiting for", int(timeout_s * 1000)
        )

    def _run(
        self, script: Callable[[Topology], Steps[T]], verb: str = "reading", timeout_ms: int | None = None
    ) -> Pending[T]:
        steps = persist(lambda: script(self._machine.cluster.topology))
        return self._machine.run(steps, self._clock(), f"{verb} the view {self._reader.name}", timeout_ms)
