"""The stage that applies the rule of each API to its requests and their responses.

A handler gets only the items that the client may use, so it does the same for a hidden topic as for a missing one:
nothing. A forwarded request is authorized by the controller, for the principal in its Envelope. While a
controller has no authorizer, the broker authorizes it before it is forwarded.

A right that is withdrawn while a request waits no longer serves it. Records are checked as they are read or appended
(`records.py`), other writes pass `readmit` after a wait, and other reads are checked again as their response leaves.

A rule has steps for the request (`before`) and for the response (`after`). An item that a step refuses is *withheld*:
it is removed from the request, and its error is added to the response. A *plain* produce is served without being
decoded in full, and skips `admit` if the connection's cached rights (`grants`) allow it.
"""

from collections import Counter
from typing import Any, Final

from rafka.core.api_rules import API_KEYS, CONCURRENT, FORWARDED, RULES, Family
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.resource_types import BROKER_LOGGER
from rafka.core.config.settings import Settings
from rafka.core.effects import Close, Reply
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.machine import Outbox
from rafka.core.message.base import replaced
from rafka.core.metadata.capabilities import GROUP_ACLS, denies_groups, node_without
from rafka.core.metadata.configs.protections import has_unguarded_controller
from rafka.core.metadata.decision import Refusal
from rafka.core.node.broker_client import LOCAL_CONN
from rafka.core.node.quorum.raft_manager import RaftManager
from rafka.core.node.routing.refusals import array_of
from rafka.core.node.routing.stages import RequestStages
from rafka.core.node.security.authorization import rights
from rafka.core.node.security.authorization.access import AccessPolicy, RequestAccess, RequestDeniedError
from rafka.core.node.security.authorization.records import ConnectionGrants, RecordAccess
from rafka.core.node.security.authorization.rules import ACCESS_RULES
from rafka.core.note_limit import LineAllowance
from rafka.core.plain_produce import PRODUCE, PlainProduce
from rafka.core.security.acl.authorizer import Authorizer
from rafka.core.security.acl.decision import AccessDecision, DefaultRule
from rafka.core.security.acl.model import CLUSTER_NAME
from rafka.core.shape import evolve, mutable
from rafka.core.time_units import MS
from rafka.core.types import ConnId, MonoNs, Now, request_id

_RULES: Final = {key: ACCESS_RULES[rule.api.name] for key, rule in RULES.items()}
_WAITING_READS: Final = {API_KEYS["DescribeTransactions"]} | {
    key
    for key, rule in RULES.items()
    if rule.has(CONCURRENT) and rule.family in (Family.GROUP, Family.PARTITION)
}
"""The reads whose responses may wait, so that the ACLs can change before they are sent."""
_LOGGED_MAX: Final = 20
"""The distinct denials that are logged in a period."""
_LOGGED_LENGTH_MAX: Final = 300


