"""Compares the readers of topics, to tell whether writing one topic's data to another would bypass its ACLs."""

from collections.abc import Iterable

from rafka.client.configs import config_values, skip_refused
from rafka.client.errors import BrokerError
from rafka.client.script import Steps, call
from rafka.client.security.acls import describe_acls
from rafka.core.api.describe_cluster_request import DescribeClusterRequest
from rafka.core.api.describe_cluster_response import DescribeClusterResponse
from rafka.core.config.resource_types import BROKER
from rafka.core.config.security.authorization import ALLOW_EVERYONE, AuthorizationSettings
from rafka.core.errors import ErrorCode
from rafka.core.security.acl.authorizer import Authorizer
from rafka.core.security.acl.index import AclIndex
from rafka.core.security.acl.model import (
    EVERY_USER,
    WILDCARD,
    Acl,
    AclFilter,
    AclOperation,
    ResourceType,
    is_allowed,
)


def exposed_topics(target: str, sources: Iterable[str]) -> Steps[set[str] | None]:
    """Return the sources that some reader of `target` may not read, or None if the user may not see the ACLs."""
    # Asking for the ACLs without the permission would put a denial into the audit log.
    request = DescribeClusterRequest(include_cluster_authorized_operations=True)
    cluster = yield from call(request, DescribeClusterResponse)
    if not is_allowed(AclOperation.DESCRIBE, cluster.cluster_authorized_operations):
        return None
    try:
        acls = yield from describe_acls(AclFilter(resource_type=ResourceType.TOPIC))
    except BrokerError as error:
        if error.code == ErrorCode.SECURITY_DISABLED:
            return set()
        raise
    settings = AuthorizationSettings(True, allows_everyone=(yield from _allows_everyone(cluster)))
    return _exposed_by(acls, settings, target, sources)


def _allows_everyone(cluster: DescribeClusterResponse) -> Steps[bool]:
    """Whether a topic without ACLs is open to all. If the user may not see that setting, its default is assumed."""
    if not cluster.brokers or not is_allowed(
        AclOperation.DESCRIBE_CONFIGS, cluster.cluster_authorized_operations
    ):
        return False
    node_id = cluster.brokers[0].broker_id
    settings = yield from config_values(
        BROKER, [str(node_id)], [ALLOW_EVERYONE], on_refusal=skip_refused, node=node_id
    )
    return "true" in settings.get(str(node_id), {}).values()


def _exposed_by(
    acls: list[Acl], settings: AuthorizationSettings, target: str, sources: Iterable[str]
) -> set[str]:
    authorizer = Authorizer(AclIndex(acls), settings)

    def may_read(client: tuple[str, str], topic: str) -> bool:
        return authorizer.allows(*client, AclOperation.READ, ResourceType.TOPIC, topic)

    # A group of users counts as a user of its own, because its members are not known.
    clients = {(EVERY_USER, WILDCARD), *((acl.principal, acl.host) for acl in acls)}
    readers = [client for client in clients if may_read(client, target)]
    return {source for source in sources if not all(may_read(reader, source) for reader in readers)}
