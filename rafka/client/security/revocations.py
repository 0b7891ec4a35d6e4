"""The scripts of Rafka's own requests about a user: DescribeUser and RevokeUser."""

from functools import partial

from rafka.client.errors import Unsupported, check
from rafka.client.script import Steps, call, persist
from rafka.core.api.api_versions_request import ApiVersionsRequest
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.describe_user_request import DescribeUserRequest
from rafka.core.api.describe_user_response import DescribeUserResponse
from rafka.core.api.revoke_user_request import RevokeUserRequest
from rafka.core.api.revoke_user_response import RevokeUserResponse
from rafka.core.security.acl.names import principal_of


def user_principal(name: str) -> str:
    """Return the principal of a user, whose name may begin with `User:`."""
    principal = principal_of(name)
    return principal if principal.startswith("User:") else f"User:{name}"


def describe_user(principal: str) -> Steps[DescribeUserResponse]:
    """Return what one broker knows of a user."""
    answer = yield from call(DescribeUserRequest(principal=principal), DescribeUserResponse)
    check(answer.error_code, principal, answer.error_message)
    return answer


def revoke_once(principal: str, before_ms: int, *, forget: bool) -> Steps[None]:
    """Revoke a user, unless that was done after `before_ms`: one that revokes itself may lose the response."""
    if forget or (yield from describe_user(principal)).revoked_at_ms <= before_ms:
        answer = yield from call(RevokeUserRequest(principal=principal, forget=forget), RevokeUserResponse)
        check(answer.error_code, principal, answer.error_message)


def revoke_user(name: str, *, forget: bool) -> Steps[None]:
    """Revoke a user or forget its revocation, with retries. Raises Unsupported if the broker cannot."""
    principal = user_principal(name)
    yield from persist(_check_support)
    before = yield from persist(partial(describe_user, principal))
    yield from persist(partial(revoke_once, principal, before.revoked_at_ms, forget=forget))


def _check_support() -> Steps[None]:
    """Ask first, because a broker closes the connection at a request that it does not know."""
    from rafka.core.metadata.capabilities import REVOCATIONS

    request = ApiVersionsRequest(client_software_name="rafka", client_software_version="unknown")
    features = (yield from call(request, ApiVersionsResponse)).supported_features
    if not REVOCATIONS.is_in({one.name: (one.min_version, one.max_version) for one in features}):
        raise Unsupported(f"the broker runs a version without {REVOCATIONS.subject}: {REVOCATIONS.remedy}")