class AuthorizationStage:
    """The `RequestStage` of a node with an authorizer.

    It adds the partitions that it refuses to `produce_errors`, the Produce handler's counts by error code.
    """

    def __init__(
        self,
        stages: RequestStages,
        clients: dict[ConnId, ClientIdentity],
        quorum: RaftManager,
        settings: Settings,
        produce_errors: Counter[int],
    ) -> None:
        self._stages = stages
        self._quorum = quorum
        self._acls = quorum.image.acls
        self._produce_errors = produce_errors
        self.policy = AccessPolicy(
            Authorizer(self._acls, settings.authorization), quorum.image, settings, self._report
        )
        self.records = RecordAccess(self.policy, clients)
        self._cleared_at = -1
        """The `changed_at` of the ACLs by which `RequestStages.cleared` was filled."""
        self._denial_lines = LineAllowance()
        self._checking: Requested | None = None
        """The request that is being authorized, so that a logged denial can name it."""

    def is_node(self, client: ClientIdentity) -> bool:
        """Return whether a client has ClusterAction. The decision is not reported."""
        return self.policy.decide(client, "", rights.CLUSTER_ACTION, CLUSTER_NAME).is_allowed

    def allows_plain(self, produce: PlainProduce, _client: ClientIdentity, now: Now) -> bool:
        """Return whether the cache allows a produce. A topic's first produce goes through `admit`, which fills it."""
        grants, stages = self.records.current(produce.conn, now), self._stages
        if grants is None:
            return False
        # As the only stage, this one lets the router skip it for the connection's allowed topics
        # (`RequestStages.cleared`), until the ACLs change or the cache expires.
        if len(stages.ordered) == 1:
            if not stages.cleared:
                self._cleared_at = grants.changed_at
                stages.out.alarms.set(
                    self._end_clearance, MonoNs(now.mono + (grants.until_ms - now.wall) * MS)
                )
            stages.cleared[produce.conn] = grants.writable
        head = produce.head
        return (head.topic or head.topic_id) in grants.writable and _may_use(grants, head.transactional_id)

    def on_quorum(self, now: Now) -> None:
        """Note when the image has caught up, and have plain produces checked again if the ACLs have changed."""
        self._note_loaded()
        if self._cleared_at != self._acls.changed_at:
            self._end_clearance(now)

    def _note_loaded(self) -> None:
        self.policy.is_loaded = self.policy.is_loaded or self._quorum.is_current

    def _end_clearance(self, _now: Now) -> None:
        self._stages.cleared.clear()

    def admit(self, request: Requested, client: ClientIdentity, now: Now) -> Requested | None:
        """Return the request without its withheld items, or None if it has been answered or dropped."""
        if request.api_key == PRODUCE and self._is_cached(request, now):
            return request
        if client.is_forwarded:
            # Every request without a known connection counts as forwarded, but an Envelope's has a negative id.
            if request.conn >= 0:
                return None  # its connection has ended, and with it the knowledge of its principal
        elif (
            RULES[request.api_key].has(FORWARDED)
            and self._quorum.has_peers
            and not client.listener.is_controller
            and not _alters_loggers(request)
            and not has_unguarded_controller(self._quorum.image)
            and not self._may_lose_groups(client)
        ):
            # The request will be forwarded, and the controller can be relied on to authorize it.
            return request
        self._note_loaded()
        return self._authorize(RequestAccess(self.policy, request, client, now))

    def readmit(self, request: Requested, client: ClientIdentity, now: Now) -> Requested | None:
        """Like `admit`, for a write that has waited."""
        if request.conn == LOCAL_CONN:
            return request
        return self._authorize(RequestAccess(self.policy, request, client, now))

    def disconnected(self, conn: ConnId) -> None:
        """Forget a connection's cached rights."""
        self.records.disconnected(conn)

    def _may_lose_groups(self, client: ClientIdentity) -> bool:
        """Return whether Kafka's controller may miss an ACL that denies a group of users. This broker then checks."""
        image = self._quorum.image
        if client.groups == () or (image.controllers and node_without(GROUP_ACLS, image) is None):
            return False
        return denies_groups(image)

    def _is_cached(self, produce: Requested, now: Now) -> bool:
        body: Any = produce.body
        grants = self.records.current(produce.conn, now)
        if grants is None:
            return False
        for topic in body.topic_data:
            if (topic.name or topic.topic_id) not in grants.writable:
                return False
        return _may_use(grants, body.transactional_id)

    def _authorize(self, access: RequestAccess) -> Requested | None:
        request = self._checking = access.request
        key, rule = request.api_key, _RULES[request.api_key]
        body: Any = request.body
        try:
            for step in rule.before:
                body = step(access, body)
        except RequestDeniedError as denied:
            self._refuse(access, denied)
            return None
        finally:
            self._checking = None
        if access.withheld and not self.policy.is_loaded:
            self._refuse(access, RequestDeniedError(_not_loaded(key)))
            return None
        if key == PRODUCE:
            self.records.remember(request.conn, access.granted, access.now)
            self._count(access.withheld)
            if access.withheld:  # the filter waits for the response, and must not keep the batches
                access.request = evolve(request, body=type(request.body)())
        if rule.after or access.withheld or key in _WAITING_READS:
            self._stages.amend(
                request, _ResponseFilter(access, self._acls.changed_at, self._stages.out).apply
            )
        if body is request.body:
            return request
        has_work_for_handler = body is not None and (
            rule.needs_handler or getattr(body, array_of(type(body), request.api_version))
        )
        if not has_work_for_handler:
            self._reply(request, RULES[key].api.response())
            return None
        return Requested(request.conn, request.correlation, key, request.api_version, request.client_id, body)

    def _refuse(self, access: RequestAccess, denied: RequestDeniedError) -> None:
        request = access.request
        refusal = denied.refusal if self.policy.is_loaded else _not_loaded(request.api_key)
        response: Any = denied.response or access.errors(refusal).response(request.body)
        self._reply(request, response)
        if request.api_key == PRODUCE:
            self._count(response.responses)
        if _wants_no_response(request):
            self._stages.out.effects.append(_closing(request))

    def _reply(self, request: Requested, response: object) -> None:
        body = None if _wants_no_response(request) else response
        self._stages.out.effects.append(Reply(request.conn, request.correlation, body))

    def _count(self, topics: list[Any]) -> None:
        self._produce_errors.update(
            partition.error_code for topic in topics for partition in topic.partition_responses
        )

    def _report(self, decision: AccessDecision, now: Now) -> None:
        for observer in self._stages.decision_observers:
            observer(decision, now)
        if not decision.is_allowed:
            self._log(decision, now)

    def _log(self, denial: AccessDecision, now: Now) -> None:
        advice = (
            "; a node's principal belongs in super.users" if denial.rule is DefaultRule.NOT_LOADED else ""
        )
        fields = {
            "principal": denial.client.principal,
            "host": denial.client.host,
            "operation": denial.operation.label,
            "resource": f"{denial.resource_type.label}:{denial.name[:_LOGGED_LENGTH_MAX]}",
            "reason": f"{denial.rule}{advice}",
        }
        self._denial_lines.renew(now.mono)
        if self._denial_lines.admit(_LOGGED_MAX, tuple(fields.values())):
            if (groups := denial.client.groups) != ():
                fields["groups"] = "unknown" if groups is None else ", ".join(groups)[:_LOGGED_LENGTH_MAX]
            if self._checking is not None:
                fields["request"] = request_id(self._checking.conn, self._checking.correlation)
            self._stages.out.note("info", "access denied", api=denial.api, **fields)


