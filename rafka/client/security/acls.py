"""The scripts that list, create and delete ACLs."""

from collections.abc import Sequence

from rafka.client.errors import check
from rafka.client.script import Steps, call
from rafka.core.api.create_acls_request import AclCreation, CreateAclsRequest
from rafka.core.api.create_acls_response import CreateAclsResponse
from rafka.core.api.delete_acls_request import DeleteAclsFilter, DeleteAclsRequest
from rafka.core.api.delete_acls_response import DeleteAclsResponse
from rafka.core.api.describe_acls_request import DescribeAclsRequest
from rafka.core.api.describe_acls_response import DescribeAclsResponse
from rafka.core.security.acl.model import (
    Acl,
    AclFilter,
    AclOperation,
    AclPermission,
    PatternType,
    ResourceType,
)
from rafka.core.security.acl.wire import acl_fields, acl_of, filter_fields

__all__ = [
    "Acl",
    "AclFilter",
    "AclOperation",
    "AclPermission",
    "PatternType",
    "ResourceType",
    "create_acls",
    "creation",
    "delete_acls",
    "deletion",
    "describe_acls",
]


def creation(*acls: Acl) -> CreateAclsRequest:
    """Return the request that creates ACLs."""
    return CreateAclsRequest(
        creations=[AclCreation(**acl_fields(acl, "resource_pattern_type")) for acl in acls]
    )


def deletion(*filters: AclFilter | Acl) -> DeleteAclsRequest:
    """Return the request that deletes ACLs. An ACL is a filter for itself."""
    return DeleteAclsRequest(
        filters=[DeleteAclsFilter(**filter_fields(AclFilter(*acl_filter))) for acl_filter in filters]
    )


def describe_acls(wanted: AclFilter) -> Steps[list[Acl]]:
    """Return the ACLs that match a filter, sorted."""
    response = yield from call(DescribeAclsRequest(**filter_fields(wanted)), DescribeAclsResponse)
    check(response.error_code, "ACLs", response.error_message)
    return sorted(acl_of(entry, resource) for resource in response.resources for entry in resource.acls)


def create_acls(acls: Sequence[Acl]) -> Steps[None]:
    """Create the valid ACLs, and raise the error of the first that is not."""
    response = yield from call(creation(*acls), CreateAclsResponse)
    for acl, result in zip(acls, response.results, strict=False):
        check(result.error_code, str(acl), result.error_message)


def delete_acls(filters: Sequence[AclFilter | Acl]) -> Steps[list[Acl]]:
    """Delete the ACLs that match any filter, and return them."""
    response = yield from call(deletion(*filters), DeleteAclsResponse)
    for result in response.filter_results:
        check(result.error_code, "ACLs", result.error_message)
        for match in result.matching_acls:
            check(match.error_code, str(acl_of(match)), match.error_message)
    return sorted({acl_of(match) for result in response.filter_results for match in result.matching_acls})
