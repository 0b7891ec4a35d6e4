"""RevokeUser: nodes end the user's sessions, and the tokens that it has at that moment stop working.

The metadata keeps the time of each user's last revocation, by the controller's clock. It is a ConfigRecord, which
Apache Kafka can read too, of a resource type that the configuration APIs do not serve.
"""

from typing import Final

from rafka.core.api.revoke_user_request import RevokeUserRequest
from rafka.core.api.revoke_user_response import RevokeUserResponse
from rafka.core.client_identity import ANONYMOUS
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.capabilities import REVOCATIONS, capability_refusal
from rafka.core.metadata.credentials.lookup import REVOKED_AT, revoked_at_ms, token_removals
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.opaque_records import USER
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.tenant.names import prefix_of_principal

PRINCIPAL_BYTES_MAX: Final = 4096


def revoke_user(request: RevokeUserRequest, context: ControllerContext) -> ControllerResult:
    """Answer a RevokeUser."""
    outcome = _records(request, context)
    if isinstance(outcome, Refusal):
        return ControllerResult(
            RevokeUserResponse(error_code=outcome.code, error_message=outcome.message), []
        )
    return ControllerResult(RevokeUserResponse(), outcome)


def _records(request: RevokeUserRequest, context: ControllerContext) -> list[Message] | Refusal:
    principal = request.principal
    if problem := _wrong_with(principal):
        return Refusal(ErrorCode.INVALID_REQUEST, problem)
    if not request.forget:
        return capability_refusal(REVOCATIONS, context) or revocation_records(principal, context)
    record = ConfigRecord(resource_type=USER, resource_name=principal, name=REVOKED_AT, value=None)
    return [record] if revoked_at_ms(context.image, principal) else []


def revocation_records(principal: str, context: ControllerContext) -> list[Message]:
    """Return the records that revoke a user. The cluster must have the capability REVOCATIONS."""
    time_ms = max(context.wall_ms, revoked_at_ms(context.image, principal) + 1)  # nodes act on an increase
    record = ConfigRecord(resource_type=USER, resource_name=principal, name=REVOKED_AT, value=str(time_ms))
    return [record, *token_removals(context.image, {principal})]


def _wrong_with(principal: str) -> str | None:
    if (
        not principal.startswith("User:")
        or principal in ("User:", "User:*")
        or prefix_of_principal(principal)
    ):
        return "Name one user as it logs in, such as User:alice."
    if len(principal.encode()) > PRINCIPAL_BYTES_MAX:
        return f"A user's name may have {PRINCIPAL_BYTES_MAX} bytes at most."
    return "Clients without a login have no sessions." if principal == ANONYMOUS else None
