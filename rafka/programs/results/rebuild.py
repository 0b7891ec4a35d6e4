"""Rebuilds a derived result, and then the results that depend on it.

All results are checked before the first is changed. An interrupted rebuild can be repeated.
Each rebuild ends with a comparison, since a program may be unable to write some rows however often it tries.

A *derived result* is the output of a *program*: a pipeline, a continuous query or a stream application. The *lineage*
is the graph of programs and topics. A program has a *mark*, or divergence, for each reason why its result may no longer
equal its input, and a rebuild that succeeds clears them. A *loss* is a reason why a rebuild could lose correct rows, or
leave wrong ones.
"""

from collections.abc import Callable
from enum import StrEnum
from typing import Final, NamedTuple

import attrs

from rafka.client.blocking.session import ClusterSession, WaitLimit
from rafka.client.lineage.divergence import (
    LOST_ROWS_PHRASE,
    POSSIBLE_LOSS_PHRASE,
    DivergenceKind,
    ProgramDivergence,
    clear_divergences,
    mark_diverged,
    read_divergences,
)
from rafka.client.lineage.graph import INSERT, VIEW, LineageGraph, LineageNode
from rafka.common.progress import ProgressFactory
from rafka.core.errors import RafkaError
from rafka.programs.results.compare import ResultComparer, store_verdict
from rafka.programs.results.model import (
    DerivedResult,
    DifferenceKind,
    MissingInput,
    RenewableResult,
    ResultOpener,
    RowDifference,
    UnsupportedResult,
    without_progress,
)
from rafka.programs.results.programs import (
    current_lineage,
    failures_text,
    group_of,
    named_program,
    output_topics,
    with_dependents,
    writers_of,
)

DIFFERENCES_MAX: Final = 20
"""The most differing rows that a step names."""
CATCH_UP_MS: Final = 60_000
"""The longest that the final comparison waits for a program to catch up."""


class RebuildChoices(NamedTuple):
    """The options of a rebuild."""

    is_dry_run: bool = False
    allows_loss: bool = False
    wait_ms: int = 3_600_000


class RebuildState(StrEnum):
    """How far the rebuild of one result has come."""

    PLANNED = "planned"
    REBUILT = "rebuilt"
    DIFFERENT = "still different"
    """The result was rebuilt, but does not equal its input."""
    PENDING = "pending"
    NOT_DONE = "not done"


class RebuildStep(NamedTuple):
    """What has become of one program's result."""

    title: str
    state: RebuildState
    detail: str
    comparison: str = ""
    """What the final comparison has found, or why there was none."""
    differences: tuple[RowDifference, ...] = ()
    """The first of the rows that still differ."""


@attrs.define
class RebuildOutcome:
    """The steps of a rebuild, in their order."""

    steps: list[RebuildStep] = attrs.Factory(list)

    @property
    def is_complete(self) -> bool:
        return all(step.state in (RebuildState.PLANNED, RebuildState.REBUILT) for step in self.steps)


class _CheckedResult(NamedTuple):
    """A program with its planned step. `result` is None if it cannot be rebuilt."""

    program: LineageNode
    result: DerivedResult | None
    step: RebuildStep


