"""The settings of the audit log."""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.security.authorization import AUTHORIZER, STANDARD_AUTHORIZER
from rafka.core.config.setting import ConfigType, Setting
from rafka.core.errors import ConfigError

AUDIT_ENABLE: Final = "audit.log.enable"
AUDIT_RETENTION: Final = "audit.log.retention.ms"
_DAY_MS: Final = 86_400_000

AUDIT_ROWS: Final = (
    Setting(
        AUDIT_ENABLE,
        ConfigType.BOOLEAN,
        "false",
        "Whether authorization decisions, authentications and administrative actions are recorded in the "
        "topic __rafka_audit.",
    ),
    Setting(
        AUDIT_RETENTION,
        ConfigType.LONG,
        str(365 * _DAY_MS),
        "The retention.ms of a new audit topic. A client cannot set a lower one.",
        low=_DAY_MS,
    ),
)


def is_audited(given: Mapping[str, str]) -> bool:
    """Whether the audit log is on."""
    return given.get(AUDIT_ENABLE) == "true"


def check_audit(given: Mapping[str, str]) -> None:
    """Refuse an audit log that every client could forge. Raises: ConfigError."""
    if is_audited(given) and not given.get(AUTHORIZER):
        raise ConfigError(
            AUDIT_ENABLE,
            "true",
            "the audit log needs the authorizer",
            f"set {AUTHORIZER}={STANDARD_AUTHORIZER}",
        )
