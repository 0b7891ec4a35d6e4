"""The older form of the lag request, for brokers without DescribeLag. It has the functions of `messages.py`.

The request is a DescribeConfigs with a resource type of Rafka's own. The resource is the topic, each key is
`partition:offset`, and each value lists the fields of an `OffsetLag`. A broker that knows neither form refuses it.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final

from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_configs_response import (
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
)
from rafka.core.errors import ErrorCode
from rafka.core.node.channels import PARTITION_LAG
from rafka.core.node.lag.messages import OFFSETS_MAX, OffsetLag, ReadOffset

_KEY: Final = re.compile(r"(\d{1,10}):(\d{1,19})")
_VALUE: Final = re.compile(r"(\d{1,20}),(\d{1,20}),(-?\d{1,20}),(-?\d{1,20})")


def lag_request(offsets: Iterable[ReadOffset]) -> DescribeConfigsRequest:
    """Build the request for the lag at these offsets."""
    keys: dict[str, list[str]] = {}
    for topic, index, offset in offsets:
        keys.setdefault(topic, []).append(f"{index}:{offset}")
    return DescribeConfigsRequest(
        resources=[
            DescribeConfigsResource(
                resource_type=PARTITION_LAG, resource_name=topic, configuration_keys=topic_keys
            )
            for topic, topic_keys in keys.items()
        ]
    )


def offsets_in(request: DescribeConfigsRequest) -> list[ReadOffset] | None:
    """Return the offsets of a request; None if it is malformed or too large."""
    offsets: list[ReadOffset] = []
    for resource in request.resources:
        for key in resource.configuration_keys or ("",):
            if len(offsets) == OFFSETS_MAX or (parts := _KEY.fullmatch(key)) is None:
                return None
            offsets.append((resource.resource_name, int(parts[1]), int(parts[2])))
    return offsets


def lag_response(
    request: DescribeConfigsRequest, lags: Mapping[ReadOffset, OffsetLag], code: ErrorCode
) -> DescribeConfigsResponse:
    """Build the response. It omits the offsets whose lag is unknown."""
    results = {
        resource.resource_name: DescribeConfigsResult(
            error_code=code,
            error_message=None,
            resource_type=PARTITION_LAG,
            resource_name=resource.resource_name,
        )
        for resource in request.resources
    }
    for (topic, index, offset), lag in lags.items():
        entry = DescribeConfigsResourceResult(name=f"{index}:{offset}", value=",".join(map(str, lag)))
        results[topic].configs.append(entry)
    return DescribeConfigsResponse(results=list(results.values()))


def lags_in(response: DescribeConfigsResponse) -> dict[ReadOffset, OffsetLag]:
    """Read a response."""
    return {
        (result.resource_name, int(key[1]), int(key[2])): OffsetLag(*map(int, fields.groups()))
        for result in response.results
        for entry in result.configs
        if (key := _KEY.fullmatch(entry.name)) and (fields := _VALUE.match(entry.value or ""))
    }
