"""DeleteRecords, which raises the log start offset of partitions (KIP-107).

The leader takes three steps for each partition:

1. If the partition is tiered, it removes the records before the target from its list of uploaded objects.
2. It raises the start of its local log, and makes the new start durable.
3. It waits, up to the request's timeout, until the low watermark reaches the target. The low watermark is the lowest
   log start offset of the live replicas.

`partition.purges` has the deletions that wait in step 3. `partition.following` is None on the leader.
"""

from rafka.core.api.delete_records_request import DeleteRecordsRequest
from rafka.core.api.delete_records_response import (
    DeleteRecordsPartitionResult,
    DeleteRecordsResponse,
    DeleteRecordsTopicResult,
)
from rafka.core.client_identity import ClientIdentity
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Outbox, bind
from rafka.core.metadata.topics.names import is_internal
from rafka.core.node.broker_client import LOCAL_CONN
from rafka.core.node.partitions import Partitions
from rafka.core.node.purgatory import Purgatory
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.node.requests.partial_response import PartialResponse
from rafka.core.note_limit import LimitedNote
from rafka.core.replication.partition import Partition
from rafka.core.script import run
from rafka.core.shape import mutable
from rafka.core.types import Now, Ticket

UP_TO_HIGH_WATERMARK = -1
"""The offset with which a request deletes all committed records."""


class DelayedDeleteRecords:
    """A DeleteRecords on one partition, and the part of the response that it fills."""

    __slots__ = ("note", "partial", "partition", "result", "target", "ticket")

    def __init__(
        self,
        partial: PartialResponse,
        partition: Partition,
        result: DeleteRecordsPartitionResult,
        target: int,
    ) -> None:
        self.partial = partial
        self.partition = partition
        self.result = result
        self.target = target
        """The new log start offset."""
        self.note: LimitedNote | None = None
        """The line to log once the records are deleted; None if there are none to delete."""
        self.ticket = Ticket(0)
        """Its ticket in the purgatory while it waits for the other replicas; 0 before that."""

    @property
    def timeout_ms(self) -> int:
        """The timeout of the request."""
        request = self.partial.event.body
        assert isinstance(request, DeleteRecordsRequest)
        return request.timeout_ms


