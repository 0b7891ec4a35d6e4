"""Connects a node's Raft replica to its files, its peers and the metadata image.

    proposals, requests, disk and peer events --> Raft --> file effects, requests, responses, records for the image

Only this module applies committed records to the image, in log order as on every node. Their proposer is notified
afterwards. Events go to Raft as they arrive. `tick`, once or twice per turn, performs Raft's effects until there are
no more, and sets the alarm for its next deadline. A sole voter elects itself at once, so a single node runs the same
code and waits only for its own disk.

The image is snapshotted when the log has grown by `snapshot_bytes` since the last snapshot (KIP-630), or earlier if
that growth is twice the size of the live state, because each start replays it. The snapshot is encoded and written in
the background, and handed to Raft once it is durable.
Source: KIP-595, 630, 853; Kafka's `KafkaRaftClient`, `QuorumController`, `MetadataLoader`.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from rafka.core.api_rules import API_KEYS
from rafka.core.config import LogConfig
from rafka.core.effects import Reply
from rafka.core.errors import CorruptRecord, ErrorCode, LocalProtocolError
from rafka.core.events import Answered, PeerEvent, Requested
from rafka.core.log.log import Log
from rafka.core.machine import Address, CommitWaiter, Entropy, Outbox
from rafka.core.message import Message
from rafka.core.metadata.image import Image
from rafka.core.metadata.records import decode, encode_batch
from rafka.core.node import channels
from rafka.core.node.quorum.addresses import PeerAddresses
from rafka.core.node.quorum.cluster_mismatch import ClusterMismatch
from rafka.core.node.quorum.config import (
    DIRECTORY,
    METADATA_TOPIC,
    METADATA_TOPIC_ID,
    QuorumConfig,
)
from rafka.core.raft import effects as raft_effects
from rafka.core.raft import messages
from rafka.core.raft.batch import DATA, RaftBatch
from rafka.core.raft.forced import generation_of
from rafka.core.raft.messages import UNKNOWN_OFFSET, SnapshotId
from rafka.core.raft.raft import PersistentState, Raft
from rafka.core.raft.roles import NEVER, Follower, Leader
from rafka.core.raft.storage.files import RaftStorage
from rafka.core.raft.storage.records import SnapshotBuilder, build_data, encoded, with_data
from rafka.core.raft.storage.recovery import load
from rafka.core.raft.voters import ReplicaKey, Voter
from rafka.core.record.builder import records_of
from rafka.core.replication.partition import Partition
from rafka.core.script import Script
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Now, Token

if TYPE_CHECKING:
    from rafka.core.node.quorum.image_snapshot import ImageEncoder

SNAPSHOT_RETRY_NS: Final = 60_000 * MS
EARLY_SNAPSHOT_BYTES: Final = 128 << 10
"""The least growth of the log for a snapshot ahead of `snapshot_bytes`."""
PARTITION_BYTES: Final = 150
"""An upper estimate of a partition's share of a snapshot."""
SUPERSEDED: Final = "`rafka quorum rewrite` has replaced the metadata that this node had: start it again"
_FOR_LEADERS: Final = (API_KEYS["Fetch"], API_KEYS["FetchSnapshot"], API_KEYS["UpdateRaftVoter"])
"""The requests that only a leader can answer."""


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
        self.addresses = PeerAddresses(config)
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
        self.is_open = False
        self.broken: str | None = None
        """Why this replica has left the quorum; None: it has not."""
        self.told_high_watermark = UNKNOWN_OFFSET
        """The largest high watermark received from a leader since the start."""
        self.mismatch = ClusterMismatch()
        self.is_due = False
        """Whether `tick` has work."""
        self._is_troubled = False
        """Whether the disk has failed since the last successful sync of the log."""
        self._now = Now(MonoNs(0), 0)
        """The time of the latest call, for the callbacks that get none."""
        self._ticket = 0
        self._waiters: dict[int, CommitWaiter] = {}
        """Who waits for each proposal or voter change, by ticket. A ticket is the number under which Raft reports
        it.
        """
        self._proposed: dict[int, list[Message]] = {}
        """The records of this node's own proposals by base offset, which saves decoding them."""
        self._asked: dict[Token, messages.Request] = {}
        """This replica's Raft requests that await a response."""
        self._requests: dict[int, Requested] = {}
        """Peers' requests that await a response, by the correlation id that Raft knows."""
        self._correlation = 0
        self._fetches: dict[ReplicaKey, int] = {}
        """The correlation id of the newest fetch of each replica."""
        self._bytes_since_snapshot = 0
        self._early_snapshot_bytes = EARLY_SNAPSHOT_BYTES
        """The growth at which the log is next compared with the live state."""
        self._is_saving = False
        self._encoder: ImageEncoder | None = None
        self._snapshot_at = 0
        """The earliest time for a snapshot after one failed on a full disk."""
        self._contained_ms = 0
        """The latest timestamp of the records that were read into the image, for the header of the next snapshot."""
        self.dated_ms = 0
        """The timestamp of the last record in the image, by the clock of the controller that wrote it."""
        self._full_at = -1
        """The end offset that the storage reported when the disk was last full; -1 if it never was."""
        self._introduced_at = 0
        """The earliest time for the next UpdateRaftVoter request."""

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
        is_led = isinstance(self.raft.role, Follower) and self.told_high_watermark > UNKNOWN_OFFSET
        return is_led and self.raft.high_watermark >= self.told_high_watermark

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
        return self.addresses.of(node_id, self.raft.voters)

    @property
    def epoch(self) -> int:
        """Return the epoch of the quorum."""
        return self.raft.epoch

    @property
    def is_settled(self) -> bool:
        """Whether no disk operation is outstanding."""
        return self.files.is_settled

    @property
    def is_saving(self) -> bool:
        """Whether a snapshot is being encoded or written."""
        return self._is_saving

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
        self.addresses.begin(self.files.moves, self.raft.voters, self.out)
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
        if self._encoder is not None:
            self._encoder.cancel()

    # ---- the turn ------------------------------------------------------------------------------------

    def log_moved(self, now: Now) -> None:
        """Handle progress or a failure of the metadata log."""
        if self.is_open:
            self.files.moved(now)

    def _on_alarm(self, _now: Now) -> None:
        self.is_due = True

    def tick(self, now: Now) -> None:
        """Tick Raft and perform its effects, until it has no more."""
        if not self.is_open or self.broken is not None:
            self.is_due = False
            return
        self._now = now
        raft = self.raft
        while True:
            self.is_due = False
            raft.tick(now.mono)
            effects = raft.drain()
            if not self._perform(effects, now):
                return
            if self._is_snapshot_due():
                self._snapshot(now)
            if self.config.endpoints:
                self._update_voter(now)
            deadline = raft.deadline()
            is_done = not effects or (deadline > now.mono and not raft.out)
            if is_done and not self.is_due:
                break
        if not raft.has_listener:
            raft.log.forget_bytes(raft.applied_offset)
        if deadline < NEVER:
            self.out.alarms.set(self._on_alarm, MonoNs(deadline))
        else:
            self.out.alarms.clear(self._on_alarm)

    def _perform(self, effects: list[raft_effects.RaftEffect], now: Now) -> bool:
        """Perform Raft's effects. Return whether this replica is still in the quorum."""
        for effect in effects:
            perform = _PERFORM.get(type(effect))
            if perform is not None:
                perform(self, effect, now)
            else:
                self._send(effect, now)
        return self.broken is None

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
            self._proposed[base_offset] = records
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
        from rafka.core.raft.wire import requests, responses

        self._correlation += 1
        body = event.body
        assert isinstance(body, Message)
        request: messages.Request | ErrorCode = ErrorCode.BROKER_NOT_AVAILABLE
        if self.is_open and self.broken is None:
            request = requests.request_in(body, self._local_replica(), self._correlation)
        if isinstance(request, ErrorCode):
            refusal = responses.refusal_body(body, request)
            self.out.effects.append(Reply(event.conn, event.correlation, refusal))
            return
        self._requests[self._correlation] = event
        endpoints = getattr(body, "leader_endpoints", None)
        if endpoints:
            self.addresses.learned[request.sender] = (endpoints[0].host, endpoints[0].port)
        if isinstance(request, messages.FetchRequest):
            self._fail_superseded(self._fetches.get(request.replica, 0))
            self._fetches[request.replica] = request.correlation
        self.raft.receive(request, now.mono)
        self.is_due = True

    def _fail_superseded(self, correlation: int) -> None:
        """Answer a fetch that a newer one has superseded, so that it does not block its connection."""
        event = self._requests.pop(correlation, None)
        if event is not None:
            from rafka.core.raft.wire import responses

            body = responses.refusal_body(event.body, ErrorCode.REQUEST_TIMED_OUT)
            self.out.effects.append(Reply(event.conn, event.correlation, body))

    def disconnected(self, conn: ConnId) -> None:
        """Forget the requests of a connection that has ended."""
        if self._requests:
            self._requests = {
                correlation: event for correlation, event in self._requests.items() if event.conn != conn
            }

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Handle a peer's response, or the failure of a request."""
        from rafka.core.raft.wire import responses

        request = self._asked.pop(event.token)
        role = self.raft.role
        snapshot_so_far = role.snapshot_data if isinstance(role, Follower) else b""
        response = (
            responses.response_in(event.body, request, snapshot_so_far)
            if isinstance(event, Answered)
            else None
        )
        error = None if response is None else response.error
        # A request for a vote that has failed is repeated at other addresses, in case the voter has moved.
        guesses = self.addresses.answered(event.token, request.to, error, self.raft.voters)
        if guesses is None:
            return
        for guess in guesses:
            self._ask(request, guess)
        if response is not None:
            assert isinstance(event, Answered)
            self.addresses.learned |= responses.leader_in(event.body)
            if (
                explanation := self.mismatch.explanation(request.to, response.error, self.leader_id)
            ) is not None:
                host, port = self.address_of(request.to) or ("", 0)
                self.out.note("error", "quorum: refused", host=host, port=port, reason=explanation)
            self.mismatch.record(request.to, response.error, self.raft)
            if isinstance(response, messages.FetchResponse) and response.error is ErrorCode.NONE:
                self.told_high_watermark = max(self.told_high_watermark, response.high_watermark)
        elif isinstance(request, messages.FetchRequest | messages.FetchSnapshotRequest):
            response = responses.failed(request, ErrorCode.NETWORK_EXCEPTION)
        else:
            return  # Raft retries on its own timer
        self.raft.receive(response, now.mono)
        self.is_due = True

    def _send(self, message: Any, now: Now) -> None:
        """Send a Raft request or response."""
        if isinstance(message, messages.Request):
            self._ask(message)
        else:
            self._reply(message, now)

    def _ask(self, message: messages.Request, guess: Address | None = None) -> None:
        from rafka.core.raft.wire import requests

        address = guess or self.address_of(message.to)
        if address is None:
            self.out.note("debug", "quorum: address unknown", node=message.to)
            return
        is_fetch = isinstance(message, messages.FetchRequest | messages.FetchSnapshotRequest)
        channel = channels.RAFT_FETCH if is_fetch else channels.RAFT
        timeout_ms = self.config.raft.request_timeout_ns // MS
        body = requests.request_body(message, self._local_replica())
        token = channel.send(self.out, self, address, body, timeout_ms)
        self._asked[token] = message
        if isinstance(message, messages.VoteRequest):
            self.addresses.votes[token] = address, guess is not None

    def _reply(self, message: messages.Response, now: Now) -> None:
        from rafka.core.raft.wire import responses

        del now
        event = self._requests.pop(message.correlation, None)
        if event is None:
            return
        has_endpoints_field = event.api_version >= responses.ENDPOINTS_FROM.get(event.api_key, 0)
        leader_address = (
            self.address_of(message.leader_id) if has_endpoints_field and message.leader_id >= 0 else None
        )
        body = responses.response_body(message, leader_address, self._bytes_of)
        self.out.effects.append(Reply(event.conn, event.correlation, body))

    def _local_replica(self) -> Any:
        from rafka.core.raft.wire.requests import LocalReplica

        config = self.config
        return LocalReplica(config.cluster_id, config.key, config.endpoints)

    def _update_voter(self, now: Now) -> None:
        """Send UpdateRaftVoter if the voter set has other endpoints for this voter (KIP-853)."""
        config, raft = self.config, self.raft
        voter = raft.voters.voters.get(config.key.id)
        if voter is None or voter.key != config.key or config.endpoints in ((), voter.endpoints):
            return
        leader_id = raft.leader_id
        if leader_id < 0 or now.mono < self._introduced_at:
            return
        self._introduced_at = now.mono + config.raft.fetch_timeout_ns
        self._correlation += 1
        updated_voter = Voter(config.key, config.endpoints)
        request = messages.UpdateVoterRequest(
            config.key.id, leader_id, self._correlation, raft.epoch, updated_voter
        )
        if leader_id == config.key.id:
            raft.receive(request, now.mono)
            self.is_due = True
        else:
            self._ask(request)

    # ---- Raft's effects ------------------------------------------------------------------------------

    def _bytes_of(self, batch: RaftBatch) -> Any:
        return encoded(batch, self._now.wall)

    def _election_synced(self, token: int, now: Now) -> None:
        self.raft.election_synced(token, now.mono)
        self.is_due = True

    def _log_synced(self, token: int, now: Now) -> None:
        self.raft.log_synced(token, now.mono)
        self.is_due = True
        self._is_troubled = False

    def _disk_failed(self) -> None:
        """Resign, if possible, when the disk fails a second time without a sync in between."""
        self.is_due = True
        if self._is_troubled:
            self.resign(self._now)
        self._is_troubled = True

    def _disk_full(self, end_offset: int) -> int | None:
        """Roll back records that the full disk rejected, if no peer can have them. Resign if the log stays stuck."""
        self.is_due = True
        new_end_offset = self.raft.take_back(end_offset, ErrorCode.KAFKA_STORAGE_ERROR)
        if new_end_offset is not None:
            self._proposed = {
                base_offset: records
                for base_offset, records in self._proposed.items()
                if base_offset < new_end_offset
            }
        elif end_offset == self._full_at:
            self.resign(self._now)
        self._full_at = end_offset
        return new_end_offset

    def _write(self, effect: Any, now: Now) -> None:
        is_election = isinstance(effect, raft_effects.SaveElection)
        (self.files.save_election if is_election else self.files.do)(effect, now)

    def _apply(self, effect: raft_effects.Apply, now: Now) -> None:
        """Apply a committed batch to the image."""
        batch = effect.batch
        records = self._proposed.pop(batch.base_offset, None)
        if records is not None:
            self.dated_ms = now.wall
            for offset, message in enumerate(records, batch.base_offset):
                self.image.apply(message, offset)
        elif batch.kind == DATA:
            try:
                self._read(batch.data)
            except CorruptRecord as error:
                self._break(f"offset {batch.base_offset}: {error}", ErrorCode.UNKNOWN_SERVER_ERROR, now)
                return
        self.image.offset = batch.end_offset - 1
        if batch.data is not None:
            self._bytes_since_snapshot += len(batch.data)

    def _read(self, data: Any) -> None:
        for record in records_of(data):
            message = None if record.value is None else decode(record.value)
            if message is not None:
                self.image.apply(message, record.offset)
            self.dated_ms = record.timestamp or self.dated_ms
            self._contained_ms = max(self._contained_ms, self.dated_ms)

    def _restore(self, effect: raft_effects.Restore, now: Now) -> None:
        """Replace the image with a snapshot's content."""
        from rafka.core.node.quorum.image_snapshot import restore_image

        snapshot, offset = effect.snapshot, self.image.offset
        # Another generation means that an operator has forced a new quorum (`rewrite.py`). Applying its snapshot to
        # the running node would treat the topics that it lacks as deleted.
        if offset >= 0 and generation_of(offset) != generation_of(snapshot.id.end_offset):
            self._break(SUPERSEDED, ErrorCode.NOT_CONTROLLER, now)
            return
        try:
            self._contained_ms = restore_image(self.image, snapshot.id, snapshot.data)
        except CorruptRecord as error:
            self._break(f"snapshot {snapshot.id}: {error}", ErrorCode.UNKNOWN_SERVER_ERROR, now)
            return
        self._bytes_since_snapshot = 0
        self._early_snapshot_bytes = max(EARLY_SNAPSHOT_BYTES, 2 * len(snapshot.data))

    def _answer(self, effect: raft_effects.TicketResolved, now: Now) -> None:
        waiter = self._waiters.pop(effect.ticket)
        if effect.error is ErrorCode.NONE:
            waiter.committed(now)
        elif effect.error is ErrorCode.NOT_LEADER_OR_FOLLOWER:
            waiter.lost(ErrorCode.NOT_CONTROLLER, now)
        else:
            waiter.lost(effect.error, now)

    def _role_changed(self, effect: raft_effects.RoleChanged, now: Now) -> None:
        """Handle a role change. A replica that is not the leader fails the requests that wait for one."""
        if effect.role != "leader":
            self._proposed.clear()  # the next leader may overwrite these offsets
            for correlation in list(self._requests):
                self._fail_not_leader(correlation)
        self.out.note("debug", f"quorum: {effect.role}", epoch=effect.epoch, leader=effect.leader_id)
        del now

    def _fail_not_leader(self, correlation: int) -> None:
        """Fail a waiting request that only a leader can answer, because Raft has dropped it."""
        event = self._requests[correlation]
        if event.api_key in _FOR_LEADERS:
            from rafka.core.raft.wire import requests, responses

            request = requests.request_in(event.body, self._local_replica(), correlation)  # type: ignore[arg-type]
            assert not isinstance(request, ErrorCode)
            code = ErrorCode.NOT_LEADER_OR_FOLLOWER
            response = responses.failed(request, code, self.raft.epoch, self.raft.leader_id)
            self._reply(response, self._now)

    def _noted(self, effect: raft_effects.RaftNote, now: Now) -> None:
        del now
        self.out.note("warning", f"quorum: {effect.text}", offset=effect.offset)

    # ---- snapshots -------------------------------------------------------------------------------------

    def _is_snapshot_due(self) -> bool:
        """Whether the log since the last snapshot has reached the configured size, or far exceeds the live state."""
        if self._bytes_since_snapshot >= self.config.snapshot_bytes:
            return True
        if self._bytes_since_snapshot < self._early_snapshot_bytes:
            return False
        # New partitions are live state that the size of the last snapshot does not show.
        partition_count = sum(len(topic.partitions) for topic in self.image.topics.values())
        self._early_snapshot_bytes = max(self._early_snapshot_bytes, 2 * PARTITION_BYTES * partition_count)
        return self._bytes_since_snapshot >= self._early_snapshot_bytes

    def _snapshot(self, now: Now) -> None:
        """Write a snapshot of the image once the log since the last has grown enough."""
        raft = self.raft
        end_offset = raft.applied_offset
        if self.is_saving or raft.saving is not None or now.mono < self._snapshot_at:
            return
        if end_offset <= raft.log.start_offset:
            return
        from rafka.core.node.quorum.image_snapshot import ImageEncoder

        snapshot = SnapshotId(end_offset, raft.log.epoch_at(end_offset))
        voters = raft.log.voters_at(end_offset)
        builder = SnapshotBuilder(
            snapshot.epoch, voters, contained_ms=self._contained_ms or now.wall, wall_ms=now.wall
        )
        self._is_saving, self._bytes_since_snapshot = True, 0
        self._encoder = ImageEncoder(self.out.alarms, builder, partial(self._write_snapshot, snapshot))
        self._encoder.begin(self.image, now)

    def _write_snapshot(self, snapshot: SnapshotId, data: bytes, now: Now) -> None:
        self._encoder = None
        self._early_snapshot_bytes = max(EARLY_SNAPSHOT_BYTES, 2 * len(data))

        def saved(is_durable: bool, now: Now) -> None:
            self._is_saving = False
            if is_durable:
                self.raft.save_snapshot(snapshot.end_offset, data)
                self.is_due = True
            else:
                self._bytes_since_snapshot = self.config.snapshot_bytes
                self._snapshot_at = now.mono + SNAPSHOT_RETRY_NS

        self.files.save_own(snapshot, data, saved, now)

    # ---- fatal errors --------------------------------------------------------------------------------

    def _log_failed(self, code: ErrorCode, now: Now) -> None:
        self._break("the metadata log has failed", code, now)

    def _break(self, reason: str, code: ErrorCode, now: Now) -> None:
        """Leave the quorum, because the state of the disk or of the committed metadata is unknown."""
        if self.broken is not None:
            return
        self.broken = reason
        self.out.note("error", "quorum: out of it", reason=reason)
        waiters, self._waiters = self._waiters, {}
        for waiter in waiters.values():
            waiter.lost(code, now)
        for correlation in list(self._requests):
            self._fail_not_leader(correlation)
        self.out.alarms.clear(self._on_alarm)


_PERFORM: Final[dict[type, Callable[[RaftManager, Any, Now], None]]] = {
    raft_effects.SaveElection: RaftManager._write,  # noqa: SLF001 – the handlers of Raft's effects
    raft_effects.AppendLog: RaftManager._write,  # noqa: SLF001
    raft_effects.TruncateLog: RaftManager._write,  # noqa: SLF001
    raft_effects.ResetLog: RaftManager._write,  # noqa: SLF001
    raft_effects.SaveSnapshot: RaftManager._write,  # noqa: SLF001
    raft_effects.DeleteBefore: RaftManager._write,  # noqa: SLF001
    raft_effects.Apply: RaftManager._apply,  # noqa: SLF001
    raft_effects.Restore: RaftManager._restore,  # noqa: SLF001
    raft_effects.TicketResolved: RaftManager._answer,  # noqa: SLF001
    raft_effects.RoleChanged: RaftManager._role_changed,  # noqa: SLF001
    raft_effects.RaftNote: RaftManager._noted,  # noqa: SLF001
}
