"""Deletes the old letters that were redriven or dismissed, from the queues that Rafka has created without retention."""

from collections.abc import Mapping
from typing import Final

from rafka.client.admin_requests import delete_records_request
from rafka.client.dead_letters.letters import TRACEBACKS_SUFFIX
from rafka.client.dead_letters.reader import read_letters
from rafka.client.dead_letters.share_groups import setting_of
from rafka.client.dead_letters.tracebacks import LEAD_MS_MAX
from rafka.client.errors import check
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.protections import look_up_protections
from rafka.client.reports.records import offsets_at
from rafka.client.reports.topic_scan import offset_ranges
from rafka.client.script import PROBE_MS, Steps, call
from rafka.core.api.delete_records_response import DeleteRecordsResponse
from rafka.core.config.resource_types import TOPIC
from rafka.core.record.compression import Codecs

KEPT_MS: Final = 7 * 86_400_000
"""A letter stays at least this long, so that it can still be shown or sent again."""


def trim_queue(
    topology: Topology, queue: str, first_waiting: Mapping[TopicPartition, int], codecs: Codecs, now_ms: int
) -> Steps[None]:
    """Delete a queue's old letters before the offsets `first_waiting`, and their tracebacks. Raises ClientError."""
    tracebacks = queue + TRACEBACKS_SUFFIX
    # Only the topics that Rafka has created have origins.
    protections = yield from look_up_protections(topology, [queue, tracebacks])
    derived = [name for name, topic in protections.items() if topic.origins]
    retentions = yield from setting_of(TOPIC, derived, "retention.ms")
    if retentions.get(queue) != "-1":
        return
    oldest_ms = now_ms - KEPT_MS
    yield from trim_before(topology, queue, oldest_ms, first_waiting)
    if retentions.get(tracebacks) != "-1":
        return
    for partition, log in (yield from offset_ranges(topology, queue)).items():
        letters, _ = yield from read_letters(topology, partition, log, codecs)
        oldest_ms = min([oldest_ms, *(letter.timestamp for letter in letters)])
    yield from trim_before(topology, tracebacks, oldest_ms - LEAD_MS_MAX, None)


def trim_before(
    topology: Topology, topic: str, before_ms: int, limits: Mapping[TopicPartition, int] | None
) -> Steps[None]:
    """Delete the records before a time, but none from the offsets in `limits` on."""
    logs = yield from offset_ranges(topology, topic)
    for partition, offset in (yield from offsets_at(topology, logs, max(before_ms, 0))).items():
        start = logs[partition].stop if offset < 0 else offset
        if limits is not None:
            start = min(start, limits.get(partition, 0))
        if start > logs[partition].start:
            request = delete_records_request({topic: {partition.partition: start}}, PROBE_MS)
            response = yield from call(request, DeleteRecordsResponse, node=topology.leader(*partition))
            check(response.topics[0].partitions[0].error_code, str(partition))
