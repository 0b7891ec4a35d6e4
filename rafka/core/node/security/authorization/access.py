"""The building blocks of authorization, from which `rules.py` and its neighbours write the rule of each API.

A right is an ACL operation on a type of resource. An item is an element of a request's main array, such as a topic
or a group. To withhold an item is to remove it from the request before the handler runs, and to add an error result
for it to the response.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from rafka.core.api import APIS
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.settings import Settings
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.message import Message
from rafka.core.message.base import replaced
from rafka.core.metadata.authorized_operations import operation_bits
from rafka.core.metadata.decision import Refusal
from rafka.core.metadata.image import Image
from rafka.core.node.routing.refusals import ErrorResults, array_of, struct_of
from rafka.core.security.acl.authorizer import Authorizer
from rafka.core.security.acl.decision import AccessDecision, DecisionObserver, DefaultRule
from rafka.core.security.acl.model import CLUSTER_NAME, OPERATIONS, AclOperation, ResourceType
from rafka.core.shape import field, mutable
from rafka.core.types import ZERO_UUID, Now

_ERRORS: Final = {
    ResourceType.TOPIC: (ErrorCode.TOPIC_AUTHORIZATION_FAILED, "topic"),
    ResourceType.GROUP: (ErrorCode.GROUP_AUTHORIZATION_FAILED, "group"),
    ResourceType.CLUSTER: (ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "cluster"),
    ResourceType.TRANSACTIONAL_ID: (ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "transactional id"),
    ResourceType.USER: (ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED, "user"),
}


class AccessRight(NamedTuple):
    """An operation on a type of resource."""

    operation: AclOperation
    kind: ResourceType

    @property
    def refusal(self) -> Refusal:
        """The error for a client that lacks it. The message names no resource, since the name may be a secret."""
        code, noun = _ERRORS[self.kind]
        return Refusal(code, f"Not authorized: this needs {self.operation.label} on the {noun}.")


class RequestDeniedError(Exception):
    """Refuses a request as a whole. If `response` is None, the usual error response is built from `refusal`."""

    def __init__(self, refusal: Refusal, response: Message | None = None) -> None:
        self.refusal = refusal
        self.response = response


@mutable(repr=False)
class AccessPolicy:
    """The parts of a node that all checks share."""

    authorizer: Authorizer
    image: Image
    settings: Settings
    report: DecisionObserver
    is_loaded: bool = False
    """Whether the image has caught up since the start. Until then it may lack a denial, so only super users pass."""

    def decide(self, client: ClientIdentity, api: str, right: AccessRight, name: str) -> AccessDecision:
        """Decide one check, without reporting it."""
        is_allowed, rule = self.authorizer.decide(client.principal, client.host, *right, name, client.groups)
        if not self.is_loaded and rule is not DefaultRule.SUPER_USER:
            is_allowed, rule = False, DefaultRule.NOT_LOADED
        return AccessDecision(client, api, *right, name, is_allowed, rule)


@mutable(repr=False)
class RequestAccess:
    """One request while it is being authorized. Each method's `name` is a resource name, by default the cluster's."""

    policy: AccessPolicy
    request: Requested
    client: ClientIdentity
    now: Now
    granted: dict[tuple[AccessRight, str], None] = field(factory=dict)
    """The rights and resource names that the request needed and was granted."""
    withheld: list[Any] = field(factory=list)
    """The results of the items that the handler does not get; they are added to its response."""
    withheld_topics: dict[str, list[Any]] = field(factory=dict)
    """The same for topics inside groups, by group id."""

    def holds(self, right: AccessRight, name: str = CLUSTER_NAME) -> bool:
        """Check a right that only filters the response. The decision is not reported to the observers or logged."""
        return self._decide(right, name).is_allowed

    def may(self, right: AccessRight, name: str = CLUSTER_NAME) -> bool:
        """Check a right that the request needs."""
        if (right, name) in self.granted:
            return True
        decision = self._decide(right, name)
        self.policy.report(decision, self.now)
        if decision.is_allowed:
            self.granted[right, name] = None
        return decision.is_allowed

    def may_instead(self, broad: AccessRight, right: AccessRight, name: str = CLUSTER_NAME) -> bool:
        """Check a right for which `broad`, on the cluster, is an alternative. The narrow one is preferred."""
        return self.may(broad) if self.holds(broad) and not self.holds(right, name) else self.may(right, name)

    def require(self, right: AccessRight, name: str = CLUSTER_NAME) -> None:
        """Check a right that the whole request needs. Raises: RequestDeniedError."""
        if not self.may(right, name):
            raise RequestDeniedError(right.refusal)

    def refusal(self, right: AccessRight, item: Any) -> Refusal | None:
        """Check a right on an item of the request. An unknown topic id is refused: it may be known a moment later."""
        name = self.name_of(item)
        if name is None:
            return Refusal(ErrorCode.UNKNOWN_TOPIC_ID)
        return None if self.may(right, name) else right.refusal

    def name_of(self, item: Any) -> str | None:
        """Return the name of the resource that an item stands for; None for an unknown topic id."""
        if isinstance(item, str):
            return item
        if getattr(item, "topic_id", ZERO_UUID) != ZERO_UUID:
            topic = self.policy.image.topic_by_id(item.topic_id)
            return None if topic is None else topic.name
        field = next(
            filter(
                item.__slots__.__contains__, ("name", "topic", "topic_name", "group_id", "transactional_id")
            )
        )
        name: str | None = getattr(item, field)
        return name

    def visible(self, right: AccessRight, results: Iterable[Any]) -> list[Any]:
        """Return the results of a listing on which the client has a right."""
        return [
            result
            for result in results
            if (name := self.name_of(result)) is not None and self.holds(right, name)
        ]

    def operations(self, kind: ResourceType, name: str = CLUSTER_NAME) -> int:
        """Return the client's authorized operations on a resource (KIP-430)."""
        return operation_bits(
            operation for operation in OPERATIONS[kind] if self.holds(AccessRight(operation, kind), name)
        )

    def withhold(self, body: Any, check: Callable[[Any], Refusal | None]) -> Any:
        """Return the request without the items that `check` refuses."""
        version, response = self.request.api_version, APIS[self.request.api_key].response
        return self.without(body, check, struct_of(response, array_of(response, version)), self.withheld)

    def without(
        self, parent: Any, check: Callable[[Any], Refusal | None], kind: type[Message], results: list[Any]
    ) -> Any:
        """Return a struct without the items that `check` refuses, and add a result of `kind` for each."""
        field = array_of(type(parent), self.request.api_version)
        items, kept = getattr(parent, field) or (), []
        for item in items:
            if refusal := check(item):
                results.append(self.errors(refusal).result(kind, item))
            else:
                kept.append(item)
        return parent if len(kept) == len(items) else replaced(parent, **{field: kept})

    def errors(self, refusal: Refusal) -> ErrorResults:
        """Return the builder of results that report a refusal."""
        return ErrorResults(self.request.api_key, self.request.api_version, refusal.code, refusal.message)

    def _decide(self, right: AccessRight, name: str) -> AccessDecision:
        return self.policy.decide(self.client, APIS[self.request.api_key].name, right, name)