def rebuild_result(
    session: ClusterSession,
    name: str,
    open_result: ResultOpener,
    choices: RebuildChoices,
    progress: ProgressFactory = without_progress,
    warn: Callable[[str], None] = lambda _: None,
) -> RebuildOutcome:
    """Rebuild the result of the named program and its dependents. A RafkaError means that nothing was changed."""
    graph = current_lineage(session)
    first = named_program(graph, name)
    if graph.failures and not choices.allows_loss:
        raise MissingInput([f"{failures_text(graph)}, so try again"])
    checked, losses = _check(graph, with_dependents(graph, first), open_result)
    losses += _lost_inputs(graph, first)
    if losses and not choices.allows_loss:
        raise MissingInput(losses)
    for warning in (*losses, *_lineage_warnings(graph, first)):
        warn(warning)
    if choices.is_dry_run:
        return RebuildOutcome([entry.step for entry in checked])

    if first.is_diverged:
        _mark_dependents(session, graph, [entry.program for entry in checked[1:]])
    outcome = RebuildOutcome()
    limit = WaitLimit(session, choices.wait_ms)
    comparer = ResultComparer(
        session, open_result, lambda _: None, min(choices.wait_ms, CATCH_UP_MS), progress
    )
    # For each topic whose writer has not been rebuilt, that writer's step. The topic's readers must wait for it.
    unfinished_writers: dict[str, RebuildStep] = {}
    for program, result, planned in checked:
        awaited = [
            unfinished_writers[topic]
            for topic in graph.input_topics(program.id)
            if topic in unfinished_writers
        ]
        if result is None:
            step = planned
        elif awaited:
            step = RebuildStep(program.title, awaited[0].state, f"{awaited[0].title} must be rebuilt first")
        else:
            if program.is_troubled and not result.is_rebuilt_by_command:
                warn(f"{program.title} has the state {program.state}: its rebuild waits until it runs")
            step = _rebuild_one(comparer, program, result, limit, warn, allows_loss=choices.allows_loss)
        outcome.steps.append(step)
        # A row that stays different must not keep the other rows' repairs from the dependents.
        if step.state not in (RebuildState.REBUILT, RebuildState.DIFFERENT):
            unfinished_writers |= dict.fromkeys(output_topics(graph, program), step)
    return outcome


def _check(
    graph: LineageGraph, programs: list[LineageNode], open_result: ResultOpener
) -> tuple[list[_CheckedResult], list[str]]:
    """Plan the rebuild of each program. Return the plans, and what the rebuilds could lose."""
    checked = []
    losses = []
    rebuilt_topics: set[str] = set()
    rewritten_topics: set[str] = set()
    for program in programs:
        try:
            result = open_result(graph, program)
            plan = result.plan()
        except UnsupportedResult as reason:
            if program is programs[0]:
                raise UnsupportedResult(f"{program.title} cannot be rebuilt: {reason}") from None
            checked.append(
                _CheckedResult(program, None, RebuildStep(program.title, RebuildState.NOT_DONE, str(reason)))
            )
            continue
        losses += [f"{program.title}: {loss}" for loss in result.losses(rebuilt_topics, rewritten_topics)]
        rebuilt_topics.update(output_topics(graph, program))
        if result.rewrites_all_rows:
            rewritten_topics.update(output_topics(graph, program))
        checked.append(
            _CheckedResult(program, result, RebuildStep(program.title, RebuildState.PLANNED, plan))
        )
    return checked, losses


def _lost_inputs(graph: LineageGraph, program: LineageNode) -> list[str]:
    """Name the inputs whose writers have found that records are gone, which the program's result may still have."""
    return [
        f"{program.title}: {topic} may have lost records, so run `rafka rebuild {writer.name}` instead"
        for topic in graph.input_topics(program.id)
        for writer in writers_of(graph, topic)
        if writer.id != program.id
        and any(
            mark.kind in (DivergenceKind.LOST_OUTPUT, DivergenceKind.POSSIBLE_SPLIT)
            and not mark.cause.endswith(POSSIBLE_LOSS_PHRASE)
            for mark in writer.divergences
        )
    ]


def _lineage_warnings(graph: LineageGraph, program: LineageNode) -> list[str]:
    warnings = graph.caveats
    if program.diverged_upstream:
        upstream = ", ".join(program.diverged_upstream)
        warnings.append(f"the input of {program.title} may be wrong until you rebuild {upstream}")
    if any(divergence.kind == DivergenceKind.SKIPPED for divergence in program.divergences):
        warnings.append(
            f"{program.title} will skip the same records again: a rebuild changes neither its query nor its types"
        )
    if any(divergence.kind == DivergenceKind.GUESSED_TYPE for divergence in program.divergences):
        warnings.append(f"{program.title} will read the same field as text again: a rebuild keeps its types")
    return warnings


