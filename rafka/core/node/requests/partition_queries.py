"""Dispatches the requests about local partitions, other than Produce and Fetch. Each API has a module of its own."""

from rafka.core.api.delete_records_request import DeleteRecordsRequest
from rafka.core.api.describe_log_dirs_request import DescribeLogDirsRequest
from rafka.core.api.describe_producers_request import DescribeProducersRequest
from rafka.core.api.list_offsets_request import ListOffsetsRequest
from rafka.core.api.offset_for_leader_epoch_request import (
    OffsetForLeaderEpochRequest,
)
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Reply
from rafka.core.events import Requested
from rafka.core.machine import Outbox
from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.disk_watchdog import DiskWatchdog
from rafka.core.node.partitions import Partitions
from rafka.core.node.purgatory import Purgatory
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.node.requests.delete_records import DeleteRecordsHandler
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.node.requests.list_offsets import ListOffsetsHandler
from rafka.core.node.requests.time_lookups import TimeLookups
from rafka.core.record.compression import Codecs
from rafka.core.replication.partition import Partition
from rafka.core.script import run_inline
from rafka.core.shape import field, mutable
from rafka.core.types import Now


@mutable(repr=False)
class PartitionQueries:
    """The entry point of these requests, which owns their handlers."""

    out: Outbox
    partitions: Partitions
    codecs: Codecs
    image: Image
    """The committed metadata, which is only read here."""
    purgatory: Purgatory
    hints: LeaderHints
    coordinators: Coordinators
    quorum: RaftManager
    disk_watchdog: DiskWatchdog
    _offsets: ListOffsetsHandler = field(init=False)
    _deletions: DeleteRecordsHandler = field(init=False)

    def __attrs_post_init__(self) -> None:
        lookups = TimeLookups(self.out, self.partitions, self.codecs)
        self._offsets = ListOffsetsHandler(self.out, self.partitions, self.hints, lookups)
        self._deletions = DeleteRecordsHandler(self.out, self.partitions, self.hints, self.purgatory)

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Pass a request to its handler. The rarer ones are imported here, which shortens the start."""
        request = event.body
        match request:
            case ListOffsetsRequest():
                self._offsets.handle(event, request)
            case OffsetForLeaderEpochRequest():
                from rafka.core.node.requests.epoch_ends import offsets_for_leader_epochs

                self._reply(event, offsets_for_leader_epochs(request, self.partitions, self.hints))
            case DeleteRecordsRequest():
                self._deletions.handle(event, request, client, now)
            case DescribeLogDirsRequest():
                from rafka.core.node.requests.describe_log_dirs import DescribeLogDirsHandler

                DescribeLogDirsHandler(
                    self.out, self.partitions, self.coordinators, self.quorum, self.disk_watchdog
                ).handle(event, request, now)
            case DescribeProducersRequest() if request.history_offset >= 0:
                # Rafka's extension of the request, which asks who wrote and read one record.
                from rafka.core.node.requests.record_history import record_history

                self._reply(event, record_history(request, self.partitions, client))
            case DescribeProducersRequest():
                from rafka.core.node.requests.describe_producers import describe_producers

                script = describe_producers(request, self.partitions, self.hints)
                run_inline(script, self.out, lambda response, _now: self._reply(event, response), now)
            case _:
                from rafka.core.node.requests.alter_log_dirs import alter_replica_log_dirs

                self._reply(event, alter_replica_log_dirs(request, self.partitions, self.image))

    def moved(self, partition: Partition, *, is_gone: bool = False) -> None:
        """Handle a change of a partition's offsets or leader. `is_gone` says that the topic was deleted."""
        self._deletions.complete_waiting(partition, is_topic_deleted=is_gone)

    def _reply(self, event: Requested, body: Message) -> None:
        self.out.effects.append(Reply(event.conn, event.correlation, body))
