"""The asynchronous admin client."""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from rafka.client import admin
from rafka.client.asynchronous.base import AsyncClient
from rafka.client.offsets import OffsetAndTimestamp, TopicPartition
from rafka.client.outputs import Pending
from rafka.client.reports.descriptions import (
    ClusterDescription,
    ConfigEntry,
    GroupDescription,
    GroupListing,
    TopicDescription,
)
from rafka.core.config.resource_types import TOPIC
from rafka.core.security.acl.model import Acl, AclFilter

if TYPE_CHECKING:
    from rafka.client.reports.brokers import BrokerStatus
    from rafka.client.reports.health import ClusterHealth
    from rafka.client.reports.lag import GroupLag
    from rafka.client.reports.quorum import QuorumStatus
    from rafka.client.reports.quotas import ClientQuota
    from rafka.client.reports.topic import TopicStatus
    from rafka.client.reports.transactions import ActiveProducer, TransactionDescription, TransactionOutcome


class Admin(AsyncClient[admin.AdminMachine]):
    """Manages topics, groups and configs. A failed operation raises ClientError."""

    async def create_topic(
        self,
        name: str,
        partitions: int = -1,
        replication_factor: int = -1,
        configs: Mapping[str, str] | None = None,
    ) -> None:
        """Create a topic; -1 takes the broker's default."""
        pending = self.machine.create_topic(
            name, self._now(), partitions=partitions, replication_factor=replication_factor, configs=configs
        )
        await self._result(pending)

    async def delete_topic(self, name: str) -> None:
        """Delete a topic with all its records."""
        await self._result(self.machine.delete_topic(name, self._now()))

    async def create_partitions(self, name: str, count: int) -> None:
        """Increase a topic's number of partitions to `count`."""
        await self._result(self.machine.create_partitions(name, count, self._now()))

    async def list_topics(self, *, internal: bool = False) -> list[str]:
        """Return the names of all topics. With `internal`, include topics such as __consumer_offsets."""
        return await self._result(self.machine.list_topics(self._now(), internal=internal))

    async def describe_topic(self, name: str) -> TopicDescription:
        """Return a topic's id and partitions."""
        return await self._result(self.machine.describe_topic(name, self._now()))

    async def create_acls(self, acls: Iterable[Acl]) -> None:
        """Add ACLs. Those that exist already are no error."""
        await self._result(self.machine.create_acls(acls, self._now()))

    async def describe_acls(self, wanted: AclFilter | None = None) -> list[Acl]:
        """Return all ACLs, or those that match a filter."""
        return await self._result(self.machine.describe_acls(wanted, self._now()))

    async def delete_acls(self, filters: Iterable[AclFilter | Acl]) -> list[Acl]:
        """Delete these ACLs, or those that match these filters, and return the deleted ones."""
        return await self._result(self.machine.delete_acls(filters, self._now()))

    async def revoke_user(self, name: str, *, forget: bool = False) -> None:
        """End a user's sessions and tokens, on Rafka only.

        With `forget`, drop an earlier revocation instead, so that the user's older bearer tokens are accepted
        again.
        """
        await self._result(self.machine.revoke_user(name, self._now(), forget=forget))

    async def describe_configs(self, name: str, kind: int = TOPIC) -> dict[str, ConfigEntry]:
        """Return the configs of a topic. With `kind=GROUP` or `kind=BROKER`, `name` is a group or a broker id."""
        return await self._result(self.machine.describe_configs(name, self._now(), kind=kind))

    async def alter_configs(self, name: str, changes: Mapping[str, str | None], kind: int = TOPIC) -> None:
        """Set configs atomically. None resets a config to its default."""
        await self._result(self.machine.alter_configs(name, changes, self._now(), kind=kind))

    async def describe_client_quotas(
        self, matching: Mapping[str, str | None] | None = None
    ) -> "list[ClientQuota]":
        """Return the quotas of all entities, or of those with these names, such as {"user": "alice"}."""
        return await self._result(self.machine.describe_client_quotas(matching or {}, self._now()))

    async def alter_client_quotas(
        self, entity: Mapping[str, str | None], changes: Mapping[str, float | None]
    ) -> None:
        """Set quotas atomically. The name None is a type's default entity; the value None removes a quota."""
        await self._result(self.machine.alter_client_quotas(entity, changes, self._now()))

    async def delete_records(self, before: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
        """Delete the records before these offsets (-1: all); return the new log start offsets."""
        return await self._result(self.machine.delete_records(before, self._now()))

    async def list_offsets(
        self, times: Mapping[TopicPartition, int]
    ) -> dict[TopicPartition, OffsetAndTimestamp]:
        """Return the first offset at or after each timestamp: ms, EARLIEST or LATEST."""
        return await self._result(self.machine.list_offsets(times, self._now()))

    async def list_groups(self) -> list[GroupListing]:
        """Return all groups of all brokers."""
        return await self._result(self.machine.list_groups(self._now()))

    async def describe_group(self, group_id: str) -> GroupDescription:
        """Return a group's state and members."""
        return await self._result(self.machine.describe_group(group_id, self._now()))

    async def delete_group(self, group_id: str) -> None:
        """Delete a group without members, and its offsets."""
        await self._result(self.machine.delete_group(group_id, self._now()))

    async def group_offsets(self, group_id: str) -> dict[TopicPartition, int]:
        """Return all committed offsets of a group."""
        return await self._result(self.machine.group_offsets(group_id, self._now()))

    async def alter_group_offsets(self, group_id: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Commit offsets for a group without members."""
        await self._result(self.machine.alter_group_offsets(group_id, offsets, self._now()))

    async def list_transactions(self) -> "list[TransactionDescription]":
        """Return all transactional ids, each with its current or last transaction."""
        return await self._result(self.machine.list_transactions(self._now()))

    async def describe_transaction(self, transactional_id: str) -> "TransactionDescription":
        """Return the current or last transaction of an id."""
        return await self._result(self.machine.describe_transaction(transactional_id, self._now()))

    async def abort_transaction(self, transactional_id: str) -> "TransactionOutcome":
        """Abort the open transaction of an id, if any, and fence its producer. A commit may arrive first."""
        return await self._result(self.machine.abort_transaction(transactional_id, self._now()))

    async def describe_producers(self, partitions: Iterable[TopicPartition]) -> "list[ActiveProducer]":
        """Return the idempotent and transactional producers that the partitions' leaders know."""
        return await self._result(self.machine.describe_producers(partitions, self._now()))

    async def hanging_transactions(self, topics: Iterable[str] | None = None) -> "list[ActiveProducer]":
        """Return the transactions that are open in a partition although no coordinator will end them."""
        return await self._result(self.machine.hanging_transactions(topics, self._now()))

    async def abort_hanging_transaction(self, producer: "ActiveProducer") -> None:
        """Write an abort marker for a result of `hanging_transactions`."""
        await self._result(self.machine.abort_hanging_transaction(producer, self._now()))

    async def describe_cluster(self) -> ClusterDescription:
        """Return the cluster's id and brokers."""
        return await self._result(self.machine.describe_cluster(self._now()))

    async def cluster_health(self) -> "ClusterHealth":
        """Return the state of the controllers, the brokers and all replicas."""
        return await self._result(self.machine.cluster_health(self._now()))

    async def describe_quorum(self) -> "QuorumStatus":
        """Return the leader, voters and observers of the metadata quorum."""
        return await self._result(self.machine.describe_quorum(self._now()))

    async def describe_brokers(self) -> "list[BrokerStatus]":
        """Return all brokers, including those that are down, with their numbers of replicas and leaders."""
        return await self._result(self.machine.describe_brokers(self._now()))

    async def topic_status(self, name: str) -> "TopicStatus":
        """Return a topic's replica placement, replication problems, offsets, sizes and durability."""
        return await self._result(self.machine.topic_status(name, self._now()))

    async def group_lag(self, group_id: str) -> "GroupLag":
        """Return a group's members and lag. Fails with GROUP_ID_NOT_FOUND if there is no such group."""
        return await self._result(self.machine.group_lag(group_id, self._now()))

    def _start_close(self, *, is_clean: bool) -> Pending[object]:  # noqa: ARG002 – there is nothing to finish
        return self.machine.close()  # type: ignore[return-value]
