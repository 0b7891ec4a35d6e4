"""Compares a derived result with its input, and marks the program as diverged if the two differ."""

from collections.abc import Callable

from rafka.client.reports.lineage.divergence import DivergenceKind, ProgramDivergence, mark_diverged
from rafka.client.reports.lineage.graph import TOPIC
from rafka.client.reports.lineage.text import causes_text
from rafka.core.errors import RafkaError
from rafka.formats.units import counted
from rafka.operations.erasure.programs import group_of
from rafka.operations.progress import ProgressFactory
from rafka.operations.results.model import (
    ComparisonOutcome,
    ResultOpener,
    RowDifference,
    UnsupportedResult,
    without_progress,
)
from rafka.operations.results.programs import current_lineage, named_program
from rafka.operations.session import ClusterSession, WaitLimit


def compare_result(
    session: ClusterSession,
    name: str,
    open_result: ResultOpener,
    on_difference: Callable[[RowDifference], None],
    wait_ms: int,
    progress: ProgressFactory = without_progress,
) -> ComparisonOutcome:
    """Compare the named program's result. `wait_ms` is the time that it gets to catch up. Raises RafkaError."""
    graph = current_lineage(session)
    program = named_program(graph, name)
    outcome = ComparisonOutcome(on_difference, program.title)
    try:
        open_result(graph, program).compare(outcome, WaitLimit(session, wait_ms), progress)
    except UnsupportedResult as reason:
        raise UnsupportedResult(f"{program.title} cannot be compared: {reason}") from None
    if program.is_diverged and not outcome.differing:
        # The comparison reads the input as the program does, so it misses what is wrong with the input itself.
        outcome.warn(f"the result may still be wrong, because {causes_text(program)}")
    if outcome.differing and outcome.is_conclusive:
        cause = f"a comparison with its input has found {counted(outcome.differing, 'different key')}"
        mark = ProgramDivergence(DivergenceKind.DIFFERENT, cause, session.wall_ms())
        targets = (graph.nodes[edge.target] for edge in graph.outgoing(program.id))
        topics = [*graph.input_topics(program.id), *(node.name for node in targets if node.kind == TOPIC)]
        try:
            session.perform(mark_diverged, group_of(program), topics, [mark])
        except RafkaError as error:
            outcome.warnings.append(f"{program.title} could not be marked as diverged: {error}")
    return outcome
