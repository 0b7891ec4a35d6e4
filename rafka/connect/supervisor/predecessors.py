"""Keeps a renamed pipeline from writing everything a second time, since a pipeline's positions go with its name."""

from collections.abc import Sequence
from fnmatch import fnmatchcase

from rafka.client.reports.lineage.graph import READS, WRITES, LineageGraph, LineageNode
from rafka.client.reports.lineage.record import PIPELINE
from rafka.connect.pipeline.file import ConnectPipeline
from rafka.connect.pipeline.topics import PLACEHOLDER
from rafka.connect.supervisor.lineage import system_name
from rafka.core.errors import RafkaError


def refuse_renamed(pipelines: Sequence[ConnectPipeline], graph: LineageGraph) -> None:
    """Raise RafkaError if a pipeline is new, and the lineage has another one with its source and its output.

    Pipelines that are started together have different names on purpose.
    """
    registered = {part.name: part for part in graph.parts() if part.kind == PIPELINE}
    others = [
        registered[name] for name in sorted(registered.keys() - {pipeline.name for pipeline in pipelines})
    ]
    for pipeline in pipelines:
        for other in others:
            if pipeline.name not in registered and (output := _shared_output(pipeline, other, graph)):
                raise RafkaError(
                    f"{pipeline.name} would start from the beginning, but {other.title} has written the same source to"
                    f' {output}: to go on where that one was, set name = "{other.name}" in {pipeline.path}.'
                    " To start anyway, add --force"
                )


def _shared_output(pipeline: ConnectPipeline, other: LineageNode, graph: LineageGraph) -> str | None:
    """Return an output to which both pipelines write the same source."""
    first = pipeline.tasks[0]
    last = pipeline.tasks[-1]
    sources = set(first.reads.topic) if first.reads else {system_name(first)}
    if sources.isdisjoint(
        graph.nodes[edge.source].name for edge in graph.incoming(other.id) if edge.role == READS
    ):
        return None
    outputs = [graph.nodes[edge.target].name for edge in graph.outgoing(other.id) if edge.role == WRITES]
    if last.writes is None:
        return system_name(last) if system_name(last) in outputs else None
    pattern = last.writes.topic.replace(PLACEHOLDER, "*")
    return next((output for output in outputs if fnmatchcase(output, pattern)), None)
