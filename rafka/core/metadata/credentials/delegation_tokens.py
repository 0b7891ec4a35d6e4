"""Creates, renews, expires and describes delegation tokens (KIP-48, KIP-373).

A record holds no secret: every node derives a token's HMAC from its id and delegation.token.secret.key. The
authorizer decides who may create tokens for others, and filters the descriptions.

Source: Kafka's `DelegationTokenControlManager` and `KafkaApis`.
"""

import hmac
from typing import Final

from rafka.core.api.create_delegation_token_request import CreateDelegationTokenRequest
from rafka.core.api.create_delegation_token_response import CreateDelegationTokenResponse
from rafka.core.api.describe_delegation_token_request import DescribeDelegationTokenRequest
from rafka.core.api.describe_delegation_token_response import (
    DescribedDelegationToken,
    DescribedDelegationTokenRenewer,
    DescribeDelegationTokenResponse,
)
from rafka.core.api.expire_delegation_token_request import ExpireDelegationTokenRequest
from rafka.core.api.expire_delegation_token_response import ExpireDelegationTokenResponse
from rafka.core.api.renew_delegation_token_request import RenewDelegationTokenRequest
from rafka.core.api.renew_delegation_token_response import RenewDelegationTokenResponse
from rafka.core.client_identity import ANONYMOUS
from rafka.core.config.security.sasl import MAX_LIFETIME, RENEW_PERIOD
from rafka.core.config.setting import INT64_MAX
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.message.base import replaced
from rafka.core.metadata.credentials.lookup import delegation_tokens, has_expired
from rafka.core.metadata.decision import ControllerContext, ControllerResult
from rafka.core.metadata.image import Image
from rafka.core.security.sasl.credentials import signing_key, token_hmac
from rafka.core.stored.delegation_token_record import DelegationTokenRecord
from rafka.core.stored.remove_delegation_token_record import RemoveDelegationTokenRecord
from rafka.core.types import Uuid, uuid_text

PRINCIPALS_BYTES_MAX: Final = 16 << 10
"""The limit for the owner, requester and renewers of one token together."""
OWNED_MAX: Final = 10_000
OWNED_RENEWERS_LENGTH_MAX: Final = 1 << 20
"""The limits for the stored tokens of one owner, who needs no right to create them."""
SWEEP_MAX: Final = 1000
"""The most tokens that one decision removes."""
NO_TIME: Final = -1


def create_token(request: CreateDelegationTokenRequest, context: ControllerContext) -> ControllerResult:
    """Answer a CreateDelegationToken."""
    owner = requester = context.client.principal
    response = CreateDelegationTokenResponse(
        issue_timestamp_ms=NO_TIME, expiry_timestamp_ms=NO_TIME, max_timestamp_ms=NO_TIME
    )
    response.principal_type, response.principal_name = _parts(owner)
    if context.version >= 3:
        response.token_requester_principal_type, response.token_requester_principal_name = _parts(requester)
    if request.owner_principal_name:
        response.principal_type = request.owner_principal_type or ""
        response.principal_name = request.owner_principal_name
        owner = f"{response.principal_type}:{response.principal_name}"
    renewers = [f"{renewer.principal_type}:{renewer.principal_name}" for renewer in request.renewers]
    types = {response.principal_type, *(renewer.principal_type for renewer in request.renewers)}
    response.error_code = _access_error(context) or _creation_error(
        types, [owner, requester, *renewers], context
    )
    if response.error_code:
        return ControllerResult(response, [])
    end = _after(request.max_lifetime_ms, MAX_LIFETIME, context)
    token = DelegationTokenRecord(
        owner=owner,
        requester=requester,
        renewers=renewers,
        issue_timestamp=context.wall_ms,
        max_timestamp=end,
        expiration_timestamp=min(end, _after(NO_TIME, RENEW_PERIOD, context)),
        token_id=_new_id(context),
    )
    response.issue_timestamp_ms, response.max_timestamp_ms = token.issue_timestamp, end
    response.expiry_timestamp_ms, response.token_id = token.expiration_timestamp, token.token_id
    response.hmac = token_hmac(signing_key(context.settings), token.token_id)
    return ControllerResult(response, [token])


def renew_token(request: RenewDelegationTokenRequest, context: ControllerContext) -> ControllerResult:
    """Answer a RenewDelegationToken."""
    token = _renewable(request.hmac, context)
    if isinstance(token, ErrorCode):
        return ControllerResult(
            RenewDelegationTokenResponse(error_code=token, expiry_timestamp_ms=_time_with(token)), []
        )
    renewed = _expiring_at(token, _after(request.renew_period_ms, RENEW_PERIOD, context))
    return ControllerResult(
        RenewDelegationTokenResponse(expiry_timestamp_ms=renewed.expiration_timestamp), [renewed]
    )


