"""The lag at an offset, and DescribeLag, in which a group's coordinator asks a partition's leader for it."""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from rafka.core.api.describe_lag_request import DescribeLagRequest, LagOffset
from rafka.core.api.describe_lag_response import DescribeLagResponse, LagResult
from rafka.core.errors import ErrorCode

OFFSETS_MAX: Final = 500
"""The most offsets in one request."""

ReadOffset = tuple[str, int, int]
"""Topic, partition, and the offset of the next record to read."""


class OffsetLag(NamedTuple):
    """The lag at one offset of a partition.

    deleted: unread offsets below the log start. age_ms: of the oldest unread record; 0 without one, and -1 if it
    has no timestamp. retention_ms: the time until retention may delete that record; -1: never.
    """

    records: int
    deleted: int
    age_ms: int
    retention_ms: int


def lag_request(offsets: Iterable[ReadOffset]) -> DescribeLagRequest:
    """Build the request for the lag at these offsets."""
    return DescribeLagRequest(
        offsets=[LagOffset(topic=topic, partition_index=index, offset=at) for topic, index, at in offsets]
    )


def offsets_in(request: DescribeLagRequest) -> list[ReadOffset] | None:
    """Return the offsets of a request; None if it is malformed or too large."""
    asked = request.offsets
    if len(asked) > OFFSETS_MAX or any(one.partition_index < 0 or one.offset < 0 for one in asked):
        return None
    return [(one.topic, one.partition_index, one.offset) for one in asked]


def lag_response(lags: Mapping[ReadOffset, OffsetLag], code: ErrorCode) -> DescribeLagResponse:
    """Build the response. It omits the offsets whose lag is unknown."""
    known = [
        LagResult(topic=topic, partition_index=index, offset=offset, **lag._asdict())
        for (topic, index, offset), lag in lags.items()
    ]
    return DescribeLagResponse(error_code=code, lags=known)


def lags_in(response: DescribeLagResponse) -> dict[ReadOffset, OffsetLag]:
    """Read a response."""
    return {
        (one.topic, one.partition_index, one.offset): OffsetLag(
            one.records, one.deleted, one.age_ms, one.retention_ms
        )
        for one in response.lags
    }
