"""The scripts of Rafka's own requests about a user: DescribeUser and RevokeUser."""

from collections.abc import Callable
from functools import partial

from rafka.client.capabilities import need_rafka
from rafka.client.errors import check
from rafka.client.script import Steps, call, persist
from rafka.core.api.describe_user_request import DescribeUserRequest
from rafka.core.api.describe_user_response import DescribeUserResponse
from rafka.core.api.revoke_user_request import RevokeUserRequest
from rafka.core.api.revoke_user_response import RevokeUserResponse
from rafka.core.security.acl.names import principal_of, why_no_user


def user_principal(name: str, *, forget: bool) -> str:
    """Return the principal of a user, whose name may begin with `User:`.

    Raises ValueError for a name that probably means somebody else, such as a group, unless it is to be forgotten.
    """
    if not forget and (why := why_no_user(name)):
        raise ValueError(f"{why}; if a user has exactly this name, put User: before it")
    principal = principal_of(name)
    return principal if principal.startswith("User:") else f"User:{name}"


def describe_user(principal: str) -> Steps[DescribeUserResponse]:
    """Return what one broker knows of a user."""
    answer = yield from call(DescribeUserRequest(principal=principal), DescribeUserResponse)
    check(answer.error_code, principal, answer.error_message)
    return answer


def revocation(principal: str, before_ms: int, *, forget: bool) -> Callable[[], Steps[None]]:
    """Return a script that makes one attempt to revoke a user whose last revocation was at `before_ms`.

    A user who revokes itself may lose the response, so a retry is skipped if there is a later revocation. The first
    attempt is always sent, because `before_ms` may be from a broker that lags.
    """
    is_first = True

    def attempt() -> Steps[None]:
        nonlocal is_first
        if is_first or forget or (yield from describe_user(principal)).revoked_at_ms <= before_ms:
            is_first = False
            request = RevokeUserRequest(principal=principal, forget=forget)
            answer = yield from call(request, RevokeUserResponse)
            check(answer.error_code, principal, answer.error_message)

    return attempt


def revoke_user(principal: str, *, forget: bool) -> Steps[None]:
    """Revoke a user or forget its revocation, with retries. Raises Unsupported if the broker cannot."""
    yield from persist(partial(need_rafka, "revocations"))
    before = yield from persist(partial(describe_user, principal))
    yield from persist(revocation(principal, before.revoked_at_ms, forget=forget))
