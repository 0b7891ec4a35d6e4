"""The functions with which a topology begins (`stream`, `table`, `global_table`), and `topology`, which ends it."""

from collections.abc import Callable, Sequence
from datetime import datetime
from typing import Any, TypeVar, overload

from rafka.serdes.serde import Serde
from rafka.streams.dsl.flow import SerdeChoice, checked_name, chosen_serde, read
from rafka.streams.dsl.streams import GlobalTable, Stream, Table, WindowedTable
from rafka.streams.dsl.topology import StreamTopology
from rafka.streams.errors import TopologyError
from rafka.streams.operators.operation import Catchable, GlobalSource

V = TypeVar("V")
_Moment = int | float | str | datetime


@overload
def stream(
    topic: str,
    value: type[V] | Serde[V],
    *,
    key: SerdeChoice = ...,
    time: Callable[[V], _Moment] | None = ...,
    dead_letters: str | None = ...,
    catch: Catchable = ...,
) -> Stream[Any, V]: ...
@overload
def stream(
    topic: str,
    value: str = ...,
    *,
    key: SerdeChoice = ...,
    time: Callable[[Any], _Moment] | None = ...,
    dead_letters: str | None = ...,
    catch: Catchable = ...,
) -> Stream[Any, Any]: ...
def stream(
    topic: str,
    value: SerdeChoice = "json",
    *,
    key: SerdeChoice = "text",
    time: Callable[[Any], _Moment] | None = None,
    dead_letters: str | None = None,
    catch: Catchable = (),
) -> Stream[Any, Any]:
    """Return the records of a topic as a stream.

    `time` extracts the event time from a value. Without it, the record's timestamp is used.

    `dead_letters` is the topic for records that cannot be read, or whose results the broker refuses. Without it,
    such a record stops the application. `catch` names the exceptions of the user's functions for which a record
    goes there too. It also takes the records that a step drops, which otherwise go to `APPLICATION-dropped`.
    """
    return Stream(read("stream", topic, key, value, time, dead_letters, catch))


@overload
def table(
    topic: str,
    value: type[V] | Serde[V],
    *,
    key: SerdeChoice = ...,
    time: Callable[[V], _Moment] | None = ...,
    dead_letters: str | None = ...,
    catch: Catchable = ...,
    name: str | None = ...,
) -> Table[Any, V]: ...
@overload
def table(
    topic: str,
    value: str = ...,
    *,
    key: SerdeChoice = ...,
    time: Callable[[Any], _Moment] | None = ...,
    dead_letters: str | None = ...,
    catch: Catchable = ...,
    name: str | None = ...,
) -> Table[Any, Any]: ...
def table(
    topic: str,
    value: SerdeChoice = "json",
    *,
    key: SerdeChoice = "text",
    time: Callable[[Any], _Moment] | None = None,
    dead_letters: str | None = None,
    catch: Catchable = (),
    name: str | None = None,
) -> Table[Any, Any]:
    """Return the latest value of each key of a topic, which is usually a compacted one."""
    return Table(
        read("table", topic, key, value, time, dead_letters, catch).materialized(name), is_stored=True
    )


@overload
def global_table(topic: str, value: type[V] | Serde[V], *, key: SerdeChoice = ...) -> GlobalTable[Any, V]: ...
@overload
def global_table(topic: str, value: str = ..., *, key: SerdeChoice = ...) -> GlobalTable[Any, Any]: ...
def global_table(
    topic: str, value: SerdeChoice = "json", *, key: SerdeChoice = "text"
) -> GlobalTable[Any, Any]:
    """Return a table that each instance loads whole before it processes a record, and then keeps up to date.

    A join with this table ignores event time, so a record that is processed again may get a newer row. The topic
    should be compacted, and the topology cannot also read it as a stream or an ordinary table.
    """
    checked_name(topic, "The name of a topic")
    return GlobalTable(GlobalSource(topic, chosen_serde(key), chosen_serde(value)))


_End = StreamTopology | Stream[Any, Any] | Table[Any, Any] | WindowedTable[Any, Any]


def topology(*ends: _End) -> StreamTopology:
    """Return one topology of several. An end that writes to no topic is still run, for its stores."""
    given: Sequence[object] = ends
    if not ends or not all(isinstance(end, StreamTopology | Stream | Table | WindowedTable) for end in given):
        raise TopologyError("topology() takes one or more streams, tables, or results of .to()")
    parts = [end.ends if isinstance(end, StreamTopology) else (end.flow.outlet.operation,) for end in ends]
    resources = [resource for end in ends if isinstance(end, StreamTopology) for resource in end.resources]
    return StreamTopology(tuple(operation for part in parts for operation in part)).using(*resources)
