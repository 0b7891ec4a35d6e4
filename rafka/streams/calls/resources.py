"""Resources: what functions need open while they run, such as a connection. Each instance opens its own."""

import inspect
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextvars import ContextVar
from typing import Any, Final, Generic, TypeVar, cast

from rafka.streams.errors import TopologyError

T = TypeVar("T")
OPEN: Final[ContextVar[Mapping["StreamResource[Any]", Any]]] = ContextVar("rafka.streams.resources")
"""The open resources of the instance whose function is running."""


class StreamResource(Generic[T]):
    """A handle to something that each instance opens for its functions, such as a connection. Made by `resource`."""

    def __init__(self, hook: Callable[[], Any]) -> None:
        self.hook = hook
        self.name: str = getattr(hook, "__name__", "resource")
        self.is_async = inspect.isasyncgenfunction(hook)

    @property
    def value(self) -> T:
        """The object that the hook has yielded in the calling instance."""
        try:
            return cast("T", OPEN.get({})[self])
        except KeyError:
            raise TopologyError(
                f"The resource {self.name} is not open: end the topology with .using({self.name}), "
                "and read .value only in its functions"
            ) from None


def resource(hook: Callable[[], Iterator[T]] | Callable[[], AsyncIterator[T]]) -> StreamResource[T]:
    """Return a resource, given a function that opens it, yields it and closes it.

    A plain one runs in the thread of the plain functions, and an async one in the event loop of the async functions.
    """
    if not inspect.isgeneratorfunction(hook) and not inspect.isasyncgenfunction(hook):
        raise TopologyError(f"resource() needs a function that yields once, not {hook!r:.60}")
    return StreamResource(hook)
