"""The blocking reader of a materialized view."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, TypeVar, Unpack

from rafka.client.admin import AdminMachine
from rafka.client.blocking.base import BlockingClient
from rafka.client.drivers.factory import make_admin
from rafka.client.drivers.system import SYSTEM, ClientEnvironment
from rafka.client.outputs import Pending
from rafka.client.settings import ClientOptions
from rafka.client.view_reader.operations import ViewOperations
from rafka.client.view_reader.reader import ViewAnswer, ViewChange
from rafka.client.view_reader.waiting import StoredWrite

T = TypeVar("T")


class View(BlockingClient[AdminMachine]):
    """Looks up rows of the materialized view `name`, in a local index that follows the view's topic.

    Each answer has all that the view had committed before the call. A view that has failed, has never run or is
    known to be wrong raises ViewNotReadable, unless `allow_stale` is set. The `options` are the fields of
    `ClientSettings`.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        name: str,
        *,
        allow_stale: bool = False,
        environment: ClientEnvironment = SYSTEM,
        **options: Unpack[ClientOptions],
    ) -> None:
        def open_machine() -> AdminMachine:
            machine = make_admin(bootstrap, options, environment)
            # A forked child needs an index of its own too.
            self._operations = ViewOperations(machine, name, environment.now, allow_stale=allow_stale)
            return machine

        super().__init__(open_machine(), environment.now, lambda _: open_machine())

    def get(self, /, *key: Any, **columns: Any) -> ViewAnswer:
        """Look up the `row` with a primary key, whose values are given in their order or by name."""
        return self._complete(lambda: self._operations.get(key, columns))

    def find(
        self, where: Mapping[str, Any] | None = None, *, limit: int = 1000, after: str | None = None
    ) -> ViewAnswer:
        """Look up the `rows` whose columns equal the values in `where`. `after` is the `next` of an earlier answer."""
        return self._complete(lambda: self._operations.find(where or {}, limit, after))

    def wait_for(self, write: StoredWrite | str, timeout_s: float = 30.0) -> None:
        """Wait until the view includes a write. Raises TimedOut.

        `write` is the result of `Producer.send`, or what `pg_current_wal_lsn()` has returned after a commit.
        """
        self._wait(lambda: self._operations.wait_for(write, timeout_s))

    def follow(self) -> Iterator[ViewChange]:
        """Yield the present rows as new ones, and then the changes. Quick changes of one row may come as one."""
        follower = self._do(lambda: self._operations.new_follower())  # noqa: PLW0108 – a fork replaces it
        while True:
            yield from self._complete(lambda: self._operations.changes(follower))

    def _complete(self, operation: Callable[[], Pending[T | None]]) -> T:
        while (result := self._wait(operation)) is None:
            pass
        return result

    def _start_close(self, *, is_clean: bool) -> Pending[None]:  # noqa: ARG002 – there is nothing to finish
        return self.machine.close()
