"""The admin's state machine: each operation is a script that ends with a plain value or one error.

A script is a generator that yields requests and receives their responses (`script.py`). A request goes to any broker,
a partition's leader or a group's coordinator. Retriable errors are retried until `operation_timeout_ms`. A missing
topic or group fails at once.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from rafka.client.admin_requests import (
    TopicToCreate,
    create_partitions_request,
    create_topics_request,
    delete_groups_request,
    delete_records_request,
    delete_topics_request,
)
from rafka.client.configs import alter_configs, describe_configs, setting_steps
from rafka.client.errors import BrokerError, ClientError, Unanswered, check, check_exists
from rafka.client.group.coordinator import CoordinatorClient
from rafka.client.machine import ClientMachine
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.network_client import NetworkClient
from rafka.client.offsets import OffsetAndTimestamp, Position, TopicPartition, ask_leaders
from rafka.client.outputs import Pending
from rafka.client.reports.descriptions import (
    BrokerAddress,
    ClusterDescription,
    ConfigEntry,
    GroupDescription,
    GroupListing,
    TopicDescription,
    describe_topic,
)
from rafka.client.reports.groups import describe_any_group, is_share_group
from rafka.client.script import RequestStep, Steps, call, persist
from rafka.client.security.acls import create_acls, delete_acls, describe_acls
from rafka.core.api.create_partitions_response import CreatePartitionsResponse
from rafka.core.api.create_topics_response import CreateTopicsResponse
from rafka.core.api.delete_groups_response import DeleteGroupsResponse
from rafka.core.api.delete_records_response import DeleteRecordsResponse
from rafka.core.api.delete_topics_response import DeleteTopicsResponse
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListGroupsResponse
from rafka.core.config.resource_types import BROKER, TOPIC
from rafka.core.errors import ErrorCode
from rafka.core.security.acl.model import Acl, AclFilter
from rafka.core.types import Now, is_lineage_group

if TYPE_CHECKING:
    from rafka.client.reports.brokers import BrokerStatus
    from rafka.client.reports.health import ClusterHealth
    from rafka.client.reports.lag import GroupLag
    from rafka.client.reports.quorum import QuorumStatus
    from rafka.client.reports.quotas import ClientQuota
    from rafka.client.reports.topic import TopicStatus
    from rafka.client.reports.transactions import ActiveProducer, TransactionDescription, TransactionOutcome

T = TypeVar("T")
REQUEST_MS: Final = 30_000
"""The value of the `timeout_ms` field of requests."""
GONE: Final = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.GROUP_ID_NOT_FOUND)


class AdminMachine(ClientMachine):
    """The admin client as a state machine without I/O. Each operation returns a pending result."""

    # ---- topics --------------------------------------------------------------------------------------

    def create_topic(
        self,
        name: str,
        now: Now,
        *,
        partitions: int = -1,
        replication_factor: int = -1,
        configs: Mapping[str, str] | None = None,
    ) -> Pending[None]:
        """Create a topic; -1 takes the broker's default."""
        request = create_topics_request(
            [TopicToCreate(name, partitions, replication_factor, (configs or {}).items())], REQUEST_MS
        )

        def once() -> Steps[None]:
            response = yield from call(request, CreateTopicsResponse)
            (result,) = response.topics
            check(result.error_code, name, result.error_message)

        return self.run(persist(once), now, f"creating topic {name}")

    def delete_topic(self, name: str, now: Now) -> Pending[None]:
        """Delete a topic with all its records."""
        request = delete_topics_request([name], REQUEST_MS)

        def once() -> Steps[None]:
            response = yield from call(request, DeleteTopicsResponse)
            (result,) = response.responses
            check_exists(result.error_code, name, result.error_message)

        return self.run(persist(_deleted(once)), now, f"deleting topic {name}")

    def create_partitions(self, name: str, count: int, now: Now) -> Pending[None]:
        """Increase a topic's number of partitions to `count`."""
        request = create_partitions_request({name: count}, REQUEST_MS)

        def once() -> Steps[None]:
            response = yield from call(request, CreatePartitionsResponse)
            (result,) = response.results
            check_exists(result.error_code, name, result.error_message)

        return self.run(persist(once), now, f"adding partitions to topic {name}")

    def list_topics(self, now: Now, *, internal: bool = False) -> Pending[list[str]]:
        """Return the names of all topics. With `internal`, include topics such as __consumer_offsets."""

        def once() -> Steps[list[str]]:
            response = yield from fetch_metadata(None)
            return sorted(
                topic.name for topic in response.topics if topic.name and (internal or not topic.is_internal)
            )

        return self.run(persist(once), now, "listing topics")

    def describe_topic(self, name: str, now: Now) -> Pending[TopicDescription]:
        """Return a topic's id and partitions."""

        def once() -> Steps[TopicDescription]:
            response = yield from fetch_metadata([name])
            (reported,) = response.topics
            check_exists(reported.error_code, name)
            return describe_topic(reported)

        return self.run(persist(once), now, f"describing topic {name}")

    # ---- ACLs and users ------------------------------------------------------------------------------

    def create_acls(self, acls: Iterable[Acl], now: Now) -> Pending[None]:
        """Add ACLs. Those that exist already are no error."""
        return self.run(persist(partial(create_acls, list(acls))), now, "creating ACLs")

    def describe_acls(self, wanted: AclFilter | None, now: Now) -> Pending[list[Acl]]:
        """Return all ACLs, or those that match a filter."""
        return self.run(persist(partial(describe_acls, wanted or AclFilter())), now, "describing ACLs")

    def delete_acls(self, filters: Iterable[AclFilter | Acl], now: Now) -> Pending[list[Acl]]:
        """Delete these ACLs, or those that match these filters, and return the deleted ones."""
        return self.run(persist(partial(delete_acls, list(filters))), now, "deleting ACLs")

    def revoke_user(self, name: str, now: Now, *, forget: bool = False) -> Pending[None]:
        """End a user's sessions and tokens, on Rafka only.

        With `forget`, drop an earlier revocation instead, so that the user's older bearer tokens are accepted
        again.
        """
        from rafka.client.security.revocations import revoke_user, user_principal

        principal = user_principal(name, forget=forget)
        return self.run(revoke_user(principal, forget=forget), now, f"revoking user {name}")

    # ---- configs -------------------------------------------------------------------------------------

    def describe_configs(self, name: str, now: Now, *, kind: int = TOPIC) -> Pending[dict[str, ConfigEntry]]:
        """Return the configs of a topic. With `kind=GROUP` or `kind=BROKER`, `name` is a group or a broker id."""

        def once() -> Steps[dict[str, ConfigEntry]]:
            node = yield from self._node_for(kind, name)
            (result,) = yield from describe_configs([(kind, name)], on_refusal=check_exists, node=node)
            return {
                config.name: ConfigEntry(
                    config.name, config.value, config.config_source, config.read_only, config.is_sensitive
                )
                for config in result.configs
            }

        return self.run(persist(once), now, f"describing the configs of {name}")

    def alter_configs(
        self, name: str, changes: Mapping[str, str | None], now: Now, *, kind: int = TOPIC
    ) -> Pending[None]:
        """Set configs atomically. None resets a config to its default."""
        steps = {(kind, name): setting_steps(changes)}

        def once() -> Steps[None]:
            node = yield from self._node_for(kind, name)
            yield from alter_configs(steps, on_refusal=check_exists, node=node)

        return self.run(persist(once), now, f"altering the configs of {name}")

    def describe_client_quotas(
        self, matching: Mapping[str, str | None], now: Now
    ) -> "Pending[list[ClientQuota]]":
        """Return the quotas of all entities, or of those with these names, such as {"user": "alice"}."""
        from rafka.client.reports.quotas import list_quotas

        return self.run(persist(lambda: list_quotas(matching)), now, "describing quotas")

    def alter_client_quotas(
        self, entity: Mapping[str, str | None], changes: Mapping[str, float | None], now: Now
    ) -> Pending[None]:
        """Set quotas atomically. The name None is a type's default entity; the value None removes a quota."""
        from rafka.client.reports.quotas import alter_quotas

        return self.run(persist(lambda: alter_quotas(entity, changes)), now, "altering quotas")

    def _node_for(self, kind: int, name: str) -> Steps[int | None]:
        """Return the broker whose own settings a resource is, or None if any broker can be asked."""
        if kind != BROKER or not name.isdecimal():
            return None
        if int(name) not in self.cluster.topology.addresses:
            yield from fetch_metadata([], self.cluster.topology)
        return int(name)

    # ---- records and offsets -------------------------------------------------------------------------

    def delete_records(
        self, before: Mapping[TopicPartition, int], now: Now
    ) -> Pending[dict[TopicPartition, int]]:
        """Delete the records before these offsets (-1: all); return the new log start offsets."""
        starts: dict[TopicPartition, int] = {}

        def once() -> Steps[dict[TopicPartition, int]]:
            # A finished partition is not repeated: offset -1 would delete newer records too.
            rest = {
                topic_partition: offset
                for topic_partition, offset in before.items()
                if topic_partition not in starts
            }
            yield from self._delete_records(rest, starts)
            return starts

        return self.run(persist(once), now, "deleting records")

    def _delete_records(
        self, before: Mapping[TopicPartition, int], starts: dict[TopicPartition, int]
    ) -> Steps[None]:
        """Make one attempt, and add the new log start offsets to `starts`. Raises the first error."""
        yield from self._must_exist([topic_partition[0] for topic_partition in before])
        by_node: dict[int, dict[str, dict[int, int]]] = {}
        for (name, partition), offset in before.items():
            leader = self.cluster.topology.leader(name, partition)
            if leader < 0:
                self.cluster.refresh()
                raise BrokerError(ErrorCode.LEADER_NOT_AVAILABLE, f"{name}-{partition}")
            by_node.setdefault(leader, {}).setdefault(name, {})[partition] = offset
        requests = [
            RequestStep(delete_records_request(topics, REQUEST_MS), node) for node, topics in by_node.items()
        ]
        errors: list[ClientError] = []
        for reply in (yield requests) if requests else ():
            if isinstance(reply, ClientError):
                errors.append(reply)
                continue
            assert isinstance(reply, DeleteRecordsResponse)
            for reported in reply.topics:
                for result in reported.partitions:
                    topic_partition = TopicPartition(reported.name, result.partition_index)
                    if result.error_code:
                        errors.append(BrokerError(result.error_code, str(topic_partition)))
                    else:
                        starts[topic_partition] = result.low_watermark
        if errors:
            self.cluster.refresh()
            raise errors[0]

    def list_offsets(
        self, times: Mapping[TopicPartition, int], now: Now
    ) -> Pending[dict[TopicPartition, OffsetAndTimestamp]]:
        """Return the first offset at or after each timestamp (ms, EARLIEST or LATEST); -1 if there is none."""
        wanted = {TopicPartition(*topic_partition): time for topic_partition, time in times.items()}

        def steps() -> Steps[dict[TopicPartition, OffsetAndTimestamp]]:
            yield from self._must_exist([topic_partition.topic for topic_partition in wanted])
            offsets, errors = yield from ask_leaders(self.cluster.topology, wanted)
            if errors:
                raise errors[0]
            return offsets

        return self.run(persist(steps), now, "a look-up of offsets")

    def _must_exist(self, names: Iterable[str]) -> Steps[None]:
        """Fetch the metadata of topics. Raises NotThere if one does not exist."""
        response = yield from fetch_metadata(dict.fromkeys(names))
        for reported in response.topics:
            check_exists(reported.error_code, reported.name or "")
        self.cluster.topology.learn(response)

    # ---- groups --------------------------------------------------------------------------------------

    def list_groups(self, now: Now) -> Pending[list[GroupListing]]:
        """Return all groups of all brokers, without those that only hold lineage records."""

        def once() -> Steps[list[GroupListing]]:
            yield from fetch_metadata([], self.cluster.topology)
            nodes = self.cluster.topology.addresses
            if not nodes:
                raise Unanswered("the cluster's metadata lists no brokers yet")
            replies = yield [RequestStep(ListGroupsRequest(), node) for node in nodes]
            groups: list[GroupListing] = []
            for reply in replies:
                if isinstance(reply, ClientError):
                    raise reply
                assert isinstance(reply, ListGroupsResponse)
                check(reply.error_code, "the groups")
                groups += [
                    GroupListing(group.group_id, group.protocol_type, group.group_state, group.group_type)
                    for group in reply.groups
                    if not is_lineage_group(group.group_id, group.protocol_type)
                ]
            return sorted(groups, key=lambda group: group.group_id)

        return self.run(persist(once), now, "listing groups")

    def describe_group(self, group_id: str, now: Now) -> Pending[GroupDescription]:
        """Return a group's state and members. Fails with GROUP_ID_NOT_FOUND if there is none."""
        group = CoordinatorClient(self.cluster, group_id)

        def once() -> Steps[GroupDescription]:
            node = yield from group.coordinator()
            description = yield from describe_any_group(node, group_id, with_rebalances=True)
            if description is None:
                raise BrokerError(ErrorCode.GROUP_ID_NOT_FOUND, f"group {group_id}")
            return description

        return self.run(group.persist(once), now, f"describing group {group_id}")

    def delete_group(self, group_id: str, now: Now) -> Pending[None]:
        """Delete a group without members, and its offsets."""
        group = CoordinatorClient(self.cluster, group_id)

        def once() -> Steps[None]:
            from rafka.client.dead_letters.progress import check_deletable

            yield from check_deletable(group_id)
            node = yield from group.coordinator()
            request = delete_groups_request(group_id)
            response = yield from call(request, DeleteGroupsResponse, node=node)
            (result,) = response.results
            check(result.error_code, f"group {group_id}", result.error_message)

        return self.run(group.persist(_deleted(once)), now, f"deleting group {group_id}")

    def group_offsets(self, group_id: str, now: Now) -> Pending[dict[TopicPartition, int]]:
        """Return all committed offsets of a group; of a share group, its start offsets."""
        group = CoordinatorClient(self.cluster, group_id)

        def once() -> Steps[dict[TopicPartition, int]]:
            node = yield from group.coordinator()
            if (yield from is_share_group(node, group_id)):
                from rafka.client.share.offsets import start_offsets

                return {
                    topic_partition: start
                    for topic_partition, (start, _) in (yield from start_offsets(node, group_id)).items()
                }
            yield from fetch_metadata(None, self.cluster.topology)  # newer versions name topics by id
            committed = yield from group.committed(None)
            return {topic_partition: position.offset for topic_partition, position in committed.items()}

        return self.run(group.persist(once), now, f"the offsets of group {group_id}")

    def alter_group_offsets(
        self, group_id: str, offsets: Mapping[TopicPartition, int], now: Now
    ) -> Pending[None]:
        """Commit offsets for a group without members."""
        wanted = {
            TopicPartition(*topic_partition): Position(offset) for topic_partition, offset in offsets.items()
        }
        group = CoordinatorClient(self.cluster, group_id)

        def once() -> Steps[None]:
            yield from self._must_exist([topic_partition.topic for topic_partition in wanted])
            node = yield from group.coordinator()
            if (yield from is_share_group(node, group_id)):
                from rafka.client.share.offsets import alter_start_offsets

                yield from alter_start_offsets(node, group_id, offsets.items())
            else:
                yield from group.commit(wanted)

        return self.run(group.persist(once), now, f"the offsets of group {group_id}")

    # ---- the cluster ---------------------------------------------------------------------------------

    def perform(self, attempt: Callable[[NetworkClient], Steps[T]], now: Now, about: str) -> Pending[T]:
        """Run the caller's script with retries. `about` names the operation in a timeout error."""
        return self.run(persist(lambda: attempt(self.cluster)), now, about)

    def describe_cluster(self, now: Now) -> Pending[ClusterDescription]:
        """Return the cluster's id and brokers."""

        def once() -> Steps[ClusterDescription]:
            response = yield from fetch_metadata([])
            brokers = [
                BrokerAddress(broker.node_id, broker.host, broker.port, broker.rack)
                for broker in response.brokers
            ]
            return ClusterDescription(response.cluster_id, response.controller_id, brokers)

        return self.run(persist(once), now, "describing the cluster")

    def close(self) -> Pending[None]:
        """Close the client. Pending operations fail with Closed."""
        pending = Pending[None]()
        self.abandon()
        self.out.settle(pending, None)
        return pending

    # ---- reports, imported on first use --------------------------------------------------------------

    def cluster_health(self, now: Now) -> "Pending[ClusterHealth]":
        """Return the state of the controllers, the brokers and all replicas."""
        from rafka.client.reports.health import cluster_health

        return self.perform(lambda cluster: cluster_health(cluster.topology), now, "the health check")

    def describe_quorum(self, now: Now) -> "Pending[QuorumStatus]":
        """Return the leader, voters and observers of the metadata quorum."""
        from rafka.client.reports.quorum import describe_quorum

        return self.run(persist(describe_quorum), now, "describing the quorum")

    def describe_brokers(self, now: Now) -> "Pending[list[BrokerStatus]]":
        """Return all brokers, including those that are down, with their numbers of replicas and leaders."""
        from rafka.client.reports.brokers import describe_brokers

        def once() -> "Steps[list[BrokerStatus]]":
            return (yield from describe_brokers((yield from fetch_metadata(None))))

        return self.run(persist(once), now, "describing the brokers")

    def topic_status(self, name: str, now: Now) -> "Pending[TopicStatus]":
        """Return a topic's replica placement, replication problems, offsets, sizes and durability."""
        from rafka.client.reports.topic import topic_status

        return self.perform(
            lambda cluster: topic_status(cluster.topology, name), now, f"describing topic {name}"
        )

    def group_lag(self, group_id: str, now: Now) -> "Pending[GroupLag]":
        """Return a group's members and lag. Fails with GROUP_ID_NOT_FOUND if there is no such group."""
        from rafka.client.reports.lag import group_lag

        def once() -> "Steps[GroupLag]":
            metadata = yield from fetch_metadata(None, self.cluster.topology)
            lag = yield from group_lag(self.cluster.topology, metadata, group_id)
            if lag is None:
                raise BrokerError(ErrorCode.GROUP_ID_NOT_FOUND, f"group {group_id}")
            return lag

        return self.run(persist(once), now, f"the lag of group {group_id}")

    # ---- transactions, imported on first use ---------------------------------------------------------

    def list_transactions(self, now: Now) -> "Pending[list[TransactionDescription]]":
        """Return all transactional ids, each with its current or last transaction."""
        from rafka.client.reports.transactions import list_transactions

        return self.perform(lambda cluster: list_transactions(cluster.topology), now, "listing transactions")

    def describe_transaction(self, transactional_id: str, now: Now) -> "Pending[TransactionDescription]":
        """Return the current or last transaction of an id."""
        from rafka.client.reports.transactions import describe_transaction

        return self.perform(
            lambda cluster: describe_transaction(cluster.topology, transactional_id),
            now,
            "describing a transaction",
        )

    def abort_transaction(self, transactional_id: str, now: Now) -> "Pending[TransactionOutcome]":
        """Abort the open transaction of an id, if any, and fence its producer. A commit may arrive first."""
        from rafka.client.reports.transactions import abort_transaction

        return self.perform(
            lambda cluster: abort_transaction(cluster.topology, transactional_id),
            now,
            "aborting a transaction",
        )

    def describe_producers(
        self, partitions: Iterable[TopicPartition], now: Now
    ) -> "Pending[list[ActiveProducer]]":
        """Return the idempotent and transactional producers that the partitions' leaders know."""
        from rafka.client.reports.transactions import describe_producers

        topic_partitions = [TopicPartition(*topic_partition) for topic_partition in partitions]
        return self.perform(
            lambda cluster: describe_producers(cluster.topology, topic_partitions),
            now,
            "describing producers",
        )

    def hanging_transactions(self, topics: Iterable[str] | None, now: Now) -> "Pending[list[ActiveProducer]]":
        """Return the transactions that are open in a partition although no coordinator will end them."""
        from rafka.client.reports.transactions import hanging_transactions

        names = None if topics is None else list(topics)
        return self.perform(
            lambda cluster: hanging_transactions(cluster.topology, names), now, "finding hanging transactions"
        )

    def abort_hanging_transaction(self, producer: "ActiveProducer", now: Now) -> Pending[None]:
        """Write an abort marker for a result of `hanging_transactions`."""
        from rafka.client.reports.transactions import abort_hanging_transaction

        return self.perform(
            lambda cluster: abort_hanging_transaction(cluster.topology, producer),
            now,
            "aborting a transaction",
        )


def _deleted(once: Callable[[], Steps[None]]) -> Callable[[], Steps[None]]:
    """Wrap a deletion for retries: after a lost response, it counts as success if nothing is left to delete."""
    is_in_doubt = False

    def again() -> Steps[None]:
        nonlocal is_in_doubt
        try:
            yield from once()
        except Unanswered:
            is_in_doubt = True
            raise
        except BrokerError as error:
            if not is_in_doubt or error.code not in GONE:
                raise

    return again
