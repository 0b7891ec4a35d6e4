"""Error responses for any request or any item of one, derived from the schemas.

A response repeats the shape of its request down to the first struct that has an error code. Each struct on the way
copies the fields that identify it. Source: `getErrorResponse` of Kafka's requests.
"""

from collections.abc import Callable, Iterable
from functools import cache
from typing import Any, Final, TypeVar, cast

from rafka.core.api import APIS
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.message.field import fields_of

F = TypeVar("F", bound=Callable[..., object])
_NAMES: Final = (
    "name",
    "topic",
    "topic_name",
    "group_id",
    "transactional_id",
    "key",
    "user",
    "resource_name",
)
_INDEXES: Final = ("partition_index", "partition", "index", "partition_id")
_SOURCES: Final = {
    **dict.fromkeys(_NAMES, _NAMES),
    **dict.fromkeys(_INDEXES, _INDEXES),
    **{field: (field,) for field in ("topic_id", "resource_type", "producer_id")},
}
"""The identifying fields of a result, each with the fields of a request's item that may hold its value."""
_CODES: Final = ("error_code", "partition_error_code")
_ABSENT: Final[dict[str, dict[str, object]]] = {
    "Produce": {"base_offset": -1},
    "Fetch": {"high_watermark": -1, "records": b""},
    "CreateDelegationToken": dict.fromkeys(
        ("issue_timestamp_ms", "expiry_timestamp_ms", "max_timestamp_ms"), -1
    ),
    "DeleteRecords": {"low_watermark": -1},
    "OffsetFetch": {"committed_offset": -1},
    "FindCoordinator": {"node_id": -1, "port": -1},
    "InitProducerId": {"producer_epoch": -1},
    "DescribeShareGroupOffsets": {"start_offset": -1},
    "DescribeClientQuotas": {"entries": None},
}
"""The fields that do not have their default in a refusal."""
_FETCH_BY_ID_FROM: Final = 13
"""The first version of Fetch that names topics by id. Earlier ones also get the error in each partition."""
_NULL_PROTOCOL_FROM: Final = 7
"""The first version of JoinGroup whose response may have no protocol name."""
_ALSO_PER_ITEM: Final = (
    "ElectLeaders",
    "ListPartitionReassignments",
    "AlterPartitionReassignments",
    "DescribeUserScramCredentials",
)
"""Clients of these APIs may look only at the items, although the response has an error code."""
_ITEMS: Final[dict[str, Callable[[Any], Iterable[object]]]] = {
    "DescribeLogDirs": lambda _: (),
    "AlterReplicaLogDirs": lambda body: [topic for log_dir in body.dirs for topic in log_dir.topics],
    "AlterUserScramCredentials": lambda body: sorted(
        {change.name for change in (*body.deletions, *body.upsertions)}
    ),
}
"""The requests whose results do not correspond to their first array."""


class ErrorResults:
    """Builds the results that report one error, in one version of an API."""

    def __init__(self, api_key: int, version: int, code: ErrorCode, message: str | None = None) -> None:
        self._version = version
        self._api = APIS[api_key]
        self._values = {
            **dict.fromkeys(_CODES, code),
            "error_message": message,
            **_ABSENT.get(self._api.name, {}),
        }
        if self._api.name == "JoinGroup" and version >= _NULL_PROTOCOL_FROM:
            self._values["protocol_name"] = None

    def response(self, body: object) -> Any:
        """Return the response that refuses a whole request."""
        struct_class = self._api.response
        response = self._blank(struct_class)
        is_fetch_by_name = self._api.name == "Fetch" and self._version < _FETCH_BY_ID_FROM
        if not self._has_code(struct_class) or is_fetch_by_name or self._api.name in _ALSO_PER_ITEM:
            self._add_results(response, _ITEMS.get(self._api.name, self._items_of)(body))
        return response

    def result(self, struct_class: type[Message], item: Any) -> Any:
        """Return the result for an item of the request: a struct, a name or a partition index."""
        result = self._blank(struct_class)
        # Copy the fields that identify the item into its result.
        for field in _fields(struct_class, self._version):
            if field in (_NAMES if isinstance(item, str) else _INDEXES) and not isinstance(item, Message):
                setattr(result, field, item)
            elif field == "entity":
                entity: Any = struct_of(struct_class, field)
                result.entity = [
                    entity(entity_type=component.entity_type, entity_name=component.entity_name)
                    for component in item.entity
                ]
            elif isinstance(item, Message):
                for source in filter(item.__slots__.__contains__, _SOURCES.get(field, ())):
                    content = getattr(item, source)
                    is_nullable = _fields(struct_class, self._version)[field]
                    if content is not None or is_nullable:
                        setattr(result, field, content)
        if isinstance(item, Message) and not self._has_code(struct_class):
            self._add_results(result, self._items_of(item))
        return result

    def _blank(self, struct_class: type[Message]) -> Any:
        present = _fields(struct_class, self._version)
        return struct_class(**{field: content for field, content in self._values.items() if field in present})

    def _has_code(self, struct_class: type[Message]) -> bool:
        return any(field in _fields(struct_class, self._version) for field in _CODES)

    def _items_of(self, struct: Any) -> Iterable[object]:
        return getattr(struct, array_of(type(struct), self._version)) or ()

    def _add_results(self, parent: Message, items: Iterable[object]) -> None:
        field = array_of(type(parent), self._version)
        struct_class = struct_of(type(parent), field)
        setattr(parent, field, [self.result(struct_class, item) for item in items])


def _cached(function: F) -> F:
    """Cache a function and keep its signature: mypy does not reliably take a message class for `Hashable`."""
    return cast("F", cache(function))


@_cached
def array_of(struct_class: type[Message], version: int) -> str:
    """Return the field with the items of a request, a response or a struct: its first array other than `brokers`.

    Each row of a `SCHEMA` begins with a field's name, its type, and the class of its structs.
    """
    present = _fields(struct_class, version)
    return next(
        row[0]
        for row in struct_class.SCHEMA
        if row[1].startswith("[]") and row[0] in present and row[0] != "brokers"
    )


def struct_of(struct_class: type[Message], field: str) -> type[Message]:
    """Return the class of the structs in a field."""
    return next(row[2] for row in struct_class.SCHEMA if row[0] == field and row[2] is not None)


@_cached
def _fields(struct_class: type[Message], version: int) -> dict[str, bool]:
    """Return the fields of a version, each with whether it may be null."""
    return {field.name: field.nullable for field in fields_of(struct_class, version) if field.present}
