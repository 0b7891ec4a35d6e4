"""The state of a cluster's backup, from DescribeBackup."""

from collections.abc import Mapping
from typing import Final

from rafka.client.errors import Unanswered, Unsupported, check
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.reports.probes.prober import BrokerProber
from rafka.client.script import Steps
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.describe_backup_request import DescribeBackupRequest
from rafka.core.api.describe_backup_response import DescribeBackupResponse
from rafka.core.metadata.capabilities import BACKUPS
from rafka.core.metadata.features import versions_request
from rafka.formats.units import size_text, time_text

LATE_MS: Final = 60_000
"""A restore point that is so long overdue is a problem."""


def describe_backup(topology: Topology) -> Steps[DescribeBackupResponse]:
    """Return the description by the broker that coordinates the backup; by any broker if it is off."""
    metadata = yield from fetch_metadata([], topology)
    nodes, prober = [one.node_id for one in metadata.brokers], BrokerProber(topology)
    versions = yield from prober.ask(dict.fromkeys(nodes, versions_request()), ApiVersionsResponse)
    if versions and not any(map(_knows_backups, versions.values())):
        raise Unsupported(f"the brokers run a version without {BACKUPS.subject}: {BACKUPS.remedy}")
    answers = yield from _ask(prober, versions)
    for answer in answers.values():
        check(answer.error_code, "the backup")
    found = _coordinators(answers)
    if found is None:
        raise Unanswered("the broker that coordinates the backup does not answer")
    return found


def backup_notices(prober: BrokerProber, versions: Mapping[int, ApiVersionsResponse]) -> Steps[list[str]]:
    """Return a line for a health report if the cluster is backed up."""
    answers = yield from _ask(prober, versions)
    found = _coordinators({node: one for node, one in answers.items() if not one.error_code})
    return [f"backup: {backup_text(found)}"] if found is not None and found.is_enabled else []


def is_late(found: DescribeBackupResponse) -> bool:
    """Return whether a restore point is long overdue. A first full copy that goes well is not."""
    is_beginning = found.point_ms < 0 and not found.problem
    return found.age_ms > found.interval_ms + LATE_MS and not is_beginning


def backup_text(found: DescribeBackupResponse) -> str:
    """Describe a backup that is on."""
    age = time_text(found.age_ms / 1000)
    parts = [
        "there is no restore point yet" if found.point_ms < 0 else f"the last restore point is {age} old"
    ]
    if found.full_copy_bytes >= 0:
        parts.append(f"a full copy has uploaded {size_text(found.full_copy_bytes)}")
    if found.problem:
        parts.append(f"the last attempt failed: {found.problem}")
    return "; ".join(parts)


def _ask(
    prober: BrokerProber, versions: Mapping[int, ApiVersionsResponse]
) -> Steps[dict[int, DescribeBackupResponse]]:
    knowing = [node for node, one in versions.items() if _knows_backups(one)]
    return prober.ask(dict.fromkeys(knowing, DescribeBackupRequest()), DescribeBackupResponse)


def _coordinators(answers: Mapping[int, DescribeBackupResponse]) -> DescribeBackupResponse | None:
    """Return the coordinator's answer, or any if all say that the backup is off."""
    enabled = {node: one for node, one in answers.items() if one.is_enabled}
    own = (one for node, one in enabled.items() if one.coordinator_id == node)
    return next(own if enabled else iter(answers.values()), None)


def _knows_backups(versions: ApiVersionsResponse) -> bool:
    return BACKUPS.is_in(
        {one.name: (one.min_version, one.max_version) for one in versions.supported_features}
    )
