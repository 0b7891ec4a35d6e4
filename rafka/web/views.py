"""The readers of materialized views that a web server keeps between requests."""

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar
from weakref import WeakKeyDictionary

from rafka.client.drivers.system import SYSTEM
from rafka.client.network.topology import Topology
from rafka.client.script import Steps, persist
from rafka.client.view_reader.follower import TopicFollower
from rafka.client.view_reader.reader import ViewReader
from rafka.web.scripts import ScriptAdmin

T = TypeVar("T")
VIEWS_MAX: Final = 128
IDLE_S: Final = 600.0
"""An index that nobody uses is dropped after this time, with any rows that have been erased meanwhile."""


class OpenViews:
    """Has one index for each view, which all users share, and each user's own knowledge of the view's state.

    A user gets rows from an index only after a fetch with that user's login has brought it up to date.
    """

    def __init__(self) -> None:
        self._followers: dict[tuple[str, bytes], tuple[TopicFollower, asyncio.TimerHandle]] = {}
        """By the topic's name and id, since tenants have topics of the same name. The last used one comes last."""
        self._readers: WeakKeyDictionary[ScriptAdmin, dict[str, ViewReader]] = WeakKeyDictionary()

    def reader(self, admin: ScriptAdmin, name: str) -> ViewReader:
        readers = self._readers.setdefault(admin, {})
        reader = readers[name] = readers.pop(name) if name in readers else ViewReader(name, SYSTEM.now)
        if len(readers) > VIEWS_MAX:
            del readers[next(iter(readers))]
        return reader

    def follower(self, admin: ScriptAdmin, name: str) -> TopicFollower:
        """Return the index of a topic whose metadata the user has just fetched."""
        key = name, admin.topology.topic_id(name)
        follower = self._remove(key) if key in self._followers else self.reader(admin, name).new_follower()
        self._followers[key] = follower, asyncio.get_running_loop().call_later(IDLE_S, self._remove, key)
        if len(self._followers) > VIEWS_MAX:
            self._remove(next(iter(self._followers)))
        return follower

    def _remove(self, key: tuple[str, bytes]) -> TopicFollower:
        follower, timer = self._followers.pop(key)
        timer.cancel()
        return follower


async def read_whole(admin: ScriptAdmin, script: Callable[[Topology], Steps[T | None]]) -> T:
    """Repeat a reader's script until it has read the whole view, and so has a result."""
    while (result := await admin.run(persist(lambda: script(admin.topology)), "reading a view")) is None:
        pass
    return result
