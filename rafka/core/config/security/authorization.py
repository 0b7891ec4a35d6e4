"""The settings of the authorizer. Source: Kafka's `StandardAuthorizer` (KIP-801)."""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.setting import ConfigType, Setting
from rafka.core.shape import value

AUTHORIZER: Final = "authorizer.class.name"
SUPER_USERS: Final = "super.users"
ALLOW_EVERYONE: Final = "allow.everyone.if.no.acl.found"
STANDARD_AUTHORIZER: Final = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
NODE_USER: Final = "rafka-node"
"""The super user as whom the nodes log in at each other, with --secure and under the operator."""


def _principals(text: str) -> list[str]:
    return [principal.strip() for principal in text.split(";") if principal.strip()]


def _wrong_with_authorizer(text: str) -> str | None:
    return None if text in ("", STANDARD_AUTHORIZER) else f"the only authorizer is {STANDARD_AUTHORIZER}"


def _wrong_with_super_users(text: str) -> str | None:
    for principal in _principals(text):
        if ":" not in principal:
            return f"a principal has a type, as in User:{principal}"
        if ",User:" in principal.replace(" ", ""):
            return "principals are separated by semicolons"
    return None


AUTHORIZATION_ROWS: Final = (
    Setting(
        AUTHORIZER,
        ConfigType.STRING,
        "",
        f"{STANDARD_AUTHORIZER} checks every request against the ACLs; empty allows everything.",
        check=_wrong_with_authorizer,
    ),
    Setting(
        SUPER_USERS,
        ConfigType.STRING,
        "",
        "The principals that no ACL restricts, separated by semicolons; include those of the nodes.",
        check=_wrong_with_super_users,
    ),
    Setting(
        ALLOW_EVERYONE,
        ConfigType.BOOLEAN,
        "false",
        "Whether everyone may use a resource that no ACL applies to.",
    ),
)


@value
class AuthorizationSettings:
    """The parsed settings of the authorizer."""

    is_enabled: bool
    super_users: tuple[str, ...] = ()
    allows_everyone: bool = False


def authorization_settings(given: Mapping[str, str]) -> AuthorizationSettings:
    """Read the settings from their canonical text."""
    return AuthorizationSettings(
        bool(given.get(AUTHORIZER)),
        tuple(_principals(given.get(SUPER_USERS, ""))),
        given.get(ALLOW_EVERYONE) == "true",
    )


def authorization_warnings(given: Mapping[str, str]) -> tuple[str, ...]:
    """Warn of super users that match no client."""
    return tuple(
        f"{principal} in {SUPER_USERS} stands for nobody: only a principal that begins with User: counts there"
        for principal in _principals(given.get(SUPER_USERS, ""))
        if not principal.startswith("User:")
    )
