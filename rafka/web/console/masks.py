"""Gives a derived topic the masks of its origins."""

import time

import attrs

from rafka.client.reports.coverage import all_origins
from rafka.client.reports.lineage.report import describe_lineage
from rafka.client.reports.lineage.survey import LineageDetail
from rafka.web.console.page import PageRequest
from rafka.web.console.records.scan import CODECS


async def inherit_masks(page: PageRequest) -> None:
    """Add the masks that the page's topic inherits to the settings of this one request."""
    settings, topic = page.settings, page.text("topic")
    # A mask that names no topic already applies to all.
    if not topic or page.login is None or not any(":" in mask for mask in settings.masks):
        return
    graph = await page.admin.perform(
        describe_lineage, CODECS, time.time_ns() // 1_000_000, LineageDetail.STATES
    )
    names = {name for origin in all_origins(topic, graph) for name in settings.masks_of(origin)}
    if names:
        masks = (*settings.masks, *(f"{topic}:{name}" for name in sorted(names)))
        page.state = attrs.evolve(page.state, settings=attrs.evolve(settings, masks=masks))
