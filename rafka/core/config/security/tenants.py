"""The broker's settings for tenants, which are isolated namespaces in the cluster.

A tenant's own settings are in `metadata/tenants/settings.py`.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.config.setting import ConfigType, Setting, entries

TENANT_LISTENERS: Final = "tenant.listeners"
USAGE_INTERVAL: Final = "tenant.usage.interval.ms"
BY_SERVER_NAME: Final = "@sni"
BY_USER: Final = "@user"
NAME_LENGTH_MAX: Final = 63
_LEGAL: Final = frozenset("abcdefghijklmnopqrstuvwxyz0123456789-")


def wrong_with_tenant(name: str) -> str | None:
    """Return the error in a tenant's name, which must be a DNS label."""
    if 0 < len(name) <= NAME_LENGTH_MAX and _LEGAL.issuperset(name) and name.strip("-") == name:
        return None
    return f"A tenant's name has 1 to {NAME_LENGTH_MAX} of the characters a-z, 0-9 and '-', with no '-' at either end."


def tenant_listeners(given: Mapping[str, str]) -> dict[str, str]:
    """Return a tenant's name, BY_SERVER_NAME or BY_USER for each listener that serves only tenants."""
    pairs = (entry.partition(":") for entry in entries(given.get(TENANT_LISTENERS, "")))
    return {listener.strip().upper(): choice.strip().lower() for listener, _, choice in pairs}


def _check_listeners(text: str) -> str | None:
    choices = tenant_listeners({TENANT_LISTENERS: text})
    if any(
        choice not in (BY_SERVER_NAME, BY_USER) and wrong_with_tenant(choice) for choice in choices.values()
    ):
        return f"Each entry is LISTENER:tenant, LISTENER:{BY_SERVER_NAME} or LISTENER:{BY_USER}"
    return "A listener is named twice" if len(choices) < len(entries(text)) else None


TENANT_ROWS: Final = (
    Setting(
        TENANT_LISTENERS,
        ConfigType.LIST,
        "",
        "The listeners that serve only tenants. With the entry NAME:acme, every client of the listener "
        "NAME belongs to the tenant acme. NAME:@sni takes the tenant from the TLS server name, and "
        "NAME:@user from the authenticated user. Rafka only.",
        check=_check_listeners,
    ),
    Setting(
        USAGE_INTERVAL,
        ConfigType.INT,
        "60000",
        "How often the usage of each tenant is written to __tenant_usage. 0 turns this off.",
        low=0,
    ),
)
