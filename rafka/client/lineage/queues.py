"""Finds the queues whose jobs wait without a worker.

A share group counts as a queue if it has dead letters, which every `Worker` gives it. A group does not exist before its
first member joins, so until then its queue is known only by the mark that the declaration puts on the topics.
"""

from collections.abc import Mapping

from rafka.client.batches.ranges import committed_reader
from rafka.client.configs import config_values, skip_refused
from rafka.client.lineage.survey import LineageSurvey
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.reports.lag import committed_in
from rafka.client.reports.topic_scan import offset_ranges
from rafka.client.script import Steps
from rafka.client.share.finished_jobs import JOB_TOPIC_MARK
from rafka.client.share.offsets import start_offsets
from rafka.core.config.resource_types import TOPIC
from rafka.core.record.compression import Codecs
from rafka.core.security.acl.model import AclOperation, is_allowed


def unattended_queues(topology: Topology, survey: LineageSurvey, codecs: Codecs) -> Steps[list[str]]:
    """Return a sentence for each queue that has jobs and no worker. Raises ClientError."""

    def has_jobs(topic: str, starts: Mapping[TopicPartition, int]) -> Steps[bool]:
        may_read = is_allowed(AclOperation.READ, survey.topics[topic].topic_authorized_operations)
        for partition, log in (yield from offset_ranges(topology, topic)).items():
            reader = committed_reader(partition, range(max(log.start, starts.get(partition, 0)), log.stop))
            # Only the records tell jobs from aborted ones and from the markers of transactions.
            while not reader.is_done:
                if not may_read or (yield from reader.fetch_rows(topology, codecs)):
                    return True
        return False

    lines = []
    unread = set(survey.topics)
    for group_id, group in sorted(survey.groups.items()):
        if not group.is_share:
            continue
        offsets = yield from start_offsets(group.coordinator, group_id)
        starts = {partition: start for partition, (start, _) in offsets.items()}
        topics = sorted({partition.topic for partition in starts} & survey.topics.keys())
        unread.difference_update(topics)
        if group.dead_letters and not group.has_members:
            waiting = []
            for topic in topics:
                if (yield from has_jobs(topic, starts)):
                    waiting.append(topic)  # noqa: PERF401 – a comprehension cannot yield
            if waiting:
                lines.append(
                    f"share group {group_id} has jobs in {', '.join(waiting)}, and no worker: "
                    f"start one, or retire the queue with `rafka group delete {group_id}`"
                )
    if "groups" in survey.hidden or "groups" in survey.unchecked:
        return lines
    settings = yield from config_values(TOPIC, sorted(unread), JOB_TOPIC_MARK, on_refusal=skip_refused)
    for topic, own in settings.items():
        if own != JOB_TOPIC_MARK or not (yield from has_jobs(topic, {})):
            continue
        if not (yield from _has_consumer_group(topology, survey, topic)):
            lines.append(
                f"topic {topic} has jobs, and no worker has ever read it: start one, or delete the topic"
            )
    return lines


def _has_consumer_group(topology: Topology, survey: LineageSurvey, topic: str) -> Steps[bool]:
    partitions = [TopicPartition(topic, index) for index in range(len(survey.topics[topic].partitions))]
    for group_id, group in survey.groups.items():
        if not group.is_share and (
            yield from committed_in(topology, group.coordinator, group_id, "", partitions)
        ):
            return True
    return False
