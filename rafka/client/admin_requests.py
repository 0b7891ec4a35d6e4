"""Builds the administrative requests of the clients and the commands.

Each function imports its own message, so that a short command loads only the messages that it sends.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from rafka.core.message import Message
from rafka.core.types import Uuid

if TYPE_CHECKING:
    from rafka.core.security.acl.model import AclFilter


class SettingStep(NamedTuple):
    """One operation of an IncrementalAlterConfigs request."""

    name: str
    config_operation: int
    value: str | None


def describe_configs_request(kind: int, names: Iterable[str], keys: Iterable[str] | None = None) -> Message:
    """Return the request for some settings of resources of one type, or for all their settings."""
    from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource

    wanted = None if keys is None else list(keys)
    resources = [
        DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=wanted)
        for name in names
    ]
    return DescribeConfigsRequest(resources=resources)


def incremental_alter_configs_request(kind: int, name: str, steps: Iterable[SettingStep]) -> Message:
    """Return the request that makes all of some changes to a resource, or none."""
    from rafka.core.api.incremental_alter_configs_request import (
        AlterableConfig,
        AlterConfigsResource,
        IncrementalAlterConfigsRequest,
    )

    configs = [
        AlterableConfig(name=step.name, config_operation=step.config_operation, value=step.value)
        for step in steps
    ]
    return IncrementalAlterConfigsRequest(
        resources=[AlterConfigsResource(resource_type=kind, resource_name=name, configs=configs)]
    )


def create_topics_request(
    name: str, partitions: int, replicas: int, settings: Iterable[tuple[str, str]], timeout_ms: int
) -> Message:
    """Return the request for one new topic. A count of -1 takes the broker's default."""
    from rafka.core.api.create_topics_request import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest

    configs = [CreatableTopicConfig(name=key, value=text) for key, text in settings]
    topic = CreatableTopic(name=name, num_partitions=partitions, replication_factor=replicas, configs=configs)
    return CreateTopicsRequest(topics=[topic], timeout_ms=timeout_ms)


def delete_topics_request(names: Sequence[str], timeout_ms: int) -> Message:
    """Return the request that deletes topics, with the fields of all its versions."""
    from rafka.core.api.delete_topics_request import DeleteTopicsRequest, DeleteTopicState

    states = [DeleteTopicState(name=name) for name in names]
    return DeleteTopicsRequest(topics=states, topic_names=list(names), timeout_ms=timeout_ms)


def create_partitions_request(name: str, count: int, timeout_ms: int) -> Message:
    """Return the request that raises a topic's number of partitions to `count`."""
    from rafka.core.api.create_partitions_request import CreatePartitionsRequest, CreatePartitionsTopic

    topic = CreatePartitionsTopic(name=name, count=count, assignments=None)
    return CreatePartitionsRequest(topics=[topic], timeout_ms=timeout_ms)


def delete_records_request(name: str, starts: Mapping[int, int], timeout_ms: int) -> Message:
    """Return the request that gives some of a topic's partitions new first offsets."""
    from rafka.core.api.delete_records_request import (
        DeleteRecordsPartition,
        DeleteRecordsRequest,
        DeleteRecordsTopic,
    )

    partitions = [
        DeleteRecordsPartition(partition_index=index, offset=start) for index, start in starts.items()
    ]
    return DeleteRecordsRequest(
        topics=[DeleteRecordsTopic(name=name, partitions=partitions)], timeout_ms=timeout_ms
    )


def list_groups_request() -> Message:
    """Return the request for the groups that one broker coordinates."""
    from rafka.core.api.list_groups_request import ListGroupsRequest

    return ListGroupsRequest()


def delete_groups_request(group_id: str) -> Message:
    """Return the request that deletes one group."""
    from rafka.core.api.delete_groups_request import DeleteGroupsRequest

    return DeleteGroupsRequest(groups_names=[group_id])


