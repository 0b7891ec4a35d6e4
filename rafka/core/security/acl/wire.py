"""Converts ACLs and filters from and to Kafka's messages and records, which share the names of their fields."""

from typing import Any

from rafka.core.security.acl.model import (
    Acl,
    AclFilter,
    AclOperation,
    AclPermission,
    PatternType,
    ResourceType,
)


def acl_of(entry: Any, resource: Any = None) -> Acl:
    """Read an ACL from a struct. `resource` is the struct that has its pattern, if that is not the entry itself."""
    resource = resource or entry
    is_creation = hasattr(resource, "resource_pattern_type")
    return Acl(
        entry.principal,
        AclOperation(entry.operation),
        ResourceType(resource.resource_type),
        resource.resource_name,
        PatternType(resource.resource_pattern_type if is_creation else resource.pattern_type),
        entry.host,
        AclPermission(entry.permission_type),
    )


def acl_fields(acl: Acl, pattern_field: str = "pattern_type") -> dict[str, Any]:
    """Return the fields of a struct that holds a whole ACL."""
    return {
        "resource_type": int(acl.resource_type),
        "resource_name": acl.name,
        pattern_field: int(acl.pattern_type),
        "principal": acl.principal,
        "host": acl.host,
        "operation": int(acl.operation),
        "permission_type": int(acl.permission),
    }


def filter_of(entry: Any) -> AclFilter:
    """Read the filter of DescribeAcls, or one of DeleteAcls."""
    return AclFilter(
        entry.principal_filter,
        AclOperation(entry.operation),
        ResourceType(entry.resource_type_filter),
        entry.resource_name_filter,
        PatternType(entry.pattern_type_filter),
        entry.host_filter,
        AclPermission(entry.permission_type),
    )


def filter_fields(wanted: AclFilter) -> dict[str, Any]:
    """Return the fields that `filter_of` reads."""
    return {
        "resource_type_filter": wanted.resource_type,
        "resource_name_filter": wanted.name,
        "pattern_type_filter": wanted.pattern_type,
        "principal_filter": wanted.principal,
        "host_filter": wanted.host,
        "operation": wanted.operation,
        "permission_type": wanted.permission,
    }
