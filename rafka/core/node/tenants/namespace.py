"""Confines the requests of a tenant to its namespace.

The cluster stores a tenant's topics, groups and other names with the tenant's prefix. `core/tenant/translation.py`
adds the prefix to the names in a request, and removes it from the response. This stage refuses the requests that no
such mapping can confine, and handles the few fields that are not names but depend on them.
"""

from collections.abc import Mapping
from typing import Any, Final

from rafka.core.api import APIS
from rafka.core.api.describe_configs_response import DescribeConfigsResponse, DescribeConfigsResult
from rafka.core.api.describe_log_dirs_response import DescribeLogDirsResponse
from rafka.core.api.describe_topic_partitions_request import Cursor, DescribeTopicPartitionsRequest
from rafka.core.api.list_transactions_request import ListTransactionsRequest
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.resource_types import BROKER, GROUP, TOPIC
from rafka.core.config.security.authorization import ALLOW_EVERYONE, AUTHORIZER, SUPER_USERS
from rafka.core.config.security.tenants import BY_SERVER_NAME
from rafka.core.config.security.topic_bounds import BOUND_SETTINGS, bounds_text
from rafka.core.config.topic import TOPIC_SETTINGS
from rafka.core.coordinator.transaction.admin import merge_listings
from rafka.core.coordinator.transaction.requests import is_from_broker
from rafka.core.errors import ErrorCode
from rafka.core.events import Requested
from rafka.core.message.base import replaced
from rafka.core.metadata.configs.topic_bounds import topic_bounds
from rafka.core.metadata.image import Image
from rafka.core.node.routing.stages import RequestStages
from rafka.core.node.tenants.refusals import TenantRefusals
from rafka.core.plain_produce import PlainProduce
from rafka.core.shape import mutable
from rafka.core.tenant.names import owner_of_topic_id, tenant_id
from rafka.core.tenant.rules import NAME_FIELDS
from rafka.core.tenant.translation import NameTooLongError, Translation
from rafka.core.types import ConnId, Now

_RESOURCE_TYPES: Final = {
    "DescribeConfigs": (TOPIC, GROUP, BROKER),
    "AlterConfigs": (TOPIC, GROUP),
    "IncrementalAlterConfigs": (TOPIC, GROUP),
}
_SHOWN_SETTINGS: Final = (
    *(name for setting in TOPIC_SETTINGS.values() for name in setting.synonyms),
    *("group.", "offset", "transaction", "node.id", "num.partitions", "default.replication.factor"),
    *("auto.create.topics.enable", "delete.topic.enable", "fetch.max.bytes", "socket.request.max.bytes"),
    *(AUTHORIZER, SUPER_USERS, ALLOW_EVERYONE, *BOUND_SETTINGS),
)
"""The beginnings of the broker settings that clients depend on. Others, such as the listeners, may name tenants."""


@mutable(repr=False)
class NamespaceStage:
    """The `RequestStage` that translates a tenant's names. It comes between quotas and authorization."""

    stages: RequestStages
    image: Image
    listeners: Mapping[str, str]
    """The setting tenant.listeners, by listener name."""
    refusals: TenantRefusals

    def admit(self, request: Requested, client: ClientIdentity, now: Now) -> Requested | None:
        """Return the request with stored names. A forwarded one has them already."""
        prefix, listener = client.tenant, client.listener
        if not prefix or client.is_forwarded:
            return request
        if reason := _closed_reason(request):
            self.refusals.deny(request, client, reason, now)
            return None
        server_name = listener.server_name if self.listeners.get(listener.name) == BY_SERVER_NAME else ""
        exchange = _TenantExchange(
            Translation(prefix, request.api_key, request.api_version, server_name), self.image
        )
        try:
            body = exchange.request(request.body)
        except NameTooLongError as error:
            self.refusals.refuse(request, ErrorCode.INVALID_REQUEST, str(error), now)
            return None
        self.stages.amend(request, exchange.response)
        return Requested(
            request.conn, request.correlation, request.api_key, request.api_version, request.client_id, body
        )

    def allows_plain(self, produce: PlainProduce, client: ClientIdentity, _now: Now) -> bool:
        """Return whether a produce needs no translation: a tenant's must have a topic id, and no transactional id."""
        prefix, head = client.tenant, produce.head
        return not prefix or (
            head.transactional_id is None and owner_of_topic_id(head.topic_id) == tenant_id(prefix)
        )

    def disconnected(self, conn: ConnId) -> None:
        """Do nothing: the stage keeps no state of connections."""


def _closed_reason(request: Requested) -> str | None:
    name = APIS[request.api_key].name
    body: Any = request.body
    if name not in NAME_FIELDS:
        return f"{name} concerns the whole cluster, and is closed to tenants."
    if is_from_broker(request) or (
        name == "Fetch" and max(body.replica_id, body.replica_state.replica_id) >= 0
    ):
        return f"This form of {name} is for brokers, and is closed to tenants."
    if name in _RESOURCE_TYPES and any(
        resource.resource_type not in _RESOURCE_TYPES[name] for resource in body.resources
    ):
        return "A tenant has settings only for its topics and groups."
    return None


@mutable(repr=False)
class _TenantExchange:
    """Translates one request of a tenant, and later its response."""

    translation: Translation
    image: Image
    listing: ListTransactionsRequest | None = None
    """The original request if it is a ListTransactions, whose pattern must be applied to the translated ids."""

    def request(self, body: object) -> object:
        if isinstance(body, DescribeTopicPartitionsRequest) and not body.topics and body.cursor is None:
            body = replaced(body, cursor=Cursor(topic_name=""))  # a tenant's names sort next to each other
        elif isinstance(body, ListTransactionsRequest):
            self.listing, body = body, replaced(body, transactional_id_pattern=None)
        return self.translation.request(body)

    def response(self, stored: object, _now: Now) -> object:
        if stored is None:
            return None
        body = self.translation.response(stored)
        if self.listing is not None:
            return merge_listings(self.listing, [body])
        if isinstance(body, DescribeLogDirsResponse):  # free space shows how much the others store
            return replaced(
                body, results=[replaced(log_dir, total_bytes=-1, usable_bytes=-1) for log_dir in body.results]
            )
        if isinstance(body, DescribeConfigsResponse):
            return replaced(body, results=list(map(self._own_settings, body.results)))
        return body

    def _own_settings(self, result: DescribeConfigsResult) -> DescribeConfigsResult:
        """Hide most of a broker's settings, and show the tenant's admins and bounds in place of the cluster's."""
        if result.resource_type != BROKER:
            return result
        tenant = self.image.tenants.find(self.translation.prefix)
        bounds = topic_bounds(self.translation.prefix, self.image)
        overrides = {name: bounds_text(bounds, name) for name in BOUND_SETTINGS}
        overrides[SUPER_USERS] = ";".join(tenant.admins) if tenant else ""
        configs = [
            replaced(config, value=overrides[config.name], synonyms=[], read_only=True)
            if config.name in overrides
            else replaced(config, read_only=True)
            for config in result.configs
            if config.name.startswith(_SHOWN_SETTINGS)
        ]
        return replaced(result, configs=configs)
