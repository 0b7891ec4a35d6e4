"""DescribeAcls, CreateAcls and DeleteAcls. Each request changes the ACLs atomically.

Without an authorizer the answer is SECURITY_DISABLED, which tools such as MirrorMaker 2 take for "no ACLs".

A client may belong to a tenant, an isolated namespace. It then sees only its tenant's ACLs, which are stored with the
tenant's prefix. A `Refusal` is an error code with a message, and a *capability* is a feature that all nodes must have.
Source: Kafka's `AclApis`, `AclControlManager`.
"""

from collections.abc import Mapping
from typing import Final

from rafka.core.api.create_acls_request import CreateAclsRequest
from rafka.core.api.create_acls_response import AclCreationResult, CreateAclsResponse
from rafka.core.api.delete_acls_request import DeleteAclsRequest
from rafka.core.api.delete_acls_response import (
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsResponse,
)
from rafka.core.api.describe_acls_request import DescribeAclsRequest
from rafka.core.api.describe_acls_response import AclDescription, DescribeAclsResource, DescribeAclsResponse
from rafka.core.errors import ErrorCode
from rafka.core.message import Message
from rafka.core.metadata.capabilities import GROUP_ACLS, capability_refusal
from rafka.core.metadata.decision import ControllerContext, ControllerResult, Refusal
from rafka.core.metadata.features import METADATA_FEATURE
from rafka.core.metadata.image import Image
from rafka.core.metadata.tenants.limits import refusal_of_long_names, reserve_entries
from rafka.core.security.acl.authorizer import network_of
from rafka.core.security.acl.index import AclIndex
from rafka.core.security.acl.model import (
    CLUSTER_NAME,
    USER_GROUP,
    Acl,
    AclFilter,
    AclOperation,
    AclPermission,
    PatternType,
    ResourceType,
)
from rafka.core.security.acl.wire import acl_fields, acl_of, filter_of
from rafka.core.stored.access_control_entry_record import AccessControlEntryRecord
from rafka.core.stored.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from rafka.core.tenant.names import prefix_of_principal
from rafka.core.types import Uuid

CHANGES_MAX: Final = 10_000
"""The ACLs that one request may create or delete, as in Kafka."""
TEXT_BYTES_MAX: Final = 4 << 20
"""The names, principals and hosts of one request must fit into a batch of the metadata log."""
COMPARISONS_MAX: Final = 1_000_000
"""Bounds the work of a DeleteAcls with many broad filters."""
_CIDR_LEVEL: Final = 32
"""The metadata.version that a node must support to understand a CIDR range as an ACL's host."""
_SUCCESS: Final = Refusal(ErrorCode.NONE)
_DISABLED: Final = Refusal(
    ErrorCode.SECURITY_DISABLED,
    "This broker has no authorizer: every client may do everything. Set authorizer.class.name.",
)
_TOO_LARGE: Final = Refusal(
    ErrorCode.INVALID_REQUEST,
    f"Split the request: the limit is {CHANGES_MAX} ACLs, fewer for long names or broad filters.",
)
_UNKNOWN_IN_FILTER: Final = Refusal(
    ErrorCode.INVALID_REQUEST, "A type or operation of the filter is unknown."
)


def describe_acls(request: DescribeAclsRequest, context: ControllerContext) -> ControllerResult:
    """List the ACLs that match a filter, by pattern."""
    wanted = filter_of(request)
    if refusal := _refusal_of_filters([wanted], context):
        return ControllerResult(
            DescribeAclsResponse(error_code=refusal.code, error_message=refusal.message), []
        )
    patterns: dict[tuple[int, str, int], list[AclDescription]] = {}
    for acl in filter(wanted.matches, _candidates(wanted, _own_acls(context)).values()):
        patterns.setdefault((acl.resource_type, acl.name, acl.pattern_type), []).append(
            AclDescription(
                principal=acl.principal,
                host=acl.host,
                operation=acl.operation,
                permission_type=acl.permission,
            )
        )
    resources = [
        DescribeAclsResource(
            resource_type=resource_type, resource_name=name, pattern_type=pattern_type, acls=acls
        )
        for (resource_type, name, pattern_type), acls in patterns.items()
    ]
    return ControllerResult(DescribeAclsResponse(resources=resources), [])


def create_acls(request: CreateAclsRequest, context: ControllerContext) -> ControllerResult:
    """Add the valid ACLs that do not exist yet."""
    if refusal := _refusal_of_creations(request, context):
        result = AclCreationResult(error_code=refusal.code, error_message=refusal.message)
        return ControllerResult(CreateAclsResponse(results=[result] * len(request.creations)), [])
    results = []
    records: dict[Acl, Message] = {}
    existing = _own_acls(context)
    for acl in map(acl_of, request.creations):
        is_new = acl not in existing and acl not in records
        outcome = (
            refusal_of_acl(acl, context.image, context.client.tenant)
            or (capability_refusal(GROUP_ACLS, context) if acl.principal.startswith(USER_GROUP) else None)
            # A tenant may store only a limited number of ACLs.
            or reserve_entries("ACLs", int(is_new), existing.by_id.__len__, context)
            or _SUCCESS
        )
        results.append(AclCreationResult(error_code=outcome.code, error_message=outcome.message))
        if outcome is _SUCCESS and is_new:
            records[acl] = AccessControlEntryRecord(
                id=Uuid(context.entropy.bytes(16)), **acl_fields(acl.stored_in(context.client.tenant))
            )
    return ControllerResult(CreateAclsResponse(results=results), list(records.values()))


