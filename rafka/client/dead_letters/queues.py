"""Lists the dead-letter queues of a cluster, with their programs and their waiting letters."""

from typing import Final

import attrs

from rafka.client.dead_letters.letters import (
    QUEUE_ENABLED,
    DeadLetter,
    is_named_like_queue,
    redrive_group,
)
from rafka.client.dead_letters.progress import read_progress
from rafka.client.dead_letters.reader import count_waiting
from rafka.client.dead_letters.share_groups import setting_of
from rafka.client.group.requests import find_coordinator
from rafka.client.lineage.graph import DEAD_LETTERS, GROUP, TOPIC, LineageGraph, LineageNode
from rafka.client.lineage.report import describe_lineage
from rafka.client.lineage.survey import LineageDetail
from rafka.client.network.topology import Topology
from rafka.client.reports.topic_scan import offset_ranges
from rafka.client.script import Steps
from rafka.core.config.resource_types import TOPIC as TOPIC_RESOURCE
from rafka.core.errors import RafkaError
from rafka.core.record.compression import Codecs

DESCRIBED_TOPICS_MAX: Final = 1000
"""In a cluster with more topics, their settings are not searched for queues that no group uses yet."""


@attrs.frozen
class DeadLetterQueue:
    """A topic of dead letters."""

    topic: str
    programs: tuple[str, ...]
    """The programs that declare the topic for their letters, such as "view revenue"."""
    waiting: int | None
    """The number of letters that were neither redriven nor dismissed, or None if the topic cannot be read."""
    is_exact: bool
    """If false, `waiting` is an upper bound."""


def program_graph(topology: Topology, codecs: Codecs) -> Steps[LineageGraph]:
    """Return the readers and writers of all topics. Their states do not matter here, so no clock is needed."""
    return describe_lineage(topology, codecs, 0, LineageDetail.EDGES)


def describe_queues(
    topology: Topology, codecs: Codecs, graph: LineageGraph | None = None
) -> Steps[list[DeadLetterQueue]]:
    """Return all queues that the user may see. A given `graph` must have at least the detail EDGES."""
    if graph is None:
        graph = yield from program_graph(topology, codecs)
    queues = []
    for topic in (yield from queue_names(graph)):
        queue = yield from describe_queue(topology, topic, codecs, graph)
        queues.append(queue)
    return queues


def queue_names(graph: LineageGraph) -> Steps[list[str]]:
    """Return the topics that are queues by a program's declaration, by their settings or by their names."""
    topics = [node.name for node in graph.nodes.values() if node.kind == TOPIC]
    names = {topic for topic in topics if is_named_like_queue(topic) or _declaring(graph, topic)}
    if len(topics) <= DESCRIBED_TOPICS_MAX:
        enabled = yield from setting_of(TOPIC_RESOURCE, topics, QUEUE_ENABLED)
        names.update(topic for topic, text in enabled.items() if text == "true")
    return sorted(names)


def describe_queue(
    topology: Topology, topic: str, codecs: Codecs, graph: LineageGraph
) -> Steps[DeadLetterQueue]:
    """Return one queue. A queue that cannot be read raises no error, so that it does not hide the others."""
    programs = tuple(program.title for program in _declaring(graph, topic))
    may_have_progress = f"{GROUP}:{redrive_group(topic)}" in graph.nodes or bool(graph.failures)
    try:
        logs = yield from offset_ranges(topology, topic)
        progress = (yield from read_progress(topology, list(logs))) if may_have_progress else {}
        waiting, is_exact = yield from count_waiting(topology, logs, progress, codecs)
    except RafkaError:
        return DeadLetterQueue(topic, programs, None, is_exact=False)
    if waiting and not may_have_progress and "groups" in graph.hidden:
        try:
            yield from find_coordinator(topology, redrive_group(topic))
        except RafkaError:  # a redrive may have passed letters that this user counts
            is_exact = False
    return DeadLetterQueue(topic, programs, waiting, is_exact)


def program_of(letter: DeadLetter, graph: LineageGraph) -> str:
    """Return the name of a letter's program. A topology's letters lack the name, so the graph supplies it."""
    if letter.program:
        return letter.program
    candidates = _declaring(graph, letter.queue.topic)
    if letter.origin is not None:
        candidates = [node for node in candidates if letter.origin.topic in graph.input_topics(node.id)]
    return " or ".join(node.name for node in candidates)


def _declaring(graph: LineageGraph, topic: str) -> list[LineageNode]:
    return [node for node, role in graph.users(topic) if role == DEAD_LETTERS]
