"""Alters and describes SCRAM credentials (KIP-554). A description has no secret, unless a mirror asks for the keys.

A mirror copies topics, and optionally users, into another cluster. A tenant is an isolated namespace of this one.
Unlike in Kafka, a user's delegation tokens are removed with its last credential.

Source of the error codes: Kafka's `ScramControlManager`, and the answers of Kafka 4.4.
"""

from collections import Counter
from typing import Final

from rafka.core.api.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from rafka.core.api.alter_user_scram_credentials_response import (
    AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
)
from rafka.core.api.describe_user_scram_credentials_request import DescribeUserScramCredentialsRequest
from rafka.core.api.describe_user_scram_credentials_response import (
    CredentialInfo,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
)
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.credentials.lookup import scram_credential, scram_credentials, token_removals
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.security.sasl.credentials import credential_record
from rafka.core.security.sasl.scram import ITERATIONS_MAX, ITERATIONS_MIN, SCRAM_MECHANISMS
from rafka.core.stored.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from rafka.core.tenant.names import prefix_of

FIELD_BYTES_MAX: Final = 1024
"""The limit for a name and for a salt."""
CHANGES_MAX: Final = 1000
_BY_NUMBER: Final = {mechanism.number: mechanism for mechanism in SCRAM_MECHANISMS.values()}
CredentialChange = ScramCredentialDeletion | ScramCredentialUpsertion


def alter_user_scram_credentials(
    request: AlterUserScramCredentialsRequest, context: ControllerContext
) -> ControllerResult:
    """Make one change for each named user. Users succeed and fail independently."""
    changes: list[CredentialChange] = [*request.deletions, *request.upsertions]
    outcomes: dict[str, Message | Refusal] = {}
    for change in changes:
        if len(changes) > CHANGES_MAX:
            outcomes[change.name] = Refusal(
                ErrorCode.POLICY_VIOLATION, f"A request may have at most {CHANGES_MAX} changes."
            )
        elif change.name not in outcomes:
            outcomes[change.name] = _record(change, context)
        elif isinstance(outcomes[change.name], Message):
            outcomes[change.name] = Refusal(
                ErrorCode.DUPLICATE_RESOURCE, "A user credential cannot be altered twice in the same request"
            )
    results = [
        AlterUserScramCredentialsResult(user=name, error_code=outcome.code, error_message=outcome.message)
        if isinstance(outcome, Refusal)
        else AlterUserScramCredentialsResult(user=name, error_message=None)
        for name, outcome in outcomes.items()
    ]
    records = [outcome for outcome in outcomes.values() if isinstance(outcome, Message)]
    users_without_credentials = {
        f"User:{record.name}"
        for record in records
        if isinstance(record, RemoveUserScramCredentialRecord)
        and not any(
            scram_credential(context.image, record.name, other)
            for other in _BY_NUMBER
            if other != record.mechanism
        )
    }
    records += token_removals(context.image, users_without_credentials)
    return ControllerResult(AlterUserScramCredentialsResponse(results=results), records)


def _record(change: CredentialChange, context: ControllerContext) -> Message | Refusal:
    if not change.name:
        return Refusal(ErrorCode.UNACCEPTABLE_CREDENTIAL, "Username must not be empty")
    if change.mechanism not in _BY_NUMBER:
        return Refusal(ErrorCode.UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism")
    if isinstance(change, ScramCredentialDeletion):
        if scram_credential(context.image, change.name, change.mechanism) is None:
            return Refusal(
                ErrorCode.RESOURCE_NOT_FOUND, "Attempt to delete a user credential that does not exist"
            )
        return RemoveUserScramCredentialRecord(name=change.name, mechanism=change.mechanism)
    if problem := _wrong_with(change):
        return Refusal(ErrorCode.UNACCEPTABLE_CREDENTIAL, problem)
    return credential_record(
        change.name, _BY_NUMBER[change.mechanism], change.salt, change.salted_password, change.iterations
    )


def _wrong_with(change: ScramCredentialUpsertion) -> str:
    if not ITERATIONS_MIN <= change.iterations <= ITERATIONS_MAX:
        return "Too few iterations" if change.iterations < ITERATIONS_MIN else "Too many iterations"
    if not change.salt or not change.salted_password:
        return "The salt and the salted password must not be empty"
    if max(len(change.name.encode()), len(change.salt)) > FIELD_BYTES_MAX:
        return f"The name and the salt may have at most {FIELD_BYTES_MAX} bytes each"
    return ""


def describe_user_scram_credentials(
    request: DescribeUserScramCredentialsRequest, context: ControllerContext
) -> ControllerResult:
    """Describe the named users, or all users if the request names none.

    A salt is no secret, since any login is told it. It must be asked for, so other clients get what Kafka answers.
    The keys are for mirrors, and need ClusterAction. A cluster that cannot check that right gives them to nobody.
    """
    if request.with_keys and (context.client.tenant or not context.settings.authorization.is_enabled):
        code = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        return ControllerResult(DescribeUserScramCredentialsResponse(error_code=code), [])
    credentials: dict[str, list[CredentialInfo]] = {}
    for record in scram_credentials(context.image):
        salt = record.salt if request.with_salts else b""
        info = CredentialInfo(mechanism=record.mechanism, iterations=record.iterations, salt=salt)
        if request.with_keys and _may_leave_cluster(record.name, context):
            info.salt, info.stored_key, info.server_key = record.salt, record.stored_key, record.server_key
        credentials.setdefault(record.name, []).append(info)
    results = []
    for user, count in Counter(
        [requested.name for requested in request.users or ()] or list(credentials)
    ).items():
        result = DescribeUserScramCredentialsResult(user=user)
        if count > 1:
            result.error_code = ErrorCode.DUPLICATE_RESOURCE
            result.error_message = "The request names this user more than once."
        elif user in credentials:
            result.credential_infos = credentials[user]
        else:
            result.error_code = ErrorCode.RESOURCE_NOT_FOUND
            result.error_message = "This user has no SCRAM credential."
        results.append(result)
    return ControllerResult(DescribeUserScramCredentialsResponse(results=results), [])


def _may_leave_cluster(user: str, context: ControllerContext) -> bool:
    """Whether a mirror may copy a user's keys.

    A super user belongs to one cluster. A tenant's user would be outside any tenant in the other cluster.
    """
    principal, tenants = f"User:{user}", context.image.tenants
    is_tenants = bool(prefix_of(user)) or principal in tenants.by_user or principal in tenants.former_users
    return not is_tenants and principal not in context.settings.authorization.super_users
