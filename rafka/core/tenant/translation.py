"""Translates a tenant's request to stored names, and its response back, along the field paths of `rules.py`.

A stored name is the name that the tenant sees, with the tenant's prefix before it (`names.py`). A row of a response
that names anything outside the tenant is dropped. A topic id in a request that belongs to someone else is masked:
it gets an odd UUID version, which no topic has, so the handler treats it like any unknown id.

Messages are never modified. A part that changes is copied.
"""

from collections.abc import Callable
from enum import Enum, auto
from functools import cache
from typing import Any, Final, NamedTuple

from rafka.core.api import APIS
from rafka.core.config.resource_types import BROKER
from rafka.core.errors import RafkaError
from rafka.core.message import Message
from rafka.core.message.base import replaced
from rafka.core.message.field import Field, fields_of
from rafka.core.message.wire import STRING_LENGTH_MAX
from rafka.core.shape import field, mutable
from rafka.core.tenant.names import owner_of_topic_id, tenant_id, tenant_name
from rafka.core.tenant.rules import NAME_FIELDS
from rafka.core.types import ZERO_UUID, Uuid

_MASK: Final = 0x10
"""The lowest bit of a UUID's version, in byte 6. Setting it masks a topic id."""
_FOREIGN: Final = object()
"""The result of translating a value that belongs to another tenant, or to none."""


class NameTooLongError(RafkaError):
    """A name would not fit a string of the protocol once it has its prefix."""


class _Content(Enum):
    """What a field holds, which decides how it is translated. TEXT is a message that may mention names."""

    NAME = auto()
    OPTIONAL_NAME = auto()
    TOPIC_ID = auto()
    HOST = auto()
    TEXT = auto()


class _FieldPlan(NamedTuple):
    """A field to translate: a struct by the plans of its own fields, anything else by its content."""

    name: str
    is_array: bool
    content: "_Content | tuple[_FieldPlan, ...]"


@mutable
class Translation:
    """Translates one request of a tenant, and its response."""

    prefix: str
    api_key: int
    version: int
    server_name: str = ""
    """The TLS server name, if the client chose its tenant by it."""
    _unmasked: set[Uuid] = field(factory=set)
    """The request's ids that looked masked already. They pass unchanged in both directions."""

    def request(self, body: object) -> Any:
        """Return the request with stored names. Raises: NameTooLongError."""
        return _translate(body, _plans(self.api_key, self.version)[0], self._stored)

    def response(self, body: object) -> Any:
        """Return the response as the tenant sees it."""
        return _translate(body, _plans(self.api_key, self.version)[1], self._visible)

    def _stored(self, content: _Content, visible: Any) -> object:
        if content is _Content.TOPIC_ID:
            if self._owns(visible):
                return visible
            if _looks_masked(visible):
                self._unmasked.add(visible)
                return visible
            return _toggled(visible)
        if content is _Content.OPTIONAL_NAME and not visible:
            return visible
        room = STRING_LENGTH_MAX - len(self.prefix)
        # A character has at most 4 bytes in UTF-8, so a short name need not be encoded.
        if len(visible) * 4 > room and len(visible.encode()) > room:
            raise NameTooLongError(f"A name in this tenant may have {room} bytes at most.")
        return self.prefix + visible

    def _visible(self, content: _Content, stored: Any) -> object:
        if content is _Content.TOPIC_ID:
            if self._owns(stored) or stored in self._unmasked:
                return stored
            # A masked id is given back as the client sent it.
            return _toggled(stored) if _looks_masked(stored) else _FOREIGN
        if content is _Content.TEXT:
            return stored.replace(self.prefix, "")
        if content is _Content.HOST:
            # A client that chose its tenant by the TLS server name must reach other brokers under that tenant's
            # name too.
            needs_label = self.server_name and stored not in ("", self.server_name)
            return f"{tenant_name(self.prefix)}.{stored}" if needs_label else stored
        if stored.startswith(self.prefix):
            return stored[len(self.prefix) :]
        return stored if content is _Content.OPTIONAL_NAME and not stored else _FOREIGN

    def _owns(self, topic_id: Uuid) -> bool:
        return topic_id == ZERO_UUID or owner_of_topic_id(topic_id) == tenant_id(self.prefix)


def _looks_masked(topic_id: Uuid) -> bool:
    return bool(topic_id[6] & _MASK)


def _toggled(topic_id: Uuid) -> bytes:
    """Mask a topic id, or undo the masking."""
    return topic_id[:6] + bytes([topic_id[6] ^ _MASK]) + topic_id[7:]


def _translate(
    part: Any, plan: _Content | tuple[_FieldPlan, ...], convert: Callable[[_Content, Any], object]
) -> Any:
    """Return a part of a message with `convert` applied to the fields in `plan`.

    The result is _FOREIGN if one of the part's own fields names something outside the tenant.
    """
    if isinstance(plan, _Content):
        return convert(plan, part)
    changes = {}
    for name, is_array, content in plan:
        old = getattr(part, name)
        if old is None or (is_array and not old):
            continue
        if name == "resource_name" and part.resource_type == BROKER:  # a node id gets no prefix
            continue
        new: Any
        if is_array:
            rows = [_translate(element, content, convert) for element in old]
            new = [row for row in rows if row is not _FOREIGN]
        else:
            new = _translate(old, content, convert)
        if new is _FOREIGN:
            if isinstance(content, _Content):
                return _FOREIGN
            new = None  # a nested struct becomes null, such as a paging cursor that points outside the tenant
        if new is not old:
            changes[name] = new
    return replaced(part, **changes) if changes else part


@cache
def _plans(api_key: int, version: int) -> tuple[tuple[_FieldPlan, ...], tuple[_FieldPlan, ...]]:
    """Return the fields to translate in the request and in the response of one version of an API."""
    api = APIS[api_key]
    request, response = NAME_FIELDS[api.name]
    return _plan(api.request, version, request.split()), _plan(api.response, version, response.split())


def _plan(struct: type[Message], version: int, paths: list[str]) -> tuple[_FieldPlan, ...]:
    return tuple(
        _FieldPlan(field.name, field.is_array, content)
        for field in fields_of(struct, version)
        if field.present and (content := _content_of(field, version, paths))
    )


def _content_of(field: Field, version: int, paths: list[str]) -> _Content | tuple[_FieldPlan, ...]:
    """Return how a field is translated: its content, the plans of its own fields, or () if it stays as it is."""
    name = field.name
    if field.struct is not None:
        inner = [path.partition(".")[2] for path in paths if path.startswith(f"{name}.")]
        return _plan(field.struct, version, inner)
    if name.endswith(("error_message", "status_detail")):
        return _Content.TEXT
    if name not in paths:
        return _Content.OPTIONAL_NAME if f"{name}?" in paths else ()
    if field.kind == "uuid":
        return _Content.TOPIC_ID
    return _Content.HOST if name == "host" else _Content.NAME
