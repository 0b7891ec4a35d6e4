"""Why a replica refuses appends although it can be read. DescribeLogDirs tells it, in a tagged field of Rafka's own."""

from typing import TYPE_CHECKING, Final

from rafka.core.types import Now

if TYPE_CHECKING:
    from rafka.core.log.log import Log

NO_SPACE: Final = "no space"
NO_KEY: Final = "no key"
REMEMBERED_NS: Final = 10_000_000_000
"""Only a write can show that there is space again, so an idle log is not blamed for longer than this."""


def refusal_of(log: "Log", now: Now) -> str:
    """Return NO_SPACE, NO_KEY, or "" if nothing is known against an append."""
    if log.failed is not None and not log.is_offline and now.mono < log.retry_at + REMEMBERED_NS:
        return NO_SPACE
    return NO_KEY if log.lacks_key else ""
