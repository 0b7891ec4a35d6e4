"""Scripts: finite, sequential work on files, written as generators and restartable from the start.

A script yields one disk or object-store effect, is sent the event that completes it, and in the end returns its
result. The effect's token is filled in here. Recovery, compaction and snapshots are scripts.

A finished script is put into the outbox (`out.moved`), and the node delivers its result in the same or the next
tick. So the owner is never called from inside `run`. An owner whose next step must not wait for that, such as a
log, uses `run_inline`.

A script that works through much data has an account at the scheduler, where it waits after each read.

A script can also yield two steps that do no I/O. `GiveWay` lets other work come first, and `WaitUntil` waits for
another script. A runner that has neither a scheduler nor other scripts leaves them out with `effects_of`.
"""

from collections.abc import Callable, Generator
from operator import attrgetter
from typing import Any, Final, Generic, TypeAlias, TypeVar, cast

from rafka.core.effects import DiskEffect, StoreEffect
from rafka.core.events import DiskEvent, Loaded
from rafka.core.machine import Outbox
from rafka.core.scheduler import Account
from rafka.core.shape import mutable, value
from rafka.core.types import MonoNs, Now, Token
from rafka.core.work_costs import DISK_READ_NS, LARGE_STEP_NS, READ_BYTES_A_NS


@value
class GiveWay:
    """A step after which a script goes on when the scheduler has served others. The script has done a large step."""


@value
class WaitUntil:
    """A step after which a script goes on when a condition holds that only other scripts change."""

    is_met: Callable[[], bool]


T = TypeVar("T")
E = TypeVar("E", bound=DiskEffect | StoreEffect)
Script: TypeAlias = Generator[DiskEffect | StoreEffect | GiveWay | WaitUntil, DiskEvent, T]
_FIELDS_OF: Final[dict[Any, Any]] = {}
"""By class of effect: the function that returns its fields up to the token."""


