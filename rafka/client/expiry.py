"""Tells writers of old timestamps when a topic's retention would delete their records as soon as they arrive."""

from collections.abc import Mapping, Sequence
from math import inf

from rafka.client.configs import config_values, skip_refused
from rafka.client.network.topology import Topology
from rafka.client.script import Steps
from rafka.common.formats.units import time_text
from rafka.core.append import FRESH_MS
from rafka.core.config.resource_types import TOPIC


def retention_ms(settings: Mapping[str, str | None]) -> float:
    """Return the age at which a topic with these settings deletes records, which may be infinite."""
    limit_ms = int(settings.get("retention.ms") or -1)
    return limit_ms if limit_ms >= 0 and "delete" in (settings.get("cleanup.policy") or "") else inf


def oldest_kept_ms(_topology: Topology, topic: str) -> Steps[float]:
    """Return the greatest age of a timestamp that can be written to a topic without being deleted for it.

    The age is infinite if the topic replaces timestamps, or if the user may not see its settings.
    """
    names = ["cleanup.policy", "retention.ms", "message.timestamp.type"]
    settings = (yield from config_values(TOPIC, [topic], names, on_refusal=skip_refused)).get(topic, {})
    keeps_timestamps = settings.get("message.timestamp.type") == "CreateTime"
    return max(retention_ms(settings), FRESH_MS) if keeps_timestamps else inf


def needed_retention_ms(_topology: Topology, inputs: Sequence[str], topic: str) -> Steps[int | None]:
    """Return the `retention.ms` with which a topic keeps records as long as its inputs do, or None if it does so now.

    A topic whose settings are hidden counts as keeping its records for ever.
    """
    names = ["cleanup.policy", "retention.ms"]
    settings = yield from config_values(TOPIC, [*inputs, topic], names, on_refusal=skip_refused)
    needed_ms = max(retention_ms(settings.get(name, {})) for name in inputs)
    if retention_ms(settings.get(topic, {})) >= needed_ms:
        return None
    return -1 if needed_ms == inf else int(needed_ms)


def expiry_refusal(topic: str, age_ms: float, needed_ms: int = -1) -> str:
    """Return why a record of this age is not written, and the command that sets a retention of `needed_ms`."""
    return (
        f"the retention of {topic} would soon delete a record that is {time_text(age_ms / 1000)} old:"
        f" raise it with `rafka topic config {topic} --set retention.ms={needed_ms}`"
    )
