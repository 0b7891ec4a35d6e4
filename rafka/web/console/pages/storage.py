"""The tiered topics of a cluster, and the problems of its object store."""

from functools import partial

from starlette.responses import Response

from rafka.client.errors import Unsupported
from rafka.client.reports.storage.description import StorageReport, TopicStorage, describe_storage
from rafka.web.console.page import PageRequest, SortKeys

ORDERS: SortKeys[TopicStorage] = {
    "Topic": lambda one: one.name,
    "On disks": lambda one: one.disk_bytes,
    "In the store": lambda one: one.stored_bytes,
    "Objects": lambda one: one.stored_objects,
    "To upload": lambda one: one.lag_bytes,
    "Behind by": lambda one: one.lag_ms,
}


async def listing(page: PageRequest) -> Response:
    """Show the problems, and each topic's sizes and upload lag."""
    try:
        report = await page.admin.perform(partial(describe_storage, only_tiered=True))
    except Unsupported:
        report = StorageReport()
    silent = [f"The figures lack the part of broker {node}, which gave none." for node in report.missing]
    return page.render(
        "services/storage.html",
        problems=[*report.problems(), *silent],
        topics=page.listed(report.topics(), lambda one: one.name, orders=ORDERS),
    )
