"""The responses to ShareFetch and ShareAcknowledge."""

from collections.abc import Mapping
from typing import Any, Final

from rafka.core.api import share_acknowledge_response as acknowledge
from rafka.core.api import share_fetch_response as fetch
from rafka.core.errors import ErrorCode
from rafka.core.grouping import grouped
from rafka.core.node.requests.leader_hints import HINTED, Hint, LeaderHints
from rafka.core.node.share.batch_cache import slices_of
from rafka.core.shape import mutable
from rafka.core.share.partition import Acquisition, ShareError
from rafka.core.types import TopicIdPartition

SUCCESS: Final = ShareError(ErrorCode.NONE)


@mutable
class ShareOutcome:
    """The result of a request in one partition."""

    acknowledged: ShareError = SUCCESS
    fetched: ShareError = SUCCESS
    acquisition: Acquisition | None = None
    deleted: range = range(0)
    """The offsets that the fetch has passed, because they were deleted before the group had finished them."""

    def add_deleted(self, offsets: range) -> None:
        """Extend `deleted`, since a fetch that waits may pass deleted offsets more than once."""
        start = min(self.deleted.start, offsets.start) if self.deleted else offsets.start
        self.deleted = range(start, offsets.stop)

    @property
    def needs_hint(self) -> bool:
        """Whether the response names the partition's leader."""
        return self.acknowledged.code in HINTED or self.fetched.code in HINTED


ShareOutcomes = Mapping[TopicIdPartition, ShareOutcome]


def share_fetch_response(
    outcomes: ShareOutcomes, hints: LeaderHints, lock_ms: int
) -> fetch.ShareFetchResponse:
    """Build the response to a ShareFetch. It must be sent in the turn of its acquisitions."""
    rows = []
    for key, outcome in outcomes.items():
        acquisition = outcome.acquisition or Acquisition([], [])
        data = fetch.PartitionData(
            partition_index=key[1],
            error_code=outcome.fetched.code,
            error_message=outcome.fetched.message,
            acknowledge_error_code=outcome.acknowledged.code,
            acknowledge_error_message=outcome.acknowledged.message,
            records=slices_of(acquisition.batches) or b"",
            acquired_records=[
                fetch.AcquiredRecords(
                    first_offset=first,
                    last_offset=last,
                    delivery_count=count,
                    is_suspect=first in acquisition.suspects,
                )
                for first, last, _, count in acquisition.ranges
            ],
            deleted_start=outcome.deleted.start,
            deleted_end=outcome.deleted.stop,
        )
        data.current_leader.leader_id, data.current_leader.leader_epoch = _hint(key, outcome, hints)
        rows.append((key[0], data))
    return fetch.ShareFetchResponse(
        acquisition_lock_timeout_ms=lock_ms,
        responses=[
            fetch.ShareFetchableTopicResponse(topic_id=topic, partitions=partitions)
            for topic, partitions in grouped(rows).items()
        ],
        node_endpoints=[fetch.NodeEndpoint(**fields) for fields in _endpoints(outcomes, hints)],
    )


def share_acknowledge_response(
    outcomes: ShareOutcomes, hints: LeaderHints, lock_ms: int
) -> acknowledge.ShareAcknowledgeResponse:
    """Build the response to a ShareAcknowledge."""
    rows = []
    for key, outcome in outcomes.items():
        code, message = outcome.acknowledged
        data = acknowledge.PartitionData(partition_index=key[1], error_code=code, error_message=message)
        data.current_leader.leader_id, data.current_leader.leader_epoch = _hint(key, outcome, hints)
        rows.append((key[0], data))
    return acknowledge.ShareAcknowledgeResponse(
        acquisition_lock_timeout_ms=lock_ms,
        responses=[
            acknowledge.ShareAcknowledgeTopicResponse(topic_id=topic, partitions=partitions)
            for topic, partitions in grouped(rows).items()
        ],
        node_endpoints=[acknowledge.NodeEndpoint(**fields) for fields in _endpoints(outcomes, hints)],
    )


def _hint(key: TopicIdPartition, outcome: ShareOutcome, hints: LeaderHints) -> Hint:
    """Return the leader and the leader epoch to name for a partition, or -1 for both.

    The fields' default is 0. With any error, franz-go before 1.22.3 takes that for a move to broker 0, and then stops
    fetching the partition. A partition without an error gets -1 too, because loading its records may still fail.
    """
    return hints.leader(*key) if outcome.needs_hint else (-1, -1)


def _endpoints(outcomes: ShareOutcomes, hints: LeaderHints) -> list[dict[str, Any]]:
    leaders = dict.fromkeys(hints.leader(*key)[0] for key, outcome in outcomes.items() if outcome.needs_hint)
    endpoints = filter(None, map(hints.place, leaders))
    return [dict(zip(("node_id", "host", "port", "rack"), endpoint, strict=True)) for endpoint in endpoints]
