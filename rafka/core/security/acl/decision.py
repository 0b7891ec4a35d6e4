"""The outcome of an access check, as `rafka acl explain` and the audit log see it."""

from collections.abc import Callable
from enum import Enum

from rafka.core.client_identity import ClientIdentity
from rafka.core.security.acl.model import Acl, AclOperation, ResourceType
from rafka.core.shape import value
from rafka.core.types import Now


class DefaultRule(Enum):
    """The reason for a decision that no ACL made."""

    SUPER_USER = "super user"
    TENANT_ADMIN = "administrator of the tenant"
    NO_ACL_FOUND = "allow.everyone.if.no.acl.found"
    NOT_ALLOWED = "no ACL allows it"
    NOT_LOADED = "the ACLs are not loaded yet"

    def __str__(self) -> str:
        return self.value


@value
class AccessDecision:
    """The result of one access check of a request."""

    client: ClientIdentity
    api: str
    """The name of the request's API, such as `Produce`."""
    operation: AclOperation
    resource_type: ResourceType
    name: str
    is_allowed: bool
    rule: Acl | DefaultRule
    """The ACL or default that decided. Its `str` explains the decision."""


DecisionObserver = Callable[[AccessDecision, Now], None]
"""Sees the checks of resources that a client named. Checks that only filter a listing are not reported."""
