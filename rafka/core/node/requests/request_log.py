"""The request log: a line for each failed request at INFO, and for every request at DEBUG. It shows no contents.

It is the first of the stages that a request passes before its handler, and exists only while its logger has one of
these levels.
"""

from typing import Any, Final

from rafka.core.api import APIS
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.loggers import REQUEST_LOGGER, LoggerLevels
from rafka.core.events import Requested
from rafka.core.node.routing.stages import RequestStages
from rafka.core.node.routing.summary import SUCCESS, outcomes
from rafka.core.plain_produce import PlainProduce
from rafka.core.shape import mutable
from rafka.core.types import ConnId, MonoNs, Now, request_id

CLIENT_ID_CHARS: Final = 200


@mutable(repr=False)
class RequestLog:
    """A `RequestStage` that logs each request when it is answered."""

    stages: RequestStages
    levels: LoggerLevels

    def admit(self, request: Requested, client: ClientIdentity, now: Now, /) -> Requested:
        """Arrange to log the request at its response. A request that a quota has held comes twice, and is logged
        once.
        """
        if request.correlation not in self.stages.amendments.get(request.conn, ()):
            fields: dict[str, object] = {
                "request": request_id(request.conn, request.correlation),
                "api": APIS[request.api_key].name,
                "version": request.api_version,
                "client_id": (request.client_id or "")[:CLIENT_ID_CHARS],
                "principal": client.principal,
                "host": client.host,
            }
            self.stages.amend(request, _LoggedRequest(self, fields, now.mono).answered)
        return request

    def allows_plain(self, _produce: PlainProduce, _client: ClientIdentity, _now: Now, /) -> bool:
        """Refuse plain produces, whose responses no stage sees."""
        return False

    def disconnected(self, _conn: ConnId, /) -> None:
        """Do nothing: the stages forget a connection's amendments."""


@mutable(repr=False)
class _LoggedRequest:
    """A request that waits for its response, with the fields of its log line."""

    log: RequestLog
    fields: dict[str, object]
    begun: MonoNs

    def answered(self, response: Any, now: Now) -> object:
        out, ms = self.log.stages.out, round((now.mono - self.begun) / 1e6, 1)
        errors = [] if response is None else [outcome for outcome in outcomes(response) if outcome != SUCCESS]
        if errors:
            out.note("info", "request failed", **self.fields, ms=ms, errors=",".join(errors))
        elif self.log.levels.shows(REQUEST_LOGGER, "debug"):
            out.note("debug", "request completed", **self.fields, ms=ms)
        return response
