"""Revokes a user: nodes end its sessions, and the tokens that it has at that moment stop working.

A user is a resource of the configuration APIs, named by its principal. Its one setting is the time of its last
revocation. Clients can only set it to `now`, which the controller reads from its own clock, or delete it.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from rafka.core.api.incremental_alter_configs_request import AlterableConfig
from rafka.core.client_identity import ANONYMOUS
from rafka.core.config.resolve import DYNAMIC_ALL_BROKERS, Origin
from rafka.core.config.setting import ConfigType, Setting, table
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.capabilities import REVOCATIONS, capability_refusal
from rafka.core.metadata.credentials.lookup import REVOKED_AT, revoked_at_ms, token_removals
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.image import Image
from rafka.core.metadata.opaque_records import USER
from rafka.core.stored.config_record import ConfigRecord
from rafka.core.tenant.names import prefix_of_principal

NOW: Final = "now"
PRINCIPAL_BYTES_MAX: Final = 4096
USER_SETTINGS: Final = table(Setting(REVOKED_AT, ConfigType.LONG, None, "The time of the last revocation."))
_SET, _DELETE = 0, 1


def alter_user(
    principal: str, steps: Sequence[AlterableConfig], context: ControllerContext
) -> list[Message] | Refusal:
    """Return the records that revoke a user, or forget its revocation."""
    if wrong := _wrong_with(principal):
        return Refusal(ErrorCode.INVALID_REQUEST, wrong)
    record = ConfigRecord(resource_type=USER, resource_name=principal, name=REVOKED_AT, value=None)
    before = revoked_at_ms(context.image, principal)
    asked = [
        (one.name, one.config_operation, None if one.config_operation == _DELETE else one.value)
        for one in steps
    ]
    if asked == [(REVOKED_AT, _DELETE, None)]:
        return [record] if before else []
    if asked != [(REVOKED_AT, _SET, NOW)]:
        return Refusal(
            ErrorCode.INVALID_CONFIG, f"A user has one setting, {REVOKED_AT}: set it to {NOW}, or delete it."
        )
    record.value = str(max(context.wall_ms, before + 1))  # nodes act on an increase
    return capability_refusal(REVOCATIONS, context) or [record, *token_removals(context.image, {principal})]


def user_values(image: Image, principal: str) -> Iterator[tuple[Setting, str, list[Origin]]]:
    """Yield the settings that a user has, for DescribeConfigs."""
    if time_ms := revoked_at_ms(image, principal):
        yield USER_SETTINGS[REVOKED_AT], str(time_ms), [Origin(REVOKED_AT, str(time_ms), DYNAMIC_ALL_BROKERS)]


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