def describe_log_dirs_request() -> Message:
    """Return the request for all of a broker's replicas."""
    from rafka.core.api.describe_log_dirs_request import DescribeLogDirsRequest

    return DescribeLogDirsRequest(topics=None)


def describe_acls_request(wanted: "AclFilter") -> Message:
    """Return the request for the ACLs that match a filter."""
    from rafka.core.api.describe_acls_request import DescribeAclsRequest
    from rafka.core.security.acl.wire import filter_fields

    return DescribeAclsRequest(**filter_fields(wanted))


def describe_cluster_request(endpoint_type: int) -> Message:
    """Return the request for the brokers or for the controllers."""
    from rafka.core.api.describe_cluster_request import DescribeClusterRequest

    return DescribeClusterRequest(endpoint_type=endpoint_type)


def update_features_request(levels: Mapping[str, int], upgrade_type: int, *, validate_only: bool) -> Message:
    """Return the request that changes the levels of features."""
    from rafka.core.api.update_features_request import FeatureUpdateKey, UpdateFeaturesRequest

    updates = [
        FeatureUpdateKey(feature=name, max_version_level=level, upgrade_type=upgrade_type)
        for name, level in levels.items()
    ]
    return UpdateFeaturesRequest(feature_updates=updates, validate_only=validate_only)


def add_raft_voter_request(
    node: int, directory_id: Uuid, listener: tuple[str, str, int], timeout_ms: int
) -> Message:
    """Return the request that makes a controller a voter."""
    from rafka.core.api.add_raft_voter_request import AddRaftVoterRequest, Listener

    name, host, port = listener
    return AddRaftVoterRequest(
        cluster_id=None,
        timeout_ms=timeout_ms,
        voter_id=node,
        voter_directory_id=directory_id,
        listeners=[Listener(name=name, host=host, port=port)],
    )


def remove_raft_voter_request(node: int, directory_id: Uuid) -> Message:
    """Return the request that ends a controller's vote."""
    from rafka.core.api.remove_raft_voter_request import RemoveRaftVoterRequest

    return RemoveRaftVoterRequest(cluster_id=None, voter_id=node, voter_directory_id=directory_id)


def describe_user_scram_credentials_request(name: str | None) -> Message:
    """Return the request for one user's credentials, or with None for those of all."""
    from rafka.core.api.describe_user_scram_credentials_request import (
        DescribeUserScramCredentialsRequest,
        UserName,
    )

    return DescribeUserScramCredentialsRequest(users=[] if name is None else [UserName(name=name)])


def create_delegation_token_request(owner: str | None, renewers: Iterable[str], lifetime_ms: int) -> Message:
    """Return the request for a new token. Without an owner, the token is the sender's."""
    from rafka.core.api.create_delegation_token_request import CreatableRenewers, CreateDelegationTokenRequest

    users = [
        CreatableRenewers(principal_type="User", principal_name=name.removeprefix("User:"))
        for name in renewers
    ]
    request = CreateDelegationTokenRequest(renewers=users, max_lifetime_ms=lifetime_ms)
    if owner is not None:
        request.owner_principal_type = "User"
        request.owner_principal_name = owner.removeprefix("User:")
    return request


def renew_delegation_token_request(hmac: bytes, period_ms: int) -> Message:
    """Return the request that moves a token's expiry."""
    from rafka.core.api.renew_delegation_token_request import RenewDelegationTokenRequest

    return RenewDelegationTokenRequest(hmac=hmac, renew_period_ms=period_ms)


def expire_delegation_token_request(hmac: bytes) -> Message:
    """Return the request that ends a token at once."""
    from rafka.core.api.expire_delegation_token_request import ExpireDelegationTokenRequest

    return ExpireDelegationTokenRequest(hmac=hmac, expiry_time_period_ms=-1)


def describe_delegation_token_request() -> Message:
    """Return the request for all tokens that the sender may see."""
    from rafka.core.api.describe_delegation_token_request import DescribeDelegationTokenRequest

    return DescribeDelegationTokenRequest(owners=None)
