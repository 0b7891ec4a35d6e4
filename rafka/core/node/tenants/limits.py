"""Counts the authorized requests of tenants, enforces their limits of storage and groups, and reports their usage.

A tenant is an isolated namespace in the cluster. In its account, `counted` has running totals, and `held` has its
storage and groups at the last measurement, plus those added since. A *plain* produce is one that is served without
being decoded in full. `stages.amend` passes a request's response through a function before it is sent.
"""

from typing import Any, Final

from rafka.core.api.create_topics_request import CreateTopicsRequest
from rafka.core.api.describe_configs_request import DescribeConfigsRequest
from rafka.core.api.describe_configs_response import DescribeConfigsResponse
from rafka.core.api.produce_request import ProduceRequest
from rafka.core.api_rules import API_KEYS
from rafka.core.client_identity import ClientIdentity
from rafka.core.config.remote.tiering import FORK_OF
from rafka.core.coordinator.group.partitioner import OFFSETS_TOPIC, partition_for
from rafka.core.events import Requested
from rafka.core.node.coordinators.table import Coordinators
from rafka.core.node.quota.reads import asks_for_records
from rafka.core.node.routing.stages import RequestStages
from rafka.core.node.tenants.meter import TenantAccount, UsageMeter, group_measure
from rafka.core.node.tenants.refusals import TenantRefusals
from rafka.core.plain_produce import PlainProduce
from rafka.core.shape import mutable
from rafka.core.tenant.image import TENANT
from rafka.core.tenant.usage import GROUPS, LINEAGE_GROUPS, REQUESTS, STORAGE, usage_entries
from rafka.core.types import ConnId, Now

_CREATE_GROUPS: Final = frozenset(
    API_KEYS[name]
    for name in (
        "JoinGroup",
        "ConsumerGroupHeartbeat",
        "ShareGroupHeartbeat",
        "StreamsGroupHeartbeat",
        "OffsetCommit",
        "TxnOffsetCommit",
        "AlterShareGroupOffsets",
    )
)


@mutable(repr=False)
class LimitStage:
    """The `RequestStage` that enforces tenants' limits. It comes last, so it sees only authorized requests."""

    stages: RequestStages
    coordinators: Coordinators
    meter: UsageMeter
    refusals: TenantRefusals

    def admit(self, request: Requested, client: ClientIdentity, now: Now) -> Requested | None:
        """Count a request, or refuse it at a limit."""
        body: Any = request.body
        account = self.meter.accounts.get(client.tenant)
        if account is None or client.is_forwarded:
            if isinstance(body, DescribeConfigsRequest) and any(
                resource.resource_type == TENANT for resource in body.resources
            ):
                self.stages.amend(request, self._with_usage)
            return request
        account.counted[REQUESTS] += 1
        if isinstance(body, ProduceRequest):
            if account.is_full(STORAGE):
                self.refusals.refuse_at_limit(request, account, STORAGE, now)
                return None
            # Even a tiny segment takes several blocks of the disk, so new segments count as storage.
            for topic in body.topic_data if account.limit(STORAGE) is not None else ():
                for data in topic.partition_data:
                    self.meter.count_segments(account, topic.name, topic.topic_id, data.index)
        elif asks_for_records(request):
            self.stages.amend(request, account.fetched)
        elif request.api_key in _CREATE_GROUPS and not self._admits_group(account, request, body.group_id):
            self.refusals.refuse_at_limit(request, account, GROUPS, now)
            return None
        elif _creates_fork(body) and account.is_full(STORAGE):
            self.refusals.refuse_at_limit(request, account, STORAGE, now)
            return None
        return request

    def allows_plain(self, _produce: PlainProduce, client: ClientIdentity, _now: Now) -> bool:
        """Return whether the client's tenant has storage left."""
        account = self.meter.accounts.get(client.tenant)
        return account is None or not account.is_full(STORAGE)

    def plain_appended(self, produce: PlainProduce, client: ClientIdentity, _now: Now) -> None:
        """Count a plain produce."""
        if account := self.meter.accounts.get(client.tenant):
            account.counted[REQUESTS] += 1
            if account.limit(STORAGE) is not None:
                for index, _ in produce.batches:
                    self.meter.count_segments(account, produce.head.topic, produce.head.topic_id, index)

    def disconnected(self, conn: ConnId) -> None:
        """Forget the connection's requests that wait for a response."""
        self.meter.group_creations.pop(conn, None)

    def _admits_group(self, account: TenantAccount, request: Requested, group_id: str) -> bool:
        limit = account.limit(GROUPS)
        if limit is None or not self._would_create(group_id):
            return True
        if group_id not in account.new_groups:
            if group_measure(group_id) == GROUPS:
                is_full = account.is_full(GROUPS)
            else:
                # Lineage groups must not use up the places of consumer groups, so they have a limit of their own.
                # A program has two.
                is_full = account.held[LINEAGE_GROUPS] >= 2 * limit
            if is_full:
                return False
            account.add_group(group_id)
        self.meter.group_creations.setdefault(request.conn, {})[request.correlation] = group_id
        self.stages.amend(request, _GroupCreation(self.meter, request.conn, request.correlation).answered)
        return True

    def _would_create(self, group_id: str) -> bool:
        """Whether this broker coordinates a group id, and has no such group."""
        topic, runtime = self.coordinators.image.topic(OFFSETS_TOPIC), self.coordinators.find(OFFSETS_TOPIC)
        if topic is None or not topic.partitions or runtime is None:
            return False
        shard = runtime.shards.get(partition_for(group_id, len(topic.partitions)))
        if shard is None or group_id in shard.groups:
            return False
        # `shard.groups` has the classic groups, and `shard.modern` the consumer, share and streams groups.
        return not (shard.modern and shard.modern.find(group_id))

    def _with_usage(self, response: DescribeConfigsResponse, _now: Now) -> object:
        usage = {
            self.meter.accounts[prefix].tenant.name: counts for prefix, counts in self.meter.usage().items()
        }
        for result in response.results:
            if result.resource_type == TENANT and not result.error_code and result.resource_name in usage:
                result.configs += usage_entries(usage[result.resource_name])
        return response


@mutable(repr=False)
class _GroupCreation:
    """A request that may create a group, and waits for its response."""

    meter: UsageMeter
    conn: ConnId
    correlation: int

    def answered(self, response: object, _now: Now) -> object:
        self.meter.group_creations.get(self.conn, {}).pop(self.correlation, None)
        return response


def _creates_fork(body: object) -> bool:
    """Whether a request creates a topic that starts with another topic's records, which count as its storage."""
    return isinstance(body, CreateTopicsRequest) and any(
        config.name == FORK_OF for topic in body.topics for config in topic.configs
    )
