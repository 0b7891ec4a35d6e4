"""The tenants of a cluster, parsed from their settings in the metadata image."""

from collections.abc import Iterable, Mapping
from typing import Final

from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.core.config.security.topic_bounds import BOUND_SETTINGS
from rafka.core.config.setting import entries
from rafka.core.shape import field, mutable, value
from rafka.core.tenant.names import prefix_for, prefix_of, tenant_id

TENANT: Final = 126
"""The resource type of tenants. Kafka's own types are powers of two."""
LAST_ID: Final = "last.id"
"""The key under which the last tenant id that was given out is stored."""
_QUOTAS: Final = (
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
)
_LIMITS: Final = ("max.storage.bytes", "max.partitions", "max.groups", "max.connections")


@value
class Tenant:
    """A tenant: an isolated namespace in the cluster, with its own users, limits and quotas."""

    name: str
    prefix: str
    """The text with which the stored names of its topics, groups and principals begin (`names.py`)."""
    expires_at_ms: int | None
    users: tuple[str, ...] | None
    """The principals that belong to it. None admits every client that chooses the tenant."""
    admins: tuple[str, ...]
    limits: Mapping[str, int]
    """The limits that are set, by the name of the setting. `quotas` is keyed likewise."""
    quotas: Mapping[str, float]
    encryption_key: str | None = None
    topic_bounds: Mapping[str, str] = field(factory=dict)
    """The text of topic.ceilings and topic.floors, if they are set."""


@mutable
class TenantsImage:
    """All tenants at one moment. A change makes a new object with a greater version."""

    version: int = 0
    last_id: int = 0
    """The highest tenant id so far; 0 if the cluster has never had a tenant. Ids are never reused."""
    by_name: dict[str, Tenant] = field(factory=dict)
    by_prefix: dict[str, Tenant] = field(factory=dict)
    by_user: dict[str, Tenant] = field(factory=dict)
    former_users: dict[str, str] = field(factory=dict)
    """The name of the tenant that each former user no longer belongs to.

    Such a user is locked out, because a user outside any tenant would see all of them.
    """

    def find(self, prefix: str) -> Tenant | None:
        """Return the tenant with a prefix."""
        return self.by_prefix.get(prefix)

    def is_orphan(self, stored: str) -> bool:
        """Whether a stored name belongs to a deleted tenant, as opposed to one that this node has yet to learn of."""
        prefix = prefix_of(stored)
        return bool(prefix) and prefix not in self.by_prefix and 0 < tenant_id(prefix) <= self.last_id


def parse_tenants(configs: Mapping[str, Mapping[str, str]], version: int = 0) -> TenantsImage:
    """Parse the settings of all tenants, which the controller has validated."""
    # The resource with the empty name is no tenant. It holds LAST_ID, and the tenant of each former user.
    former_users = dict(configs.get("", {}))
    tenants = TenantsImage(version, int(former_users.pop(LAST_ID, 0)), former_users=former_users)
    for name, config in configs.items():
        if "id" in config:
            tenant = tenants.by_name[name] = parse_tenant(name, config)
            tenants.by_prefix[tenant.prefix] = tenant
            tenants.by_user.update(dict.fromkeys(tenant.users or (), tenant))
    return tenants


def parse_tenant(name: str, own: Mapping[str, str]) -> Tenant:
    """Parse the settings of one tenant."""
    return Tenant(
        name,
        prefix_for(name, int(own["id"])),
        int(own["expires.at.ms"]) if "expires.at.ms" in own else None,
        principals_in(own["users"]) if "users" in own else None,
        principals_in(own.get("admins", "")),
        {key: int(own[key]) for key in _LIMITS if key in own},
        {key: float(own[key]) for key in _QUOTAS if key in own},
        own.get(ENCRYPTION_KEY),
        {key: own[key] for key in BOUND_SETTINGS if key in own},
    )


def principals_in(text: str) -> tuple[str, ...]:
    """Read a list of principals. The subject of a certificate has commas, which are written as %2C."""
    return tuple(entry.replace("%2C", ",").replace("%25", "%") for entry in entries(text))


def principals_text(principals: Iterable[str]) -> str:
    """Write a list of principals."""
    return ",".join(principal.replace("%", "%25").replace(",", "%2C") for principal in principals)
