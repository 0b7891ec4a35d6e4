"""Cluster-wide feature levels, and the ranges that this node supports.

metadata.version determines the records and fields that may be written; every node must support its level. The
supported levels above the first add:

    26 .. 29   newer versions of the RPCs between brokers, which are negotiated by ApiVersions
    30         4.3-IV0: brokers say which of their directories are cordoned (KIP-1066)
    31, 32     no change to the records that Rafka writes
    33         4.4-IV2: controllers can be unregistered

A level with new records cannot be downgraded: an older version could not read them.

The coordinator features depend neither on each other nor on metadata.version. At level 0 a coordinator writes nothing.

    transaction.version   1: transactions; 2: a new producer epoch for each of them (KIP-890)
    group.version         1: consumer groups (KIP-848)
    share.version         1: share groups (KIP-932); 2: their dead-letter queues (KIP-1191)
    streams.version       1: streams groups (KIP-1071)

Source: `MetadataVersion`, the implementations of `FeatureVersion`, and `QuorumFeatures` of Kafka 4.4; KIP-584, KIP-778.
"""

from collections.abc import Collection, Mapping
from typing import Final

from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.api_versions_response import ApiVersionsResponse

METADATA_FEATURE: Final = "metadata.version"
ELR_FEATURE: Final = "eligible.leader.replicas.version"
KRAFT_FEATURE: Final = "kraft.version"
TRANSACTION_FEATURE: Final = "transaction.version"
GROUP_FEATURE: Final = "group.version"
SHARE_FEATURE: Final = "share.version"
STREAMS_FEATURE: Final = "streams.version"
COORDINATOR_LEVELS: Final = {TRANSACTION_FEATURE: 2, GROUP_FEATURE: 1, SHARE_FEATURE: 2, STREAMS_FEATURE: 1}
"""The highest level of each coordinator feature."""
RELEASE_FEATURE: Final = "rafka.release"
RELEASE: Final = 600
"""This release, as major * 10000 + minor * 100 + patch; see `capabilities.py`."""
PREVIOUS_RELEASE: Final = 500
"""The only other release that may run beside this one, and to which an upgrade can be rolled back."""
PREVIOUS_COMMIT: Final = "18c328f06"
"""The commit from which the tests and the simulator take that release."""
FIRST_RELEASE: Final = 100
LATE_0_1: Final = 101
"""The two releases that call themselves 0.1.0, and register no RELEASE_FEATURE. The second has transactions."""
_METADATA_OF_0_1: Final = (25, 33)
"""The range of metadata.version in both releases of 0.1.0. Apache Kafka's begins at 7 or below."""
ENCRYPTION_FEATURE: Final = "rafka.encryption"
"""Only a node that is set up for encryption registers it."""
STORE_FEATURE: Final = "rafka.store"
"""Only a node that has an object store registers it."""
LEVEL_MIN: Final = 25
"""4.0-IV3: the first level that needs nothing older than Kafka 4."""
LEVEL_MAX: Final = 33
"""4.4-IV2."""
CORDONED_LEVEL: Final = 30
CONTROLLERS_LEAVE_LEVEL: Final = 33
"""The metadata.version from which controllers can be unregistered by a record of their own."""
UNREGISTERED: Final = b"not a controller"
"""The incarnation id that ends a controller's registration below that level."""
_WITH_NEW_RECORDS: Final = (30, 32, 33)
"""Levels that cannot be downgraded."""

Range = tuple[int, int]
"""The lowest and the highest level."""
SUPPORTED: Final[Mapping[str, Range]] = {
    METADATA_FEATURE: (LEVEL_MIN, LEVEL_MAX),
    ELR_FEATURE: (0, 1),
    **{name: (0, level) for name, level in COORDINATOR_LEVELS.items()},
}
ADVERTISED_FEATURES: Final[Mapping[str, Range]] = {
    **SUPPORTED,
    KRAFT_FEATURE: (0, 1),
    RELEASE_FEATURE: (0, RELEASE),
}
"""The ranges that a node reports. kraft.version is not in the image, but Apache Kafka's controllers admit
only brokers and voters that support it."""


STRICT_FEATURE: Final = "rafka.strict"
"""Makes the commands and web servers of the previous release refuse unsafe changes, instead of warning of them."""


def versions_request(software_version: str = "unknown") -> ApiVersionsRequest:
    """Return the request for a node's APIs and features, which also serves as a ping."""
    return ApiVersionsRequest(client_software_name="rafka", client_software_version=software_version)


def supported_in(response: ApiVersionsResponse) -> dict[str, Range]:
    """Return the ranges that a node supports, as it would register them."""
    return {
        feature.name: (feature.min_version, feature.max_version) for feature in response.supported_features
    }


def release_in(response: ApiVersionsResponse) -> int | None:
    """Return a node's release; None for Apache Kafka."""
    return release_of(supported_in(response)) or None


def is_unfinalized(response: ApiVersionsResponse, release: int = RELEASE) -> bool:
    """Whether a node's cluster can still go back to a release before the given one."""
    levels = response.finalized_features
    return any(feature.name == RELEASE_FEATURE and feature.max_version_level < release for feature in levels)


def release_of(features: Mapping[str, Range]) -> int:
    """Return the release of a node that registers these features; 0 for Apache Kafka."""
    if RELEASE_FEATURE in features:
        return features[RELEASE_FEATURE][1]
    if features.get(METADATA_FEATURE) != _METADATA_OF_0_1:
        return 0
    return LATE_0_1 if TRANSACTION_FEATURE in features else FIRST_RELEASE


def is_too_old(features: Mapping[str, Range]) -> bool:
    """Whether a node with these features runs a Rafka from before the previous release."""
    return 0 < release_of(features) < PREVIOUS_RELEASE


def too_old_text(node: str, release: int) -> str:
    """Return the sentence that refuses a node from before the previous release. `node` is its name in a message."""
    return (
        f"{node} runs Rafka {release_text(release)}, which {release_text(RELEASE)} cannot work with: upgrade the "
        f"cluster to {release_text(PREVIOUS_RELEASE)} first, or stop all its nodes and start them with "
        f"{release_text(RELEASE)}"
    )


def release_text(release: int) -> str:
    """Return a level of RELEASE_FEATURE as a version, such as "0.2.0"."""
    release = FIRST_RELEASE if release == LATE_0_1 else release
    return f"{release // 10_000}.{release // 100 % 100}.{release % 100}"


def level_of_quorum(voters: Collection[int]) -> int:
    """Return kraft.version, which has no feature record: 1 if the log holds the voter set (KIP-853)."""
    return int(bool(voters))


def has_new_records(*, above: int, upto: int) -> bool:
    """Whether a metadata.version up to `upto` may have written records that level `above` cannot read."""
    return any(above < level <= upto for level in _WITH_NEW_RECORDS)


def unsupported_reason(level: int, node: str, known: Range | None) -> str | None:
    """Return an error if a node does not support a level.

    `known` is the node's range for the feature, or None if the node lacks the feature.
    """
    low, high = known or (0, 0)
    if low <= level <= high:
        return None
    if high == 0:
        return f"{node} does not support this feature."
    return f"{node} only supports versions {_words(low, high)}"


def _words(low: int, high: int) -> str:
    return str(low) if low == high else f"{low}-{high}"


def disabled_message(feature: str) -> str:
    """Return the error message for a request whose feature is at level 0."""
    return f"{feature} is 0: run `rafka feature upgrade`."
