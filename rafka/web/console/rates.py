"""Measures write rates: live, and further back from the timestamps in the logs, which needs no stored samples."""

import time
from collections import Counter
from collections.abc import Mapping
from itertools import islice

from rafka.client.offsets import TopicPartition, ask_leaders
from rafka.client.reports.usage import TopicUsage
from rafka.web.console.page import PageRequest
from rafka.web.console.rate_history import RateHistory, TopicTotals
from rafka.web.console.sessions import remember
from rafka.web.console.topics import is_internal, usages_of

LIVE = "live"
SPANS = {LIVE: ("Live", 0), "1h": ("Hour", 3600), "24h": ("Day", 86_400), "7d": ("Week", 604_800)}
"""Each span's name and seconds."""
STEPS = 30
"""The number of points in the chart of a past span."""
RECALL_S = 60
"""The time for which the rates of a past span are reused."""
PARTITIONS_PER_REQUEST = 2000
HISTORIES_MAX = 16


def known_rates(page: PageRequest) -> dict[str, object]:
    """Return the values for `rates.html`, without asking the cluster."""
    span = page.choice("span", SPANS)
    history = page.session.rates.get((page.text("topic"), span), RateHistory())
    return {"history": history, "span": span, "spans": SPANS}


async def measure_rates(page: PageRequest) -> None:
    """Measure the rates of the page's topic, or of all topics, if a measurement is due."""
    name, span = key = page.text("topic"), page.choice("span", SPANS)
    history = page.session.rates.pop(key, RateHistory())
    remember(page.session.rates, key, history, HISTORIES_MAX)
    if (began_s := time.monotonic()) < history.due_s:
        return
    metadata = await page.admin.metadata([name] if name else None)
    usages = await usages_of(page, [topic for topic in metadata.topics if name or not is_internal(topic)])
    history.unmeasured = sum(usage.records is None for usage in usages.values())
    if span != LIVE:
        span_s = SPANS[span][1]
        history.recall(await past_growth(page, usages, span_s, STEPS), span_s / STEPS, usages)
        # Wait at least ten times as long as the measurement took, which limits the load on a large cluster.
        history.due_s = began_s + max(RECALL_S, 10 * (time.monotonic() - began_s))
    elif began_s >= history.due_s:  # or another tab has looked meanwhile
        history.add(
            {topic: TopicTotals.of(usage) for topic, usage in usages.items()}, began_s, time.monotonic()
        )


async def past_growth(
    page: PageRequest, usages: Mapping[str, TopicUsage], span_s: int, count: int
) -> list[Counter[str]]:
    """Split the last `span_s` seconds into `count` steps, and count the retained offsets of each topic in each.

    It walks back in time, and asks for the offset at the start of each step with ListOffsets.
    """
    step_ends = {
        TopicPartition(name, index): partition_usage.end or 0
        for name, usage in usages.items()
        for index, partition_usage in usage.partitions.items()
        if partition_usage.records
    }
    now_ms, steps = time.time_ns() // 1_000_000, [Counter[str]() for _ in range(count)]
    for age, step in enumerate(reversed(steps), 1):
        partitions, at_ms = iter(list(step_ends)), now_ms - age * span_s * 1000 // count
        while wanted := dict.fromkeys(islice(partitions, PARTITIONS_PER_REQUEST), at_ms):
            results, _ = await page.admin.perform(ask_leaders, wanted)
            for partition, result in results.items():
                if 0 <= result.offset < step_ends[partition]:
                    step[partition.topic] += step_ends[partition] - result.offset
                    step_ends[partition] = result.offset
                if result.offset == usages[partition.topic].partitions[partition.partition].start:
                    del step_ends[partition]  # it has nothing older
    return steps
