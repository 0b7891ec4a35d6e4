"""Builds and reads DescribeLag, in which a group's coordinator asks a partition's leader for the lag at offsets."""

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
    """The lag of a consumer whose next record is at a given offset of a partition."""

    records: int
    """The number of offsets that are left to read, up to the high watermark."""
    deleted: int
    """The number of unread offsets below the log start offset."""
    age_ms: int
    """The age of the oldest unread record; 0 if there is none, and -1 if it has no timestamp."""
    retention_ms: int
    """The time until retention may delete that record; -1 for never."""


def lag_request(offsets: Iterable[ReadOffset]) -> DescribeLagRequest:
    """Build the request for the lag at these offsets."""
    return DescribeLagRequest(
        offsets=[
            LagOffset(topic=topic, partition_index=index, offset=offset) for topic, index, offset in offsets
        ]
    )


def offsets_in(request: DescribeLagRequest) -> list[ReadOffset] | None:
    """Return the offsets of a request; None if it is malformed or too large."""
    entries = request.offsets
    if len(entries) > OFFSETS_MAX or any(entry.partition_index < 0 or entry.offset < 0 for entry in entries):
        return None
    return [(entry.topic, entry.partition_index, entry.offset) for entry in entries]


def lag_response(lags: Mapping[ReadOffset, OffsetLag], code: ErrorCode) -> DescribeLagResponse:
    """Build the response. It omits the offsets whose lag is unknown."""
    results = [
        LagResult(topic=topic, partition_index=index, offset=offset, **lag._asdict())
        for (topic, index, offset), lag in lags.items()
    ]
    return DescribeLagResponse(error_code=code, lags=results)


def lags_in(response: DescribeLagResponse) -> dict[ReadOffset, OffsetLag]:
    """Read a response."""
    return {
        (lag.topic, lag.partition_index, lag.offset): OffsetLag(
            lag.records, lag.deleted, lag.age_ms, lag.retention_ms
        )
        for lag in response.lags
    }