@mutable
class StartedScript(Generic[T]):
    """A script that has been started, with the state needed to resume it."""

    script: Script[T]
    out: Outbox
    on_done: Callable[[T, Now], None] | None
    """The method of its owner that takes the result, if any."""
    is_inline: bool = False
    finished: bool = False
    result: T | None = None
    account: Account | None = None
    """None if the script never waits for the scheduler."""
    _loaded: Loaded | None = None
    """The result of a read, while the script waits."""

    def completed(self, event: DiskEvent, now: Now) -> None:
        """Continue the script with a completion, now or when the scheduler allows it."""
        if self.account is not None and isinstance(event, Loaded) and not self.out.scheduler.has_room:
            self._loaded = event
            self.account.enqueue(self._resume)
        else:
            self._step(event, now)

    def _resume(self, now: Now) -> None:
        loaded, self._loaded = self._loaded, None
        assert loaded is not None
        self._step(loaded, now)

    def _go_on(self, now: Now) -> None:
        self._step(None, now)

    def _charge(self, work_ns: int) -> Account:
        """Charge this work and what the script has counted itself, and return the account that has paid."""
        scheduler = self.out.scheduler
        work_ns += scheduler.script_ns
        scheduler.script_ns = 0
        account = self.account or scheduler.task("other reads")
        account.spend(work_ns)
        account.unbilled_ns += work_ns
        return account

    def _wake_waiting(self, now: Now) -> None:
        """Continue the scripts whose conditions this script has met, in the order in which they began to wait."""
        waiting = self.out.waiting_scripts
        for go_on, is_met in list(waiting.items()):
            # A script that has gone on before this one may have woken it, or may have changed its condition again.
            if go_on in waiting and is_met():
                del waiting[go_on]
                go_on(now)

    def _step(self, event: DiskEvent | None, now: Now) -> None:
        """Send the completion to the script, and pass the result on if the script ends."""
        has_ended = self.advance(event)
        if isinstance(event, Loaded):
            self._charge(DISK_READ_NS + len(event.data) // READ_BYTES_A_NS)
        if has_ended:
            if self.is_inline:
                self.deliver(now)
            else:
                self.out.moved.append(self)
        if self.out.waiting_scripts:
            self._wake_waiting(now)

    def deliver(self, now: Now) -> None:
        """Hand the result of the finished script to its owner."""
        if self.on_done is not None:
            try:
                self.on_done(cast("T", self.result), now)
            except Exception as error:
                if not self.out.contains(error):
                    raise

    def cancel(self) -> None:
        """Stop the script without a result. The pending completion is dropped when it arrives."""
        self.script.close()
        self.finished = True
        if self.out.waiting_scripts:
            self.out.waiting_scripts.pop(self._go_on, None)
            self.out.alarms.set(self._wake_waiting, MonoNs(0))

    def advance(self, event: DiskEvent | None) -> bool:
        """Run to the next effect; return True if the script has just ended instead."""
        if self.finished:
            return False
        try:
            effect = next(self.script) if event is None else self.script.send(event)
        except StopIteration as stop:
            self.finished = True
            self.result = stop.value
            return True
        except Exception as error:
            if not self.out.contains(error):
                raise
            self.finished = True  # without a result: the owner's work has been abandoned
            return False
        if isinstance(effect, GiveWay):
            self.out.soon(self._charge(LARGE_STEP_NS), self._go_on)
        elif isinstance(effect, WaitUntil):
            self.out.waiting_scripts[self._go_on] = effect.is_met
        else:
            self.out.effects.append(with_token(effect, self.out.token(self)))
        return False


def wait_until(is_met: Callable[[], bool]) -> Script[None]:
    """Wait for other scripts to meet a condition, unless it holds already. It holds when this returns."""
    while not is_met():
        yield WaitUntil(is_met)


def effects_of(script: Script[T]) -> Generator[DiskEffect | StoreEffect, DiskEvent, T]:
    """Return a script without its other steps, for a runner that runs nothing else."""
    event: Any = None  # sending None starts the script
    try:
        while True:
            try:
                step = script.send(event)
            except StopIteration as stop:
                return cast("T", stop.value)
            assert not isinstance(step, WaitUntil), "no other script could end the wait"
            event = None if isinstance(step, GiveWay) else (yield step)
    finally:
        script.close()


def until(must_stop: Callable[[], bool], script: Script[T], stopped: T | None = None) -> Script[T | None]:
    """Run a script, but end it with `stopped` instead of its next step once `must_stop` holds."""
    event: Any = None  # sending None starts the script
    try:
        while not must_stop():
            try:
                effect = script.send(event)
            except StopIteration as stop:
                return cast("T", stop.value)
            event = yield effect
        return stopped
    finally:
        script.close()


def with_token(effect: E, token: Token) -> E:
    """Return a copy of an effect with a token. The script's own effect stays unchanged."""
    effect_class: Any = type(effect)
    fields_of = _FIELDS_OF.get(effect_class)
    if fields_of is None:
        # Fields behind the token do not apply to an effect that is answered, and keep their defaults.
        names = effect_class.__match_args__
        fields_of = _FIELDS_OF[effect_class] = attrgetter(*names[: names.index("token") + 1])
    copy: E = effect_class(*fields_of(effect)[:-1], token)
    return copy


def run(
    script: Script[T],
    out: Outbox,
    on_done: Callable[[T, Now], None] | None = None,
    account: Account | None = None,
) -> StartedScript[T]:
    """Start a script; it is in `out.moved` once finished."""
    running = StartedScript(script, out, on_done, account=account)
    if running.advance(None):
        out.moved.append(running)
    return running


def run_inline(
    script: Script[T], out: Outbox, on_done: Callable[[T, Now], None], now: Now
) -> StartedScript[T]:
    """Start a script and call `on_done` the moment it ends: inside this call, if the script yields no effect."""
    running = StartedScript(script, out, on_done, is_inline=True)
    if running.advance(None):
        running.deliver(now)
    return running
