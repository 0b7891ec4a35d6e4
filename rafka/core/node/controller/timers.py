"""The work that the active controller does without a request: watching the brokers, and expiring tokens."""

from typing import Protocol

from rafka.core.config.security.sasl import SIGNING_KEY, SWEEP_INTERVAL
from rafka.core.machine import Decision, Outbox
from rafka.core.message import Message
from rafka.core.metadata.controller import Controller
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.shape import mutable
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now

PAUSE_NS = 100_000_000
"""The short delay before periodic work is tried again, for example while the disk is full."""
REPLACED = "it has been away for broker.replacement.delay.ms; its replicas are copied to others"
"""The reason in the log line about a replaced broker."""


class TimerOwner(Protocol):
    """The part of `ControllerRuntime` that its timers use."""

    out: Outbox
    controller: Controller
    quorum: RaftManager

    @property
    def is_active(self) -> bool:
        """Whether this node is the active controller."""

    @property
    def can_decide(self) -> bool:
        """Whether this node is the active controller, and no decision is in flight."""

    @property
    def is_settled(self) -> bool:
        """Whether no decision is in flight or queued."""

    def submit(self, decision: Decision[Message], now: Now) -> None:
        """Propose a decision's records to the quorum."""


@mutable(repr=False)
class BrokerTimer:
    """The alarm at which the controller fences silent brokers and elects leaders."""

    runtime: TimerOwner
    _replaced_brokers: tuple[int, ...] = ()
    """The brokers whose replacement has been logged."""

    def tick(self, now: Now) -> None:
        """Let the controller do what is due, and set the next alarm."""
        if self.runtime.can_decide:
            decision = self.runtime.controller.tick(now)
            self._log_replacements()
            if decision is not None:
                self.runtime.submit(decision, now)
        self.schedule(now)

    def schedule(self, now: Now) -> None:
        """Set or clear the alarm. The runtime calls this after each decision."""
        deadline = self._deadline(now)
        if deadline is None:
            self.runtime.out.alarms.clear(self.tick)
        else:
            self.runtime.out.alarms.set(self.tick, deadline)

    def _deadline(self, now: Now) -> MonoNs | None:
        quorum = self.runtime.quorum
        has_other_brokers = any(node_id != quorum.image.node_id for node_id in quorum.image.brokers)
        if not self.runtime.can_decide or not has_other_brokers:
            return None
        deadline = self.runtime.controller.deadline()
        if deadline is not None and quorum.refusal is not None:  # an immediate retry would be refused too
            return MonoNs(max(deadline, now.mono + PAUSE_NS))
        return deadline

    def _log_replacements(self) -> None:
        replaced = self.runtime.controller.replaced
        for node_id in replaced:
            if node_id not in self._replaced_brokers:
                self.runtime.out.note("warning", "broker replaced", node=node_id, reason=REPLACED)
        self._replaced_brokers = replaced


@mutable(repr=False)
class TokenExpiryTimer:
    """The alarm at which the controller removes expired delegation tokens, for as long as it is active."""

    runtime: TimerOwner

    def start(self, now: Now) -> None:
        """Set the first alarm, if delegation tokens are enabled."""
        if SIGNING_KEY in self.runtime.controller.settings.given:
            self.runtime.out.alarms.set(self._remove_expired, MonoNs(now.mono + PAUSE_NS))

    def _remove_expired(self, now: Now) -> None:
        from rafka.core.metadata.credentials.delegation_tokens import SWEEP_MAX, expired_token_removals

        runtime = self.runtime
        if not runtime.is_active:
            return
        pause_ns = PAUSE_NS
        if runtime.is_settled:
            removals = expired_token_removals(runtime.quorum.image, now.wall)
            runtime.submit(Decision(removals, []), now)
            if len(removals) < SWEEP_MAX:  # no expired token is left
                pause_ns = runtime.controller.settings.number(SWEEP_INTERVAL) * MS
        runtime.out.alarms.set(self._remove_expired, MonoNs(now.mono + pause_ns))
