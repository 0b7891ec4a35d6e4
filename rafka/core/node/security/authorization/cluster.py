"""The rules of the APIs for the cluster, settings and delegation tokens. Each function is an `AccessStep`.

A step takes a request or a response, and returns it without the parts that the client may not have. `access.require`
refuses the whole request. `access.withhold` removes the items that a check refuses, and adds their errors to the
response. `access.may` checks a right and reports the decision, while `access.holds` checks it silently.
"""

from typing import Any, Final

from rafka.core.config.resource_types import GROUP, RECEIPT_FACTS, TOPIC
from rafka.core.message.base import replaced
from rafka.core.metadata.decision import INT32_MIN, Refusal
from rafka.core.metadata.opaque_records import STORE_FACTS
from rafka.core.node.quorum.config import is_replica_fetch
from rafka.core.node.security.authorization import rights
from rafka.core.node.security.authorization.access import AccessRight, RequestAccess, RequestDeniedError
from rafka.core.node.security.authorization.holds import refusal_of_altered_hold
from rafka.core.security.acl.model import CLUSTER_NAME, AclOperation, ResourceType

_CONFIG_RESOURCES: Final = {TOPIC: ResourceType.TOPIC, GROUP: ResourceType.GROUP}
"""Every other resource with settings belongs to the cluster."""


def metadata_log(access: RequestAccess, body: Any) -> Any:
    """Let only nodes fetch from a controller."""
    if access.client.listener.is_controller or is_replica_fetch(access.request):
        access.require(rights.CLUSTER_ACTION)
    return body


def describe(access: RequestAccess, body: Any) -> Any:
    """Let everyone find the brokers, and only administrators the controllers (KIP-919)."""
    if access.client.listener.is_controller:
        access.require(rights.ALTER_CLUSTER)
    return body


def operations(access: RequestAccess, response: Any) -> Any:
    """Report the authorized operations on the cluster, if they were asked for."""
    if response.cluster_authorized_operations == INT32_MIN:
        return response
    bits = access.operations(ResourceType.CLUSTER) if access.may(rights.DESCRIBE_CLUSTER) else 0
    return replaced(response, cluster_authorized_operations=bits)


def configs(operation: AclOperation, access: RequestAccess, body: Any) -> Any:
    """Withhold the resources whose settings the client may not describe or alter."""

    def check(resource: Any) -> Refusal | None:
        # Brokers use these two resource types to store their own bookkeeping in the metadata.
        if resource.resource_type in (RECEIPT_FACTS, STORE_FACTS):
            return access.refusal(rights.CLUSTER_ACTION, CLUSTER_NAME)
        resource_type = _CONFIG_RESOURCES.get(resource.resource_type, ResourceType.CLUSTER)
        name = CLUSTER_NAME if resource_type is ResourceType.CLUSTER else resource.resource_name
        if refusal := access.refusal(AccessRight(operation, resource_type), name):
            return refusal
        if operation is AclOperation.ALTER_CONFIGS and resource_type is ResourceType.TOPIC:
            return refusal_of_altered_hold(access, resource.configs)
        return None

    return access.withhold(body, check)


def credential_keys(access: RequestAccess, body: Any) -> Any:
    """Give the keys of SCRAM credentials only to a client that could also read them in the metadata log."""
    if body.with_keys:
        access.require(rights.CLUSTER_ACTION)
    return body


def create_token(access: RequestAccess, body: Any) -> Any:
    """Require CreateTokens on the owner of a token, unless that is the client (KIP-373)."""
    owner = f"{body.owner_principal_type}:{body.owner_principal_name}"
    if (
        not body.owner_principal_name
        or owner == access.client.principal
        or access.may(rights.CREATE_TOKENS, owner)
    ):
        return body
    response = access.errors(rights.CREATE_TOKENS.refusal).response(body)
    response.principal_type, response.principal_name = (
        body.owner_principal_type or "",
        body.owner_principal_name,
    )
    response.token_requester_principal_type, _, response.token_requester_principal_name = (
        access.client.principal.partition(":")
    )
    raise RequestDeniedError(rights.CREATE_TOKENS.refusal, response)


def visible_tokens(access: RequestAccess, response: Any) -> Any:
    """List the tokens that the client owns, has requested, may renew, or may describe."""

    def is_visible(token: Any) -> bool:
        owner, *renewers = (
            f"{holder.principal_type}:{holder.principal_name}" for holder in (token, *token.renewers)
        )
        requester = f"{token.token_requester_principal_type}:{token.token_requester_principal_name}"
        return (
            access.client.principal in (owner, requester, *renewers)
            or access.holds(rights.DESCRIBE_TOKEN, token.token_id)
            or access.holds(rights.DESCRIBE_TOKENS, owner)
        )

    return replaced(response, tokens=list(filter(is_visible, response.tokens)))
