"""Decides whether the controller may add security records: credentials, tokens, ACLs, quotas and tenants.

Every supported metadata.version has these record types, so they need no feature level of their own, and one would keep
Apache Kafka's nodes out of the cluster. Rafka 0.1.0 preserves the records but does not enforce them. It is recognised
by its registration, which lacks transaction.version.
"""

from typing import Final

from rafka.core.api import APIS
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.metadata.decision import ControllerContext, Refusal
from rafka.core.metadata.features import TRANSACTION_FEATURE
from rafka.core.metadata.image import Image
from rafka.core.tenant.image import TENANT

_SUBJECTS: Final = {
    "AlterClientQuotas": "quotas",
    "AlterUserScramCredentials": "SCRAM credentials",
    "CreateAcls": "ACLs",
    "CreateDelegationToken": "delegation tokens",
}


def security_refusal(context: ControllerContext, subject: str) -> Refusal | None:
    """Return an error if a registered node would ignore the records. subject: a plural, such as "ACLs"."""
    for nodes in (context.image.brokers, context.image.controllers):
        for node_id in nodes:
            if node_id != context.node_id and TRANSACTION_FEATURE not in nodes[node_id].features:
                return _ignored_by(node_id, subject)
    return None


def refusal_for_old_controller(request: Requested, image: Image, leader_id: int) -> Refusal | None:
    """Return the same error on behalf of an active controller that would not understand a forwarded request."""
    leader = image.controllers.get(leader_id)
    if leader is None or leader_id == image.node_id or TRANSACTION_FEATURE in leader.features:
        return None
    is_for_tenant = any(one.resource_type == TENANT for one in getattr(request.body, "resources", ()))
    subject = "tenants" if is_for_tenant else _SUBJECTS.get(APIS[request.api_key].name)
    return None if subject is None else _ignored_by(leader_id, subject)


def _ignored_by(node_id: int, subject: str) -> Refusal:
    why = f"Node {node_id} runs a version that ignores {subject}: upgrade it, or unregister it."
    return Refusal(ErrorCode.UNSUPPORTED_VERSION, why)
