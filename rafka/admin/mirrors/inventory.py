"""Reads everything in one of a mirror's clusters that applications depend on, so that two clusters can be compared.

A mirror copies topics from one cluster to another, but never those of tenants. `prefix_of` returns the tenant's
prefix in a name, or "" if the name belongs to no tenant.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from enum import StrEnum
from typing import Final, TypeVar

import attrs

from rafka.admin.mirrors.groups import placed_in
from rafka.admin.mirrors.procedure import MirrorProcedure, MirrorSide, at, offsets_of
from rafka.client.configs import config_values, skip_refused
from rafka.client.errors import BrokerError, NotAuthorized, Unsupported, check
from rafka.client.group.requests import offset_fetch_request, read_offsets
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.reports.groups import SHARE
from rafka.client.reports.quotas import list_quotas
from rafka.client.reports.tenants import tenant_names
from rafka.client.script import Steps, call
from rafka.client.security.acls import describe_acls
from rafka.client.share.offsets import started_partitions
from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.describe_user_scram_credentials_request import DescribeUserScramCredentialsRequest
from rafka.core.api.describe_user_scram_credentials_response import DescribeUserScramCredentialsResponse
from rafka.core.api.list_config_resources_request import ListConfigResourcesRequest
from rafka.core.api.list_config_resources_response import ListConfigResourcesResponse
from rafka.core.api.list_groups_request import ListGroupsRequest
from rafka.core.api.list_groups_response import ListedGroup, ListGroupsResponse
from rafka.core.api.offset_fetch_response import OffsetFetchResponse
from rafka.core.config import sources
from rafka.core.config.resource_types import BROKER, GROUP, TOPIC
from rafka.core.config.security.authorization import SUPER_USERS
from rafka.core.errors import ErrorCode, RafkaError
from rafka.core.metadata.features import release_of, supported_in, versions_request
from rafka.core.metadata.topics.names import BROKERS_TOPICS
from rafka.core.quota.entity import entity_of, entity_text
from rafka.core.security.acl.model import Acl, AclFilter
from rafka.core.tenant.names import prefix_of, prefix_of_principal

T = TypeVar("T")
RESOURCES_A_REQUEST: Final = 200
_WITHOUT_MEMBERS: Final = ("", "Empty", "Dead")
OverridesByName = dict[str, dict[str, str]]
"""The settings that each topic or group overrides, by its name."""


class ItemKind(StrEnum):
    """The kinds of things that can follow a move or stay behind."""

    MIRROR = "mirror"
    TOPIC = "topic"
    RECORDS = "records"
    TOPIC_SETTING = "topic setting"
    GROUP = "group"
    GROUP_SETTINGS = "group settings"
    USER = "user"
    ACL = "acl"
    QUOTA = "quota"
    TENANT = "tenant"
    SCHEMAS = "schemas"
    PROGRAM = "program"
    FEATURE = "feature"
    NODE = "node"
    LOG = "log"


@attrs.frozen
class InventoriedGroup:
    """A group of any type, and how far it has read."""

    group_type: str
    has_members: bool
    has_had_members: bool
    """False for a group whose offsets were only committed from outside, for example by a mirror."""
    offsets: Mapping[TopicPartition, int] = attrs.field(factory=dict)
    """The committed offsets, or the start offsets of a share group."""
    unfinished: Mapping[TopicPartition, int] = attrs.field(factory=dict)
    """For a share group: the number of records from the start offset on that it has yet to finish, if known."""
    is_hidden: bool = False
    """Whether the user may not read the group's offsets."""
    placed: frozenset[TopicPartition] = frozenset()
    """The partitions whose offsets a mirror has copied here, and nobody has changed since."""

    def taken_back(self, source_offsets: Mapping[TopicPartition, int]) -> list[TopicPartition]:
        """Return the partitions whose copied offsets the source has lowered or deleted since.

        A deletion does not count in a topic in which the group has an offset of its own, because it has moved here.
        """
        own_topics = {partition.topic for partition in self.offsets.keys() - self.placed}
        return [
            partition
            for partition, offset in sorted(self.offsets.items())
            if partition in self.placed and source_offsets.get(partition, -1) < offset
            if partition in source_offsets or partition.topic not in own_topics
        ]


