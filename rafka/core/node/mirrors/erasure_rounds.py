"""Copies erasures, which remove chosen records from a topic, from a mirror's source if the source runs Rafka.

    ApiVersions ──▶ DescribeErasures ──▶ EraseRecords in this cluster

An erasure refers to leader epochs. A mirrored log has the source's epochs, so the erasure applies here unchanged.

An erasure also raises the leader epoch of all partitions of its topic. A round (see `rounds.py`) therefore asks
only about the topics whose first partition has a new epoch.
"""

from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.describe_erasures_request import DescribeErasuresRequest
from rafka.core.api.describe_erasures_response import DescribeErasuresResponse
from rafka.core.api.erase_records_request import EraseRecordsRequest
from rafka.core.api.erase_records_response import EraseRecordsResponse
from rafka.core.config.topic import MIRRORING
from rafka.core.errors import code_of
from rafka.core.message import Message
from rafka.core.metadata.features import RELEASE_FEATURE, supported_in, versions_request
from rafka.core.metadata.mirrors.model import source_id, topics_of
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.rounds import Receiver, Rounds, StageOutcomes
from rafka.core.node.mirrors.source import SourceCluster
from rafka.core.types import Now, Uuid


class ErasureRounds(Rounds):
    """The periodic copying of erasures, on the one broker that follows the source's metadata."""

    def __init__(self, node: NodeContext, source: SourceCluster) -> None:
        super().__init__(node, source, "erasures")
        self._copied: dict[Uuid, tuple[int, int]] = {}
        """By local topic id: the number of erasures that have been copied, and a leader epoch of the source.

        In that epoch the source had no further erasures. It is 0 while more remain to be copied.
        """
        self._due: dict[str, tuple[Uuid, int]] = {}
        """The topics of this round by their names at the source, each with its local id and the source's epoch."""
        self._sent: dict[Uuid, tuple[int, int]] = {}
        """The entries for `_copied` that wait for this cluster's answer to EraseRecords."""
        self._refusals: list[str] = []
        self._has_more = False

    def first_stage(self, now: Now) -> None:
        """Ask whether the source has erasures at all, if a topic may have new ones."""
        image, mirror = self.node.image, self.source.mirror
        self._due, self._sent, self._refusals = {}, {}, []
        for topic in topics_of(image, mirror.name, MIRRORING):
            name = topic.name.removeprefix(mirror.prefix)
            source_topic = self.source.topics.get(name)
            if (
                source_topic is not None
                and source_topic.partitions
                and source_topic.topic_id == source_id(image, topic.name)
            ):
                epoch = source_topic.partitions[0].leader_epoch
                _, copied_epoch = self._copied.get(topic.topic_id, (0, 0))
                if epoch > copied_epoch:
                    self._due[name] = topic.topic_id, epoch
        self._has_more = False
        self.ask([(self.source.address, versions_request())] if self._due else [], self._describe, now)

    def _describe(self, outcomes: StageOutcomes, now: Now) -> None:
        """Ask for the new erasures of each due topic, if ApiVersions shows that the source supports erasures."""
        requests: list[tuple[Receiver, Message]] = []
        for address, _, response in outcomes:
            if not isinstance(response, ApiVersionsResponse):
                self.failed("erasures", response)
            elif RELEASE_FEATURE in supported_in(response):
                for name, (topic_id, _) in self._due.items():
                    copied_count, _ = self._copied.get(topic_id, (0, 0))
                    requests.append((address, DescribeErasuresRequest(topic=name, list_from=copied_count)))
            else:
                self._copied |= {topic_id: (0, epoch) for topic_id, epoch in self._due.values()}
        self.ask(requests, self._adopt, now)

    def _adopt(self, outcomes: StageOutcomes, now: Now) -> None:
        """Send the source's new erasures to this cluster's controller."""
        image = self.node.image
        requests: list[tuple[Receiver, Message]] = []
        for _, request, response in outcomes:
            assert isinstance(request, DescribeErasuresRequest)
            topic = image.topic_by_id(self._due[request.topic][0])
            if not isinstance(response, DescribeErasuresResponse):
                self.failed("erasures", response)
            elif response.error_code:
                reason = code_of(response.error_code).name
                self._refusals.append(f"{request.topic}: the source does not show its erasures: {reason}")
            elif (
                topic is not None
                and 0 < len(response.partitions) <= len(topic.partitions)
                and response.topic_id == source_id(image, topic.name)
            ):
                count = request.list_from + len(response.erasures)
                is_complete = count >= response.count
                progress = count, (response.partitions[0].leader_epoch if is_complete else 0)
                self._has_more = self._has_more or not is_complete
                if not response.erasures:
                    self._copied[topic.topic_id] = progress
                else:
                    self._sent[topic.topic_id] = progress
                    erase_request = EraseRecordsRequest(
                        topic=topic.name, topic_id=topic.topic_id, adopted=response.erasures
                    )
                    requests.append((image.node_id, erase_request))
        self.ask(requests, self._adopted, now)

    def _adopted(self, outcomes: StageOutcomes, now: Now) -> None:
        """Note the erasures that the controller has accepted, and end the round."""
        for _, request, response in outcomes:
            assert isinstance(request, EraseRecordsRequest)
            if not isinstance(response, EraseRecordsResponse):
                self.failed("erasures", response)
            elif response.error_code:
                reason = response.error_message or code_of(response.error_code).name
                self._refusals.append(f"{request.topic}: the source's erasures are not applied: {reason}")
            else:
                self._copied[request.topic_id] = self._sent[request.topic_id]
        self.finish(now, has_more=self._has_more and not self._refusals, refusals=self._refusals)
