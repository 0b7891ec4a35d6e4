"""Splitting, merging and error responses for the APIs of consumer, share and streams groups (modern groups).

A request may name groups in several partitions of __consumer_offsets, and each of these is handled separately.

The APIs have two shapes. A request with `group_id` has a response with a top-level error. A request with
`group_ids` has a response with `groups`, each with its own error. DescribeShareGroupOffsets has `groups` in place
of `group_ids`.
"""

from collections.abc import Iterable
from copy import copy
from typing import Any, Final

from rafka.core.api import APIS
from rafka.core.api.delete_groups_request import DeleteGroupsRequest
from rafka.core.coordinator.group.modern.types import is_modern
from rafka.core.errors import ErrorCode
from rafka.core.message import Message

MESSAGE_MAX: Final = 2_000
"""Characters of an error message, which may quote ids of any length."""


def groups_of(request: Any) -> list[str]:
    """Return the distinct group ids that a request names."""
    if hasattr(request, "groups"):
        return [group.group_id for group in request.groups]
    return [request.group_id] if hasattr(request, "group_id") else list(dict.fromkeys(request.group_ids))


def single_group_parts(request: Any) -> list[tuple[str, Message]] | None:
    """Split DeleteGroups and DescribeShareGroupOffsets into one request for each group. Return None for any other.

    A share group answers these two only after it has asked other brokers, and each group waits on its own.
    """
    if isinstance(request, DeleteGroupsRequest):
        return [
            (name, DeleteGroupsRequest(groups_names=[name])) for name in dict.fromkeys(request.groups_names)
        ]
    if is_modern(request) and hasattr(request, "groups"):
        return list({group.group_id: type(request)(groups=[group]) for group in request.groups}.items())
    return None


def cut(request: Any, names: list[str]) -> Message:
    """Return the part of a request that is about some of its groups."""
    part = copy(request)
    part.group_ids = names
    assert isinstance(part, Message)
    return part


def merged(request: Any, parts: Iterable[Any]) -> Message:
    """Merge the responses to the parts of a request."""
    return APIS[request.API_KEY].response(**{"groups": [group for part in parts for group in part.groups]})  # noqa: PIE804


def error_response(request: Any, code: ErrorCode, message: str | None = None) -> Message:
    """Return the response that refuses a whole request."""
    response = APIS[request.API_KEY].response
    fields: dict[str, object] = {"error_code": code, "error_message": message and message[:MESSAGE_MAX]}
    if not hasattr(request, "group_id"):
        # Look up the class of the elements of `groups` in the response's table of fields.
        group_class = next(struct for name, _, struct, *_ in response.SCHEMA if name == "groups" and struct)
        fields = {"groups": [group_class(**fields | {"group_id": name}) for name in groups_of(request)]}
    return response(**fields)


def refused(response: Any, code: ErrorCode) -> object:
    """Return the error response in place of one whose records were not committed."""
    if not hasattr(response, "groups"):
        return type(response)(error_code=code)
    response.groups = [type(group)(group_id=group.group_id, error_code=code) for group in response.groups]
    return response
