"""Keeps the group settings, SCRAM users and quotas that a mirror copies equal to the source's.

`metadata/mirrors/entities.py` calls these *entities*. Each round (see `rounds.py`) has these stages:

    ApiVersions ──▶ ListConfigResources, DescribeUserScramCredentials, DescribeClientQuotas ──▶ DescribeConfigs
                ──▶ UpdateMirror, if anything differs

An entity is removed here only if the source has answered for its kind, and does not have the entity.
"""

from typing import Final

from rafka.core.api.api_versions_response import ApiVersionsResponse
from rafka.core.api.describe_client_quotas_request import DescribeClientQuotasRequest
from rafka.core.api.describe_client_quotas_response import DescribeClientQuotasResponse
from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_configs_response import DescribeConfigsResponse, DescribeConfigsResult
from rafka.core.api.describe_user_scram_credentials_request import DescribeUserScramCredentialsRequest
from rafka.core.api.describe_user_scram_credentials_response import DescribeUserScramCredentialsResponse
from rafka.core.api.list_config_resources_request import ListConfigResourcesRequest
from rafka.core.api.list_config_resources_response import ListConfigResourcesResponse
from rafka.core.api.update_mirror_request import SourceEntity, SourceEntityValue, UpdateMirrorRequest
from rafka.core.api.update_mirror_response import UpdateMirrorResponse
from rafka.core.config.group import GROUP_SETTINGS
from rafka.core.config.remote.mirror import COPIES_GROUP_SETTINGS
from rafka.core.config.resource_types import GROUP
from rafka.core.config.sources import DYNAMIC_GROUP
from rafka.core.errors import ErrorCode, code_of
from rafka.core.message import Message
from rafka.core.metadata.capabilities import MIRRORED_ENTITIES, is_available
from rafka.core.metadata.features import (
    PREVIOUS_RELEASE,
    release_of,
    release_text,
    supported_in,
    versions_request,
)
from rafka.core.metadata.mirrors.entities import (
    EntityContents,
    EntityKind,
    credential_text,
    entity_title,
    local_entities,
    marked_entities,
    quota_key,
    selects_entity,
)
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.rounds import FULL_EVERY, Rounds, StageOutcomes
from rafka.core.node.mirrors.source import SourceCluster
from rafka.core.quota.entity import entity_of
from rafka.core.types import Now

ENTITIES_A_REQUEST: Final = 200
_GROUPS_HIDDEN: Final = (
    "group settings do not follow: give the mirror's user DescribeConfigs on the source's cluster and groups, "
    f"or set {COPIES_GROUP_SETTINGS}=false"
)


