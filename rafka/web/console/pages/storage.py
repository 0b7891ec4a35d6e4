"""The tiered topics and the backup of a cluster, and the problems of its object store."""

from functools import partial

from starlette.responses import Response

from rafka.client.errors import ClientError, Unsupported
from rafka.client.reports.storage.backup import backup_text, backup_warnings, describe_backup, is_late
from rafka.client.reports.storage.description import StorageReport, TopicStorage, describe_storage
from rafka.web.console.page import PageRequest, SortKeys

ORDERS: SortKeys[TopicStorage] = {
    "Topic": lambda topic: topic.name,
    "On disks": lambda topic: topic.disk_bytes,
    "In the store": lambda topic: topic.total_stored_bytes,
    "Objects": lambda topic: topic.stored_objects,
    "To upload": lambda topic: topic.lag_bytes,
    "Behind by": lambda topic: topic.lag_ms,
}


async def listing(page: PageRequest) -> Response:
    """Show the problems, the age of the last restore point, and each topic's sizes and upload lag."""
    try:
        report = await page.admin.perform(partial(describe_storage, only_tiered=True))
    except Unsupported:
        report = StorageReport()
    silent = [f"The figures lack the part of broker {node}, which gave none." for node in report.missing]
    backup, is_backup_bad = await _backup(page)
    return page.render(
        "services/storage.html",
        backup=backup,
        is_backup_bad=is_backup_bad,
        problems=[*report.problems(), *silent],
        topics=page.listed(report.topics(), lambda topic: topic.name, orders=ORDERS),
    )


async def _backup(page: PageRequest) -> tuple[str, bool]:
    """Return a sentence about the backup, and whether it needs attention."""
    try:
        backup = await page.admin.perform(describe_backup)
    except Unsupported:
        return "", False
    except ClientError as error:
        return f"The state of the backup is unknown: {error}", True
    if not backup.is_enabled:
        return "The backup is off.", False
    warnings = backup_warnings(backup)
    return f"Backup: {'; '.join([backup_text(backup), *warnings])}.", is_late(backup) or bool(warnings)