@attrs.frozen
class ClusterInventory:
    """What a cluster has, as far as one user may see it. What belongs to a tenant is left out."""

    topic_names: Sequence[str] = ()
    topics: OverridesByName = attrs.field(factory=dict)
    """The settings of the topics that were asked about."""
    ends: Mapping[TopicPartition, int] = attrs.field(factory=dict)
    """The high watermarks of the topics that were asked about."""
    groups: Mapping[str, InventoriedGroup] = attrs.field(factory=dict)
    group_settings: OverridesByName = attrs.field(factory=dict)
    users: Mapping[str, frozenset[tuple[int, bytes]]] = attrs.field(factory=dict)
    """The mechanism and the salt of each credential. Equal salts show that one credential is a copy of the other."""
    super_users: Sequence[str] = ()
    """The principals of the super users, if the user may read the brokers' settings."""
    acls: frozenset[Acl] = frozenset()
    quotas: Mapping[str, Mapping[str, float]] = attrs.field(factory=dict)
    """By the text of the entity."""
    tenants: Sequence[str] = ()
    unreadable: Mapping[ItemKind, str] = attrs.field(factory=dict)
    """The kinds that could not be read, each with the reason."""


def take_inventory(side: MirrorSide, topics: Collection[str]) -> MirrorProcedure[ClusterInventory]:
    """Read a cluster's inventory, with the ends of `topics`. Raises RafkaError only if the cluster does not answer."""
    unreadable: dict[ItemKind, str] = {}

    def read(kind: ItemKind, script: Callable[[Topology], Steps[T]]) -> MirrorProcedure[T | None]:
        try:
            return (yield from at(side, script))
        except RafkaError as error:
            unreadable[kind] = str(error)
            return None

    names = yield from at(side, topic_names)
    existing = [name for name in names if name in topics]
    settings = yield from read(
        ItemKind.TOPIC_SETTING, lambda _: overridden_settings(TOPIC, existing, sources.DYNAMIC_TOPIC)
    )
    groups = yield from read(ItemKind.GROUP, group_progress)
    ends = yield from read(ItemKind.RECORDS, lambda topology: offsets_of(topology, existing))
    group_settings = yield from read(ItemKind.GROUP_SETTINGS, _group_settings)
    users = yield from read(ItemKind.USER, _users)
    super_users = (yield from read(ItemKind.USER, _super_users)) if users else None
    acls = yield from read(ItemKind.ACL, cluster_acls)
    quotas = yield from read(ItemKind.QUOTA, _quotas)
    tenants = yield from read(ItemKind.TENANT, _tenants)
    return ClusterInventory(
        topic_names=names,
        topics=settings or {},
        ends=ends or {},
        groups=groups or {},
        group_settings=group_settings or {},
        users=users or {},
        super_users=super_users or (),
        acls=acls or frozenset(),
        quotas=quotas or {},
        tenants=tenants or (),
        unreadable=unreadable,
    )


def topic_names(topology: Topology) -> Steps[list[str]]:
    """Return the names of all topics but those of the brokers and of tenants."""
    metadata = yield from fetch_metadata(None, topology)
    names = (topic.name or "" for topic in metadata.topics if not topic.is_internal)
    return sorted(name for name in names if name and name not in BROKERS_TOPICS and not prefix_of(name))


def group_progress(
    topology: Topology, only: Collection[str] | None = None, *, group_type: str = ""
) -> Steps[dict[str, InventoriedGroup]]:
    """Return the groups that the brokers list, by their ids. `only` and `group_type` narrow the result."""
    yield from fetch_metadata(None, topology)
    groups = {}
    for node in sorted(topology.addresses):
        listed = yield from call(ListGroupsRequest(), ListGroupsResponse, node=node)
        check(listed.error_code, "the groups")
        for group in listed.groups:
            is_wanted = (only is None or group.group_id in only) and group_type in ("", group.group_type)
            if is_wanted and not prefix_of(group.group_id):
                groups[group.group_id] = yield from _progress_of(topology, node, group)
    return groups


