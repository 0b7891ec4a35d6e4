"""Reads the fields of a JSON object that an HTTP API was sent, or has answered with."""

import re
from collections.abc import Collection, Mapping
from typing import Any, TypeVar

from rafka.common.formats.http_error import HttpError
from rafka.core.config.setting import INT32_MAX
from rafka.speedups import hot

T = TypeVar("T")
JsonObject = dict[str, Any]
_KINDS = {
    str: "a string",
    int: "a 32-bit integer",
    bool: "true or false",
    list: "an array",
    dict: "an object",
}
_SURROGATE = re.compile("[\ud800-\udfff]")


@hot
def json_object(content: object, about: str, fields: Collection[str] | None = None) -> JsonObject:
    """Return a value that is an object and, if fields are given, has no others. Raises HttpError."""
    if not isinstance(content, dict):
        raise HttpError(422, f"{about} must be a JSON object.")
    if fields is not None:
        for name in content:
            if name not in fields:
                raise HttpError(
                    422, f"{about} cannot have '{name[:100]}': its fields are {', '.join(fields)}."
                )
    return content


@hot
def optional(body: Mapping[str, Any], name: str, kind: type[T]) -> T | None:
    """Return a field of an object; None if it is missing or null. Raises HttpError."""
    content = body.get(name)
    if content is None:
        return None
    if type(content) is not kind or (isinstance(content, int) and abs(content) > INT32_MAX):
        raise HttpError(422, f"The field {name} must be {_KINDS[kind]}.")
    if isinstance(content, str) and not content.isascii() and _SURROGATE.search(content):
        raise HttpError(422, f"The field {name} has half of a surrogate pair.")
    return content


@hot
def required(body: Mapping[str, Any], name: str, kind: type[T]) -> T:
    """Return a field of an object. Raises HttpError."""
    if (content := optional(body, name, kind)) is None:
        raise HttpError(422, f"The field {name} is missing.")
    return content
