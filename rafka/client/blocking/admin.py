"""The blocking admin client."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, TypeVar, Unpack

from rafka.client import admin
from rafka.client.blocking.base import BlockingClient
from rafka.client.drivers.factory import make_admin
from rafka.client.drivers.system import SYSTEM, ClientEnvironment
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import OffsetAndTimestamp, TopicPartition
from rafka.client.outputs import Pending
from rafka.client.reports.descriptions import (
    ClusterDescription,
    ConfigEntry,
    GroupDescription,
    GroupListing,
    TopicDescription,
)
from rafka.client.script import Steps
from rafka.client.settings import (
    ClientOptions,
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

T = TypeVar("T")


class Admin(BlockingClient[admin.AdminMachine]):
    """Manages topics, groups and configs. A failed operation raises ClientError.

    The `options` are the fields of `ClientSettings`.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *,
        environment: ClientEnvironment = SYSTEM,
        **options: Unpack[ClientOptions],
    ) -> None:
        machine = make_admin(bootstrap, options, environment)
        super().__init__(machine, environment.now, lambda _: make_admin(bootstrap, options, environment))

    def create_topic(
        self,
        name: str,
        partitions: int = -1,
        replication_factor: int = -1,
        configs: Mapping[str, str] | None = None,
    ) -> None:
        """Create a topic; -1 takes the broker's default."""
        self._wait(
            lambda: self.machine.create_topic(
                name,
                self._now(),
                partitions=partitions,
                replication_factor=replication_factor,
                configs=configs,
            )
        )

    def delete_topic(self, name: str) -> None:
        """Delete a topic with all its records."""
        self._wait(lambda: self.machine.delete_topic(name, self._now()))

    def create_partitions(self, name: str, count: int) -> None:
        """Increase a topic's number of partitions to `count`."""
        self._wait(lambda: self.machine.create_partitions(name, count, self._now()))

    def list_topics(self, *, internal: bool = False) -> list[str]:
        """Return the names of all topics. With `internal`, include topics such as __consumer_offsets."""
        return self._wait(lambda: self.machine.list_topics(self._now(), internal=internal))

    def describe_topic(self, name: str) -> TopicDescription:
        """Return a topic's id and partitions."""
        return self._wait(lambda: self.machine.describe_topic(name, self._now()))

    def create_acls(self, acls: Iterable[Acl]) -> None:
        """Add ACLs. Those that exist already are no error."""
        self._wait(lambda: self.machine.create_acls(acls, self._now()))

    def describe_acls(self, wanted: AclFilter | None = None) -> list[Acl]:
        """Return all ACLs, or those that match a filter."""
        return self._wait(lambda: self.machine.describe_acls(wanted, self._now()))

    def delete_acls(self, filters: Iterable[AclFilter | Acl]) -> list[Acl]:
        """Delete these ACLs, or those that match these filters, and return the deleted ones."""
        return self._wait(lambda: self.machine.delete_acls(filters, self._now()))

    def revoke_user(self, name: str, *, forget: bool = False) -> None:
        """End a user's sessions and tokens, on Rafka only.

        With `forget`, drop an earlier revocation instead, so that the user's older bearer tokens are accepted
        again.
        """
        self._wait(lambda: self.machine.revoke_user(name, self._now(), forget=forget))

    def describe_configs(self, name: str, kind: int = TOPIC) -> dict[str, ConfigEntry]:
        """Return the configs of a topic. With `kind=GROUP` or `kind=BROKER`, `name` is a group or a broker id."""
        return self._wait(lambda: self.machine.describe_configs(name, self._now(), kind=kind))

    def alter_configs(self, name: str, changes: Mapping[str, str | None], kind: int = TOPIC) -> None:
        """Set configs atomically. None resets a config to its default."""
        self._wait(lambda: self.machine.alter_configs(name, changes, self._now(), kind=kind))

    def describe_client_quotas(self, matching: Mapping[str, str | None] | None = None) -> "list[ClientQuota]":
        """Return the quotas of all entities, or of those with these names, such as {"user": "alice"}."""
        return self._wait(lambda: self.machine.describe_client_quotas(matching or {}, self._now()))

    def alter_client_quotas(
        self, entity: Mapping[str, str | None], changes: Mapping[str, float | None]
    ) -> None:
        """Set quotas atomically. The name None is a type's default entity; the value None removes a quota."""
        self._wait(lambda: self.machine.alter_client_quotas(entity, changes, self._now()))

    def delete_records(self, before: Mapping[TopicPartition, int]) -> dict[TopicPartition, int]:
        """Delete the records before these offsets (-1: all); return the new log start offsets."""
        return self._wait(lambda: self.machine.delete_records(before, self._now()))

    def list_offsets(self, times: Mapping[TopicPartition, int]) -> dict[TopicPartition, OffsetAndTimestamp]:
        """Return the first offset at or after each timestamp: ms, EARLIEST or LATEST."""
        return self._wait(lambda: self.machine.list_offsets(times, self._now()))

    def list_groups(self) -> list[GroupListing]:
        """Return all groups of all brokers."""
        return self._wait(lambda: self.machine.list_groups(self._now()))

    def describe_group(self, group_id: str) -> GroupDescription:
        """Return a group's state and members."""
        return self._wait(lambda: self.machine.describe_group(group_id, self._now()))

    def delete_group(self, group_id: str) -> None:
        """Delete a group without members, and its offsets."""
        self._wait(lambda: self.machine.delete_group(group_id, self._now()))

    def group_offsets(self, group_id: str) -> dict[TopicPartition, int]:
        """Return all committed offsets of a group."""
        return self._wait(lambda: self.machine.group_offsets(group_id, self._now()))

    def alter_group_offsets(self, group_id: str, offsets: Mapping[TopicPartition, int]) -> None:
        """Commit offsets for a group without members."""
        self._wait(lambda: self.machine.alter_group_offsets(group_id, offsets, self._now()))

    def list_transactions(self) -> "list[TransactionDescription]":
        """Return all transactional ids, each with its current or last transaction."""
        return self._wait(lambda: self.machine.list_transactions(self._now()))

    def describe_transaction(self, transactional_id: str) -> "TransactionDescription":
        """Return the current or last transaction of an id."""
        return self._wait(lambda: self.machine.describe_transaction(transactional_id, self._now()))

    def abort_transaction(self, transactional_id: str) -> "TransactionOutcome":
        """Abort the open transaction of an id, if any, and fence its producer. A commit may arrive first."""
        return self._wait(lambda: self.machine.abort_transaction(transactional_id, self._now()))

    def describe_producers(self, partitions: Iterable[TopicPartition]) -> "list[ActiveProducer]":
        """Return the idempotent and transactional producers that the partitions' leaders know."""
        return self._wait(lambda: self.machine.describe_producers(partitions, self._now()))

    def hanging_transactions(self, topics: Iterable[str] | None = None) -> "list[ActiveProducer]":
        """Return the transactions that are open in a partition although no coordinator will end them."""
        return self._wait(lambda: self.machine.hanging_transactions(topics, self._now()))

    def abort_hanging_transaction(self, producer: "ActiveProducer") -> None:
        """Write an abort marker for a result of `hanging_transactions`."""
        self._wait(lambda: self.machine.abort_hanging_transaction(producer, self._now()))

    def describe_cluster(self) -> ClusterDescription:
        """Return the cluster's id and brokers."""
        return self._wait(lambda: self.machine.describe_cluster(self._now()))

    def cluster_health(self) -> "ClusterHealth":
        """Return the state of the controllers, the brokers and all replicas."""
        return self._wait(lambda: self.machine.cluster_health(self._now()))

    def describe_quorum(self) -> "QuorumStatus":
        """Return the leader, voters and observers of the metadata quorum."""
        return self._wait(lambda: self.machine.describe_quorum(self._now()))

    def describe_brokers(self) -> "list[BrokerStatus]":
        """Return all brokers, including those that are down, with their numbers of replicas and leaders."""
        return self._wait(lambda: self.machine.describe_brokers(self._now()))

    def topic_status(self, name: str) -> "TopicStatus":
        """Return a topic's replica placement, replication problems, offsets, sizes and durability."""
        return self._wait(lambda: self.machine.topic_status(name, self._now()))

    def group_lag(self, group_id: str) -> "GroupLag":
        """Return a group's members and lag. Fails with GROUP_ID_NOT_FOUND if there is no such group."""
        return self._wait(lambda: self.machine.group_lag(group_id, self._now()))

    def perform(self, attempt: Callable[[NetworkClient], Steps[T]], about: str) -> T:
        """Run a script (`client/script.py`) with retries. `about` names the operation in a timeout error."""
        return self._wait(lambda: self.machine.perform(attempt, self._now(), about))

    def _start_close(self, *, is_clean: bool) -> Pending[None]:  # noqa: ARG002 – there is nothing to finish
        return self.machine.close()
