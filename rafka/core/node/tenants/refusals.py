"""Answers a tenant's request with an error. Many responses have no place for a message, so the reason is logged too."""

from typing import Final

from rafka.core.api import APIS
from rafka.core.client_identity import ClientIdentity
from rafka.core.effects import Close, Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.node.routing.refusals import ErrorResults
from rafka.core.node.routing.stages import RequestStages
from rafka.core.node.routing.summary import outcomes
from rafka.core.node.tenants.meter import TenantAccount
from rafka.core.shape import field, mutable
from rafka.core.tenant.usage import CONNECTIONS, GROUPS, STORAGE
from rafka.core.types import Now, request_id

_REMEDIES: Final = {
    STORAGE: "delete a topic, shorten its retention",
    GROUPS: "delete a group",
    CONNECTIONS: "close a client",
}
NOTE_INTERVAL_NS: Final = 60_000_000_000
NOTES_MAX: Final = 20
"""The different reasons that are logged in one interval."""


@mutable(repr=False)
class TenantRefusals:
    """The refusals of one node."""

    stages: RequestStages
    _noted: set[str] = field(factory=set)
    _noted_until_ns: int = 0

    def refuse(self, request: Requested, code: ErrorCode, reason: str, now: Now) -> None:
        """Answer a request. Close its connection instead if no response can carry the error."""
        out = self.stages.out
        response = ErrorResults(request.api_key, request.api_version, code, reason).response(request.body)
        if code.name in outcomes(response) and getattr(request.body, "acks", None) != 0:
            out.effects.append(Reply(request.conn, request.correlation, response))
        else:  # a listing would look like that of an empty cluster
            out.effects.append(Close(request.conn, reason))
        if now.mono >= self._noted_until_ns:
            self._noted.clear()
            self._noted_until_ns = now.mono + NOTE_INTERVAL_NS
        if reason not in self._noted and len(self._noted) < NOTES_MAX:
            self._noted.add(reason)
            out.note(
                "warning",
                "tenant request refused",
                reason=reason,
                request=request_id(request.conn, request.correlation),
            )

    def deny(self, request: Requested, client: ClientIdentity, reason: str, now: Now) -> None:
        """Refuse a request that reaches outside the client's tenant, and tell the audit log."""
        for observer in self.stages.denial_observers:
            observer(client, APIS[request.api_key].name, reason, now)
        self.refuse(request, ErrorCode.CLUSTER_AUTHORIZATION_FAILED, reason, now)

    def refuse_at_limit(self, request: Requested, account: TenantAccount, measure: str, now: Now) -> None:
        """Refuse a request that would exceed one of its tenant's limits."""
        account.refused[measure] += 1
        reason = (
            f"Tenant '{account.tenant.name}' has reached max.{measure}={account.limit(measure)}: "
            f"{_REMEDIES[measure]}, or ask for a higher limit."
        )
        self.refuse(request, ErrorCode.POLICY_VIOLATION, reason, now)
