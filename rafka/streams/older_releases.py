"""The defaults and formats that stream applications keep from earlier releases."""

from enum import Enum
from typing import Any, Final

from rafka.formats.compatibility import behaves_like_0_1
from rafka.streams.operators.keys import key_as_json, natural_bytes

CHECKPOINTS_QUERY: Final = (
    "SELECT copies.*, coalesce(leader_epoch, -1) FROM copies"
    " LEFT JOIN epochs USING (number, topic_id, position)"
)
"""Reads the checkpoints of a state file.

Version 0.2.0 needs the table `copies` as it is. It does not update `epochs`, so a row counts only if it still matches.
"""


def selected_defaults() -> dict[str, Any]:
    """Return the options of an application whose defaults RAFKA_COMPATIBILITY changes."""
    return {"quiet_ms": 0} if behaves_like_0_1() else {}


def with_quoted_members(key: Any) -> bytes:
    """Return `natural_bytes`, but a member of a StrEnum as JSON, which is how release 0.2.0 wrote it."""
    return key_as_json(key) if isinstance(key, Enum) else natural_bytes(key)
