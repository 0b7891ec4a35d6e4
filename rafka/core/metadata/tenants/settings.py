"""The settings of a tenant, which is a resource of the configuration APIs.

Setting `id` to `new` creates a tenant, and deleting `id` deletes it. The resource with the empty name holds the last
id, and the users that have lost their tenant.
"""

from typing import Final

from rafka.core.client_identity import ANONYMOUS
from rafka.core.config.security.encryption import ENCRYPTION_KEY, wrong_with_key_name
from rafka.core.config.security.topic_bounds import BOUND_ROWS
from rafka.core.config.setting import ConfigType, Setting, entries, table
from rafka.core.message.wire import STRING_LENGTH_MAX
from rafka.core.tenant.names import prefix_of_principal

NEW_ID: Final = "new"
TTL: Final = "ttl.ms"
"""Can only be set: the controller turns it into expires.at.ms by its own clock."""
TIME_MS_MAX: Final = 1 << 46


def _principals(text: str) -> str | None:
    if len(text.encode()) > STRING_LENGTH_MAX:
        return f"The list may have {STRING_LENGTH_MAX} bytes at most"
    for entry in entries(text):
        if not entry.startswith("User:") or entry in ("User:", "User:*") or prefix_of_principal(entry):
            return f"{entry} is not one user, such as User:alice; write a comma in a name as %2C"
    return None


def _users(text: str) -> str | None:
    if ANONYMOUS in entries(text):
        return "Clients without a login get their tenant from tenant.listeners"
    return _principals(text)


def _number(name: str, text: str, low: int = 0, high: int | None = None) -> Setting:
    return Setting(name, ConfigType.LONG, None, text, low=low, high=high)


def _rate(name: str, text: str) -> Setting:
    return Setting(name, ConfigType.DOUBLE, None, text, low=0.001)


TENANT_SETTINGS: Final = table(
    _number("id", "The number in the tenant's stored names."),
    _number("expires.at.ms", "The time at which the tenant is deleted.", high=TIME_MS_MAX),
    Setting("users", ConfigType.LIST, None, "The users that belong to the tenant.", check=_users),
    Setting("admins", ConfigType.LIST, None, "The users that need no ACL in the tenant.", check=_principals),
    Setting(
        ENCRYPTION_KEY,
        ConfigType.STRING,
        None,
        "The key that encrypts all its topics.",
        check=wrong_with_key_name,
    ),
    _number("max.storage.bytes", "The size of its partitions, without replication."),
    _number("max.partitions", "The partitions of all its topics."),
    _number("max.groups", "Its groups of all types."),
    _number("max.connections", "Its connections to one broker."),
    _number("producer_byte_rate", "The bytes per second that its clients send to one broker.", low=1),
    _number("consumer_byte_rate", "The bytes per second that its clients fetch from one broker.", low=1),
    _rate("request_percentage", "Its share of one broker's time."),
    _rate("controller_mutation_rate", "The partitions that it creates or deletes per second."),
    *BOUND_ROWS,
)
TTL_SETTING: Final = _number(TTL, "The time until the tenant is deleted.", low=1, high=TIME_MS_MAX // 2)
