"""Authorized operations as bit fields. Handlers report every operation, and an authorizer amends their responses."""

from collections.abc import Iterable
from typing import Final

from rafka.core.security.acl.model import OPERATIONS, AclOperation, ResourceType


def operation_bits(operations: Iterable[AclOperation]) -> int:
    """Return the bit field of distinct operations."""
    return sum(1 << operation for operation in operations)


ON_TOPIC: Final = operation_bits(OPERATIONS[ResourceType.TOPIC])
ON_CLUSTER: Final = operation_bits(OPERATIONS[ResourceType.CLUSTER])
