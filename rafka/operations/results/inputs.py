"""Finds out whether a program's input topics still have all that its result was made from."""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress

import attrs

from rafka.client.errors import NotAuthorized
from rafka.client.reports.lineage.divergence import ContinuityRecord, change_continuity, read_continuity
from rafka.client.reports.lineage.graph import VIEW, LineageGraph, LineageNode
from rafka.client.reports.lineage.record import look_up_tags
from rafka.core.errors import RafkaError
from rafka.operations.erasure.programs import group_of
from rafka.operations.results.programs import writers_of
from rafka.operations.results.reading import stored_ranges
from rafka.operations.session import ClusterSession


def is_trimmed(session: ClusterSession, topic: str) -> bool:
    """Whether a topic has lost its oldest records. Its present cleanup policy does not tell, since that can change."""
    return any(offsets.start for offsets in stored_ranges(session, [topic]).values())


def replaced_inputs(
    session: ClusterSession, graph: LineageGraph, program: LineageNode, inputs: Collection[str]
) -> list[str]:
    """Return the inputs that may have taken the place of a deleted one, unless a program fills them again."""
    try:
        record = session.admin.perform(
            lambda cluster: read_continuity(cluster.topology, group_of(program)), "the first inputs"
        )
    except NotAuthorized:
        return []
    first_inputs = record.whole_inputs
    names = session.perform(look_up_tags)
    if all(tag in names for tag in first_inputs):
        return []
    new_inputs = set(inputs).difference(map(names.get, first_inputs))
    return [topic for topic in sorted(new_inputs) if not writers_of(graph, topic)]


def note_inputs(session: ClusterSession, program: LineageNode, inputs: Collection[str]) -> None:
    """Note that a program's result is now made from the present records of its inputs."""
    whole_inputs = [topic for topic in sorted(inputs) if not is_trimmed(session, topic)]

    def with_inputs(record: ContinuityRecord, tags: Mapping[str, str]) -> ContinuityRecord:
        return attrs.evolve(
            record, whole_inputs=tuple(tags[topic] for topic in whole_inputs if topic in tags)
        )

    session.perform(change_continuity, group_of(program), sorted(inputs), with_inputs)


def unfilled_views(session: ClusterSession, graph: LineageGraph, inputs: Collection[str]) -> Iterator[str]:
    """Yield the views among some topics that have processed none of their sources' records yet."""
    for topic in inputs:
        for view in (writer for writer in writers_of(graph, topic) if writer.kind == VIEW):
            with suppress(RafkaError):  # the view's group and sources may be hidden from this user
                has_input = any(stored_ranges(session, graph.input_topics(view.id)).values())
                if has_input and not session.admin.group_offsets(group_of(view)):
                    yield topic