def _progress_of(topology: Topology, node: int, group: ListedGroup) -> Steps[InventoriedGroup]:
    group_id, is_share = group.group_id, SHARE in (group.group_type, group.protocol_type)
    progress = InventoriedGroup(
        SHARE if is_share else group.group_type.lower() or "classic",
        has_members=group.group_state not in _WITHOUT_MEMBERS,
        has_had_members=is_share or bool(group.protocol_type),
    )
    try:
        if is_share:
            starts = yield from started_partitions(node, group_id)
            return attrs.evolve(
                progress,
                offsets={partition: start.start_offset for partition, start in starts.items()},
                unfinished={partition: start.lag for partition, start in starts.items() if start.lag >= 0},
                placed=frozenset(partition for partition, start in starts.items() if start.is_placed),
            )
        response = yield from call(
            offset_fetch_request(topology, group_id, None, with_placed=True), OffsetFetchResponse, node=node
        )
        positions = read_offsets(topology, response, group_id)
    except NotAuthorized:  # whoever may describe the cluster is shown all groups, but not their offsets
        return attrs.evolve(progress, is_hidden=True)
    offsets = {partition: position.offset for partition, position in positions.items()}
    return attrs.evolve(progress, offsets=offsets, placed=placed_in(topology, response))


def cluster_acls(_topology: Topology) -> Steps[frozenset[Acl]]:
    """Return all ACLs but those of tenants. A cluster without an authorizer has none."""
    try:
        acls = yield from describe_acls(AclFilter())
    except BrokerError as error:
        if error.code != ErrorCode.SECURITY_DISABLED:
            raise
        return frozenset()
    return frozenset(
        acl for acl in acls if not prefix_of(acl.name) and not prefix_of_principal(acl.principal)
    )


def overridden_settings(
    resource_type: int, names: Sequence[str], config_source: int
) -> Steps[OverridesByName]:
    """Return the settings of topics or groups whose values come from `config_source`."""
    overrides: dict[str, dict[str, str]] = {}
    for start in range(0, len(names), RESOURCES_A_REQUEST):
        some_names = names[start : start + RESOURCES_A_REQUEST]
        overrides |= yield from config_values(
            resource_type, some_names, on_refusal=check, source=config_source
        )
    return overrides


def _group_settings(_topology: Topology) -> Steps[OverridesByName]:
    try:
        response = yield from call(
            ListConfigResourcesRequest(resource_types=[GROUP]), ListConfigResourcesResponse
        )
    except Unsupported as error:
        raise Unsupported("the cluster is too old to list the groups that have settings") from error
    check(response.error_code, "the groups with settings")
    names = sorted(
        entry.resource_name for entry in response.config_resources if not prefix_of(entry.resource_name)
    )
    overrides = yield from overridden_settings(GROUP, names, sources.DYNAMIC_GROUP)
    return {name: settings for name, settings in overrides.items() if settings}


def _users(_topology: Topology) -> Steps[dict[str, frozenset[tuple[int, bytes]]]]:
    request = DescribeUserScramCredentialsRequest(users=None, with_salts=True)
    response = yield from call(request, DescribeUserScramCredentialsResponse)
    check(response.error_code, "the users", response.error_message)
    return {
        result.user: frozenset((info.mechanism, info.salt) for info in result.credential_infos)
        for result in response.results
        if not prefix_of(result.user)
    }


def _super_users(topology: Topology) -> Steps[list[str]]:
    if not (brokers := (yield from fetch_metadata([], topology)).brokers):
        return []
    node = brokers[0].node_id
    settings = yield from config_values(
        BROKER, [str(node)], [SUPER_USERS], on_refusal=skip_refused, node=node
    )
    texts = settings.get(str(node), {}).values()
    return [principal.strip() for text in texts for principal in text.split(";")]


def _quotas(_topology: Topology) -> Steps[dict[str, dict[str, float]]]:
    return {
        entity_text(entity_of(quota.entity.items())): quota.values
        for quota in (yield from list_quotas({}))
        if not any(prefix_of(name or "") for name in quota.entity.values())
    }


def _tenants(_topology: Topology) -> Steps[list[str]]:
    is_rafka = release_of(supported_in((yield from call(versions_request(), ApiVersionsResponse))))
    return (yield from tenant_names()) if is_rafka else []