def delete_acls(request: DeleteAclsRequest, context: ControllerContext) -> ControllerResult:
    """Remove the ACLs that match any filter."""
    filters = [filter_of(request_filter) for request_filter in request.filters[: CHANGES_MAX + 1]]
    matches = _refusal_of_filters(filters, context) or _matches(filters, _own_acls(context))
    if isinstance(matches, Refusal):
        result = DeleteAclsFilterResult(error_code=matches.code, error_message=matches.message)
        return ControllerResult(DeleteAclsResponse(filter_results=[result] * len(request.filters)), [])
    results = [
        DeleteAclsFilterResult(
            error_message=None,
            matching_acls=[
                DeleteAclsMatchingAcl(error_message=None, **acl_fields(acl)) for acl in acls.values()
            ],
        )
        for acls in matches
    ]
    ids = dict.fromkeys(acl_id for acls in matches for acl_id in acls)
    return ControllerResult(
        DeleteAclsResponse(filter_results=results),
        [RemoveAccessControlEntryRecord(id=removed_id) for removed_id in ids],
    )


def _own_acls(context: ControllerContext) -> AclIndex:
    """Return the ACLs of the client's tenant, or all ACLs if the client has no tenant."""
    return context.image.acls.of_tenant(context.client.tenant)


def _matches(filters: list[AclFilter], index: AclIndex) -> list[dict[Uuid, Acl]] | Refusal:
    """Return the ACLs that match each filter, or a refusal if that exceeds the limits of one request."""
    matches = []
    compared = 0
    matched = 0
    for wanted in filters:
        candidates = _candidates(wanted, index)
        matches.append({acl_id: acl for acl_id, acl in candidates.items() if wanted.matches(acl)})
        matched += len(matches[-1])
        if matched > CHANGES_MAX or compared > COMPARISONS_MAX:
            return _TOO_LARGE
        compared += len(candidates)
    return matches


def _candidates(wanted: AclFilter, index: AclIndex) -> Mapping[Uuid, Acl]:
    """Return a superset of the ACLs that match a filter, using the indexes to keep it small."""
    if wanted.name is not None and wanted.resource_type != ResourceType.ANY:
        return {
            acl_id: acl
            for table in index.covering(wanted.resource_type, wanted.name)
            for principal in (table if wanted.principal is None else [wanted.principal])
            for acl_id, acl in table.get(principal, {}).items()
        }
    return index.by_id if wanted.principal is None else index.by_principal.get(wanted.principal, {})


def _refusal_of_filters(filters: list[AclFilter], context: ControllerContext) -> Refusal | None:
    if not context.settings.authorization.is_enabled:
        return _DISABLED
    if len(filters) > CHANGES_MAX:
        return _TOO_LARGE
    # In each of these fields, 0 stands for an unknown value.
    are_known = all(
        acl_filter.operation
        and acl_filter.resource_type
        and acl_filter.pattern_type
        and acl_filter.permission
        for acl_filter in filters
    )
    return None if are_known else _UNKNOWN_IN_FILTER


def _refusal_of_creations(request: CreateAclsRequest, context: ControllerContext) -> Refusal | None:
    if not context.settings.authorization.is_enabled:
        return _DISABLED
    sizes = (
        len((creation.resource_name + creation.principal + creation.host).encode())
        for creation in request.creations
    )
    if len(request.creations) > CHANGES_MAX or sum(sizes) > TEXT_BYTES_MAX:
        return _TOO_LARGE
    return None


def refusal_of_acl(acl: Acl, image: Image, tenant: str) -> Refusal | None:
    """Return why an ACL is invalid, or None."""
    is_range = "/" in acl.host
    cluster_names = CLUSTER_NAME, prefix_of_principal(acl.principal) + CLUSTER_NAME
    for is_invalid, message in (
        (acl.resource_type <= ResourceType.ANY, "An ACL needs a specific resource type."),
        (acl.pattern_type < PatternType.LITERAL, "The pattern type must be LITERAL or PREFIXED."),
        (acl.operation <= AclOperation.ANY, "An ACL needs a specific operation, or ALL."),
        (acl.permission <= AclPermission.ANY, "The permission must be ALLOW or DENY."),
        (not acl.name, "The resource name is empty; * stands for every name."),
        (
            acl.resource_type == ResourceType.CLUSTER and acl.name not in cluster_names,
            f"The name of the cluster resource is {CLUSTER_NAME}.",
        ),
        (":" not in acl.principal, "A principal has a type and a name, as in User:alice."),
        (
            bool(tenant and prefix_of_principal(acl.principal)),
            "The principal has a form that is reserved for tenants.",
        ),
        (not acl.host, "The host is empty; * stands for every host."),
        (is_range and network_of(acl.host) is None, "The host is not a CIDR range such as 10.0.0.0/8."),
    ):
        if is_invalid:
            return Refusal(ErrorCode.INVALID_REQUEST, message)
    # A node's `features` have the lowest and the highest level that it supports.
    for nodes in (image.brokers, image.controllers) if is_range else ():
        for node_id in nodes:
            if nodes[node_id].features.get(METADATA_FEATURE, (0, 0))[1] < _CIDR_LEVEL:
                return Refusal(
                    ErrorCode.UNSUPPORTED_VERSION, f"Node {node_id} ignores CIDR ranges: upgrade it."
                )
    return refusal_of_long_names(tenant, acl.name, acl.principal, acl.host)
