"""ShareFetch and ShareAcknowledge. A request passes three stages, and may be parked in the last two:

    session        check the epoch, and update the session's partitions
    acknowledge    apply the acknowledgements, and wait until they are stored
    fetch          wait for records, then acquire them and respond in one turn

A share partition is a group's view of one partition. Its `SharePartitionLeader` has the delivery state (`share`,
None until it is loaded), the client that stores this state (`persister`), and the positions of the next batches
(`cache`), which a *scan* of the log finds.

Parked requests wait in the node's purgatory. The work of resuming one is charged to its connection's *account* in
the scheduler, which shares the node's one thread fairly: when the node is busy, the request waits for its turn.

Sources: KIP-932, KIP-1206, KIP-1222; Kafka's `KafkaApis.handleShareFetchRequest`, `DelayedShareFetch`.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from rafka.core.api.share_acknowledge_request import ShareAcknowledgeRequest
from rafka.core.api.share_acknowledge_response import ShareAcknowledgeResponse
from rafka.core.api.share_fetch_request import ShareFetchRequest
from rafka.core.api.share_fetch_response import ShareFetchResponse
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.group import ISOLATION_LEVEL
from rafka.core.effects import Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import bind
from rafka.core.metadata.configs.group_configs import group_config
from rafka.core.metadata.features import SHARE_FEATURE, disabled_message
from rafka.core.node.context import NodeContext
from rafka.core.node.datapath.loaded_replies import (
    LOADED_BYTES_MAX,
    SCARCE_BYTES_MAX,
    LoadedReplies,
    SliceLoad,
)
from rafka.core.node.requests.leader_hints import LeaderHints
from rafka.core.node.share.context import ShareContext
from rafka.core.node.share.leader import SharePartitionLeader
from rafka.core.node.share.manager import NOT_LEADER, SharePartitionManager
from rafka.core.node.share.persister import delivery_rules, discards_unasked
from rafka.core.node.share.responses import (
    SUCCESS,
    ShareOutcome,
    share_acknowledge_response,
    share_fetch_response,
)
from rafka.core.node.share.unsent import UnsentRecords
from rafka.core.replication.partition import Partition
from rafka.core.shape import field, mutable
from rafka.core.share.acknowledgements import AnyAcknowledgementBatch, acknowledged_ranges
from rafka.core.share.partition import FetchBudget, ShareError
from rafka.core.share.session import CLOSING_EPOCH, OPENING_EPOCH, ShareSession
from rafka.core.types import ConnId, MonoNs, Now, Ticket, TopicIdPartition
from rafka.core.work_costs import REQUEST_NS

STORE_TIMEOUT_NS: Final = 10_000_000_000
"""How long a request waits for the share coordinator or the disk; well below a client's request timeout."""
LOAD_WAIT_NS: Final = 500_000_000
"""The least that a fetch without records waits for a share partition to load."""
SESSION_PARTITIONS_MAX: Final = 20_000
MEMBER_ID_MAX: Final = 36
RECORD_LIMIT: Final = 1
"""The share acquire mode other than 0, batch_optimized."""
_NOT_STORED: Final = ShareError(
    ErrorCode.COORDINATOR_NOT_AVAILABLE, "The share coordinator has not confirmed the acknowledgements yet."
)

_Request = ShareFetchRequest | ShareAcknowledgeRequest


@mutable(repr=False)
class DelayedShareRequest:
    """A ShareFetch or ShareAcknowledge that has not been answered yet."""

    event: Requested
    session: ShareSession
    fetch: ShareFetchRequest | None
    """The request, if it is to acquire records; None if it is not, or no longer."""
    arrived_ns: int
    is_native: bool = False
    """Whether the request came through a listener of Rafka's native protocol."""
    outcomes: dict[TopicIdPartition, ShareOutcome] = field(factory=dict)
    writes: dict[TopicIdPartition, tuple[SharePartitionLeader, int]] = field(factory=dict)
    """For each share partition with changes to store: its leader, and the version of its state that must be stored."""
    sources: dict[TopicIdPartition, SharePartitionLeader] | None = None
    """The partitions to fetch from that have had no error; None before that stage."""
    has_awaited_scans: bool = False
    """Whether the request has already waited once for scans of the logs."""
    ticket: Ticket = Ticket(0)
    """Identifies the request in the purgatory, whose `park` assigns a new one each time."""
    waits_in: list[SharePartitionLeader] = field(factory=list)
    """The share partitions whose `waiters` have the ticket."""