class EntityRounds(Rounds):
    """The periodic copying of entities, on the one broker that follows the source's metadata."""

    def __init__(self, node: NodeContext, source: SourceCluster) -> None:
        super().__init__(node, source, "groups")
        self._wanted: EntityContents = {}
        """The entities that this round has read from the source."""
        self._answered_kinds: set[EntityKind] = set()
        self._hidden: set[str] = set()
        """The keys of the entities that the source lists, but does not show."""
        self._refusals: list[str] = []
        self._notices: list[str] = []
        """The notices of the round that is under way."""

    @property
    def interval_ms(self) -> int:
        """Entities rarely change, so they are compared only as often as topic settings, except after a failure."""
        return self.source.mirror.interval_ms * (1 if self.problems else FULL_EVERY)

    def first_stage(self, now: Now) -> None:
        """Ask which requests the source understands."""
        self._wanted, self._answered_kinds, self._hidden = {}, set(), set()
        self._refusals, self._notices = [], []
        if self.source.problem or not self.source.brokers:
            self.finish(now, has_more=True)
        else:
            self.ask([(self.source.address, versions_request())], self._list, now)

    def _list(self, outcomes: StageOutcomes, now: Now) -> None:
        """Ask the broker that has answered for the kinds of entities that the mirror copies."""
        broker, _, versions = outcomes[0]
        if not isinstance(versions, ApiVersionsResponse):
            self.failed("group settings, users and quotas", versions)
            self.finish(now)
            return
        mirror = self.source.mirror
        requests: list[Message] = []
        # Version 0 of the request lists only the subscriptions to client metrics.
        lists_groups = any(
            api.api_key == ListConfigResourcesRequest.API_KEY and api.max_version >= 1
            for api in versions.api_keys
        )
        if mirror.copies_group_settings and lists_groups:
            requests.append(ListConfigResourcesRequest(resource_types=[GROUP]))
        if mirror.copies_users and release_of(supported_in(versions)) >= PREVIOUS_RELEASE:
            requests.append(DescribeUserScramCredentialsRequest(users=None, with_keys=True))
        elif mirror.copies_users:
            needed = f"Rafka {release_text(PREVIOUS_RELEASE)} or later"
            self._refusals.append(
                f"users: the source must be {needed} to give out credentials. Reset users.include"
            )
        if mirror.copies_quotas:
            requests.append(DescribeClientQuotasRequest())
        self.ask([(broker, request) for request in requests], self._describe, now)

    def _describe(self, outcomes: StageOutcomes, now: Now) -> None:
        """Take the users and the quotas, and ask for the settings of the groups that have any."""
        groups: list[str] = []
        for _, _, response in outcomes:
            if isinstance(response, ListConfigResourcesResponse):
                groups = self._groups_in(response)
            elif isinstance(response, DescribeUserScramCredentialsResponse):
                self._take_users(response)
            elif isinstance(response, DescribeClientQuotasResponse):
                self._take_quotas(response)
            else:
                self.failed("group settings, users and quotas", response)
        resources = [
            DescribeConfigsResource(resource_type=GROUP, resource_name=group_id, configuration_keys=None)
            for group_id in groups
        ]
        requests = [
            (outcomes[0][0], DescribeConfigsRequest(resources=resources[start : start + ENTITIES_A_REQUEST]))
            for start in range(0, len(resources), ENTITIES_A_REQUEST)
        ]
        self.ask(requests, self._update, now)

    def _groups_in(self, response: ListConfigResourcesResponse) -> list[str]:
        if response.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
            self._notices.append(_GROUPS_HIDDEN)
        elif response.error_code:
            self.failed("group settings", response.error_code)
        else:
            self._answered_kinds.add(EntityKind.GROUP)
        names = (resource.resource_name for resource in response.config_resources)
        return [name for name in names if selects_entity(self.source.mirror, EntityKind.GROUP.key(name))]

    def _take_users(self, response: DescribeUserScramCredentialsResponse) -> None:
        if response.error_code:
            self._refusals.append(
                f"users: the source gives out no credentials ({code_of(response.error_code).name}). "
                "It needs an authorizer, and the mirror's user needs Describe and ClusterAction on its cluster"
            )
            return
        self._answered_kinds.add(EntityKind.USER)
        for result in response.results:
            self._wanted[EntityKind.USER.key(result.user)] = {
                str(info.mechanism): credential_text(
                    info.iterations, info.salt, info.stored_key, info.server_key
                )
                for info in result.credential_infos
                if info.stored_key
            }

    def _take_quotas(self, response: DescribeClientQuotasResponse) -> None:
        if response.error_code:
            self._refusals.append(
                f"quotas: the source does not show them ({code_of(response.error_code).name}). "
                "The mirror's user needs DescribeConfigs on its cluster"
            )
            return
        self._answered_kinds.add(EntityKind.QUOTA)
        for entry in response.entries or ():
            entity = entity_of((part.entity_type, part.entity_name) for part in entry.entity)
            self._wanted[quota_key(entity)] = {quota.key: repr(quota.value) for quota in entry.values}

    def _take_group(self, result: DescribeConfigsResult) -> None:
        key = EntityKind.GROUP.key(result.resource_name)
        if result.error_code:
            self._hidden.add(key)
            self._notices.append(f"{entity_title(key)} cannot be read: {code_of(result.error_code).name}")
            return
        overrides = {
            entry.name: entry.value or "" for entry in result.configs if entry.config_source == DYNAMIC_GROUP
        }
        self._wanted[key] = {name: text for name, text in overrides.items() if name in GROUP_SETTINGS}
        if unknown := sorted(overrides.keys() - GROUP_SETTINGS.keys()):
            self._notices.append(f"of {entity_title(key)}, Rafka does not have {', '.join(unknown)}")

    def _update(self, outcomes: StageOutcomes, now: Now) -> None:
        """Take the groups' settings, and send the controller the entities that differ."""
        for _, _, response in outcomes:
            if isinstance(response, DescribeConfigsResponse):
                for result in response.results:
                    self._take_group(result)
            else:
                self._answered_kinds.discard(EntityKind.GROUP)
                self.failed("group settings", response)
        differing, mirror = self._differing(), self.source.mirror
        if differing and not is_available(MIRRORED_ENTITIES, self.node.image):
            self._notices.append("group settings follow only once no node of this cluster runs Apache Kafka")
            differing = []
        requests = [
            UpdateMirrorRequest(
                name=mirror.name,
                revision=mirror.revision,
                source_cluster_id=self.source.cluster_id,
                entities=differing[start : start + ENTITIES_A_REQUEST],
            )
            for start in range(0, len(differing), ENTITIES_A_REQUEST)
        ]
        self.ask([(self.node.image.node_id, request) for request in requests], self._updated, now)

    def _differing(self) -> list[SourceEntity]:
        """Return the selected entities that have another content here, with the source's content."""
        image, mirror = self.node.image, self.source.mirror
        # The metadata marks the entities that this mirror has copied. An empty content removes such an entity.
        local, marked = local_entities(image), marked_entities(image, mirror.name)
        wanted: EntityContents = {key: {} for key in marked}
        wanted |= {key: content for key, content in self._wanted.items() if content}
        return [
            SourceEntity(
                key=key,
                entity_content=[SourceEntityValue(name=name, text=text) for name, text in content.items()],
            )
            for key, content in wanted.items()
            # A mark without an entity on either side is sent too, so that the controller removes the mark.
            if content != local.get(key)
            and key.partition(":")[0] in self._answered_kinds
            and key not in self._hidden
            and selects_entity(mirror, key)
        ]

    def _updated(self, outcomes: StageOutcomes, now: Now) -> None:
        """Report the entities that the controller has refused, and end the round."""
        for _, _, response in outcomes:
            if not isinstance(response, UpdateMirrorResponse):
                self.failed("the controller", response)
            elif response.error_code:
                self.failed("the controller", response.error_code)
            else:
                self._notices += (
                    f"{entity_title(refusal.name)} cannot be copied: {refusal.reason}"
                    for refusal in response.refusals
                )
        self._wanted, self.notices = {}, self._notices
        self.finish(now, refusals=self._refusals)
