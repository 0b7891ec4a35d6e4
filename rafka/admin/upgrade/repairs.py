"""Finds what an upgrade would refuse or treat differently in a cluster, which may still run the previous release.

A *repair* is a sentence that names such a thing, and the command that deals with it.
"""

import shlex
from collections.abc import Iterator
from itertools import starmap

from rafka.client.compaction import TopicCleanup, expiry_text, keeping_command, look_up_cleanup
from rafka.client.configs import config_values, skip_refused
from rafka.client.dead_letters.letters import QUEUE_SETTING, TRACEBACKS_SUFFIX
from rafka.client.lineage.graph import (
    DEAD_LETTERS,
    GROUP,
    INSERT,
    SHARE_GROUP,
    LineageGraph,
)
from rafka.client.lineage.record import APPLICATION
from rafka.client.lineage.report import expiring_tables, lineage_graph
from rafka.client.lineage.survey import LineageDetail, LineageSurvey, SurveyedGroup
from rafka.client.lineage.text import divergence_text
from rafka.client.network.topology import Topology
from rafka.client.offsets import TopicPartition
from rafka.client.protections import unencrypted_text
from rafka.client.reports.coverage import unencrypted_copies
from rafka.client.reports.probes.prober import BrokerProber, impatient
from rafka.client.reports.topic_scan import offset_ranges
from rafka.client.script import Steps
from rafka.client.share.declaration import has_dead_letters
from rafka.core.config.resource_types import GROUP as GROUP_RESOURCE
from rafka.core.config.security.encryption import ENCRYPTION_KEY
from rafka.core.config.sources import DYNAMIC_GROUP
from rafka.core.record.compression import Codecs
from rafka.programs.results.programs import output_topics


def cluster_repairs(topology: Topology, codecs: Codecs, now_ms: int) -> Steps[list[str]]:
    """Return the repairs, and a sentence for each part of the cluster that the user could not see."""
    survey = LineageSurvey(BrokerProber(topology), codecs)
    yield from impatient(survey.run(LineageDetail.EDGES))
    graph = lineage_graph(survey, now_ms)
    cleanups = yield from look_up_cleanup(survey.topics)
    repairs = [divergence_text(part) for part in graph.parts() if part.divergences]
    repairs += yield from expiring_tables(survey)
    repairs += [
        *graph.warnings,
        *_expiring_letters(graph, cleanups),
        *_expiring_results(survey, graph, cleanups),
    ]
    repairs += starmap(unencrypted_text, unencrypted_copies(graph).items())
    repairs += (
        f"mirror {mirror.name} stops copying a topic that it cannot encrypt: {notice}"
        for mirror in survey.mirrors
        for notice in mirror.notices
        if f" {ENCRYPTION_KEY} " in notice
    )
    repairs += yield from _discarding_groups(graph)
    ranges: dict[str, dict[TopicPartition, range]] = {}
    for part in graph.parts():
        for topic in graph.input_topics(part.id) if part.kind == GROUP else ():
            if topic not in ranges:
                ranges[topic] = yield from offset_ranges(topology, topic)
            repairs += _new_starts(part.name, survey.groups[part.name], topic, ranges[topic])
    if hidden := sorted(survey.topics.keys() - cleanups.keys()):
        repairs.append(f"{len(hidden)} topic(s), such as {hidden[0]}, need DescribeConfigs to be checked")
    return [*dict.fromkeys(repairs), *graph.caveats]


def _expiring_letters(graph: LineageGraph, cleanups: dict[str, TopicCleanup]) -> Iterator[str]:
    queues = sorted(graph.nodes[edge.target].name for edge in graph.edges if edge.role == DEAD_LETTERS)
    for topic in (name for queue in queues for name in (queue, queue + TRACEBACKS_SUFFIX)):
        if topic in cleanups and cleanups[topic].limits:
            command = keeping_command(topic, cleanups[topic])
            yield f"retention deletes the dead letters in {topic}: keep them with {command}"


def _expiring_results(
    survey: LineageSurvey, graph: LineageGraph, cleanups: dict[str, TopicCleanup]
) -> Iterator[str]:
    """Yield the expiring outputs for which `health` does not fail, since they may be meant to expire."""
    changing = {view.name for view in survey.views or () if view.details.can_retract}
    for part in graph.parts():
        if part.kind == APPLICATION or (part.kind == INSERT and part.name in changing):
            for topic in output_topics(graph, part):
                if topic in cleanups and cleanups[topic].limits:
                    yield f"if {part.title} writes a table, {expiry_text(topic, cleanups[topic])}"


def _discarding_groups(graph: LineageGraph) -> Steps[list[str]]:
    """Return the share groups for which nobody has named a dead-letter topic, or chosen to have none."""
    groups = [part.name for part in graph.parts() if part.kind == SHARE_GROUP]
    if not groups or not (yield from has_dead_letters()):
        return []
    own_settings = yield from config_values(
        GROUP_RESOURCE, groups, on_refusal=skip_refused, source=DYNAMIC_GROUP
    )
    return [
        f"share group {group} discards failed jobs, at which a Worker now stops unless it may change the group: run"
        f" `rafka group config {shlex.quote(group)} --set {shlex.quote(f'{QUEUE_SETTING}=dlq.{group}')}"
        " --set errors.deadletterqueue.copy.record.enable=true`"
        for group, settings in own_settings.items()
        if QUEUE_SETTING not in settings
    ]


def _new_starts(
    name: str, group: SurveyedGroup, topic: str, ranges: dict[TopicPartition, range]
) -> list[str]:
    """Return a repair if a group lacks a usable offset in partitions that have records."""
    indexes = [
        str(partition.partition)
        for partition, stored in sorted(ranges.items())
        if stored and group.offsets.get(partition, -1) < stored.start
    ]
    if not indexes:
        return []
    partitions = f"{topic}:{','.join(indexes)}"
    problem = f"group {name} has no valid offset in {partitions}, where Rafka's consumers now begin at the first record"
    command = f"rafka group reset-offsets {shlex.quote(name)} --topic {partitions} --to-latest --execute"
    return [f"{problem}: to skip those records, run `{command}`"]