def _mark_dependents(session: ClusterSession, graph: LineageGraph, dependents: list[LineageNode]) -> None:
    """Give each dependent a mark of its own, since the inherited one ends before the dependent is rebuilt."""
    mark = ProgramDivergence(
        DivergenceKind.GAP, "it has not been rebuilt after the divergence of its input", session.wall_ms()
    )
    for program in dependents:
        if not program.divergences:
            session.perform(mark_diverged, group_of(program), graph.input_topics(program.id), [mark])


def _rebuild_one(
    comparer: ResultComparer,
    program: LineageNode,
    result: DerivedResult,
    limit: WaitLimit,
    warn: Callable[[str], None],
    *,
    allows_loss: bool,
) -> RebuildStep:
    session = comparer.session
    progress = comparer.progress
    pending = RebuildStep(
        program.title,
        RebuildState.PENDING,
        "it has not ended in time: have the program run, and repeat this command",
    )
    try:
        if not result.begin_rebuild(limit, progress):
            return pending
        # A divergence that is noticed after this point may have spoilt the rebuild, so its mark stays.
        repaired = session.perform(read_divergences, group_of(program))
        summary = result.finish_rebuild(limit, progress, allows_loss=allows_loss)
        if summary is None:
            return pending
        # A running sink takes the table that the rebuild has created, and not yet filled, for a new loss.
        marks = session.perform(read_divergences, group_of(program))
        repaired = (*repaired, *(mark for mark in marks if mark.cause.endswith(LOST_ROWS_PHRASE)))
        if isinstance(result, RenewableResult):
            comparer = comparer._replace(open_result=result.renewed)
        step = _compared(comparer, program, summary, warn)
        # A query's marks belong to its old version, which the runner is deleting.
        if repaired and step.state is RebuildState.REBUILT and program.kind not in (VIEW, INSERT):
            session.perform(clear_divergences, group_of(program), repaired)
    except RafkaError as error:
        return RebuildStep(program.title, RebuildState.NOT_DONE, str(error))
    return step


def _compared(
    comparer: ResultComparer, program: LineageNode, summary: str, warn: Callable[[str], None]
) -> RebuildStep:
    """Compare a result that has just been rebuilt, store the verdict, and return the finished step."""
    differences: list[RowDifference] = []

    def collect(difference: RowDifference) -> None:
        if len(differences) < DIFFERENCES_MAX:
            differences.append(difference)

    step = RebuildStep(program.title, RebuildState.REBUILT, summary)
    try:
        graph = current_lineage(comparer.session)
        # A query's new version has another id. The old marks say nothing about the new result.
        new_id = next((part.id for part in graph.parts() if part.title == program.title), program.id)
        program = attrs.evolve(
            named_program(graph, new_id if program.kind in (VIEW, INSERT) else program.id), divergences=()
        )
        outcome = comparer._replace(on_difference=collect).compare(graph, program)
    except RafkaError as error:
        return step._replace(comparison=f"not compared: {error}")
    has_all_changed = outcome.counts[DifferenceKind.CHANGED] == outcome.differing == outcome.compared_rows > 0
    if outcome.runs_user_code and has_all_changed and not outcome.explained:
        outcome.doubt("all rows differ, so a transform seems to give another result each time")
    if outcome.explained:  # the rebuild has checked or been allowed whatever else casts doubt
        outcome.is_conclusive = True
    store_verdict(comparer.session, graph, program, outcome)
    if outcome.is_wrong:
        step = step._replace(state=RebuildState.DIFFERENT, differences=tuple(differences))
    if outcome.differing:
        for warning in outcome.warnings:
            warn(f"{program.title}: {warning}")
    verb = "compared" if outcome.is_wrong or not outcome.differing else "compared without a verdict"
    return step._replace(comparison=f"{verb}: {outcome.totals_text()}")
