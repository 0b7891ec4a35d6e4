"""The `Node`: the state machine of one broker or controller, without sockets, files or clocks.

It runs the node's parts (`parts.py`) in a fixed order. A driver calls it in turns of the event loop. The driver
passes in events, and carries out the effects that come back, such as disk writes and responses:

    handle   requests go to the router; disk results and peers' responses go to the parts that wait for them
    tick     commits and finished scripts (generators that do disk I/O) reach the parts that wait for them
             metadata changes are published, and timeouts and alarms fire
             the work that waits at the scheduler gets the rest of the turn's budget
             woken fetches are retried once; every log with new batches is flushed with one write
    drain    returns the effects

Most turns have only produces, fetches and the disk results of logs, and no deadline has passed. Such a turn is *short*:
it delivers commits, retries fetches and flushes logs, and leaves the rest of the node alone.

The outbox (`out`) collects the effects. Its `moved` lists the logs whose state has changed, and the finished scripts.
An alarm is a timer. A `PlainProduce` is the compact form of the usual Produce request.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING, cast, get_args

from rafka.core.api.fetch_response import FetchResponse
from rafka.core.client_identity import identify
from rafka.core.config.settings import Settings
from rafka.core.effects import Effect
from rafka.core.events import (
    Answered,
    Connected,
    Disconnected,
    DiskEvent,
    Event,
    Failed,
    KerberosEvaluated,
    KeysFetched,
    Listening,
    LoopSampled,
    Requested,
    Terminated,
    TokenFetched,
    Unanswered,
)
from rafka.core.log.journal.journal import Journal
from rafka.core.log.log import Log
from rafka.core.log.write_behind import WriteBehind
from rafka.core.machine import NEVER, Alarm, Entropy
from rafka.core.node.parts import NodeIdentity, NodeParts
from rafka.core.node.quorum.config import QuorumConfig
from rafka.core.node.startup import Stage
from rafka.core.plain_produce import PRODUCE, PlainProduce
from rafka.core.record.compression import Codecs
from rafka.core.script import StartedScript
from rafka.core.types import SLICE_FAILED, ConnId, MonoNs, Now
from rafka.speedups import hot

if TYPE_CHECKING:
    from rafka.core.node.cluster.membership import ClusterMembership

__all__ = ["Node", "NodeIdentity"]

_DISK_EVENTS = frozenset(get_args(DiskEvent))
_FETCH = 1
"""The API key of Fetch."""
ALARMS_A_TURN = 100
"""The most alarms that fire in one turn. The others wait for the next turn: a thousand logs may be due at once."""


@hot
class Node(NodeParts):
    """The state machine of a broker or controller. `NodeParts` describes the parts that it runs.

    A node goes through these phases. A signal or a fatal error may also come during the start-up.

        starting    from the first turn, while `_is_starting`; `_tick_startup` starts the parts one by one
        serving
        leaving     a `_signal` has come, and a broker in a cluster hands over its partitions (controlled shutdown)
        stopping    from `_end` on, when `shutdown.has_begun`; requests are dropped, and the logs are closed
    """

    def __init__(
        self,
        settings: Settings,
        identity: NodeIdentity,
        entropy: Entropy,
        codecs: Codecs,
        quorum_config: QuorumConfig | None = None,
    ) -> None:
        self._is_starting = True
        """Whether the start-up still has work to do."""
        self._needs_full_turn = True
        """Whether something other than records has moved since the last full turn began."""
        self._signal = ""
        """The signal that asked the node to stop; empty if none has."""
        super().__init__(settings, identity, entropy, codecs, quorum_config)

    # ---- events ------------------------------------------------------------------------------------

    @hot
    def handle(self, event: Event, now: Now) -> None:
        """Pass one event to the part that handles it. Requests are dropped once the shutdown has begun."""
        now = now if self.member is None else self.member.clock.take(now)
        # The most frequent event comes first: a Produce for partitions of one topic.
        if isinstance(event, PlainProduce):
            if not self.shutdown.has_begun:
                self.router.route_plain(event, now)
        elif isinstance(event, Requested):
            self._needs_full_turn = self._needs_full_turn or event.api_key not in (PRODUCE, _FETCH)
            if not self.shutdown.has_begun:
                self.router.route(event, now)
        elif type(event) in _DISK_EVENTS:
            self._handle_disk(cast("DiskEvent", event), now)
        elif isinstance(event, Answered) and isinstance(event.body, FetchResponse):
            self.out.answer(event, now)
        else:
            self._needs_full_turn = True
            self._handle_other(event, now)

    @hot
    def _handle_disk(self, event: DiskEvent, now: Now) -> None:
        """Pass the result of a disk operation to the part that began it, which its token identifies."""
        token = event.token
        self.disk_watchdog.pending.pop(token, None)
        owner = self.out.owners.get(token)
        if not isinstance(owner, Journal | WriteBehind | Log):
            self._needs_full_turn = True
        if not self.out.route(event, now) and isinstance(event, Failed):
            self.out.note("error", "operation failed", op=event.op, file=event.file, text=event.text)

    def _handle_other(self, event: Event, now: Now) -> None:
        """Handle the events that are not on the path of a produce or a fetch."""
        match event:
            case Answered() | Unanswered():
                self.out.answer(event, now)
            case Connected():
                client = identify(event, self.settings, self.startup.ports)
                self.router.connected(event.conn, client)
                self.services.connected(event.conn, client, now)
            case Disconnected():
                self._disconnected(event.conn, event.reason, now)
            case Listening():
                self.out.owners.pop(event.token, None)
                self.startup.listening(event, now)
            case KeysFetched() | TokenFetched() | KerberosEvaluated():
                for hook in self.hooks.on_fetched:
                    hook(event, now)
            case LoopSampled():
                self.context.utilization = event
            case Terminated():
                self._terminated(event, now)
            case _:
                raise AssertionError(f"not an event of a node: {event!r}")

    def _disconnected(self, conn: ConnId, reason: str, now: Now) -> None:
        """Drop a connection's waiting requests and sessions."""
        for closing_hook in self.hooks.on_closing:
            closing_hook(conn)
        self.router.disconnected(conn)
        if self.router.bulk is not None:
            self.router.bulk.disconnected(conn, now)
        self.produces.disconnected(conn)
        self.fetches.disconnected(conn, reason)
        if reason.startswith(SLICE_FAILED):
            for send_hook in self.hooks.on_send_failed:
                send_hook(conn)
        for hook in self.hooks.on_disconnected:
            hook(conn, now)
        self.quorum.disconnected(conn)
        self.control.disconnected(conn)
        if self.member is not None:
            self.member.disconnected(conn)
        self.router.classifier.disconnected(conn)

    # ---- the end of a turn ---------------------------------------------------------------------------

    @hot
    def tick(self, now: Now) -> None:
        """Deliver results, fire timeouts and alarms, and flush the logs.

        A new part should set an alarm or wait for a commit, instead of being called from here.
        """
        now = now if self.member is None else self.member.clock.take(now)
        self.router.stages.now = now
        self._settle(now)
        if not self._is_turn_short(now):
            self._tick_parts(now)
        self.fetches.tick(now)
        self.replicas.tick(now)
        self.partitions.flush(now)
        self.produces.end_turn()

    @hot
    def _is_turn_short(self, now: Now) -> bool:
        """Return whether only produces, fetches and the logs have work in this turn."""
        if self._needs_full_turn or self._is_starting or self.shutdown.has_begun or self.brokers.is_busy:
            return False
        # The scheduler is "crowded" while work that exceeded a turn's budget waits there.
        if self.out.moved or self.out.scheduler.is_crowded:
            return False
        if now.mono >= min(self.purgatory.deadline(), self.out.alarms.not_before):
            return False
        return self.member is None or not (self._signal or self.member.has_work)

    @hot
    def _tick_parts(self, now: Now) -> None:
        """Do the work that a short turn leaves out."""
        self._needs_full_turn = False
        out = self.out
        self.purgatory.tick(now)
        if now.mono >= out.alarms.not_before:
            self._call_each(out.alarms.pop_due(now.mono, ALARMS_A_TURN), now)
        if out.scheduler.is_crowded:
            self._settle(now)
            self._call_each(out.scheduler.due_steps(has_results=bool(out.effects)), now)
        if self.member is not None:
            self._tick_membership(self.member, now)
        if self._is_starting:
            self._tick_startup(now)
        if self.shutdown.has_begun:
            self.shutdown.tick(now)
        self._settle(now)
        # Serve the requests that this broker has sent to itself. Their handlers may send further ones.
        while self.brokers.is_busy and self.brokers.step(now):
            self._needs_full_turn = True
            self._settle(now)
        if self.shutdown.has_begun:
            self.shutdown.tick(now)  # logs with nothing to write have closed without an event

    @hot
    def _settle(self, now: Now) -> None:
        """Deliver commits, log failures and script results until none is left; then publish metadata changes."""
        out = self.out
        quorum = self.quorum
        while out.moved or quorum.is_due:
            if quorum.is_due:
                self._needs_full_turn = True
                quorum.tick(now)
                for hook in self.hooks.on_quorum:
                    hook(now)
                self.control.quorum_changed(now)
            moved, out.moved = out.moved, []
            # A log may be in the list several times, and is handled once.
            for log_or_script in moved if len(moved) == 1 else dict.fromkeys(moved):
                if isinstance(log_or_script, Log):
                    self.log_events.moved(log_or_script, now)
                else:
                    assert isinstance(log_or_script, StartedScript)
                    self._needs_full_turn = True
                    log_or_script.deliver(now)
        changes = self.image.changes
        if changes.is_unseen and self.startup.has_open_logs:  # until then start-up reads the whole image
            changes.is_unseen = False
            self._needs_full_turn = True
            self.publisher.publish(now)

    def _call_each(self, methods: Iterable[Alarm], now: Now) -> None:
        """Call the alarms or the scheduled steps that are due."""
        for method in methods:
            try:
                method(now)
            except Exception as error:
                # The failure of an optional service is contained, and does not stop the node.
                if not self.out.contains(error):
                    raise

    @hot
    def drain(self) -> list[Effect]:
        """Return the turn's effects."""
        if self.brokers.is_busy:
            self.brokers.end_turn()
        effects, stages = self.out.drain(), self.router.stages
        # An amendment is a change that a request stage makes to a response.
        if stages.amendments:
            effects = stages.amended(effects)
        if self.member is not None:
            effects = self.member.forwarder.wrapped(effects)
            if stages.amendments:  # the responses to Envelopes exist only now
                effects = stages.amended(effects)
        if self.partitions.journal is not None:
            # Disk operations must not overtake the appended batches that are still in write buffers.
            effects = self.partitions.journal.queue.behind.in_order(effects, stages.now)
        if effects:
            self.disk_watchdog.issued(effects, stages.now)
        self.out.scheduler.turn_ns = 0
        return effects

    @hot
    def deadline(self) -> MonoNs | None:
        """Return the time of the next turn."""
        if self.out.moved or self.out.scheduler.is_crowded:
            return MonoNs(0)
        request_timeout, next_alarm = self.purgatory.deadline(), self.out.alarms.next()
        if request_timeout == NEVER or (next_alarm is not None and next_alarm < request_timeout):
            return next_alarm
        return request_timeout

    # ---- start-up and shutdown -----------------------------------------------------------------------

    def _tick_startup(self, now: Now) -> None:
        """Continue the start-up, and start the parts that its stage allows."""
        self.startup.tick(now)
        if not self.replicas.has_begun and self.startup.has_open_logs:
            self.publisher.begin(now)
        if self.startup.stage is Stage.SERVING:
            # A single node may still have to write its raised leader epochs, and is ticked until it has.
            self._is_starting = self.startup.epochs.is_pending
            self.log_manager.begin(now)
            self.router.open(now)
            self.services.begin(now)

    def _tick_membership(self, member: "ClusterMembership", now: Now) -> None:
        """Follow the broker's registration; stop after a fatal error or a completed controlled shutdown."""
        member.tick(now)
        # A data directory that was restored from a copy stops counting as one once the node has registered.
        if self.control.restored.is_pending and _has_registered(member):
            self.control.restored.finish()
        if member.broker_epoch != self.replicas.alter_partition.broker_epoch:
            self.events.leadership_changed(self.replicas.registered(member.broker_epoch, now), now)
        if self.shutdown.has_begun or self.startup.has_failed():
            return
        if member.fatal_error is not None:
            self.startup.give_up(member.fatal_error)
        elif self._signal and member.may_stop:
            self._end(now)

    def _terminated(self, event: Terminated, now: Now) -> None:
        """Shut down. A broker in a cluster first hands over its partitions, unless this is the second signal."""
        is_second_signal, self._signal = bool(self._signal), event.signal
        if self.member is not None and not is_second_signal and not self.shutdown.has_begun:
            self.out.note("info", "leaving", signal=event.signal)
            self.member.leave(now)
            if not self.member.may_stop:
                return
        self._end(now)

    def _end(self, now: Now) -> None:
        """Stop the work of all parts, and begin the shutdown."""
        self.produces.end(now)
        if self.router.bulk is not None:
            self.router.bulk.is_stopping = True
        self.control.proposer.propose_deferred(now)
        self.publisher.end(now)
        self.services.end(now)
        self.log_manager.end()
        if self.clock_guard is not None:
            self.clock_guard.end()
        self.out.report_suppressed(now)
        self.replicas.end()
        # The record of a clean shutdown names the broker epoch, which a single node does not have.
        member, epoch = self.member, -1
        if member is not None:
            # An unregistered broker has acknowledged nothing, so the previous clean shutdown still holds.
            epoch = member.broker_epoch if member.broker_epoch >= 0 else self.startup.last_epoch
        self.shutdown.begin(self._signal, epoch, now)


def _has_registered(member: "ClusterMembership") -> bool:
    """Whether the image has a registration of this incarnation, in any of its roles."""
    if member.is_broker:
        return member.is_registered
    return member.registration is not None and not member.registration.is_pending()
