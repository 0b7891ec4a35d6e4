"""A job queue in a simulated cluster, and a worker that speaks the protocol of share groups itself."""

from rafka.admin.mirrors.procedure import partitions_of
from rafka.client.group.requests import find_coordinator
from rafka.client.script import call
from rafka.core.api import share_acknowledge_request as acknowledging
from rafka.core.api.share_acknowledge_response import ShareAcknowledgeResponse
from rafka.core.api.share_fetch_request import FetchPartition, FetchTopic, ShareFetchRequest
from rafka.core.api.share_fetch_response import ShareFetchResponse
from rafka.core.api.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from rafka.core.api.share_group_heartbeat_response import ShareGroupHeartbeatResponse
from rafka.core.config.resource_types import GROUP
from rafka.core.share.acknowledgements import ACCEPT, REJECT

JOBS = [b"job %d" % number for number in range(5)]
LETTERS = "dlq.workers"
MEMBER = "AAAAAAAAAAAAAAAAAAAAAg"
LEAVE = CLOSE = -1


def queue(east, west):
    """Give the first cluster the JOBS in the topic t, and prepare the group `workers`. Return both clusters."""
    for topic in ("t", "results"):
        east.admin("create_topic", topic)
    east.admin("create_topic", LETTERS, configs={"errors.deadletterqueue.group.enable": "true"})
    settings = {
        "share.auto.offset.reset": "earliest",
        "errors.deadletterqueue.topic.name": LETTERS,
        "errors.deadletterqueue.copy.record.enable": "true",
    }
    east.admin("alter_configs", "workers", settings, kind=GROUP)
    for job in JOBS:
        east.write("t", job)
    return east, west


def heartbeat(site, epoch, group_id="workers"):
    """Join a group with the epoch 0, or leave it."""

    def script(topology):
        node = yield from find_coordinator(topology, group_id)
        request = ShareGroupHeartbeatRequest(
            group_id=group_id, member_id=MEMBER, member_epoch=epoch, subscribed_topic_names=["t"]
        )
        return (yield from call(request, ShareGroupHeartbeatResponse, node=node))

    site.until(lambda: not site.script(script).error_code)


def work(site, count=100, *, rejects=False, group_id="workers", results="results"):
    """Take up to `count` jobs, and write each as its own result, or else reject it. Return the jobs."""

    def script(topology):
        yield from partitions_of(topology, ["t"])
        leader, topic_id = topology.leader("t", 0), topology.topic_id("t")
        member = {"group_id": group_id, "member_id": MEMBER}
        fetch = ShareFetchRequest(
            **member,
            max_wait_ms=500,
            min_bytes=1,
            max_records=count,
            batch_size=count,
            topics=[FetchTopic(topic_id=topic_id, partitions=[FetchPartition(partition_index=0)])],
        )
        fetched = yield from call(fetch, ShareFetchResponse, node=leader)
        partitions = [partition for topic in fetched.responses for partition in topic.partitions]
        assert not any(answer.error_code for answer in (fetched, *partitions)), fetched
        batches = [
            acknowledging.AcknowledgementBatch(
                first_offset=acquired.first_offset,
                last_offset=acquired.last_offset,
                acknowledge_types=[REJECT if rejects else ACCEPT],
            )
            for partition in partitions
            for acquired in partition.acquired_records
        ]
        partition = acknowledging.AcknowledgePartition(partition_index=0, acknowledgement_batches=batches)
        topics = [acknowledging.AcknowledgeTopic(topic_id=topic_id, partitions=[partition])]
        closing = acknowledging.ShareAcknowledgeRequest(**member, share_session_epoch=CLOSE, topics=topics)
        yield from call(closing, ShareAcknowledgeResponse, node=leader)
        return [offset for batch in batches for offset in range(batch.first_offset, batch.last_offset + 1)]

    heartbeat(site, 0, group_id)
    site.world.pass_time(1000)
    jobs = [JOBS[offset] for offset in site.script(script) if offset < len(JOBS)]
    if jobs and not rejects:
        site.write(results, *jobs)
    heartbeat(site, LEAVE, group_id)
    site.world.pass_time(700)
    return jobs
