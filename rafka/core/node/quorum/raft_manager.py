"""Connects a node's Raft replica to its files, its peers and the metadata image.

    proposals, requests, disk and peer events --> Raft --> file effects, requests, responses, records for the image

Raft is a state machine that only returns effects. The manager passes each effect to one of its parts:

    files         stores the log, the vote and the snapshots
    transport     exchanges requests and responses with the other replicas
    loader        applies committed records to the image; their proposer is notified afterwards
    snapshotter   takes a snapshot of the image when the log has grown

Events go to Raft as they arrive. `tick`, once or twice per turn, performs Raft's effects until there are no more, and
sets the alarm for Raft's next deadline. A sole voter elects itself at once, so a single node runs the same code and
waits only for its own disk.
Source: KIP-595, 630, 853; Kafka's `KafkaRaftClient`, `QuorumController`, `MetadataLoader`.
"""

from collections.abc import Callable
from typing import Any, Final

from rafka.core.config import LogConfig
from rafka.core.errors import CorruptRecord, ErrorCode, LocalProtocolError
from rafka.core.events import Requested
from rafka.core.log.log import Log
from rafka.core.machine import Address, CommitWaiter, Entropy, Outbox
from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.metadata.records import encode_batch
from rafka.core.node.quorum.config import (
    DIRECTORY,
    METADATA_TOPIC,
    METADATA_TOPIC_ID,
    QuorumConfig,
)
from rafka.core.node.quorum.loader import MetadataLoader
from rafka.core.node.quorum.snapshotter import MetadataSnapshotter
from rafka.core.node.quorum.transport import RaftTransport
from rafka.core.raft import effects as raft_effects
from rafka.core.raft import messages
from rafka.core.raft.batch import RaftBatch
from rafka.core.raft.forced import generation_of
from rafka.core.raft.messages import UNKNOWN_OFFSET, SnapshotId
from rafka.core.raft.raft import PersistentState, Raft
from rafka.core.raft.roles import NEVER, Follower, Leader
from rafka.core.raft.storage.files import RaftStorage
from rafka.core.raft.storage.records import build_data, encoded, with_data
from rafka.core.raft.storage.recovery import load
from rafka.core.replication.partition import Partition
from rafka.core.script import Script
from rafka.core.types import ConnId, MonoNs, Now

SUPERSEDED: Final = "`rafka quorum rewrite` has replaced the metadata that this node had: start it again"


