"""The client script that reads a cluster's contents (see `state.py`). It works with Rafka and with Apache Kafka.

A script is a generator that yields requests and receives the responses. `prefix_of` returns the prefix that marks a
name as a tenant's, if the name has one.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final, TypeVar

from rafka.admin.balance.reassignments import targets
from rafka.admin.contents.state import (
    MIN_IN_SYNC,
    RETENTION,
    ContentKind,
    ObservedContents,
    ObservedMirror,
    ObservedTopic,
    OwnSettings,
    WantedContents,
)
from rafka.client.admin_requests import describe_user_scram_credentials_request
from rafka.client.configs import EVERY_BROKER, describe_configs
from rafka.client.errors import ClientError, NotAuthorized, Unsupported, check, is_retriable
from rafka.client.lineage.report import describe_lineage
from rafka.client.lineage.survey import LineageDetail
from rafka.client.mirror_status import describe_mirrors
from rafka.client.network.discovery import fetch_metadata
from rafka.client.network.network_client import NetworkClient
from rafka.client.network.topology import Topology
from rafka.client.reports.growth import growth_refusal
from rafka.client.reports.quotas import list_quotas
from rafka.client.reports.tenants import tenant_names
from rafka.client.script import RequestStep, Steps, call
from rafka.client.security.acls import describe_acls
from rafka.client.security.users import credentials_by_user
from rafka.core.api.describe_configs_response import DescribeConfigsResult
from rafka.core.api.describe_user_scram_credentials_response import DescribeUserScramCredentialsResponse
from rafka.core.api.metadata_response import MetadataResponse
from rafka.core.config.resource_types import BROKER, GROUP, TOPIC
from rafka.core.config.restoring import RESTORE_MARK
from rafka.core.config.security.secret import HIDDEN
from rafka.core.config.sources import DYNAMIC_ALL_BROKERS, DYNAMIC_GROUP, DYNAMIC_TOPIC
from rafka.core.config.topic import MIRROR_MARKS, MIRROR_STATE, STOPPED
from rafka.core.errors import ErrorCode
from rafka.core.metadata.tenants.settings import TENANT_SETTINGS
from rafka.core.metadata.topics.names import BROKERS_TOPICS
from rafka.core.quota.entity import QuotaEntity, entity_of
from rafka.core.security.acl.model import Acl, AclFilter
from rafka.core.tenant.image import TENANT
from rafka.core.tenant.names import prefix_of
from rafka.net.compression import Compression

T = TypeVar("T")
BATCH: Final = 200
"""The most resources in one request."""
_LACKING: Final = (ErrorCode.UNSUPPORTED_VERSION, ErrorCode.SECURITY_DISABLED)
"""The errors that mean that the cluster does not support a kind of resource at all."""
_RAFKAS_OWN: Final = {kind: f"this cluster has no {kind}s: they need Rafka" for kind in ("tenant", "mirror")}
"""The messages for the kinds of resources that Apache Kafka does not have."""


def observe_contents(
    cluster: NetworkClient, wanted: WantedContents, *, is_whole: bool = False
) -> Steps[ObservedContents]:
    """Read the parts of the cluster's contents that a plan for `wanted` needs.

    With `is_whole`, running reassignments are always read, so that every topic has the replica counts that it will
    have after its moves.

    A kind of resource that the cluster lacks, or refuses to show, is recorded as unreadable. A tenant's resources
    are visible only to that tenant's clients.
    """
    unreadable: dict[ContentKind, str] = {}
    lacking: set[ContentKind] = set()

    def read(kind: ContentKind, declared: object, steps: Steps[T], nothing: T) -> Steps[T]:
        """Run `steps` if this kind is declared or may be pruned. Return `nothing` if it is neither, or is
        unreadable.
        """
        try:
            return (yield from steps) if declared or kind in wanted.prefixes else nothing
        except ClientError as error:
            if is_retriable(error):
                raise
            # The broker refuses some requests from any client that belongs to a tenant.
            is_closed = "closed to tenants" in str(error)
            if is_closed or isinstance(error, Unsupported) or getattr(error, "code", None) in _LACKING:
                lacking.add(kind)
            unreadable[kind] = (
                _RAFKAS_OWN.get(kind, str(error)) if kind in lacking and not is_closed else str(error)
            )
            return nothing

    metadata = yield from fetch_metadata(None, cluster.topology)
    salts: dict[tuple[str, str], bytes] = {}
    return ObservedContents(
        brokers=tuple(sorted(broker.node_id for broker in metadata.brokers)),
        cluster=(yield from read("cluster", wanted.cluster, _cluster(), {})),
        tenants=(yield from read("tenant", wanted.tenants or wanted.acls, _tenants(), {})),
        topics=(
            yield from read("topic", wanted.topics, _topics(cluster.topology, metadata, wanted, is_whole), {})
        ),
        users=(yield from read("user", wanted.users, _users(wanted, salts), {})),
        acls=(yield from read("acl", wanted.acls or wanted.users, _acls(), frozenset())),
        quotas=(yield from read("quota", wanted.quotas or wanted.users, _quotas(), {})),
        mirrors=(yield from read("mirror", wanted.mirrors, _mirrors(cluster), {})),
        groups=(yield from read("group", wanted.groups, _groups(list(wanted.groups)), {})),
        unreadable=unreadable,
        lacking=frozenset(lacking),
        salts=salts,
    )


def at_broker(node: int, steps: Steps[T]) -> Steps[T]:
    """Run a script, but send to `node` every request that does not name a broker."""
    reply: object = None
    while True:
        try:
            step = steps.throw(reply) if isinstance(reply, ClientError) else steps.send(reply)
        except StopIteration as end:
            result: T = end.value
            return result
        if isinstance(step, RequestStep) and step.node is None:
            step = RequestStep(step.request, node, step.lane, step.timeout_ms, step.version_max)
        try:
            reply = yield step
        except ClientError as error:
            reply = error


def _described(kind: int, names: Sequence[str]) -> Steps[list[DescribeConfigsResult]]:
    return describe_configs([(kind, name) for name in names], on_refusal=_skip_missing)


def _skip_missing(code: int, name: str, message: str | None) -> None:
    if code != ErrorCode.RESOURCE_NOT_FOUND:
        check(code, name or "the cluster's settings", message)


def _own(result: DescribeConfigsResult, source: int) -> OwnSettings:
    """Return the settings whose values come from `source`, which leaves out the inherited ones."""
    return {
        config.name: HIDDEN if config.is_sensitive else config.value or ""
        for config in result.configs
        if config.config_source == source
    }


def _cluster() -> Steps[OwnSettings]:
    (result,) = yield from _described(BROKER, [EVERY_BROKER])
    return _own(result, DYNAMIC_ALL_BROKERS)


def _groups(names: Sequence[str]) -> Steps[Mapping[str, OwnSettings]]:
    results = yield from _described(GROUP, names)
    return {result.resource_name: _own(result, DYNAMIC_GROUP) for result in results}


def _tenants() -> Steps[Mapping[str, OwnSettings]]:
    results = yield from _described(TENANT, (yield from tenant_names()))
    return {
        result.resource_name: {
            config.name: config.value or "" for config in result.configs if config.name in TENANT_SETTINGS
        }
        for result in results
    }


def _topics(
    topology: Topology, metadata: MetadataResponse, wanted: WantedContents, is_whole: bool
) -> Steps[Mapping[str, ObservedTopic]]:
    """Describe the topics that are declared, and those that may be pruned."""

    def matters(name: str) -> bool:
        is_internal_or_tenants = name in BROKERS_TOPICS or prefix_of(name)
        return name in wanted.topics or (wanted.covers("topic", name) and not is_internal_or_tenants)

    reported = {topic.name: topic for topic in metadata.topics if topic.name and matters(topic.name)}
    for name, topic in reported.items():
        check(topic.error_code, name)
    counts = {
        name: {len(partition.replica_nodes) for partition in topic.partitions}
        for name, topic in reported.items()
    }
    # A moving partition lists both its old and its new replicas, so count the replicas of its target instead.
    if is_whole or _has_other_factor(wanted, counts):
        with suppress(NotAuthorized):
            target_replicas, _ = yield from targets(metadata)
            counts |= _counted(target_replicas.items())
    names = list(reported)
    settings: dict[str, OwnSettings] = {}
    min_isr: dict[str, int] = {}
    retention: dict[str, dict[str, str]] = {}
    for start in range(0, len(names), BATCH):
        for result in (yield from _described(TOPIC, names[start : start + BATCH])):
            settings[result.resource_name] = _own(result, DYNAMIC_TOPIC)
            text = next((config.value for config in result.configs if config.name == MIN_IN_SYNC), None)
            min_isr[result.resource_name] = int(text or 1)
            retention[result.resource_name] = {
                config.name: config.value or "" for config in result.configs if config.name in RETENTION
            }
    growths = {
        name: count
        for name, topic in wanted.topics.items()
        if name in reported and (count := topic.partitions or 0) > len(reported[name].partitions)
    }
    refusals = yield from _growth_refusals(topology, growths)
    return {
        name: ObservedTopic(
            topic_id=topic.topic_id,
            partitions=len(topic.partitions),
            replica_counts=frozenset(counts[name]),
            in_sync=min((len(partition.isr_nodes) for partition in topic.partitions), default=0),
            min_in_sync=min_isr.get(name, 1),
            settings={
                key: text
                for key, text in settings.get(name, {}).items()
                if key not in (*MIRROR_MARKS, RESTORE_MARK)
            },
            is_mirrored=settings.get(name, {}).get(MIRROR_STATE, STOPPED) != STOPPED,
            retention=retention.get(name, {}),
            growth_refusal=refusals.get(name),
        )
        for name, topic in reported.items()
    }


def _growth_refusals(topology: Topology, counts: Mapping[str, int]) -> Steps[dict[str, str | None]]:
    """Ask for each topic whether it may grow to a number of partitions."""
    refusals = {}
    if counts:
        graph = yield from describe_lineage(topology, Compression(), 0, LineageDetail.EDGES)
        for name, count in counts.items():
            refusals[name] = yield from growth_refusal(topology, graph, name, count)
    return refusals


def _has_other_factor(wanted: WantedContents, counts: Mapping[str, set[int]]) -> bool:
    """Whether a topic's partitions have another number of replicas than is declared."""
    factors = {name: topic.replication_factor for name, topic in wanted.topics.items() if name in counts}
    return any(factor is not None and counts[name] != {factor} for name, factor in factors.items())


