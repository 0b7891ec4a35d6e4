"""Loads one share partition from the share coordinator, and stores its changes.

One request is in flight at a time, and a write carries every change so far, so concurrent acknowledgements share it.
A request is retried until it succeeds or is refused for good. A start offset that share.auto.offset.reset chose is
stored before the first delivery: the next leader would choose a later one, and skip unacknowledged records.
Source: Kafka's `DefaultStatePersister`.
"""

from typing import Final

from rafka.core.api import read_share_group_state_request, write_share_group_state_request
from rafka.core.api.list_offsets_request import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from rafka.core.api.list_offsets_response import ListOffsetsResponse
from rafka.core.api.read_share_group_state_response import PartitionResult
from rafka.core.config.group import DEAD_LETTER_TOPIC, OFFSET_RESET
from rafka.core.coordinator.share.messages import (
    READ_STATE,
    RETRIABLE_STATE_ERRORS,
    WRITE_STATE,
    coordinator_key,
    state_entries,
)
from rafka.core.errors import ErrorCode
from rafka.core.events import Answered, PeerEvent
from rafka.core.log.log import Log
from rafka.core.machine import Alarm
from rafka.core.message import Message
from rafka.core.metadata.capabilities import kafka_node
from rafka.core.metadata.configs.group_configs import group_config
from rafka.core.metadata.features import SHARE_FEATURE
from rafka.core.metadata.image import Image
from rafka.core.metadata.topics.names import SHARE_GROUP_STATE
from rafka.core.node.share.context import ShareContext, retry_time
from rafka.core.shape import mutable
from rafka.core.share.partition import DeliveryRules, ShareError, SharePartition, StateWrite
from rafka.core.share.state import SharePartitionKey, state_ranges
from rafka.core.types import Now

_DEAD_LETTERS_FROM: Final = 2
"""The level of share.version from which dead-letter topics are supported."""
_EPOCH_STARTS_MAX: Final = 1000
"""The newest epochs that a read describes. A loss goes unnoticed if the group is idle during more epochs."""
_TIMESTAMPS: Final = {"latest": -1, "earliest": -2}
_UNINITIALIZED: Final = ShareError(
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "The group has not been assigned this partition."
)
_FENCED: Final = (ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.FENCED_STATE_EPOCH)


def delivery_rules(image: Image, group_id: str) -> DeliveryRules:
    """Return a group's current rules."""
    config = group_config(image, group_id)
    return DeliveryRules(
        config.share_record_lock_duration_ms,
        config.share_delivery_count_limit,
        config.share_partition_max_record_locks,
        config.share_renew_acknowledge_enable,
        bool(config.errors_deadletterqueue_topic_name)
        and image.features.get(SHARE_FEATURE, 0) >= _DEAD_LETTERS_FROM,
        config.share_retry_backoff_ms,
        config.share_retry_backoff_max_ms,
    )


def discards_unasked(image: Image, group_id: str) -> bool:
    """Return whether a group could have dead letters, and nobody has decided on them. An empty name is a decision."""
    is_possible = image.features.get(SHARE_FEATURE, 0) >= _DEAD_LETTERS_FROM
    return is_possible and DEAD_LETTER_TOPIC not in image.group_configs.get(group_id, {})


