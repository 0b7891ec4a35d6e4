"""Keeps a mirror's topics, partitions, leader epochs, settings and ACLs equal to the source's.

Each round (see `rounds.py`) reads from the source, and sends the differences to this cluster's controller:

    Metadata ──▶ DescribeConfigs, DescribeAcls ──▶ UpdateMirror, if anything differs

A setting is copied if the source's topic overrides it, or if its value there differs from the default here, because
after a failover the topic must keep its records for as long as it did at the source. `uncopied_settings.py`
deals with the settings that do not simply follow.

A topic whose records have come through this cluster is not mirrored back, so mirrors cannot loop. A mirror with a
prefix leaves out the topics that the source itself mirrors. Otherwise each of three regions would get another
region's records twice, by two routes.
"""

from typing import Final

from rafka.core.api.describe_acls_request import DescribeAclsRequest
from rafka.core.api.describe_acls_response import DescribeAclsResponse
from rafka.core.api.describe_configs_request import DescribeConfigsRequest, DescribeConfigsResource
from rafka.core.api.describe_configs_response import DescribeConfigsResponse, DescribeConfigsResult
from rafka.core.api.metadata_response import MetadataResponseTopic
from rafka.core.api.update_mirror_request import (
    SourceAcl,
    SourceTopic,
    SourceTopicSetting,
    UpdateMirrorRequest,
)
from rafka.core.api.update_mirror_response import UpdateMirrorResponse
from rafka.core.config import resolve, sources
from rafka.core.config.log import SEGMENT_BYTES_MIN
from rafka.core.config.resource_types import TOPIC
from rafka.core.config.setting import entries
from rafka.core.config.topic import (
    MIRROR_NAME,
    MIRROR_ORIGINS,
    MIRROR_SOURCE,
    MIRROR_STATE,
    MIRRORING,
    READ_ONLY,
    STOPPED,
    TOPIC_SETTINGS,
)
from rafka.core.errors import ConfigError, ErrorCode, code_of
from rafka.core.message import Message
from rafka.core.metadata.mirrors.acls import followed_acls, is_echoed
from rafka.core.metadata.mirrors.model import (
    SCHEMAS_LEFT_OUT,
    UNREVERSED,
    has_failed_over,
    is_epoch_due,
    source_id,
)
from rafka.core.metadata.mirrors.tiering import added_tiering
from rafka.core.metadata.topics.histories import lacks_history
from rafka.core.metadata.topics.origins import copied_origin_records
from rafka.core.node.context import NodeContext
from rafka.core.node.mirrors.rounds import FULL_EVERY, Receiver, Rounds, StageOutcomes
from rafka.core.node.mirrors.source import SourceCluster, all_topics
from rafka.core.node.mirrors.uncopied_settings import (
    TRANSLATED,
    differs_in_protections,
    notices_of_settings,
    uncopied_settings,
)
from rafka.core.record.schema_id import SCHEMAS_TOPIC
from rafka.core.security.acl.model import AclFilter
from rafka.core.security.acl.wire import acl_fields, acl_of, filter_fields
from rafka.core.types import Now, Uuid

TOPICS_A_ROUND: Final = 200
"""The most topics whose settings one round reads."""
_ACLS: Final = ""
"""The key of the ACLs among the refused topics."""


