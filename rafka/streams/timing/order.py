"""Works out from a plan which inputs a task must wait for, and which repartition topics must carry watermarks.

Both are needed only upstream of an operation that depends on the order of its records. A count does not, so a word
count neither waits nor writes watermarks. In this module, "above" means upstream and "below" means downstream.

An operation with an `intake` reads a topic. A "part" is a subtopology, and an "outlet" is one output of an operation.
"""

from collections.abc import Iterator, Sequence
from typing import Final

import attrs

from rafka.streams.operators.operation import Operation, Outlet
from rafka.streams.plan import SubtopologyPlan, TaskOrder

_FILTERS: Final = frozenset(("filter", "filter_items", "filter_records", "look up", "branch", "flat_map"))


def above(one: Operation, *, is_local: bool = True) -> list[Outlet]:
    """Return the outputs whose records reach an operation. With `is_local`, stop where records are read from a
    topic.
    """
    outlets: dict[tuple[Operation, str], Outlet] = {}
    waiting = list(one.inputs)
    while waiting:
        step = (outlet := waiting.pop()).operation
        if (step, outlet.port) not in outlets:
            outlets[step, outlet.port] = outlet
            waiting += () if is_local and step.intake else step.inputs
    return list(outlets.values())


def below(one: Operation, part: SubtopologyPlan) -> list[Operation]:
    """Return the operations downstream of an operation within its task, in topological order."""
    return [step for step in part.operations if any(outlet.operation is one for outlet in above(step))]


def is_held(outlet: Outlet) -> bool:
    """Return whether an output emits records later than their event times, as a window does with its final results."""
    return outlet.port in outlet.operation.held_ports


def topics_above(one: Operation, part: SubtopologyPlan) -> set[str]:
    """Return the input topics whose records reach an operation."""
    return {part.topics[outlet.operation] for outlet in above(one) if outlet.operation.intake}


def time_sources(one: Operation, *, is_direct: bool = True) -> Iterator[tuple[Operation, bool]]:
    """Yield the nearest upstream operations that read a topic or hold results back, each with whether it is direct.

    A source is not direct if it is behind a filter, or is the table of a lookup join. Not all of its event times
    reach this operation then.
    """
    for index, outlet in enumerate(one.inputs):
        step = outlet.operation
        is_lookup_table = index > 0 and one.kind == "join" and not one.store
        passes = is_direct and not is_lookup_table
        if step.intake or is_held(outlet):
            yield step, passes
        else:
            yield from time_sources(step, is_direct=passes and step.kind not in _FILTERS)


def _needs_order(operation: Operation) -> bool:
    """Return whether an operation depends on the order of its records. Joins and stateful steps do by default."""
    if operation.timing:
        return operation.timing != "any"
    return bool(operation.store) or operation.kind == "join"


def _is_feedback(topic: str, parts: Sequence[SubtopologyPlan]) -> bool:
    """Return whether the tasks that read a topic have a part in writing it."""
    reached = set[str]()
    to_visit = [topic]
    while to_visit:
        read = to_visit.pop()
        sinks = {sink for part in parts if read in part.input_topics for sink in part.repartition_sinks}
        to_visit += sinks - reached
        reached |= sinks
    return topic in reached


def with_order(parts: Sequence[SubtopologyPlan]) -> tuple[SubtopologyPlan, ...]:
    """Return the subtopologies with their `order` filled in."""
    topics = {
        operation: topic
        for part in parts
        for operation, topic in part.topics.items()
        if operation.is_repartition
    }
    order_dependent = {
        operation for part in parts for operation in part.operations if _needs_order(operation)
    }
    # The repartition topics that need watermarks: those upstream of an operation that depends on the order.
    marked = {
        outlet.operation: topics[outlet.operation]
        for operation in order_dependent
        for outlet in above(operation, is_local=False)
        if outlet.operation.is_repartition
    }
    # Those of them whose records may come later than their event times.
    held = {
        topic for operation, topic in marked.items() if any(map(is_held, above(operation, is_local=False)))
    }
    feedback = {topic for topic in marked.values() if _is_feedback(topic, parts)}
    # A feedback topic is not merged in order with the task's other inputs. So downstream of one, records may come
    # late too, as they do downstream of a window.
    held |= {
        topic
        for operation, topic in marked.items()
        if any(topics.get(outlet.operation) in feedback for outlet in above(operation, is_local=False))
    }

    def order_of(part: SubtopologyPlan) -> TaskOrder:
        inputs = set(part.input_topics)
        writes = {
            topic: topics_above(operation, part)
            for operation, topic in marked.items()
            if topic in part.repartition_sinks
        }
        merged_topics = [
            topics_above(operation, part) for operation in part.operations if operation in order_dependent
        ]
        # A task waits for an empty input that has watermarks, leads to a topic with watermarks, or meets another
        # input in an operation that depends on the order.
        awaited = inputs.intersection(marked.values()).union(
            *writes.values(), *(group for group in merged_topics if len(group) > 1)
        )
        return TaskOrder(
            awaited=frozenset(awaited),
            marked=frozenset(inputs.intersection(marked.values())),
            held=frozenset(inputs & held),
            feedback=frozenset(inputs & feedback),
            writes={topic: frozenset(writes[topic]) for topic in sorted(writes)},
        )

    return tuple(attrs.evolve(part, order=order_of(part)) for part in parts)