def expire_token(request: ExpireDelegationTokenRequest, context: ControllerContext) -> ControllerResult:
    """Answer an ExpireDelegationToken. A negative period removes the token."""
    period_ms = request.expiry_time_period_ms
    token = _renewable(request.hmac, context, may_have_expired=period_ms < 0)
    if isinstance(token, ErrorCode):
        return ControllerResult(
            ExpireDelegationTokenResponse(error_code=token, expiry_timestamp_ms=_time_with(token)), []
        )
    if period_ms < 0:
        removal = RemoveDelegationTokenRecord(token_id=token.token_id)
        return ControllerResult(ExpireDelegationTokenResponse(expiry_timestamp_ms=context.wall_ms), [removal])
    changed = _expiring_at(token, context.wall_ms + period_ms)
    return ControllerResult(
        ExpireDelegationTokenResponse(expiry_timestamp_ms=changed.expiration_timestamp), [changed]
    )


def describe_tokens(request: DescribeDelegationTokenRequest, context: ControllerContext) -> ControllerResult:
    """Describe the tokens that the named principals own, have requested or may renew; all if `owners` is null."""
    if code := _access_error(context):
        return ControllerResult(DescribeDelegationTokenResponse(error_code=code), [])
    named = {f"{owner.principal_type}:{owner.principal_name}" for owner in request.owners or ()}
    tokens = [
        _described(token, context)
        for token in delegation_tokens(context.image)
        if request.owners is None or not named.isdisjoint((token.owner, token.requester, *token.renewers))
    ]
    return ControllerResult(DescribeDelegationTokenResponse(tokens=tokens), [])


def expired_token_removals(image: Image, wall_ms: int) -> list[Message]:
    """Return the records that remove up to `SWEEP_MAX` expired tokens."""
    expired = [token for token in delegation_tokens(image) if has_expired(token, wall_ms)]
    return [RemoveDelegationTokenRecord(token_id=token.token_id) for token in expired[:SWEEP_MAX]]


def _access_error(context: ControllerContext) -> ErrorCode:
    if context.client.by_token or context.client.principal == ANONYMOUS:
        return ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
    return ErrorCode.NONE if signing_key(context.settings) else ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED


def _creation_error(types: set[str], principals: list[str], context: ControllerContext) -> ErrorCode:
    """Check a new token. `principals` has its owner, requester and renewers in this order, and `types` their types."""
    if types != {"User"}:
        return ErrorCode.INVALID_PRINCIPAL_TYPE
    if sum(len(principal.encode()) for principal in principals) > PRINCIPALS_BYTES_MAX:
        return ErrorCode.INVALID_REQUEST
    owned = [token for token in delegation_tokens(context.image) if token.owner == principals[0]]
    renewers_length = sum(len(name) for token in owned for name in token.renewers)
    if len(owned) >= OWNED_MAX or renewers_length >= OWNED_RENEWERS_LENGTH_MAX:
        return ErrorCode.POLICY_VIOLATION
    return ErrorCode.NONE


def _renewable(
    secret: bytes, context: ControllerContext, *, may_have_expired: bool = False
) -> DelegationTokenRecord | ErrorCode:
    """Return the token with an HMAC if the client may change it, or else the error."""
    if code := _access_error(context):
        return code
    key = signing_key(context.settings)
    for token in delegation_tokens(context.image):
        if hmac.compare_digest(token_hmac(key, token.token_id), secret):
            if context.client.principal not in (token.owner, *token.renewers):
                return ErrorCode.DELEGATION_TOKEN_OWNER_MISMATCH
            if has_expired(token, context.wall_ms) and not may_have_expired:
                return ErrorCode.DELEGATION_TOKEN_EXPIRED
            return token
    return ErrorCode.DELEGATION_TOKEN_NOT_FOUND


def _time_with(code: ErrorCode) -> int:
    """Return the expiry that Kafka reports with an error."""
    return NO_TIME if code is ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED else 0


def _after(period_ms: int, setting: str, context: ControllerContext) -> int:
    """Return when a period that begins now ends. The setting gives the period's default and its maximum."""
    limit_ms = context.settings.number(setting)
    return min(context.wall_ms + (period_ms if 0 < period_ms < limit_ms else limit_ms), INT64_MAX)


def _expiring_at(token: DelegationTokenRecord, wall_ms: int) -> DelegationTokenRecord:
    return replaced(token, expiration_timestamp=min(wall_ms, token.max_timestamp))


def _new_id(context: ControllerContext) -> str:
    """Draw a token id that does not begin with "-", which a command line would take for an option."""
    while (text := uuid_text(Uuid(context.entropy.bytes(16)))).startswith("-"):
        pass
    return text


def _described(token: DelegationTokenRecord, context: ControllerContext) -> DescribedDelegationToken:
    described = DescribedDelegationToken(
        issue_timestamp=token.issue_timestamp,
        expiry_timestamp=token.expiration_timestamp,
        max_timestamp=token.max_timestamp,
        token_id=token.token_id,
        hmac=token_hmac(signing_key(context.settings), token.token_id),
        renewers=[
            DescribedDelegationTokenRenewer(principal_type=principal_type, principal_name=name)
            for principal_type, name in map(_parts, token.renewers)
        ],
    )
    described.principal_type, described.principal_name = _parts(token.owner)
    if context.version >= 3:
        described.token_requester_principal_type, described.token_requester_principal_name = _parts(
            token.requester
        )
    return described


def _parts(principal: str) -> tuple[str, str]:
    principal_type, _, name = principal.partition(":")
    return principal_type, name