@mutable
class _DelayedRefusal:
    """An error response, which may be parked first to slow down a client that retries at once."""

    event: Requested
    error: ShareError
    ticket: Ticket = Ticket(0)


class ShareFetchHandler:
    """Serves ShareFetch and ShareAcknowledge on one node."""

    def __init__(self, node: NodeContext) -> None:
        context = ShareContext(node.out, node.image, node.brokers, node.codecs, node.partitions.history)
        self._access = None if node.authorization is None else node.authorization.records
        self.context = context
        self.manager = SharePartitionManager(
            context, node.partitions, LeaderHints(node.image, node.partitions), self._wake
        )
        self._purgatory = node.purgatory
        self._bytes_max = node.settings.fetch_max_bytes
        self._loaded = LoadedReplies(context.out)
        """Sends the responses whose records must first be read into memory."""
        self._unsent = UnsentRecords(context.out, self.manager.moved)
        """Checks the records of a failed send for damage."""
        self._woken: dict[Ticket, None] = {}
        self._latest: dict[ShareSession, DelayedShareRequest] = {}
        """Each session's last request, while it is unanswered."""

    def handle(self, event: Requested, client: ClientIdentity, now: Now) -> None:
        """Begin a request, and answer it if it need not wait."""
        request = event.body
        assert isinstance(request, ShareFetchRequest | ShareAcknowledgeRequest)
        session = self._session(event, request, now)
        if isinstance(session, ShareError):
            refusal = _DelayedRefusal(event, session)
            if session.code is ErrorCode.SHARE_SESSION_LIMIT_REACHED and isinstance(
                request, ShareFetchRequest
            ):
                # Clients retry at once.
                self._purgatory.park(refusal, self._refuse, now, min(max(request.max_wait_ms, 0), 5_000))
            else:
                self._refuse(refusal, now)
            return
        is_native = client.listener.is_native
        delayed = self._latest[session] = DelayedShareRequest(event, session, None, now.mono, is_native)
        self._acknowledge(delayed, request, now)
        if request.share_session_epoch == CLOSING_EPOCH:
            self.manager.end_session(session, now)
        elif isinstance(request, ShareFetchRequest):
            self._update_partitions(delayed, request, now)
            delayed.fetch = request if request.max_records > 0 and request.max_bytes > 0 else None
        self._proceed(delayed, now)

    def on_log_moved(self, partition: Partition) -> None:
        """Wake the fetches that wait for a partition."""
        self.manager.moved(partition)

    def on_leadership(self, partition: Partition) -> None:
        """Drop the share partitions of a partition that is led elsewhere now."""
        self._unsent.forget(partition)
        self.manager.moved(partition)

    def on_send_failed(self, conn: ConnId) -> None:
        """Have the records verified that a connection's sessions may have been given."""
        for session in self.manager.sessions.of_connection(conn):
            for key in session.partitions:
                leader = self.manager.find(session.group_id, key)
                if isinstance(leader, SharePartitionLeader) and leader.share is not None:
                    self._unsent.add(leader.partition, leader.share.start_offset, leader.share.end_offset)

    def on_disconnected(self, conn: ConnId, now: Now) -> None:
        """End the sessions of a connection."""
        for session in self.manager.sessions.of_connection(conn):
            self._end_fetch(session, now)
            self.manager.end_session(session, now)

    def on_end(self, now: Now) -> None:
        """Answer every request that waits: the node stops."""
        self.manager.close()
        for session in list(self._latest):
            self._end_fetch(session, now)
        self._retry_woken(now)

    # ---- sessions ----------------------------------------------------------------------------------

    def _session(self, event: Requested, request: _Request, now: Now) -> ShareSession | ShareError:
        image, sessions = self.context.image, self.manager.sessions
        if not image.features.get(SHARE_FEATURE, 0):
            return ShareError(ErrorCode.UNSUPPORTED_VERSION, disabled_message(SHARE_FEATURE))
        group_id, member_id = request.group_id or "", request.member_id or ""
        previous = sessions.find(group_id, member_id)
        if (reason := _malformed(request, previous)) is not None:
            return ShareError(ErrorCode.INVALID_REQUEST, reason)
        if isinstance(request, ShareFetchRequest) and request.share_session_epoch == OPENING_EPOCH:
            opened = ShareSession(
                group_id, member_id, event.conn, request.wants_all_committed, request.is_worker
            )
            session = sessions.open(opened, group_config(image, group_id).share_max_share_sessions)
        else:
            session = sessions.resume(group_id, member_id, request.share_session_epoch)
        if isinstance(session, ErrorCode):
            return ShareError(session)
        if previous is not None:
            self._end_fetch(previous, now)
        return session

    def _end_fetch(self, session: ShareSession, now: Now) -> None:
        """Keep a session's parked request from acquiring records that its client no longer waits for."""
        delayed = self._latest.pop(session, None)
        if delayed is not None:
            delayed.fetch = None
            self._proceed(delayed, now)

    def _update_partitions(self, delayed: DelayedShareRequest, request: ShareFetchRequest, now: Now) -> None:
        """Add a request's partitions to its session, and remove those that the request forgets."""
        session = delayed.session
        keys = [
            (topic.topic_id, partition.partition_index)
            for topic in request.topics
            for partition in topic.partitions
        ]
        denied = self._denied(delayed, keys, now)
        for key in keys:
            if key in session.partitions:
                continue
            # The value says that the next response must include the partition.
            session.partitions[key] = True
            leader = denied.get(key[0]) or self.manager.find(session.group_id, key)
            has_acknowledgements = key in delayed.outcomes
            if (
                isinstance(leader, SharePartitionLeader)
                and leader.share is not None
                and not has_acknowledgements
            ):
                # The group may have been empty, and its offsets reset since the state was loaded. The request waits
                # until the persister has compared that state with the share coordinator's.
                delayed.writes[key] = leader, leader.persister.verify()
                leader.advance(now)
        for forgotten in request.forgotten_topics_data:
            for index in forgotten.partitions:
                session.partitions.pop((forgotten.topic_id, index), None)

    def _denied(
        self, delayed: DelayedShareRequest, keys: Iterable[TopicIdPartition], now: Now
    ) -> dict[str | bytes, ShareError]:
        """Return the errors of the topics that the client may not read now."""
        if self._access is None:
            return {}
        return {
            topic: ShareError(code)
            for topic, code in self._access.share_refusals(delayed.event, keys, now).items()
        }

    # ---- acknowledgements --------------------------------------------------------------------------

    def _acknowledge(self, delayed: DelayedShareRequest, request: _Request, now: Now) -> None:
        session = delayed.session
        acknowledged = _acknowledgements(request)
        denied = self._denied(delayed, acknowledged, now)
        for key, batches in acknowledged.items():
            outcome = delayed.outcomes[key] = ShareOutcome()
            ranges = acknowledged_ranges(batches, may_renew=request.is_renew_ack, is_worker=session.is_worker)
            leader = denied.get(key[0]) or self.manager.find(session.group_id, key)
            if ranges is None:
                outcome.acknowledged = ShareError(
                    ErrorCode.INVALID_REQUEST, "The acknowledgements are malformed."
                )
            elif not isinstance(leader, SharePartitionLeader):
                outcome.acknowledged = leader or ShareError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
            elif isinstance(result := leader.acknowledge(session.member_id, ranges, now), ShareError):
                outcome.acknowledged = result
            else:
                delayed.writes[key] = leader, result

    def _check_writes(self, delayed: DelayedShareRequest, now: Now) -> None:
        """Remove the writes that have succeeded, failed or timed out."""
        is_late = now.mono >= delayed.arrived_ns + STORE_TIMEOUT_NS
        for key, (leader, version) in list(delayed.writes.items()):
            assert leader.share is not None
            if leader.share.stored_version < version:
                if leader.persister.error is None and not is_late:
                    continue
                if key in delayed.outcomes:
                    delayed.outcomes[key].acknowledged = leader.persister.error or _NOT_STORED
            del delayed.writes[key]

    # ---- fetching ----------------------------------------------------------------------------------

    def _try_fetch(self, delayed: DelayedShareRequest, fetch: ShareFetchRequest, now: Now) -> int | None:
        """Acquire records if it is time to respond. Otherwise return until when to wait."""
        sizes = self._prepare(delayed, fetch, now)
        sources = delayed.sources or {}
        until = delayed.arrived_ns + max(fetch.max_wait_ms, 0) * 1_000_000
        if any(leader.share is None for leader in sources.values()):
            until = max(until, delayed.arrived_ns + LOAD_WAIT_NS)
        scans_until = until + STORE_TIMEOUT_NS
        if any(leader.cache.is_scanning for leader in sources.values()) and now.mono < scans_until:
            # One wait gives every partition its turn. More could starve the fetch while producers append.
            must_wait = not sizes or not delayed.has_awaited_scans
            delayed.has_awaited_scans = True
            if must_wait:
                return scans_until
        delayed.has_awaited_scans = False
        has_leader_moved = any(outcome.fetched == NOT_LEADER for outcome in delayed.outcomes.values())
        must_respond = now.mono >= until or not sources or has_leader_moved
        if not must_respond and sum(sizes.values()) < fetch.min_bytes:
            return until
        budget = FetchBudget(
            delayed.session.member_id,
            fetch.max_records,
            self._response_bytes_max(fetch, (sources[key] for key in sizes)),
            fetch.batch_size,
            fetch.share_acquire_mode == RECORD_LIMIT,
            self._keeps_failed(delayed.session),
            delayed.session.is_worker,
        )
        for key in sizes:
            if budget.records <= 0:
                break
            # Other clients get Kafka's answer.
            if delayed.session.is_worker and (deleted := sources[key].deleted_offsets()):
                delayed.outcomes.setdefault(key, ShareOutcome()).add_deleted(deleted)
            if (acquisition := sources[key].acquire(budget, now)).ranges:
                delayed.outcomes.setdefault(key, ShareOutcome()).acquisition = acquisition
        has_acquired = not budget.is_untouched
        return None if has_acquired or must_respond else until

    def _keeps_failed(self, session: ShareSession) -> bool:
        return session.is_worker and discards_unasked(self.context.image, session.group_id)

    def _response_bytes_max(self, fetch: ShareFetchRequest, leaders: Iterable[SharePartitionLeader]) -> int:
        """Return a response's size limit, which is lower if records must be decrypted in memory, or memory is short."""
        bytes_max = min(fetch.max_bytes, self._bytes_max)
        if any(leader.partition.log.config.encryption_key_ids for leader in leaders):
            bytes_max = min(bytes_max, LOADED_BYTES_MAX)
        if not self.context.out.scheduler.has_response_memory:
            bytes_max = min(bytes_max, SCARCE_BYTES_MAX)
        return bytes_max

    def _prepare(
        self, delayed: DelayedShareRequest, fetch: ShareFetchRequest, now: Now
    ) -> dict[TopicIdPartition, int]:
        """Return the available bytes of the partitions that have any, and set those with errors aside."""
        session, earlier = delayed.session, delayed.sources
        keys = list(session.partitions if earlier is None else earlier)
        # Each request begins with the next partition, so that none is always last.
        if earlier is None and keys:
            session.first_partition = first = (session.first_partition + 1) % len(keys)
            keys = keys[first:] + keys[:first]
        delayed.sources, sizes = {}, {}
        denied, image = self._denied(delayed, keys, now), self.context.image
        rules = delivery_rules(image, session.group_id)
        is_committed = group_config(image, session.group_id).share_isolation_level == "read_committed"
        is_committed = is_committed or self.context.reads_all_committed(session.group_id, ISOLATION_LEVEL)
        for key in keys:
            error = None if earlier is None else earlier[key].persister.error
            leader = denied.get(key[0]) or error or self.manager.load(session.group_id, key)
            size = (
                leader
                if isinstance(leader, ShareError)
                else leader.prepare(fetch.max_records, rules, is_committed, now)
            )
            if isinstance(size, ShareError):
                delayed.outcomes.setdefault(key, ShareOutcome()).fetched = size
                continue
            assert isinstance(leader, SharePartitionLeader)
            delayed.sources[key] = leader
            # After a failed send, a partition delivers nothing until the records have been verified.
            if size and not self._unsent.holds_back(leader.partition, now):
                sizes[key] = size
        return sizes

    # ---- waiting and responding --------------------------------------------------------------------

    def _proceed(self, delayed: DelayedShareRequest, now: Now) -> None:
        """Take a request as far as it can go; then park it or respond."""
        self._purgatory.finish(delayed.ticket)
        for leader in delayed.waits_in:
            del leader.waiters[delayed.ticket]
        self._check_writes(delayed, now)
        if delayed.writes:
            leaders = [leader for leader, _ in delayed.writes.values()]
            self._park(delayed, leaders, delayed.arrived_ns + STORE_TIMEOUT_NS, now)
        elif (
            delayed.fetch is not None and (until := self._try_fetch(delayed, delayed.fetch, now)) is not None
        ):
            self._park(delayed, list((delayed.sources or {}).values()), until, now)
        else:
            self._respond(delayed)

    def _park(
        self, delayed: DelayedShareRequest, leaders: list[SharePartitionLeader], until: int, now: Now
    ) -> None:
        account = self.context.out.scheduler.account_of(delayed.event.conn)
        # The double negation rounds the time left up to whole milliseconds.
        ticket = self._purgatory.park(delayed, self._resume, now, -((now.mono - until) // 1_000_000), account)
        delayed.waits_in = leaders
        for leader in leaders:
            leader.waiters[ticket] = None

    def _wake(self, tickets: Mapping[Ticket, None]) -> None:
        if tickets:
            self._woken.update(tickets)
            self.context.out.alarms.set(self._retry_woken, MonoNs(0))

    def _retry_woken(self, now: Now) -> None:
        woken, self._woken = self._woken, {}
        for ticket in sorted(woken):  # the member that has waited longest comes first
            delayed = self._purgatory.find(ticket)
            if isinstance(delayed, DelayedShareRequest):
                self.context.out.scheduler.account_of(delayed.event.conn).submit(
                    bind(self._retry, ticket), now
                )

    def _retry(self, ticket: Ticket, now: Now) -> None:
        delayed = self._purgatory.find(ticket)
        if isinstance(delayed, DelayedShareRequest):
            self._resume(delayed, now)

    def _resume(self, delayed: DelayedShareRequest, now: Now) -> None:
        self.context.out.scheduler.account_of(delayed.event.conn).spend(REQUEST_NS)
        self._proceed(delayed, now)

    def _respond(self, delayed: DelayedShareRequest) -> None:
        event, session, outcomes = delayed.event, delayed.session, delayed.outcomes
        if self._latest.get(session) is delayed:
            del self._latest[session]
        # A partition with an error stays due, so that the next response reports its recovery.
        if delayed.fetch is not None:
            for key, is_due in session.partitions.items():
                if is_due or key in outcomes:
                    outcome = outcomes.setdefault(key, ShareOutcome())
                    session.partitions[key] = outcome.fetched != SUCCESS
        build = (
            share_fetch_response if isinstance(event.body, ShareFetchRequest) else share_acknowledge_response
        )
        config = group_config(self.context.image, session.group_id)
        response = build(outcomes, self.manager.hints, config.share_record_lock_duration_ms)
        if isinstance(response, ShareFetchResponse) and session.is_worker:
            response.takes_returns = True
            if self._keeps_failed(session):
                response.kept_from_delivery = config.share_delivery_count_limit
        reply = Reply(event.conn, event.correlation, response)
        if reads := _prepare_slices(reply.body, delayed):
            self._loaded.send(reply, reads, is_native=delayed.is_native)
        else:
            self.context.out.effects.append(reply)

    def _refuse(self, refusal: _DelayedRefusal, _now: Now) -> None:
        event, (code, message) = refusal.event, refusal.error
        response_class = (
            ShareFetchResponse if isinstance(event.body, ShareFetchRequest) else ShareAcknowledgeResponse
        )
        self.context.out.effects.append(
            Reply(event.conn, event.correlation, response_class(error_code=code, error_message=message))
        )


def _prepare_slices(response: object, delayed: DelayedShareRequest) -> list[SliceLoad]:
    """Make the slices of a response ready to be sent, and return those that must be loaded first.

    A slice is a range of a segment file, and normally goes to the socket without a copy. The native protocol needs the
    batches in memory, to turn them into lines of text. So does a log that is encrypted, tiered or damaged.
    """
    sources = delayed.sources or {}
    topics = response.responses if isinstance(response, ShareFetchResponse) else []
    parts = (
        (sources[topic.topic_id, data.partition_index].partition, data)
        for topic in topics
        for data in topic.partitions
        if data.records
    )
    loads = []
    for partition, data in parts:
        if delayed.is_native or partition.log.needs_load(data.acquired_records[0].first_offset):
            loads.append(SliceLoad(partition, data))
        elif isinstance(data.records, list):
            # The newest batches may not be in the file yet. `sendable` takes those from the write buffer.
            data.records = partition.log.sendable(data.records)
    return loads


def _acknowledgements(request: _Request) -> dict[TopicIdPartition, list[AnyAcknowledgementBatch]]:
    batches_by_partition: dict[TopicIdPartition, list[AnyAcknowledgementBatch]] = {}
    for topic in request.topics:
        for partition in topic.partitions:
            if partition.acknowledgement_batches or isinstance(request, ShareAcknowledgeRequest):
                batches_by_partition.setdefault((topic.topic_id, partition.partition_index), []).extend(
                    partition.acknowledgement_batches
                )
    return batches_by_partition


def _malformed(request: _Request, session: ShareSession | None) -> str | None:
    if not request.group_id or not 0 < len(request.member_id or "") <= MEMBER_ID_MAX:
        return f"A group id and a member id of at most {MEMBER_ID_MAX} characters are required."
    is_opening = request.share_session_epoch == OPENING_EPOCH
    session_size = 0 if session is None or is_opening else len(session.partitions)
    if max(session_size, sum(len(topic.partitions) for topic in request.topics)) > SESSION_PARTITIONS_MAX:
        return f"A share session has at most {SESSION_PARTITIONS_MAX} partitions."
    if isinstance(request, ShareAcknowledgeRequest):
        return None
    if is_opening and _acknowledgements(request):
        return "The request that opens a share session cannot acknowledge records."
    if request.is_renew_ack and any(
        (request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms)
    ):
        return "A fetch that renews locks needs MaxBytes, MinBytes, MaxRecords and MaxWaitMs of 0."
    return None if request.share_acquire_mode in (0, RECORD_LIMIT) else "The share acquire mode is unknown."
