"""Finds the quotas that apply to a client, and owns their buckets and counters.

The matching entity also says who shares a bucket: all clients of a user, of a client id, or of a pair of both. A
default entity gives each name a bucket of its own. Source: Kafka's `ClientQuotaManager`.

An entity is a tuple of (type, name) pairs, and a key is the name of a quota, such as producer_byte_rate. A bucket's
*owner* identifies the clients that share it. A tenant is an isolated namespace in the cluster.
"""

from collections.abc import Hashable
from hashlib import blake2b
from typing import Final

from rafka.core.client_identity import ClientIdentity
from rafka.core.config.settings import Settings
from rafka.core.metadata.configs.client_quotas import stored_quota
from rafka.core.metadata.image import Image
from rafka.core.metadata.opaque_records import QUOTA
from rafka.core.quota.bucket import BucketTable
from rafka.core.quota.entity import (
    CLIENT_ID,
    CONNECTION_RATE,
    IP,
    MUTATION_RATE,
    REQUEST_PERCENTAGE,
    USER,
    QuotaEntity,
    candidates,
    canonical_address,
    entity_text,
    stored_entity,
)
from rafka.core.quota.limit import ClientLimit, QuotaUsage
from rafka.core.shape import field, mutable
from rafka.core.tenant.names import prefix_of, tenant_name, visible_name

BROKER: Final = "broker"
TENANT: Final = "tenant"
"""The entity types under which max.connection.creation.rate and a tenant's shared quotas are counted."""
_RATE_MIN: Final = 1e-9
"""Keeps every wait a finite number."""


@mutable(repr=False)
class QuotaManager:
    """Looks up the quotas of one node's clients, and holds their token buckets."""

    image: Image
    settings: Settings
    usage: dict[tuple[QuotaEntity, str], QuotaUsage] = field(factory=dict)
    """The counters of each quota that has applied to a client, by entity and quota key."""
    tables: dict[tuple[str, ...], BucketTable] = field(factory=dict)
    """The buckets, by quota key and entity types, so that a flood of client ids cannot evict the debt of a user."""
    _addresses: dict[str | None, str] = field(factory=dict)
    """The name of each ip entity, by its canonical address."""
    _connection_rate: int | None = None

    def refresh(self, connection_rate: int | None) -> None:
        """Apply a change of the quotas. `connection_rate` is max.connection.creation.rate; None if it is not set."""
        self._connection_rate = connection_rate
        # The key of a quota in the image begins with QUOTA, the entity's type and the entity's name.
        names = [key[2] for key in self.image.carried if key[0] == QUOTA and key[1] == IP]
        self._addresses = {canonical_address(name) or name: name for name in names if isinstance(name, str)}
        for (entity, key), usage in list(self.usage.items()):
            if (rate := self._rate(entity, key)) is None:
                del self.usage[entity, key]
            else:
                usage.rate = rate

    def limits_of(self, client: ClientIdentity, key: str) -> list[ClientLimit]:
        """Return a client's limits for one key: the cluster's, its tenant's shared one, and the one its tenant set."""
        limits = self._first_match(client, key, "")
        if tenant := client.tenant:
            limits += self._limits(((TENANT, tenant),), key, tenant) + self._first_match(client, key, tenant)
        return limits

    def _first_match(self, client: ClientIdentity, key: str, scope: str) -> list[ClientLimit]:
        """Search the entities of one tenant, or with the scope "" those of the cluster."""
        user, client_id = visible_name(client.principal.partition(":")[2]), client.client_id or ""
        names = {USER: user, CLIENT_ID: _bounded(client_id)}
        # A client id that begins like a tenant's stored names must not match that tenant's entities.
        for entity in candidates(user, "" if prefix_of(client_id) else client_id):
            owner = client.tenant, scope, *[names[entity_type] for entity_type, _ in entity]
            if limits := self._limits(stored_entity(entity, scope), key, owner):
                return limits
        return []

    def address_limits(self, host: str) -> list[ClientLimit]:
        """Return the limit on new connections from an address, if there is one."""
        address = canonical_address(host)
        return self._limits(((IP, self._addresses.get(address)),), CONNECTION_RATE, address)

    def broker_limits(self) -> list[ClientLimit]:
        """Return the limit on all new connections, if there is one."""
        return self._limits(((BROKER, str(self.image.node_id)),), CONNECTION_RATE, None)

    def usage_by_name(self) -> dict[tuple[str, str], QuotaUsage]:
        """Return the counters by the text of their entity, and their key."""
        named: dict[tuple[str, str], QuotaUsage] = {}
        for (entity, key), usage in self.usage.items():
            parts = tuple(
                (entity_type, tenant_name(name or "") if entity_type == TENANT else name)
                for entity_type, name in entity
            )
            named[entity_text(parts), key] = usage
        return named

    def _limits(self, entity: QuotaEntity, key: str, owner: Hashable) -> list[ClientLimit]:
        """Return the limit that an entity sets, or none."""
        rate = self._rate(entity, key)
        if rate is None:
            return []
        usage = self.usage.setdefault((entity, key), QuotaUsage(rate))
        name = (key, *dict(entity))
        table = self.tables.get(name) or self.tables.setdefault(name, BucketTable(self._burst_s(key)))
        if key == REQUEST_PERCENTAGE:  # a longer wait would cost a consumer its heartbeats
            return [ClientLimit(table, owner, usage, wait_s_max=table.burst_s)]
        return [ClientLimit(table, owner, usage)]

    def _rate(self, entity: QuotaEntity, key: str) -> float | None:
        """Return an entity's quota in units per second, or None. The unit of request time is the second."""
        quota: float | None
        entity_type, name = entity[0]
        if entity_type == BROKER:
            quota = self._connection_rate
        elif entity_type == TENANT:
            tenant = self.image.tenants.find(name or "")
            quota = None if tenant is None else tenant.quotas.get(key)
        else:
            quota = stored_quota(self.image, entity, key)
        return None if quota is None else max(_RATE_MIN, quota / 100 if key == REQUEST_PERCENTAGE else quota)

    def _burst_s(self, key: str) -> int:
        number = self.settings.number
        if key == MUTATION_RATE:
            return number("controller.quota.window.num") * number("controller.quota.window.size.seconds")
        return number("quota.window.size.seconds")


def _bounded(client_id: str) -> str | bytes:
    """Return a short stand-in for a client id, which may have 32 KiB."""
    return client_id if len(client_id) <= 64 else blake2b(client_id.encode(), digest_size=16).digest()