class RaftManager:
    """A node's replica of the metadata log. Call `load`, then `open`, then `tick` whenever `is_due`."""

    def __init__(self, out: Outbox, image: Image, config: QuorumConfig, entropy: Entropy) -> None:
        self.out = out
        self.image = image
        self.config = config
        log = Log(DIRECTORY, out, LogConfig(), (METADATA_TOPIC_ID, 0))
        self.partition = Partition(METADATA_TOPIC, METADATA_TOPIC_ID, 0, log)
        """The metadata log as a partition, for the code that also handles ordinary logs."""
        # Raft knows the bootstrap servers by the ids -2, -3 and so on.
        bootstrap = tuple(-2 - index for index in range(len(config.bootstrap)))
        self.raft = Raft(config.key, config.raft, entropy, bootstrap)
        self.raft.has_listener = bool(config.endpoints) or not self.has_peers
        self.files = RaftStorage(
            out,
            log,
            self._bytes_of,
            self._election_synced,
            self._log_synced,
            self._log_failed,
            self._disk_failed,
            self._disk_full,
        )
        self.transport = RaftTransport(out, config, self.raft, self._request_tick, self._bytes_of)
        self.loader = MetadataLoader(image)
        self.snapshotter = MetadataSnapshotter(
            self.raft, self.files, self.loader, config.snapshot_bytes, self._request_tick
        )
        self.is_open = False
        self.broken: str | None = None
        """Why this replica has left the quorum, or None if it has not."""
        self.is_due = False
        """Whether `tick` has work."""
        self._now = Now(MonoNs(0), 0)
        """The time of the latest call, for the callbacks that get none."""
        self._ticket = 0
        """The last ticket. A ticket is the number under which Raft reports the outcome of a proposal."""
        self._waiters: dict[int, CommitWaiter] = {}
        """Who waits for each proposal or voter change, by ticket."""
        self._has_failed_since_sync = False
        """Whether the disk has failed since the last successful sync of the log."""
        self._end_offset_when_full = -1
        """The end offset that the storage reported when the disk was last full; -1 if it never was."""

    # ---- state ---------------------------------------------------------------------------------------

    @property
    def has_peers(self) -> bool:
        """Whether the configuration names other voters or bootstrap servers, or leaves the voters to the log."""
        config = self.config
        return bool(config.bootstrap) or config.voters.keys != [config.key]

    @property
    def is_active(self) -> bool:
        """Whether this node leads, and its image has all records committed in earlier epochs."""
        role = self.raft.role
        if not isinstance(role, Leader) or self.broken is not None:
            return False
        if role.high_watermark != UNKNOWN_OFFSET:
            return True
        return self.raft.is_alone and self.raft.applied_offset >= role.start_offset

    @property
    def is_overtaken(self) -> bool:
        """Whether the other voters have committed records that this node's disk lacks, so they can do without it."""
        return self.raft.high_watermark > self.raft.log.durable_offset

    @property
    def is_current(self) -> bool:
        """Whether the image has reached the high watermark that the leader has sent since this node started."""
        if self.is_active or self.is_alone:
            return self.is_open
        leader_high_watermark = self.transport.leader_high_watermark
        if not isinstance(self.raft.role, Follower) or leader_high_watermark == UNKNOWN_OFFSET:
            return False
        return self.raft.high_watermark >= leader_high_watermark

    @property
    def is_alone(self) -> bool:
        """Whether this node is the only voter, so that every durable record is committed."""
        return self.raft.is_alone

    @property
    def leader_id(self) -> int:
        """The id of the leader; -1: not known."""
        return self.raft.leader_id

    @property
    def voter_ids(self) -> tuple[int, ...]:
        """The node ids of the voters."""
        return tuple(self.raft.voters.voters)

    @property
    def is_replaced_voter(self) -> bool:
        """Whether the voter set has this node's id with another directory id, so that this node cannot vote."""
        return self.raft.voters.key_of(self.config.key.id) not in (None, self.config.key)

    def address(self) -> Address | None:
        """Return where the active controller listens for brokers; None: not known."""
        leader_id = self.raft.leader_id
        return None if leader_id < 0 else self.address_of(leader_id)

    def address_of(self, node_id: int) -> Address | None:
        """Return where a replica listens; None: not known."""
        return self.transport.address_of(node_id)

    @property
    def epoch(self) -> int:
        """Return the epoch of the quorum."""
        return self.raft.epoch

    @property
    def is_settled(self) -> bool:
        """Whether no disk operation is outstanding."""
        return self.files.is_settled

    def _is_in_quorum(self) -> bool:
        return self.is_open and self.broken is None

    @property
    def refusal(self) -> ErrorCode | None:
        """The error for a proposal; None: proposals are accepted."""
        if self.broken is not None:
            return ErrorCode.KAFKA_STORAGE_ERROR
        if not self.is_active:
            if self.is_alone and self.files.trouble is not None:
                return ErrorCode.KAFKA_STORAGE_ERROR
            return ErrorCode.NOT_CONTROLLER
        return self.partition.log.refuses(self._now)

    # ---- start and shutdown --------------------------------------------------------------------------

    def load(self) -> Script[PersistentState | str]:
        """Read the persistent state for `open`, or return why it cannot be read."""
        return load(self.files, self.config.voters)

    def open(self, stored: PersistentState, now: Now) -> None:
        """Join the quorum."""
        self.is_open = True
        self.raft.open(stored, now.mono)
        self.transport.addresses.begin(self.files.moves, self.raft.voters, self.out)
        self.tick(now)

    def resign(self, now: Now) -> None:
        """Resign the leadership, if there is another voter."""
        role = self.raft.role
        if isinstance(role, Leader) and role.voters:
            self.raft.resign(now.mono)
            self.is_due = True

    def end(self, now: Now) -> None:
        """Prepare for the node's shutdown: resign, and give up a snapshot that is still being encoded."""
        self.resign(now)
        self.snapshotter.cancel()

    # ---- the turn ------------------------------------------------------------------------------------

    def log_moved(self, now: Now) -> None:
        """Handle progress or a failure of the metadata log."""
        if self.is_open:
            self.files.moved(now)

    def _request_tick(self) -> None:
        self.is_due = True

    def _on_alarm(self, _now: Now) -> None:
        self.is_due = True

    def tick(self, now: Now) -> None:
        """Tick Raft and perform its effects, until it has no more."""
        if not self._is_in_quorum():
            self.is_due = False
            return
        self._now = now
        raft = self.raft
        while True:
            self.is_due = False
            raft.tick(now.mono)
            effects = raft.drain()
            for effect in effects:
                self._perform(effect, now)
            if not self._is_in_quorum():
                return
            self.snapshotter.begin_if_due(now)
            self.transport.update_own_endpoints(now)
            deadline = raft.deadline()
            has_more_work = deadline <= now.mono or bool(raft.out)
            if effects and has_more_work:
                continue
            if not self.is_due:  # a callback may have asked for another tick
                break
        if not raft.has_listener:  # no replica can fetch the applied batches
            raft.log.forget_bytes(raft.applied_offset)
        if deadline < NEVER:
            self.out.alarms.set(self._on_alarm, MonoNs(deadline))
        else:
            self.out.alarms.clear(self._on_alarm)

    def _perform(self, effect: raft_effects.RaftEffect, now: Now) -> None:
        if isinstance(effect, messages.Request):
            self.transport.send(effect)
        elif isinstance(effect, messages.Response):
            self.transport.reply(effect)
        elif isinstance(effect, raft_effects.Apply):
            self._apply(effect.batch, now)
        elif isinstance(effect, raft_effects.Restore):
            self._restore(effect.snapshot.id, effect.snapshot.data, now)
        elif isinstance(effect, raft_effects.TicketResolved):
            self._notify_waiter(effect, now)
        elif isinstance(effect, raft_effects.RoleChanged):
            self._role_changed(effect)
        elif isinstance(effect, raft_effects.RaftNote):
            self.out.note("warning", f"quorum: {effect.text}", offset=effect.offset)
        elif isinstance(effect, raft_effects.SaveElection):
            self.files.save_election(effect, now)
        else:  # a change of the log's files, or a snapshot to save
            self.files.do(effect, now)

    # ---- proposals -----------------------------------------------------------------------------------

    def propose(self, records: list[Message], waiter: CommitWaiter, now: Now) -> None:
        """Append records atomically if this node is active, and notify the waiter of the outcome."""
        self._now = now
        refusal = self.refusal
        if refusal is not None:
            waiter.lost(refusal, now)
            return
        try:
            values = encode_batch(records)
        except LocalProtocolError as error:
            self.out.note("error", "decision cannot be recorded", reason=str(error))
            waiter.lost(ErrorCode.UNKNOWN_SERVER_ERROR, now)
            return
        raft = self.raft
        base_offset = raft.log.end_offset
        batch = build_data(values, base_offset, raft.epoch, now.wall)
        ticket = self._next_ticket(waiter)
        # Raft gets only the number of records. The encoded batch is attached if Raft has appended it.
        raft.propose(None, len(records), ticket)
        if raft.log.end_offset > base_offset:
            assert batch.data is not None
            with_data(raft.log.batches[-1], batch.data)
            self.loader.remember_proposal(base_offset, records)
        self.is_due = True

    def _next_ticket(self, waiter: CommitWaiter) -> int:
        self._ticket += 1
        self._waiters[self._ticket] = waiter
        return self._ticket

    def change_voters(self, change: Callable[[Raft, int], None], waiter: CommitWaiter) -> bool:
        """Call `change` with a ticket for the waiter. Return whether it appended a new voter set."""
        ticket = self._next_ticket(waiter)
        before = self.raft.log.end_offset
        change(self.raft, ticket)
        self.is_due = True
        return self.raft.log.end_offset > before

    # ---- other replicas --------------------------------------------------------------------------------

    def handle(self, event: Requested, now: Now) -> None:
        """Handle a request of another replica."""
        if self._is_in_quorum():
            self.transport.handle(event, now)
        else:
            self.transport.refuse(event, ErrorCode.BROKER_NOT_AVAILABLE)

    def disconnected(self, conn: ConnId) -> None:
        """Forget the requests of a connection that has ended."""
        self.transport.disconnected(conn)

    # ---- callbacks of the storage --------------------------------------------------------------------

    def _bytes_of(self, batch: RaftBatch) -> Any:
        return encoded(batch, self._now.wall)

    def _election_synced(self, token: int, now: Now) -> None:
        self.raft.election_synced(token, now.mono)
        self.is_due = True

    def _log_synced(self, token: int, now: Now) -> None:
        self.raft.log_synced(token, now.mono)
        self.is_due = True
        self._has_failed_since_sync = False

    def _disk_failed(self) -> None:
        """Resign, if possible, when the disk fails a second time without a sync in between."""
        self.is_due = True
        if self._has_failed_since_sync:
            self.resign(self._now)
        self._has_failed_since_sync = True

    def _disk_full(self, end_offset: int) -> int | None:
        """Roll back records that the full disk rejected, if no peer can have them. Resign if the log stays stuck."""
        self.is_due = True
        new_end_offset = self.raft.take_back(end_offset, ErrorCode.KAFKA_STORAGE_ERROR)
        if new_end_offset is not None:
            self.loader.forget_proposals(from_offset=new_end_offset)
        elif end_offset == self._end_offset_when_full:
            self.resign(self._now)
        self._end_offset_when_full = end_offset
        return new_end_offset

    # ---- Raft's effects ------------------------------------------------------------------------------

    def _apply(self, batch: RaftBatch, now: Now) -> None:
        """Apply a committed batch to the image."""
        try:
            self.loader.apply(batch, now)
        except CorruptRecord as error:
            self._leave_quorum(f"offset {batch.base_offset}: {error}", ErrorCode.UNKNOWN_SERVER_ERROR, now)
            return
        if batch.data is not None:
            self.snapshotter.log_grew(len(batch.data))

    def _restore(self, snapshot: SnapshotId, data: bytes, now: Now) -> None:
        """Replace the image with a snapshot's content."""
        # Another generation means that an operator has forced a new quorum (`rewrite.py`). Applying its snapshot to
        # the running node would treat the topics that it lacks as deleted.
        image_offset = self.image.offset
        if image_offset >= 0 and generation_of(image_offset) != generation_of(snapshot.end_offset):
            self._leave_quorum(SUPERSEDED, ErrorCode.NOT_CONTROLLER, now)
            return
        try:
            self.loader.restore(snapshot, data)
        except CorruptRecord as error:
            self._leave_quorum(f"snapshot {snapshot}: {error}", ErrorCode.UNKNOWN_SERVER_ERROR, now)
            return
        self.snapshotter.image_restored(len(data))

    def _notify_waiter(self, effect: raft_effects.TicketResolved, now: Now) -> None:
        waiter = self._waiters.pop(effect.ticket)
        if effect.error is ErrorCode.NONE:
            waiter.committed(now)
        elif effect.error is ErrorCode.NOT_LEADER_OR_FOLLOWER:
            waiter.lost(ErrorCode.NOT_CONTROLLER, now)
        else:
            waiter.lost(effect.error, now)

    def _role_changed(self, effect: raft_effects.RoleChanged) -> None:
        if effect.role != "leader":
            self.loader.forget_proposals()  # the next leader may overwrite their offsets
            self.transport.fail_requests_for_leader()
        self.out.note("debug", f"quorum: {effect.role}", epoch=effect.epoch, leader=effect.leader_id)

    # ---- fatal errors --------------------------------------------------------------------------------

    def _log_failed(self, code: ErrorCode, now: Now) -> None:
        self._leave_quorum("the metadata log has failed", code, now)

    def _leave_quorum(self, reason: str, code: ErrorCode, now: Now) -> None:
        """Leave the quorum, because the state of the disk or of the committed metadata is unknown."""
        if self.broken is not None:
            return
        self.broken = reason
        self.out.note("error", "quorum: out of it", reason=reason)
        waiters = self._waiters
        self._waiters = {}
        for waiter in waiters.values():
            waiter.lost(code, now)
        self.transport.fail_requests_for_leader()
        self.out.alarms.clear(self._on_alarm)
