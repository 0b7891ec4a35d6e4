"""The shape of a mirror's periodic work: a round is some stages, and a stage is requests that are sent together."""

from abc import abstractmethod
from collections.abc import Callable, Iterable
from typing import Final

from rafka.core.errors import code_of
from rafka.core.events import Answered, PeerEvent
from rafka.core.machine import Address
from rafka.core.message import Message
from rafka.core.node import channels
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.source import SourceCluster
from rafka.core.types import MonoNs, Now, Token

MS: Final = 1_000_000
HURRY_MS: Final = 100
FULL_EVERY: Final = 10
"""Every so many rounds also compare what rarely changes, and try again what was refused."""
Receiver = Address | int
"""A broker of the source by its address, or one of this cluster by its id."""
StageOutcomes = list[tuple[Receiver, Message, Message | str]]
"""Each request with its receiver, and its response or the reason why there is none."""


class Rounds:
    """Runs a round every refresh.interval.ms. A new revision of the mirror gets new `Rounds`.

    problems, notices: those of the last round; a notice holds nothing up.
    is_complete: whether a round has had no failure.
    """

    def __init__(self, node: NodeContext, source: SourceCluster, lane: str) -> None:
        self.node = node
        self.source = source
        self.problems: list[str] = []
        self.notices: list[str] = []
        self.is_complete = False
        self._lane = lane
        self._failures: list[str] = []
        self._began_ns = 0
        self._has_ended = False
        self._asked: dict[Token, tuple[Receiver, Message]] = {}
        self._outcomes: StageOutcomes = []
        self._next_stage: Callable[[StageOutcomes, Now], None] | None = None
        node.out.alarms.set(self._begin, MonoNs(0))

    def end(self) -> None:
        """Send nothing more."""
        self._has_ended = True
        self.node.out.alarms.clear(self._begin)

    @abstractmethod
    def first_stage(self, now: Now) -> None:
        """Begin a round. Each stage ends with `ask` or `finish`."""

    def _begin(self, now: Now) -> None:
        if not self._has_ended:
            self._began_ns, self._failures = now.mono, []
            self.first_stage(now)

    def ask(
        self,
        requests: Iterable[tuple[Receiver, Message]],
        then: Callable[[StageOutcomes, Now], None],
        now: Now,
    ) -> None:
        """Send the requests of a stage, and give their outcomes to the next."""
        self._next_stage, self._outcomes = then, []
        for to, request in requests:
            if isinstance(to, int):
                token = self.node.brokers.send(self, to, request, channels.MIRRORED_OFFSETS)
            else:
                token = self.source.send(self, to, self._lane, request)
            self._asked[token] = to, request
        if not self._asked:
            then([], now)

    def answered(self, event: PeerEvent, now: Now) -> None:
        """Take one outcome."""
        to, request = self._asked.pop(event.token)
        self._outcomes.append((to, request, event.body if isinstance(event, Answered) else event.reason))
        if not self._asked and not self._has_ended:
            assert self._next_stage is not None
            self._next_stage(self._outcomes, now)

    def failed(self, what: str, why: Message | str | int) -> None:
        """Note a failure of this round. why: a reason, or an error code."""
        self._failures.append(f"{what}: {code_of(why).name if isinstance(why, int) else why}")

    def finish(self, now: Now, *, has_more: bool = False, refusals: Iterable[str] = ()) -> None:
        """End the round. has_more: it has left work for the next. refusals: problems that a retry will not solve."""
        problems = list(dict.fromkeys([*self._failures, *refusals]))
        for one in problems[:10]:
            if one not in self.problems:
                self.node.out.note(
                    "warning", "mirror has a problem", mirror=self.source.mirror.name, problem=one
                )
        self.problems = problems
        self.is_complete = self.is_complete or not (self._failures or has_more)
        interval_ms = self.source.mirror.interval_ms
        at = self._began_ns + (min(HURRY_MS, interval_ms) if has_more else interval_ms) * MS
        self.node.out.alarms.set(self._begin, MonoNs(max(at, now.mono + MS)))
