"""Enforces the bounds (ceilings and floors) that the cluster and a tenant put on the settings of topics.

A tenant is an isolated namespace whose topics share a name prefix, and its bounds override the cluster's. The
topics that the brokers themselves use have no bounds.

Only what a request changes is checked. A topic that is older than a bound therefore keeps its values, and its other
settings can still be altered. A value that a client names is refused if it is out of bounds. A default that is out
of bounds is replaced by the bound.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.resolve import topic_defaults
from rafka.core.config.security.topic_bounds import (
    BOUND_SETTINGS,
    TopicBound,
    bounds_in,
    broken_bound,
    check_bounds,
    overridden,
)
from rafka.core.config.topic import TOPIC_SETTINGS
from rafka.core.errors import ConfigError, ErrorCode
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.names import BROKERS_TOPICS
from rafka.core.tenant.names import prefix_of

_DELETE_DELAY: Final = "file.delete.delay.ms"
_STORAGE_LIMIT: Final = "max.storage.bytes"


def topic_bounds(topic: str, image: Image) -> list[TopicBound]:
    """Return the bounds of a new or existing topic."""
    if topic in BROKERS_TOPICS:
        return []
    layers = image.layers()
    bounds = bounds_in(layers.merged())
    tenant = image.tenants.find(prefix_of(topic))
    if tenant is None:
        return bounds
    # The storage limit does not count files that wait for their deletion, so it implies a ceiling on their delay.
    if _STORAGE_LIMIT in tenant.limits:
        source = f"{_STORAGE_LIMIT} of tenant '{tenant.name}'"
        implied = TopicBound(_DELETE_DELAY, topic_defaults(layers)[_DELETE_DELAY][0], True, source)
        bounds = overridden([implied], bounds)
    return overridden(bounds, bounds_in(tenant.topic_bounds, tenant.name))


def bounded_configs(topic: str, own: Mapping[str, str], image: Image) -> dict[str, str] | Refusal:
    """Return the new overrides `own` of a topic, plus an override for each default that is out of bounds."""
    before, after = image.own_config(topic), dict(own)
    for bound in topic_bounds(topic, image):
        name = bound.name
        if name not in TOPIC_SETTINGS or (topic in image.topics and before.get(name) == own.get(name)):
            continue
        if name in own and not bound.admits(own[name]):
            return _violation(bound, own[name])
        if name not in own and not bound.admits(topic_defaults(image.layers())[name][0]):
            after[name] = bound.limit
    return after


def bounded_default(topic: str, name: str, default: int, image: Image) -> int:
    """Return the number of partitions or replicas of a new topic whose client has named none."""
    bound = broken_bound(topic_bounds(topic, image), name, str(default))
    return default if bound is None else int(bound.limit)


def refusal_of_count(topic: str, name: str, count: int, image: Image) -> Refusal | None:
    """Refuse a number of partitions or replicas. An existing topic may grow towards a floor."""
    bound = broken_bound(topic_bounds(topic, image), name, str(count))
    if bound is None or (topic in image.topics and not bound.is_ceiling):
        return None
    return _violation(bound, str(count))


def refusal_of_bounds(
    before: Mapping[str, str], after: Mapping[str, str], context: ControllerContext
) -> Refusal | None:
    """Refuse bounds in new settings of the cluster or a tenant that contradict each other, or would be ignored."""
    from rafka.core.metadata.capabilities import TOPIC_BOUNDS, capability_refusal

    try:
        check_bounds(after)
    except ConfigError as error:
        return Refusal(ErrorCode.INVALID_CONFIG, f"Invalid value for {error.key}: {error.why}")
    is_changed = any(after.get(name) not in (None, "", before.get(name)) for name in BOUND_SETTINGS)
    return capability_refusal(TOPIC_BOUNDS, context) if is_changed else None


def _violation(bound: TopicBound, text: str) -> Refusal:
    return Refusal(ErrorCode.POLICY_VIOLATION, f"{bound}, not {text}.")
