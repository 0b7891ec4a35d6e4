"""The members of a share group (KIP-932), whose mostly valid requests are chosen by a seeded generator."""

from rafka.core.api import share_acknowledge_request, share_fetch_request
from rafka.core.api.describe_share_group_offsets_request import (
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
)
from rafka.core.api.share_fetch_response import ShareFetchResponse
from rafka.core.api.share_group_heartbeat_request import ShareGroupHeartbeatRequest
from rafka.core.api.share_group_heartbeat_response import ShareGroupHeartbeatResponse
from tests.core.node.datapath.recorded.clients import ScriptedClient
from tests.core.node.datapath.recorded.sites import PARTITIONS, SHARE_GROUP

ACCEPT, RELEASE, REJECT = 1, 2, 3
OPENING_EPOCH, CLOSING_EPOCH = 0, -1
"""The epochs of a share session's first and last request."""


class ShareConsumer(ScriptedClient):
    """A member that reads the topic "t". It accepts, releases or rejects its records, or lets their locks expire."""

    def __init__(self, site, rng):
        super().__init__(site, rng)
        self.member = {"group_id": SHARE_GROUP, "member_id": f"member-{rng.getrandbits(32)}"}
        self.member_epoch = 0
        self.session_epoch = OPENING_EPOCH
        self.acquired = {index: set() for index in range(PARTITIONS)}
        self.is_waiting = False

    def act(self):
        if self.is_waiting:
            return None
        self.is_waiting = True
        kind = self.mostly(self.fetch, self.heartbeat, self.acknowledge, self.describe)
        return self.send(1, *(kind() if self.member_epoch else self.heartbeat()))

    def heartbeat(self):
        fields = {"member_epoch": self.member_epoch, "subscribed_topic_names": ["t"]}
        return ShareGroupHeartbeatRequest(**self.member, **fields), 1

    def describe(self):
        group = DescribeShareGroupOffsetsRequestGroup(group_id=SHARE_GROUP, topics=None)
        return DescribeShareGroupOffsetsRequest(groups=[group]), 1

    def fetch(self):
        api, version = share_fetch_request, self.rng.choice([1, 2])
        partitions = [
            api.FetchPartition(
                partition_index=index, acknowledgement_batches=self.acknowledgements(api, index)
            )
            for index in self.acquired
        ]
        request = api.ShareFetchRequest(
            **self.session(self.session_epoch),
            max_wait_ms=self.rng.choice([0, 0, 50]),
            max_records=self.rng.choice([1, 2, 5, 500]),
            batch_size=self.rng.choice([1, 500]),
            share_acquire_mode=self.rng.randrange(version),
            topics=[api.FetchTopic(topic_id=self.site.topic("t").topic_id, partitions=partitions)],
        )
        return request, version

    def acknowledge(self):
        api = share_acknowledge_request
        partitions = [
            api.AcknowledgePartition(partition_index=index, acknowledgement_batches=batches)
            for index in self.acquired
            if (batches := self.acknowledgements(api, index))
        ]
        topics = [api.AcknowledgeTopic(topic_id=self.site.topic("t").topic_id, partitions=partitions)]
        session = self.session(self.rng.choice([self.session_epoch, CLOSING_EPOCH]))
        return api.ShareAcknowledgeRequest(**session, topics=topics), self.rng.choice([1, 2])

    def session(self, epoch):
        self.session_epoch = epoch + 1
        return self.member | {"share_session_epoch": epoch}

    def acknowledgements(self, api, index):
        """Return batches for most of the records that the member holds. A session's first request may have none."""
        if self.session_epoch == OPENING_EPOCH:
            self.acquired[index].clear()
        offsets = [offset for offset in sorted(self.acquired[index]) if self.rng.random() < 0.7]
        self.acquired[index].difference_update(offsets)
        return [
            api.AcknowledgementBatch(
                first_offset=offset,
                last_offset=offset,
                acknowledge_types=[self.rng.choice([ACCEPT, ACCEPT, RELEASE, RELEASE, REJECT])],
            )
            for offset in offsets
        ]

    def received(self, response):
        self.is_waiting = False
        if isinstance(response, ShareGroupHeartbeatResponse):
            self.member_epoch = 0 if response.error_code else response.member_epoch
        elif getattr(response, "error_code", 0):
            self.session_epoch = OPENING_EPOCH
        elif isinstance(response, ShareFetchResponse):
            for partition in (one for topic in response.responses for one in topic.partitions):
                for records in partition.acquired_records:
                    offsets = range(records.first_offset, records.last_offset + 1)
                    self.acquired[partition.partition_index].update(offsets)
