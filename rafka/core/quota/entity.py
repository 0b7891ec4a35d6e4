"""The entities that quotas are set on, the keys and values that they take, and their precedence.

Source: KIP-55, KIP-124, KIP-546, KIP-599, KIP-612; `ClientQuotaControlManager` of Kafka 4.4.
"""

import math
from collections.abc import Iterable, Sequence
from ipaddress import IPv6Address, ip_address
from typing import Final

USER: Final = "user"
CLIENT_ID: Final = "client-id"
IP: Final = "ip"
ENTITY_TYPES: Final = (USER, CLIENT_ID, IP)

PRODUCER_BYTE_RATE: Final = "producer_byte_rate"
CONSUMER_BYTE_RATE: Final = "consumer_byte_rate"
REQUEST_PERCENTAGE: Final = "request_percentage"
MUTATION_RATE: Final = "controller_mutation_rate"
CONNECTION_RATE: Final = "connection_creation_rate"
CLIENT_KEYS: Final = (PRODUCER_BYTE_RATE, CONSUMER_BYTE_RATE, REQUEST_PERCENTAGE, MUTATION_RATE)
IP_KEYS: Final = (CONNECTION_RATE,)
_WHOLE_UP_TO: Final = {
    PRODUCER_BYTE_RATE: 1 << 63,
    CONSUMER_BYTE_RATE: 1 << 63,
    CONNECTION_RATE: (1 << 31) - 1,
}
"""The quotas that must be whole numbers, each with its maximum."""

EXACT: Final = 0
DEFAULT: Final = 1
ANY: Final = 2
"""The match types of a filter: the entity with a given name, the default entity, every entity of the type."""

QuotaEntity = tuple[tuple[str, str | None], ...]
"""Pairs of type and name, sorted by type. The name None stands for the default of its type."""


def entity_of(parts: Iterable[tuple[str, str | None]]) -> QuotaEntity:
    """Return the entity with these types and names. Of a repeated type the last name counts, as in Kafka."""
    return tuple(sorted(dict(parts).items()))


def entity_text(entity: QuotaEntity) -> str:
    """Write an entity like `user=alice,client-id=<default>`."""
    return ",".join(
        f"{entity_type}={'<default>' if name is None else name}" for entity_type, name in reversed(entity)
    )


def candidates(user: str, client_id: str) -> list[QuotaEntity]:
    """Return the entities that apply to a client. For each key, the first one that sets it decides."""
    clients: list[QuotaEntity] = [((CLIENT_ID, client_id),), ((CLIENT_ID, None),)]
    # First the user, then the default user: each with the client id, the default client id, and alone. Then no
    # user.
    return [(*client, (USER, name)) for name in (user, None) for client in (*clients, ())] + clients


def stored_entity(entity: QuotaEntity, tenant: str) -> QuotaEntity:
    """Return a tenant's entity as the metadata log stores it, with the prefix `tenant` before each name.

    The prefix alone stands for the tenant's default entity.
    """
    return tuple((entity_type, tenant + (name or "")) for entity_type, name in entity) if tenant else entity


def visible_entity(stored: QuotaEntity, tenant: str) -> QuotaEntity | None:
    """Undo `stored_entity`; None if the entity is not the tenant's."""
    if not tenant:
        return stored
    entity = tuple((entity_type, (name or "")[len(tenant) :] or None) for entity_type, name in stored)
    return entity if stored_entity(entity, tenant) == stored else None


def keys_of(entity: QuotaEntity) -> Sequence[str]:
    """Return the keys that an entity can set."""
    return IP_KEYS if IP in dict(entity) else CLIENT_KEYS


def canonical_address(name: str) -> str | None:
    """Return the one spelling of an IP address; None if it is not one. The core resolves no host names."""
    try:
        address = ip_address("127.0.0.1" if name == "localhost" else name.strip("[]").partition("%")[0])
    except ValueError:
        return None
    return str(address.ipv4_mapped or address) if isinstance(address, IPv6Address) else str(address)


def wrong_entity(entity: QuotaEntity) -> str | None:
    """Return the error in an entity, or None."""
    if not entity:
        return "The entity is empty: name a user, a client-id or an ip."
    for entity_type, name in entity:
        if entity_type not in ENTITY_TYPES:
            return f"The entity type '{entity_type}' is not one of {', '.join(ENTITY_TYPES)}."
        if name == "":
            return f"The name of the {entity_type} is empty; the default entity has no name."
        if entity_type == IP and len(entity) > 1:
            return "An entity cannot combine ip with user or client-id."
        if entity_type == IP and name is not None and canonical_address(name) is None:
            return f"'{name}' is not an IP address. Host names are not resolved: give the address."
    return None


def wrong_quota(key: str, quota: float, keys: Sequence[str]) -> str | None:
    """Return the error in a quota key or its value, or None. `keys` are the keys that the entity can set."""
    if key not in keys:
        return f"This entity has no quota '{key}'; it has {', '.join(keys)}."
    if not (math.isfinite(quota) and quota > 0):
        return f"{key} must be a finite number greater than 0."
    if key in _WHOLE_UP_TO and (quota > _WHOLE_UP_TO[key] or quota % 1 > 1e-6):
        return f"{key} must be a whole number of at most {_WHOLE_UP_TO[key]}."
    return None
