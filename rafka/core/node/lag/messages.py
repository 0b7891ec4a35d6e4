"""The lag at an offset, and the messages in which a group's coordinator asks a partition's leader for it.

The request is DescribeLag. Brokers without that capability ask and answer by a DescribeConfigs of a resource type of
Rafka's own: the resource is the topic, each key is `partition:offset`, and each value lists the fields of an
`OffsetLag`. A broker that knows neither form refuses the type.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_configs_response import (
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
)
from rafka.core.api.describe_lag_request import DescribeLagRequest, LagOffset
from rafka.core.api.describe_lag_response import DescribeLagResponse, LagResult
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.node.channels import PARTITION_LAG

OFFSETS_MAX: Final = 500
"""The most offsets in one request."""
_KEY: Final = re.compile(r"(\d{1,10}):(\d{1,19})")
_VALUE: Final = re.compile(r"(\d{1,20}),(\d{1,20}),(-?\d{1,20}),(-?\d{1,20})")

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


def legacy_lag_request(offsets: Iterable[ReadOffset]) -> DescribeConfigsRequest:
    """Build the same request for a broker without DescribeLag."""
    keys: dict[str, list[str]] = {}
    for topic, index, offset in offsets:
        keys.setdefault(topic, []).append(f"{index}:{offset}")
    return DescribeConfigsRequest(
        resources=[
            DescribeConfigsResource(resource_type=PARTITION_LAG, resource_name=topic, configuration_keys=some)
            for topic, some in keys.items()
        ]
    )


def offsets_in(request: object) -> list[ReadOffset] | None:
    """Return the offsets of a request in either form; None if it is malformed or too large."""
    if isinstance(request, DescribeLagRequest):
        asked = request.offsets
        if len(asked) > OFFSETS_MAX or any(one.partition_index < 0 or one.offset < 0 for one in asked):
            return None
        return [(one.topic, one.partition_index, one.offset) for one in asked]
    assert isinstance(request, DescribeConfigsRequest)
    offsets: list[ReadOffset] = []
    for resource in request.resources:
        for key in resource.configuration_keys or ("",):
            if len(offsets) == OFFSETS_MAX or (found := _KEY.fullmatch(key)) is None:
                return None
            offsets.append((resource.resource_name, int(found[1]), int(found[2])))
    return offsets


def lag_response(
    request: object, lags: Mapping[ReadOffset, OffsetLag], code: ErrorCode = ErrorCode.NONE
) -> Message:
    """Build the response, in the form of its request. It omits the offsets whose lag is unknown."""
    if isinstance(request, DescribeLagRequest):
        known = [
            LagResult(topic=topic, partition_index=index, offset=offset, **lag._asdict())
            for (topic, index, offset), lag in lags.items()
        ]
        return DescribeLagResponse(error_code=code, lags=known)
    assert isinstance(request, DescribeConfigsRequest)
    results = {
        one.resource_name: DescribeConfigsResult(
            error_code=code, error_message=None, resource_type=PARTITION_LAG, resource_name=one.resource_name
        )
        for one in request.resources
    }
    for (topic, index, offset), lag in lags.items():
        entry = DescribeConfigsResourceResult(name=f"{index}:{offset}", value=",".join(map(str, lag)))
        results[topic].configs.append(entry)
    return DescribeConfigsResponse(results=list(results.values()))


def lags_in(response: Message) -> dict[ReadOffset, OffsetLag]:
    """Read a response in either form."""
    if isinstance(response, DescribeLagResponse):
        return {
            (one.topic, one.partition_index, one.offset): OffsetLag(
                one.records, one.deleted, one.age_ms, one.retention_ms
            )
            for one in response.lags
        }
    assert isinstance(response, DescribeConfigsResponse)
    return {
        (result.resource_name, int(key[1]), int(key[2])): OffsetLag(*map(int, fields.groups()))
        for result in response.results
        for entry in result.configs
        if (key := _KEY.fullmatch(entry.name)) and (fields := _VALUE.match(entry.value or ""))
    }
