"""Runs scripts over the network client, each until its deadline.

A script is a generator that yields steps (requests, sleeps or conditions) and receives their outcomes. See
`client/script.py`.
"""

from typing import Any, Generic, TypeVar

from rafka.client.errors import ClientError, TimedOut
from rafka.client.network.link import NEVER, InFlightRequest
from rafka.client.network.network_client import NetworkClient
from rafka.client.outputs import ClientOutbox, Pending
from rafka.client.script import Sleep, Step, Steps, Until
from rafka.core.errors import RafkaError
from rafka.core.shape import field, mutable
from rafka.core.time_units import MS
from rafka.core.types import MonoNs, Now
from rafka.speedups import hot

T = TypeVar("T")


@mutable
class RunningScript(Generic[T]):
    """A script that has started, and the step that it is waiting for."""

    steps: Steps[T]
    pending: Pending[T]
    """The script's result."""
    about: str
    """The name of the operation, for the message of a timeout."""
    due: MonoNs
    """The script's deadline."""
    wakes_at: MonoNs | None = None
    """The end of the `Sleep` step that it is waiting for, if any."""
    until: Until | None = None
    """The condition that it is waiting for, if any."""
    calls: list[InFlightRequest] = field(factory=list)
    missing: int = 0
    """The number of `calls` that have no outcome yet."""
    is_list: bool = False
    """Whether the script yielded a list of requests, and so expects a list of outcomes."""
    last_error: ClientError | None = None
    asked_at: MonoNs = MonoNs(0)
    """The time at which it last sent requests."""
    retrying_since: MonoNs = MonoNs(0)
    """The time at which the first of its consecutive failed requests was sent."""


@hot
class ScriptRunner:
    """The running scripts of one client."""

    def __init__(self, cluster: NetworkClient, out: ClientOutbox) -> None:
        self._cluster = cluster
        self._out = out
        self._running: dict[Pending[Any], RunningScript[Any]] = {}
        self._callers: dict[InFlightRequest, RunningScript[Any]] = {}

    def __len__(self) -> int:
        return len(self._running)

    def run(self, steps: Steps[T], now: Now, about: str, timeout_ms: int | None = None) -> Pending[T]:
        """Start a script. `about` names the operation in a timeout error, and a `timeout_ms` of None means no
        limit.
        """
        due = NEVER if timeout_ms is None else MonoNs(now.mono + timeout_ms * MS)
        script = RunningScript(steps, Pending[T](), about, due)
        self._running[script.pending] = script
        self._advance(script, None, now)
        return script.pending

    def stop(self, pending: Pending[T], error: ClientError) -> None:
        """Stop a script, and fail it with an error."""
        if (script := self._running.get(pending)) is not None:
            self._finish(script)
            self._out.fail(pending, error)

    def stop_all(self, error: ClientError) -> None:
        """End every script."""
        for script in list(self._running.values()):
            self.stop(script.pending, error)

    def answered(self, call: InFlightRequest, now: Now) -> None:
        """Handle the outcome of a script's request."""
        script = self._callers.pop(call, None)
        if script is None:
            return
        script.missing -= 1
        if script.missing:
            return
        replies = [call.answer if call.error is None else call.error for call in script.calls]
        script.calls = []
        self._advance(script, replies if script.is_list else replies[0], now)

    @hot
    def tick(self, now: Now) -> None:
        """Resume the scripts whose wait has ended, and fail those past their deadline."""
        for script in list(self._running.values()):
            if script.due <= now.mono:
                self._time_out(script)
            elif script.wakes_at is not None and script.wakes_at <= now.mono:
                script.wakes_at = None
                self._advance(script, None, now)
            elif script.until is not None and script.until.holds():
                script.until = None
                self._advance(script, None, now)

    @hot
    def deadline(self) -> MonoNs | None:
        """Return the time of the next tick."""
        earliest: MonoNs | None = None
        for running in self._running.values():
            if running.until is not None and running.until.holds():
                return MonoNs(0)
            due = running.due if running.wakes_at is None else min(running.due, running.wakes_at)
            if earliest is None or due < earliest:
                earliest = due
        return earliest

    def _time_out(self, script: RunningScript[Any]) -> None:
        self._finish(script)
        last = str(script.last_error or self._cluster.failure)
        self._out.fail(script.pending, TimedOut(f"{script.about} took too long{': ' if last else ''}{last}"))

    def _advance(self, script: RunningScript[T], reply: object, now: Now) -> None:
        """Run a script until it yields or ends."""
        try:
            if isinstance(reply, ClientError):
                script.last_error = reply
                step = script.steps.throw(reply)
            else:
                step = script.steps.send(reply)
        except StopIteration as end:
            self._finish(script)
            self._out.settle(script.pending, end.value)
            return
        except RafkaError as error:
            self._finish(script)
            self._out.fail(
                script.pending, error if isinstance(error, ClientError) else ClientError(str(error))
            )
            return
        self._begin(script, step, now)

    def _begin(self, script: RunningScript[Any], step: Step, now: Now) -> None:
        """Start a step that a script has yielded. A backoff that may not be retried raises its error in the script."""
        if isinstance(step, Sleep):
            if step.error is not None:
                script.last_error = step.error
                self._out.note_retry(f"{script.about}: {step.error}", step.failures)
            if step.failures == 1:
                script.retrying_since = script.asked_at
            if step.limit_ms is None:
                gives_up = step.error is not None and not self._cluster.may_retry(step.error)
            else:
                gives_up = now.mono >= script.retrying_since + step.limit_ms * MS
            if gives_up:
                self._advance(script, step.error, now)
                return
            ns = self._cluster.backoff_ns(step.failures) if step.ms is None else step.ms * MS
            script.wakes_at = MonoNs(now.mono + ns)
            return
        if isinstance(step, Until):
            script.until = step
            return
        script.asked_at = now.mono
        script.is_list = isinstance(step, list)
        asks = step if isinstance(step, list) else [step]
        script.missing = len(asks)
        script.calls = [
            self._cluster.ask(
                ask.request,
                self,
                now,
                node=ask.node,
                lane=ask.lane,
                timeout_ms=ask.timeout_ms,
                version_max=ask.version_max,
            )
            for ask in asks
        ]
        self._callers.update(dict.fromkeys(script.calls, script))
        assert asks, "a script asks for something"

    def _finish(self, script: RunningScript[Any]) -> None:
        self._running.pop(script.pending, None)
        for call in script.calls:
            self._callers.pop(call, None)
            self._cluster.cancel(call)
        script.steps.close()
