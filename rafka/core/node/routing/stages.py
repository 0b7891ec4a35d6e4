"""The stages that a request passes before the router's checks and its handler.

    request  ─▶ quota ─▶ tenant ─▶ audit ─▶ authorization ─▶ checks ─▶ handler
    response ◀─ amendments, in the reverse order ◀─────────────────────┘

A stage may answer a request, replace it, or register an amendment: a function that gets the response before it is
sent, and may change it. A request out of an Envelope passes the stages again at the controller, with
`client.is_forwarded`. A node's requests to itself pass no stage.

A plain produce is a simple Produce request that is not fully decoded (`core/plain_produce.py`). A stage does not see
it in `admit`, and is only asked whether to allow it.
"""

from collections.abc import Callable, Iterable
from enum import IntEnum, auto
from typing import TYPE_CHECKING, Any, Final, Protocol

from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Effect, Reply
from rafka.core.events import Requested
from rafka.core.machine import Outbox
from rafka.core.plain_produce import PlainProduce
from rafka.core.shape import field, mutable
from rafka.core.types import ConnId, MonoNs, Now, WallMs

if TYPE_CHECKING:
    from rafka.core.security.acl.decision import DecisionObserver

Amendment = Callable[[Any, Now], object]
"""Takes a response (None for acks=0) and returns the one to send. It is a bound method, because nodes are pickled.

It runs as the turn's effects leave, and may add effects and set alarms. Handlers cache and share parts of their
responses, so an amendment copies the parts that it changes.
"""
TAKEN: Final = object()
"""An amendment returns this to send nothing. The amendments before it wait for another response to the request."""


class StageOrder(IntEnum):
    """The position of a stage."""

    REQUEST_LOG = auto()
    TENANT_ADMISSION = auto()
    QUOTA = auto()
    TENANT = auto()
    AUDIT = auto()
    AUTHORIZATION = auto()
    TENANT_LIMITS = auto()


class RequestStage(Protocol):
    """Sees every request of every client."""

    def admit(self, request: Requested, client: ClientIdentity, now: Now, /) -> Requested | None:
        """Return the request or its replacement, with the same conn and correlation; None: it is disposed of."""

    def allows_plain(self, produce: PlainProduce, client: ClientIdentity, now: Now, /) -> bool:
        """Return whether a produce may stay plain. Even then it may arrive in `admit` instead.

        Its client id is in `produce.head`; that of `client` may be older.
        """

    def disconnected(self, conn: ConnId, /) -> None:
        """Forget a connection."""


@mutable(repr=False)
class RequestStages:
    """The stages of one node, and the amendments that wait for their responses."""

    out: Outbox
    now: Now = field(factory=lambda: Now(MonoNs(0), WallMs(0)))
    """The time of the current turn."""
    ordered: tuple[RequestStage, ...] = ()
    """The stages that exist, in the order in which a request passes them."""
    plain_observers: list[Callable[[PlainProduce, ClientIdentity, Now], None]] = field(factory=list)
    """Called for each plain produce that is served."""
    decision_observers: list["DecisionObserver"] = field(factory=list)
    """Called with each decision of the authorizer."""
    denial_observers: list[Callable[[ClientIdentity, str, str, Now], None]] = field(factory=list)
    """Called with the client, the API and the reason when a stage denies a request without the authorizer."""
    cleared: dict[ConnId, dict[str | bytes, None]] = field(factory=dict)
    """By connection: the names and ids of the topics to which it may produce without asking any stage.

    This does not apply to transactional produces. A stage may fill it only while it is the only stage.
    """
    _stages: dict[StageOrder, RequestStage] = field(factory=dict)
    amendments: dict[ConnId, dict[int, list[Amendment]]] = field(factory=dict)
    """The amendments that wait for a response, by connection and correlation id."""

    def add(self, position: StageOrder, stage: RequestStage) -> None:
        """Put a stage in its position, also while the node runs."""
        self._stages[position] = stage
        self._reorder()

    def remove(self, position: StageOrder) -> None:
        """Take the stage out of a position, if there is one. Its amendments still run."""
        self._stages.pop(position, None)
        self._reorder()

    def _reorder(self) -> None:
        self.cleared.clear()
        self.ordered = tuple(self._stages[position] for position in sorted(self._stages))

    def admit(self, request: Requested, client: ClientIdentity, now: Now) -> Requested | None:
        """Pass a request through all stages; None: one of them has disposed of it."""
        return _admitted(self.ordered, request, client, now)

    def admit_at(
        self, positions: Iterable[StageOrder], request: Requested, client: ClientIdentity, now: Now
    ) -> Requested | None:
        """Like `admit`, for the stages at some positions."""
        stages = (self._stages[position] for position in positions if position in self._stages)
        return _admitted(stages, request, client, now)

    def amend(self, request: Requested, amendment: Amendment) -> None:
        """Pass the response to a request through `amendment`, whether a handler or a stage gives it."""
        self.amendments.setdefault(request.conn, {}).setdefault(request.correlation, []).append(amendment)

    def disconnected(self, conn: ConnId) -> None:
        """Forget a connection, whose responses can no longer be sent."""
        self.amendments.pop(conn, None)
        self.cleared.pop(conn, None)
        for stage in self.ordered:
            stage.disconnected(conn)

    def amended(self, effects: list[Effect]) -> list[Effect]:
        """Return the effects with their responses amended, followed by the effects of the amendments."""
        done: list[Effect] = []
        while effects and self.amendments:
            done += filter(
                None, [self._amended(effect) if isinstance(effect, Reply) else effect for effect in effects]
            )
            effects = self.out.drain()
        return done + effects

    def _amended(self, reply: Reply) -> Reply | None:
        waiting = self.amendments.get(reply.conn)
        if waiting is None or reply.correlation not in waiting:
            return reply
        amendments = waiting.pop(reply.correlation)
        if not waiting:
            del self.amendments[reply.conn]
        body = reply.body
        while amendments and body is not TAKEN:
            body = amendments.pop()(body, self.now)
        if amendments:
            self.amendments.setdefault(reply.conn, {})[reply.correlation] = amendments
        return None if body is TAKEN else Reply(reply.conn, reply.correlation, body)


def _admitted(
    stages: Iterable[RequestStage], request: Requested, client: ClientIdentity, now: Now
) -> Requested | None:
    for stage in stages:
        admitted = stage.admit(request, client, now)
        if admitted is None:
            return None
        request = admitted
    return request