@mutable(repr=False)
class DeleteRecordsHandler:
    """Serves DeleteRecords for the partitions that this broker leads."""

    out: Outbox
    partitions: Partitions
    hints: LeaderHints
    purgatory: Purgatory

    def handle(
        self, event: Requested, request: DeleteRecordsRequest, client: ClientIdentity, now: Now
    ) -> None:
        """Begin the deletion in each partition, and answer once all have ended."""
        response = DeleteRecordsResponse()
        partial = PartialResponse(event, response)
        for topic in request.topics:
            results = []
            for requested in topic.partitions:
                index = requested.partition_index
                result = DeleteRecordsPartitionResult(partition_index=index, low_watermark=-1)
                results.append(result)
                partition = self.partitions.find(topic.name, index)
                if is_internal(topic.name) and event.conn != LOCAL_CONN:  # coordinators prune their own
                    result.error_code = ErrorCode.INVALID_TOPIC_EXCEPTION
                elif partition is None:
                    result.error_code = self.hints.refusal(topic.name, index)
                else:
                    target = requested.offset
                    if target == UP_TO_HIGH_WATERMARK:
                        target = partition.high_watermark
                    self._begin(DelayedDeleteRecords(partial, partition, result, target), client, now)
            response.topics.append(DeleteRecordsTopicResult(name=topic.name, partitions=results))
        partial.send_if_complete(self.out)

    def _begin(self, deletion: DelayedDeleteRecords, client: ClientIdentity, now: Now) -> None:
        refusal = _refusal(deletion.partition, deletion.target)
        if refusal is not None:
            deletion.result.error_code = refusal
            return
        deletion.partial.unfinished_parts += 1
        deletion.note = _deletion_note(deletion.partition, deletion.target, client)
        log = deletion.partition.log
        if log.remote is None or deletion.target <= log.remote_start:
            self._deleted_remotely(deletion, None, now)
        else:
            log.remote.trim(deletion.target, deletion.timeout_ms, bind(self._deleted_remotely, deletion), now)

    def _deleted_remotely(self, deletion: DelayedDeleteRecords, refusal: ErrorCode | None, now: Now) -> None:
        """Raise the start of the local log, once the objects before the target are no longer listed as part of it."""
        if refusal is not None:
            self._fail(deletion, refusal)
        else:
            script = deletion.partition.log.delete_before(deletion.target, now)
            run(script, self.out, bind(self._deleted_locally, deletion))

    def _deleted_locally(self, deletion: DelayedDeleteRecords, outcome: object, now: Now) -> None:
        """Take the outcome of raising the local log's start, and wait for the other replicas if there are any."""
        if isinstance(outcome, ErrorCode):
            self._fail(deletion, outcome)
            return
        if deletion.note is not None:
            self.out.note_limited(deletion.note, now)
        partition = deletion.partition
        if partition.following is not None:  # the leadership was lost meanwhile
            self._fail(deletion, ErrorCode.NOT_LEADER_OR_FOLLOWER)
        elif partition.low_watermark < deletion.target:
            partition.purges += (deletion,)
            partition.changed()
            self.purgatory.park(deletion, self._timed_out, now, max(deletion.timeout_ms, 0))
        else:
            self._deleted_everywhere(deletion)

    def complete_waiting(self, partition: Partition, *, is_topic_deleted: bool) -> None:
        """Complete those of a partition's deletions that no longer need to wait for the other replicas."""
        waiting = partition.purges
        partition.purges = ()
        for deletion in waiting:
            assert isinstance(deletion, DelayedDeleteRecords)
            if is_topic_deleted:
                self._fail(deletion, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            elif partition.following is not None:
                self._fail(deletion, ErrorCode.NOT_LEADER_OR_FOLLOWER)
            elif partition.low_watermark >= deletion.target:
                self._deleted_everywhere(deletion)
            else:
                partition.purges += (deletion,)
                continue
            self.purgatory.finish(deletion.ticket)

    def _timed_out(self, deletion: DelayedDeleteRecords, _now: Now) -> None:
        """Answer for a partition whose replicas were too slow."""
        partition = deletion.partition
        partition.purges = tuple(waiting for waiting in partition.purges if waiting is not deletion)
        self._fail(deletion, ErrorCode.REQUEST_TIMED_OUT)

    def _deleted_everywhere(self, deletion: DelayedDeleteRecords) -> None:
        partition = deletion.partition
        deletion.result.low_watermark = partition.log.visible_start(partition.low_watermark, deletion.target)
        deletion.partial.finish_part(self.out)

    def _fail(self, deletion: DelayedDeleteRecords, code: ErrorCode) -> None:
        deletion.result.error_code = code
        deletion.partial.finish_part(self.out)


def _refusal(partition: Partition, target: int) -> ErrorCode | None:
    """Return the error with which a deletion is refused, if any."""
    if partition.following is not None:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    config = partition.log.config
    is_read_only = not partition.policy.has_local_writers and not config.is_restoring
    is_only_compacted = config.cleanup_compact and not config.cleanup_delete
    if is_read_only or is_only_compacted or config.is_preserved:
        return ErrorCode.POLICY_VIOLATION
    if not 0 <= target <= partition.high_watermark:
        return ErrorCode.OFFSET_OUT_OF_RANGE
    if partition.log.awaits_remote:  # it is not known yet which records are in the object store
        return ErrorCode.LEADER_NOT_AVAILABLE
    return None


def _deletion_note(partition: Partition, target: int, client: ClientIdentity) -> LimitedNote | None:
    """Return the log line about a DeleteRecords. The coordinators prune their own topics without one."""
    log = partition.log
    if target <= log.earliest_offset or is_internal(partition.topic):
        return None
    fields = {"log": log.directory, "offsets": f"{log.earliest_offset}-{target - 1}", **client.log_fields()}
    return LimitedNote("records deleted on request", client.log_source, fields)
