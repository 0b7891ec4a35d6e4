"""The asynchronous reader of a materialized view."""

from collections.abc import AsyncIterator, Callable, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

from rafka.client.admin import AdminMachine
from rafka.client.asynchronous.base import AsyncClient, AsyncDriver
from rafka.client.outputs import Pending

if TYPE_CHECKING:
    from rafka.client.view_reader.reader import ViewAnswer, ViewChange
    from rafka.client.view_reader.waiting import StoredWrite

T = TypeVar("T")


class View(AsyncClient[AdminMachine]):
    """Looks up rows of a materialized view, as the blocking `View` does."""

    def __init__(self, machine: AdminMachine, driver: AsyncDriver, name: str, *, allow_stale: bool) -> None:
        # Every asynchronous client imports this module, and most need neither SQLite nor the lineage.
        from rafka.client.view_reader.operations import ViewOperations

        super().__init__(machine, driver)
        self._operations = ViewOperations(machine, name, driver.now, allow_stale=allow_stale)

    async def get(self, /, *key: Any, **columns: Any) -> "ViewAnswer":
        """Look up the `row` with a primary key, whose values are given in their order or by name."""
        return await self._complete(lambda: self._operations.get(key, columns))

    async def find(
        self, where: Mapping[str, Any] | None = None, *, limit: int = 1000, after: str | None = None
    ) -> "ViewAnswer":
        """Look up the `rows` whose columns equal the values in `where`. `after` is the `next` of an earlier answer."""
        return await self._complete(lambda: self._operations.find(where or {}, limit, after))

    async def wait_for(self, write: "StoredWrite | str", timeout_s: float = 30.0) -> None:
        """Wait until the view includes a write. Raises TimedOut.

        `write` is the result of `Producer.send`, or what `pg_current_wal_lsn()` has returned after a commit.
        """
        await self._result(self._operations.wait_for(write, timeout_s))

    async def follow(self) -> "AsyncIterator[ViewChange]":
        """Yield the present rows as new ones, and then the changes. Quick changes of one row may come as one."""
        follower = self._operations.new_follower()
        while True:
            for change in await self._complete(lambda: self._operations.changes(follower)):
                yield change

    async def _complete(self, operation: Callable[[], Pending[T | None]]) -> T:
        while (result := await self._result(operation())) is None:
            pass
        return result

    def _start_close(self, *, is_clean: bool) -> Pending[object]:  # noqa: ARG002 – there is nothing to finish
        return self.machine.close()  # type: ignore[return-value]  # the result is unused