class TopicRounds(Rounds):
    """The periodic copying of topics, settings and ACLs, on the one broker that follows the source's metadata."""

    def __init__(self, node: NodeContext, source: SourceCluster) -> None:
        super().__init__(node, source, "metadata")
        self._count = 0
        """The number of rounds so far, not counting those that only continued unfinished work."""
        self._compared: set[Uuid] = set()
        """The topics whose settings have been read since the last full round began."""
        self._present: set[Uuid] = set()
        """The source's ids of the wanted topics whose names existed in this cluster in the last round."""
        self._prefixes: set[str] = set()
        """The prefixes with which the source mirrors this cluster's topics."""
        self._has_acls = False
        """Whether the ACLs have been dealt with since the last full round began."""
        self._has_more = False
        self._refusals: dict[str, str] = {}
        """Why a topic cannot be mirrored, by its name at the source."""
        self._frozen: set[str] = set()
        """The source's names of the mirrored topics that are read-only there."""
        self._unreversed: set[str] = set()
        """The topics that have failed over from this cluster to the source, and are not being mirrored back."""
        self._uncopied: dict[str, dict[str, str]] = {}
        """By a topic's name at the source: its encryption and legal hold (its protections), and the settings not
        copied.
        """
        self._passed_over: set[Uuid] = set()
        """The source's ids of the selected topics that are not mirrored, because the source has them from elsewhere."""
        self._protected: set[str] = set()
        """The topics of this round that differ only in their protections, their tiering or their history id."""

    def first_stage(self, now: Now) -> None:
        """Ask for the source's topics."""
        if not self._has_more:
            self._count += 1
        if self._count % FULL_EVERY == 0 and not self._has_more:
            self._compared.clear()
            self._has_acls = False
        self._has_more = False
        self.ask([(self.source.address, all_topics())], self._describe, now)

    def _describe(self, outcomes: StageOutcomes, now: Now) -> None:
        """Take the source's metadata, and ask for the ACLs and the settings that are due to be compared."""
        source = self.source
        _, _, metadata = outcomes[0]
        source.learn(metadata, now)
        if source.problem:
            self.failed("metadata", source.problem)
            self._end(now)
            return
        wanted = {name: topic for name, topic in source.topics.items() if self._is_wanted(name, topic)}
        self._refusals = {
            name: reason for name, reason in self._refusals.items() if name in wanted or name == _ACLS
        }
        self._frozen &= wanted.keys()
        self._uncopied = {name: settings for name, settings in self._uncopied.items() if name in wanted}
        self._protected.clear()
        self._unreversed = {
            name for name in self._unreversed if name in wanted and not self._is_followed(name, wanted[name])
        }
        local_topics, prefix = self.node.image.topics, source.mirror.prefix
        present = {topic.topic_id for name, topic in wanted.items() if prefix + name in local_topics}
        # A topic that has disappeared from this cluster is compared again, so that it can be created.
        self._compared -= self._present - present
        self._present = present
        names = [name for name, topic in wanted.items() if topic.topic_id not in self._compared]
        # Topics that do not exist here yet come first.
        names.sort(key=lambda name: prefix + name in local_topics)
        self._has_more = len(names) > TOPICS_A_ROUND
        resources = [
            DescribeConfigsResource(resource_type=TOPIC, resource_name=name, configuration_keys=None)
            for name in names[:TOPICS_A_ROUND]
        ]
        requests: list[tuple[Receiver, Message]] = []
        if resources:
            requests.append((source.address, DescribeConfigsRequest(resources=resources)))
        if source.mirror.copies_acls and not self._has_acls:
            requests.append((source.address, DescribeAclsRequest(**filter_fields(AclFilter()))))
        self.ask(requests, self._update, now)

    def leaves_out(self, name: str, topic: MetadataResponseTopic) -> bool:
        """Whether a topic of the source is known not to get a copy here."""
        return (
            not self._is_wanted(name, topic) or name in self._refusals or topic.topic_id in self._passed_over
        )

    def _is_wanted(self, name: str, topic: MetadataResponseTopic) -> bool:
        """Whether a topic of the source is mirrored, or ought to be."""
        mirror = self.source.mirror
        if self.node.image.own_config(mirror.prefix + name).get(MIRROR_NAME) == mirror.name:
            return self._is_followed(name, topic)
        return not topic.is_internal and mirror.selects_topic(name)

    def _is_followed(self, name: str, topic: MetadataResponseTopic) -> bool:
        """Whether this mirror is copying the topic now, and the source has not replaced it with another of that
        name.
        """
        image, mirror = self.node.image, self.source.mirror
        local_config = image.own_config(mirror.prefix + name)
        is_mirrored = (local_config.get(MIRROR_NAME), local_config.get(MIRROR_STATE)) == (
            mirror.name,
            MIRRORING,
        )
        return is_mirrored and source_id(image, mirror.prefix + name) == topic.topic_id

    def _update(self, outcomes: StageOutcomes, now: Now) -> None:
        """Send the controller the topics and ACLs that differ from the source's."""
        source, mirror = self.source, self.source.mirror
        request = UpdateMirrorRequest(
            name=mirror.name, revision=mirror.revision, source_cluster_id=source.cluster_id
        )
        topics = {
            name: _described(name, topic)
            for name, topic in source.topics.items()
            if self._has_grown(name, topic)
        }
        for _, _, response in outcomes:
            if isinstance(response, DescribeConfigsResponse):
                for result in response.results:
                    if (described := self._with_settings(result)) is not None:
                        topics[described.name] = described
            elif isinstance(response, DescribeAclsResponse):
                request.acls = self._acls(response)
            else:
                self.failed("settings", response)
        request.topics = list(topics.values())
        if request.topics or request.acls is not None or not mirror.source_cluster_id:
            self.ask([(self.node.image.node_id, request)], self._updated, now)
        else:
            self._end(now)

    def _has_grown(self, name: str, topic: MetadataResponseTopic) -> bool:
        """Whether a mirrored topic needs more partitions or a higher leader epoch to keep up with the source."""
        if not self._is_followed(name, topic):
            return False
        local_partitions = self.node.image.topics[self.source.mirror.prefix + name].partitions
        pairs = zip(local_partitions, topic.partitions, strict=False)
        return len(local_partitions) < len(topic.partitions) or any(
            is_epoch_due(local.leader_epoch, remote.leader_epoch) for local, remote in pairs
        )

    def _with_settings(self, result: DescribeConfigsResult) -> SourceTopic | None:
        """Return a topic with its settings, if it is new here or they differ. Otherwise note any reason to leave it
        out.
        """
        image, source, name = self.node.image, self.source, result.resource_name
        topic = source.topics.get(name)
        local_name = source.mirror.prefix + name
        if topic is None or result.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            return None
        self._compared.add(topic.topic_id)
        self._refusals.pop(name, None)
        self._unreversed.discard(name)
        self._passed_over.discard(topic.topic_id)
        if result.error_code:
            self._refusals[name] = f"the source does not show its settings: {code_of(result.error_code).name}"
            return None
        source_config = {entry.name: entry.value or "" for entry in result.configs}
        # The origins are the ids of the clusters through which the topic's records have been mirrored.
        origins = entries(source_config.get(MIRROR_ORIGINS, ""))
        settings = self._followed_settings(result)
        uncopied = uncopied_settings(result, source.mirror)
        derived_from = [source.mirror.prefix + origin for origin in topic.origins]
        self._uncopied.pop(name, None)
        if self._is_followed(name, topic):
            if uncopied:
                self._uncopied[name] = uncopied
            if source_config.get(READ_ONLY) == "true":
                self._frozen.add(name)
            else:
                self._frozen.discard(name)
            if self._has_settings(local_name, settings):
                needs_history = lacks_history(image, local_name, topic.earlier_ids)
                needs_origins = bool(copied_origin_records(image, local_name, derived_from))
                needs_protection = differs_in_protections(local_name, uncopied, source.mirror, image)
                needs_tiering = added_tiering(local_name, uncopied, source.mirror, image, self.node.settings)
                if not (needs_history or needs_origins or needs_protection or needs_tiering):
                    return None
                self._protected.add(name)
        elif not self._admit_new_topic(name, topic, source_config):
            return None
        described = _described(name, topic)
        described.origins = [*origins, source.cluster_id]
        described.earlier_ids = topic.earlier_ids
        described.derived_from = derived_from
        settings |= {key: text for key, text in uncopied.items() if key in TRANSLATED}
        described.settings = [SourceTopicSetting(name=key, value=text) for key, text in settings.items()]
        return described

    def _has_settings(self, local_name: str, settings: dict[str, str]) -> bool:
        local_config = self.node.image.own_config(local_name)
        return all(local_config.get(key) == settings.get(key) for key in self.source.mirror.followed_settings)

    def _admit_new_topic(
        self, name: str, topic: MetadataResponseTopic, source_config: dict[str, str]
    ) -> bool:
        """Return whether a selected topic of the source gets a copy here. If it does not, note the reason."""
        mirror = self.source.mirror
        own_id = self.source.own_id
        local_topics = self.node.image.topics
        came_from_here = own_id in entries(source_config.get(MIRROR_ORIGINS, ""))
        if came_from_here and not self._is_independent(source_config):  # mirroring it would make a loop
            # Its name is that of a local topic, possibly after the prefix of the source's mirror.
            self._prefixes.update(
                name[:start] for start in range(1, len(name)) if name[start:] in local_topics
            )
            if has_failed_over(source_config, mirror.name, own_id) and not mirror.prefix:
                self._unreversed.add(name)
            self._passed_over.add(topic.topic_id)
            return False
        if source_config.get(MIRROR_STATE) == MIRRORING and not mirror.copies_mirrored:
            self._passed_over.add(topic.topic_id)
            return False
        local_name = mirror.prefix + name
        if local_name in local_topics:
            self._refusals[name] = f"this cluster has a topic {local_name} of its own"
            return False
        return True

    def _is_independent(self, source_config: dict[str, str]) -> bool:
        """Whether a former copy is now another region's own topic: it takes writes, and its original is gone."""
        if not self.source.mirror.prefix or source_config.get(MIRROR_STATE) != STOPPED:
            return False
        return all(
            topic_id.hex() != source_config.get(MIRROR_SOURCE) for topic_id in self.node.image.topics_by_id
        )

    def _followed_settings(self, result: DescribeConfigsResult) -> dict[str, str]:
        """Return the settings to copy: those that the source's topic overrides, or that differ from the defaults
        here.
        """
        defaults = resolve.topic_defaults(self.node.image.layers())
        settings = {}
        for entry in result.configs:
            if entry.name in self.source.mirror.followed_settings and entry.value is not None:
                try:
                    text = TOPIC_SETTINGS[entry.name].parse(entry.value)
                except ConfigError:
                    text = _nearest_value(entry.name, entry.value)
                if entry.config_source == sources.DYNAMIC_TOPIC or text != defaults[entry.name][0]:
                    settings[entry.name] = text
        return settings

    def _acls(self, response: DescribeAclsResponse) -> list[SourceAcl] | None:
        """Return the ACLs that this cluster should have from the source, or None if they cannot be copied."""
        if response.error_code:
            self._has_acls = True
            self._refusals[_ACLS] = f"the source does not show them: {code_of(response.error_code).name}"
            return None
        self._refusals.pop(_ACLS, None)
        source_acls = [
            acl_of(description, resource) for resource in response.resources for description in resource.acls
        ]
        if is_echoed(source_acls, self.source.mirror, self.node.image, self._prefixes):
            self._has_acls = True
            self._refusals[_ACLS] = (
                "the source copies this cluster's: turn acls.enable off in one of the mirrors"
            )
            return None
        acls = followed_acls(source_acls, self.source.mirror, self.node.image)
        return [SourceAcl(**acl_fields(acl)) for acl in acls]

    def _updated(self, outcomes: StageOutcomes, now: Now) -> None:
        """Take the controller's response. The changed topics are compared again in the next round."""
        _, request, response = outcomes[0]
        assert isinstance(request, UpdateMirrorRequest)
        if isinstance(response, UpdateMirrorResponse) and not response.error_code:
            refused = {refusal.name: refusal.reason for refusal in response.refusals}
            self._refusals |= refused
            if response.error_message:
                self._refusals[_ACLS] = response.error_message
            self._has_acls = self._has_acls or request.acls is not None
            # A protection that this cluster cannot give would be asked for again at once, and for ever.
            settled = refused.keys() | self._protected
            changed = [topic for topic in request.topics if topic.name not in settled]
            self._has_more = self._has_more or bool(changed)  # the next round sees whether all of it was done
        else:
            changed = request.topics
            self.failed(
                "the controller",
                response.error_code if isinstance(response, UpdateMirrorResponse) else response,
            )
        self._compared.difference_update(topic.topic_id for topic in changed)
        self._end(now)

    def _leaves_schemas_out(self) -> bool:
        """Whether the mirror copies records without the source's schemas, and the operator has not chosen that."""
        mirror, schemas = self.source.mirror, self.source.topics.get(SCHEMAS_TOPIC)
        if schemas is None or not mirror.topics.include or mirror.topics.excludes(SCHEMAS_TOPIC):
            return False
        is_copied = MIRROR_NAME in self.node.image.own_config(mirror.prefix + SCHEMAS_TOPIC)
        return not is_copied and not mirror.selects_topic(SCHEMAS_TOPIC)

    def _end(self, now: Now) -> None:
        refusals = [f"{name or 'ACLs'}: {reason}" for name, reason in self._refusals.items()]
        self.notices = [
            f"{name} is read-only at the source: if another mirror was promoted, its new records arrive only after "
            "`rafka mirror reverse` at the source"
            for name in sorted(self._frozen)
        ]
        self.notices += [f"{name}: {UNREVERSED}" for name in sorted(self._unreversed)]
        if self._leaves_schemas_out():
            self.notices.append(SCHEMAS_LEFT_OUT)
        self.notices += notices_of_settings(self._uncopied, self.source.mirror, self.node.image)
        self.finish(now, has_more=self._has_more, refusals=refusals)


def _nearest_value(name: str, text: str) -> str:
    """Return what to copy in place of a value that Rafka does not accept.

    Before 4.0, Kafka allowed smaller segments. The controller says what is wrong with any other value.
    """
    return str(SEGMENT_BYTES_MIN) if name == "segment.bytes" and text.isdecimal() else text


def _described(name: str, topic: MetadataResponseTopic) -> SourceTopic:
    return SourceTopic(
        name=name,
        topic_id=topic.topic_id,
        replication_factor=len(topic.partitions[0].replica_nodes),
        leader_epochs=[partition.leader_epoch for partition in topic.partitions],
    )