def _counted(goals: Iterable[tuple[tuple[str, int], Sequence[int]]]) -> dict[str, set[int]]:
    """Return the distinct replica counts of each topic, given the target replicas of each partition."""
    counts = defaultdict[str, set[int]](set)
    for (name, _), replicas in goals:
        counts[name].add(len(replicas))
    return counts


def _mirrors(cluster: NetworkClient) -> Steps[Mapping[str, ObservedMirror]]:
    mirrors = yield from describe_mirrors(cluster.topology)
    return {
        mirror.name: ObservedMirror(mirror.state, mirror.settings)
        for mirror in mirrors
        if mirror.revision >= 0
    }


def _users(
    wanted: WantedContents, salts: dict[tuple[str, str], bytes]
) -> Steps[Mapping[str, tuple[str, ...]]]:
    """Return each user's mechanisms, and fill `salts` if a wanted user has one."""
    with_salts = any(user.salt for user in wanted.users.values())
    request = describe_user_scram_credentials_request(None, with_salts=with_salts)
    answer = yield from call(request, DescribeUserScramCredentialsResponse)
    check(answer.error_code, "users", answer.error_message)
    by_user = credentials_by_user(answer)
    salts |= {
        (name, mechanism): credential.salt
        for name, credentials in by_user.items()
        for mechanism, credential in credentials.items()
    }
    return {name: tuple(sorted(credentials)) for name, credentials in by_user.items()}


def _acls() -> Steps[frozenset[Acl]]:
    return frozenset(acl for acl in (yield from describe_acls(AclFilter())) if not prefix_of(acl.name))


def _quotas() -> Steps[Mapping[QuotaEntity, Mapping[str, float]]]:
    return {
        entity_of(quota.entity.items()): quota.values
        for quota in (yield from list_quotas({}))
        if not any(prefix_of(name or "") for name in quota.entity.values())
    }
