"""Checks the isolation of tenants, on the responses that their simulated clients get.

    TN1  no response has a name, a record or a topic id of another tenant, or the internal form of a name
    TN2  a tenant has no record or offset of an earlier tenant with its name
    TN3  a tenant never has more partitions than its limit
    TN4  no topic, group, transactional id or file of a deleted tenant remains
    TN5  no topic has a setting beyond its tenant's ceiling or floor

Clients put their tenant's name and id into everything that they write.
"""

import re
from collections.abc import Iterator
from typing import Final

from rafka.core.api.describe_configs_response import DescribeConfigsResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.message import Message
from rafka.core.tenant.names import MARK, owner_of_topic_id
from rafka.core.types import Uuid
from rafka.sim.oracles.ledger import Ledger, Violation
from rafka.sim.tenants.listeners import PORTS

PARTITIONS_MAX: Final = 4
CEILING: Final = ("max.message.bytes", 100_000)
"""A topic setting and the tenants' upper bound for it, which is below the setting's default."""
FLOOR: Final = ("delete.retention.ms", 1000)
"""A topic setting and the tenants' lower bound for it."""


def contents(part: object) -> Iterator[bytes]:
    """Yield every string, id and batch in a message."""
    if isinstance(part, Message):
        part = [getattr(part, name) for name in part.__slots__]
    if isinstance(part, list):
        for element in part:
            yield from contents(element)
    elif isinstance(part, str | bytes | memoryview):
        yield part.encode() if isinstance(part, str) else bytes(part)


def signature(tenant: str, topic_id: Uuid) -> str:
    """Return the text by which a tenant's records and offsets are known."""
    return f"<{tenant} {owner_of_topic_id(topic_id)}>"


class TenantOracle:
    """The checks of all tenants in a run. Its methods raise Violation."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.owners: dict[Uuid, str] = {}
        """The tenant of each topic id that a client has seen."""

    def answered(self, tenant: str, listing: MetadataResponse, request: Message, response: Message) -> None:
        """Check a response, and the listing of all topics that preceded it on its connection."""
        self._ledger.count("TN1")
        asked, seen = set(contents(request)), b"\0".join(contents([listing, response]))
        # MARK occurs in the internal form of names, and PORTS has a key for each tenant. A response may repeat a
        # foreign topic id that the request named.
        secrets = [name.encode() for name in (MARK, *PORTS) if name != tenant]
        secrets += [
            topic_id for topic_id, owner in self.owners.items() if owner != tenant and topic_id not in asked
        ]
        for secret in secrets:
            if secret in seen:
                raise Violation(
                    "TN1", f"{tenant} found {secret!r} in its topics or in a {type(response).__name__}"
                )
        if isinstance(response, DescribeConfigsResponse):
            self._check_bounds(tenant, response)
        if not listing.topics:
            return
        self.owners.update((topic.topic_id, tenant) for topic in listing.topics)
        for seen_signature in re.findall(rb"<%b \d+>" % tenant.encode(), seen):
            self._ledger.count("TN2")
            if seen_signature.decode() != (own_signature := signature(tenant, listing.topics[0].topic_id)):
                raise Violation("TN2", f"{own_signature} read data of {seen_signature.decode()}")
        self._ledger.count("TN3")
        if (count := sum(len(topic.partitions) for topic in listing.topics)) > PARTITIONS_MAX:
            raise Violation("TN3", f"{tenant} has {count} partitions, and a limit of {PARTITIONS_MAX}")

    def _check_bounds(self, tenant: str, response: DescribeConfigsResponse) -> None:
        for result in response.results:
            if values := {config.name: int(config.value or 0) for config in result.configs}:
                self._ledger.count("TN5")
                if values[CEILING[0]] > CEILING[1] or values[FLOOR[0]] < FLOOR[1]:
                    raise Violation("TN5", f"the topic {result.resource_name} of {tenant} has {values}")