@mutable(repr=False)
class _ResponseFilter:
    """Amends the response to one request: hides what the client may not see, and adds the withheld items' errors."""

    access: RequestAccess
    changed_at: int
    """The `changed_at` of the ACLs that admitted the request. A read is checked again if they have changed since."""
    out: Outbox

    def apply(self, response: Any, now: Now) -> object:
        access, request = self.access, self.access.request
        if response is None:
            self.out.effects.append(_closing(request))
            return None
        access.now = now
        if request.api_key in _WAITING_READS and access.policy.image.acls.changed_at != self.changed_at:
            granted, access.granted = access.granted, {}
            for right, name in granted:
                if not access.may(right, name):
                    return access.errors(right.refusal).response(request.body)
        for step in _RULES[request.api_key].after:
            response = step(access, response)
        if not access.withheld or getattr(response, "error_code", None):
            return response
        field = array_of(type(response), request.api_version)
        return replaced(response, **{field: [*getattr(response, field), *access.withheld]})


def _not_loaded(api_key: int) -> Refusal:
    """Return an error after which the sender retries: a denial would stop a broker that may yet be allowed."""
    is_for_controller = RULES[api_key].family in (Family.CONTROLLER, Family.ENVELOPE, Family.QUORUM_ADMIN)
    return Refusal(ErrorCode.NOT_CONTROLLER if is_for_controller else ErrorCode.UNKNOWN_SERVER_ERROR)


def _wants_no_response(request: Requested) -> bool:
    return getattr(request.body, "acks", None) == 0


def _closing(request: Requested) -> Close:
    return Close(request.conn, "acks=0 produce refused by the authorizer")


def _may_use(grants: ConnectionGrants, transactional_id: str | None) -> bool:
    return transactional_id is None or (rights.WRITE_TRANSACTION, transactional_id) in grants.others


def _alters_loggers(request: Requested) -> bool:
    """Return whether a request changes log levels, which no controller sees."""
    body: Any = request.body
    return request.api_key == API_KEYS["IncrementalAlterConfigs"] and any(
        resource.resource_type == BROKER_LOGGER for resource in body.resources
    )