@mutable(repr=False)
class StatePersister:
    """The client through which one share partition reads and writes its state at the share coordinator."""

    context: ShareContext
    key: SharePartitionKey
    topic: str
    leader_epoch: int
    on_progress: Alarm
    """Called after each result and at the end of each backoff."""
    share: SharePartition | None = None
    """Set once the state is loaded."""
    error: ShareError | None = None
    """Set once the persister has stopped."""
    state_epoch: int = -1
    """The coordinator's epoch of this share partition's state; -1 until the state has been read."""
    _start_offset: int = -1
    """The stored start offset, or the one chosen here for a share partition that has none."""
    _must_verify: bool = False
    """Whether the state must be read again before the next write; see `verify`."""
    _is_past_end: bool = False
    """Whether the log has no record as new as share.auto.offset.reset=by_duration asks for, so the latest is used."""
    _sent: StateWrite | None = None
    _is_waiting: bool = False
    """Whether a request is in flight, or its backoff has not ended."""
    _failures: int = 0

    def advance(self, log: Log, now: Now) -> None:
        """Send the next request, if one is needed and none is in flight."""
        if self._is_waiting or self.error is not None:
            return
        if SHARE_GROUP_STATE not in self.context.image.topics:
            self.error = _UNINITIALIZED
        elif self.share is not None and not self._must_verify:
            if (write := self.share.pending_write()) is not None:
                self._write(write, self._log_epoch(log, self.share.end_offset))
        elif self.state_epoch < 0 or self._must_verify:
            self._read(log)
        elif self._start_offset < 0:
            self._look_up_start(now)
        else:
            self._note_skipped(log)
            self._write(StateWrite(0, self._start_offset, 0, []), self._log_epoch(log, self._start_offset))

    def verify(self) -> int:
        """Check that the loaded state was not reset or deleted; return a version that is stored only after that."""
        assert self.share is not None
        self._must_verify = True
        self.share.require_write()
        return self.share.version

    def stop(self, error: ShareError) -> None:
        """Send nothing more."""
        self.error = error
        self.context.out.alarms.clear(self._resume)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take the result of the request in flight."""
        if self.error is not None:
            return
        if isinstance(event, Answered) and self._take(event.body, now):
            self._failures = 0
            self._resume(now)
        else:
            self.context.out.alarms.set(self._resume, retry_time(self._failures, now))
            self._failures += 1

    def _resume(self, now: Now) -> None:
        self._is_waiting = False
        self.on_progress(now)

    def _take(self, response: Message, now: Now) -> bool:
        """Apply a response; return False if the request must be retried."""
        if isinstance(response, ListOffsetsResponse):
            listed = response.topics[0].partitions[0]
            if not listed.error_code:
                self._start_offset, self._is_past_end = listed.offset, listed.offset < 0
            return not listed.error_code
        results = [result for _, result in state_entries(response)]
        if len(results) != 1 or results[0].error_code in RETRIABLE_STATE_ERRORS:
            return False
        result = results[0]
        if result.error_code in _FENCED:
            self.error = ShareError(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        elif result.error_code:
            self.error = _UNINITIALIZED
        # A `PartitionResult` answers a read: the one for `verify` here, and the first one below. All else answers a
        # write.
        elif isinstance(result, PartitionResult) and self.share is not None:
            self._must_verify = False
            # A new group with the name of a deleted one may have the same state epoch.
            if result.state_epoch != self.state_epoch or result.start_offset < self._start_offset:
                self.error = ShareError(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        elif isinstance(result, PartitionResult):
            self.state_epoch, self._start_offset = result.state_epoch, result.start_offset
            if result.start_offset >= 0:
                self.share = SharePartition(
                    result.start_offset, state_ranges(result.state_batches), self._rules()
                )
                self.share.start_pauses(self.context.pauses.pop(self.key, ()), now.mono)
        elif self.share is None:
            self.share = SharePartition(self._start_offset, [], self._rules())
        else:
            assert self._sent is not None
            self._start_offset = self._sent.start_offset
            self.share.stored(self._sent.version)
        return True

    def _rules(self) -> DeliveryRules:
        return delivery_rules(self.context.image, self.key.group_id)

    def _look_up_start(self, now: Now) -> None:
        config = group_config(self.context.image, self.key.group_id)
        reads_all = self.context.reads_all_committed(self.key.group_id, OFFSET_RESET)
        start = "earliest" if reads_all else config.share_auto_offset_reset
        timestamp = _TIMESTAMPS.get("latest" if self._is_past_end else start)
        if timestamp is None:
            timestamp = max(now.wall - config.share_auto_offset_reset_duration_ms, 0)
        partition = ListOffsetsPartition(
            partition_index=self.key.partition, current_leader_epoch=self.leader_epoch, timestamp=timestamp
        )
        request = ListOffsetsRequest(
            replica_id=-1, topics=[ListOffsetsTopic(name=self.topic, partitions=[partition])]
        )
        self._is_waiting = True
        self.context.brokers.send(self, self.context.image.node_id, request)

    def _note_skipped(self, log: Log) -> None:
        if self._sent is None and self._start_offset > log.earliest_offset:
            self.context.out.note(
                "info",
                "share group skips earlier records",
                group=self.key.group_id,
                partition=f"{self.topic}-{self.key.partition}",
                records=self._start_offset - log.earliest_offset,
                reason="share.auto.offset.reset; `rafka group reset-offsets --to-earliest` delivers them",
            )

    def _read(self, log: Log) -> None:
        """Ask for the state, and describe the log so that the coordinator can forget the records that it has lost."""
        epoch_starts = [
            read_share_group_state_request.EpochStart(leader_epoch=epoch, start_offset=offset)
            for epoch, offset in log.epochs.entries[-_EPOCH_STARTS_MAX:]
        ]
        data = read_share_group_state_request.PartitionData(
            partition=self.key.partition,
            leader_epoch=self.leader_epoch,
            log_end_offset=-1 if log.is_offline else log.log_end_offset,
            epoch_starts=epoch_starts,
        )
        self._send(READ_STATE.request(self.key.group_id, [(self.key.topic_id, data)]))

    def _log_epoch(self, log: Log, end_offset: int) -> int:
        """Return the epoch to store with a state that ends at an offset, or -1 for none."""
        # An operator may have set the start offset beyond the log's end on purpose.
        if end_offset > log.log_end_offset or kafka_node(self.context.image) is not None:
            return -1
        return log.epochs.latest

    def _write(self, write: StateWrite, log_epoch: int) -> None:
        self._sent = write
        data = write_share_group_state_request.PartitionData(
            partition=self.key.partition,
            state_epoch=self.state_epoch,
            leader_epoch=self.leader_epoch,
            log_epoch=log_epoch,
            start_offset=write.start_offset,
            delivery_complete_count=min(write.delivery_complete_count, (1 << 31) - 1),
            state_batches=[
                write_share_group_state_request.StateBatch(**state_range._asdict())
                for state_range in write.ranges
            ],
        )
        self._send(WRITE_STATE.request(self.key.group_id, [(self.key.topic_id, data)]))

    def _send(self, request: Message) -> None:
        brokers = self.context.brokers
        self._is_waiting = True
        brokers.send(self, brokers.coordinator_of(SHARE_GROUP_STATE, coordinator_key(self.key)), request)
