"""ApiVersions: the APIs that this node serves, and the cluster's finalized features.

The response is the table that sessions enforce, with three exceptions that Kafka also makes. Produce is
advertised from version 0, because librdkafka otherwise disables compression; versions below the table's are
still refused. Each listener advertises only its own APIs, so clients do not see the controller's. Telemetry
is advertised only with metrics.listen or a subscription, because librdkafka prints a line for each client that uses it.

Rafka's own APIs are served and never listed, because some clients fail on a key that they do not know.

Only supported features are listed. An omitted feature is at level 0.

From version 5 a client may name the cluster and node that it expects. On a mismatch it is told to bootstrap
again (KIP-1242).

Source: `ApiVersionsRequest.isValid`, `KafkaApis.handleApiVersionsRequest`, `ApiVersionManager` of Kafka 4.4; KIP-511.
"""

from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from rafka.core.api import APIS
from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.api_versions_response import (
    ApiVersion,
    ApiVersionsResponse,
    FinalizedFeatureKey,
    SupportedFeatureKey,
)
from rafka.core.errors import ErrorCode
from rafka.core.metadata.decision import ControllerContext, ControllerResult
from rafka.core.metadata.features import (
    ADVERTISED_FEATURES,
    KRAFT_FEATURE,
    RELEASE_FEATURE,
    STRICT_FEATURE,
    level_of_quorum,
)

_PRODUCE: Final = 0
_TELEMETRY: Final = (71, 72)
"""The API keys of GetTelemetrySubscriptions and PushTelemetry."""
_ALPHANUMERIC: Final = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789")
_INNER: Final = _ALPHANUMERIC | frozenset("-.")


def served_versions(keys: Iterable[int]) -> dict[int, tuple[int, int]]:
    """Return the lowest and highest version of each API: all stable versions that Kafka serves."""
    return {key: (APIS[key].first_version, APIS[key].last_stable_version) for key in sorted(keys)}


def api_versions(request: ApiVersionsRequest, context: ControllerContext) -> ControllerResult:
    """Answer an ApiVersions."""
    code = _refusal(request, context)
    if code is not ErrorCode.NONE:
        return ControllerResult(ApiVersionsResponse(error_code=code), [])
    listener = "controller" if context.on_controller_listener else "broker"
    has_telemetry = context.settings.metrics_listen is not None or context.image.client_metrics_configs
    hidden = () if has_telemetry else _TELEMETRY
    levels = dict(context.image.features)
    if level := level_of_quorum(context.voters):
        levels[KRAFT_FEATURE] = level
    # The release level is among the `carried` records. A new broker has none, and starts faster without the import.
    if context.image.carried:
        from rafka.core.metadata.nodes.releases import release_level

        if level := release_level(context.image):
            levels[RELEASE_FEATURE] = level
    supported = {**ADVERTISED_FEATURES, STRICT_FEATURE: (1, 1)}
    return ControllerResult(
        ApiVersionsResponse(
            api_keys=_keys(tuple(context.served.items()), listener, hidden),
            supported_features=[
                SupportedFeatureKey(name=name, min_version=low, max_version=high)
                for name, (low, high) in supported.items()
                # A client of version 3 cannot read a range that begins with 0 (KIP-1022).
                if low > 0 or context.version >= 4
            ],
            finalized_features_epoch=context.image.offset,
            finalized_features=[
                FinalizedFeatureKey(name=name, max_version_level=level, min_version_level=level)
                for name, level in sorted(levels.items())
            ],
        ),
        [],
    )


@lru_cache(maxsize=8)
def _keys(
    served: tuple[tuple[int, tuple[int, int]], ...], listener: str, hidden: tuple[int, ...]
) -> list[ApiVersion]:
    """Return the APIs of a listener, which are the same for every client."""
    return [
        ApiVersion(api_key=key, min_version=0 if key == _PRODUCE else low, max_version=high)
        for key, (low, high) in sorted(served)
        if listener in APIS[key].listeners and key not in hidden and not APIS[key].is_own
    ]


def _refusal(request: ApiVersionsRequest, context: ControllerContext) -> ErrorCode:
    if context.version >= 3 and not (
        _is_software(request.client_software_name) and _is_software(request.client_software_version)
    ):
        return ErrorCode.INVALID_REQUEST
    # A client must name both the cluster and the node that it expects, or neither.
    if (request.cluster_id is None) != (request.node_id == -1):
        return ErrorCode.INVALID_REQUEST
    if request.cluster_id is not None and (request.cluster_id, request.node_id) != (
        context.cluster_id,
        context.node_id,
    ):
        return ErrorCode.REBOOTSTRAP_REQUIRED
    return ErrorCode.NONE


def _is_software(text: str) -> bool:
    """Whether a client's name or version is made of letters, digits, and between them dots and dashes."""
    return text != "" and text[0] in _ALPHANUMERIC and text[-1] in _ALPHANUMERIC and _INNER.issuperset(text)
