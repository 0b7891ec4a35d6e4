"""Draws a compiled topology, as text for a terminal or as a Mermaid flowchart."""

from collections.abc import Iterator

from rafka.streams.operators.operation import Operation, Outlet
from rafka.streams.plan import SubtopologyPlan, TopologyPlan


def _label(part: SubtopologyPlan, operation: Operation) -> str:
    if operation in part.topics:
        return f"to {part.topics[operation]}"
    step = f"{operation.kind} {operation.detail}".strip()
    return f"{step} [store {part.operations[operation]}]" if operation.store else step


def _origins(part: SubtopologyPlan) -> list[Operation]:
    """Return the operations at which records enter a subtopology: those that read one of its input topics."""
    return [
        operation
        for operation in part.operations
        if operation.intake and part.topics[operation] in part.input_topics
    ]


def _readers(part: SubtopologyPlan, upstream: Operation) -> list[tuple[Outlet, Operation]]:
    """Return the operations that take the output of `upstream`, each with the output port that it reads."""
    return [
        (outlet, operation)
        for operation in part.operations
        for outlet in operation.inputs
        if outlet.operation is upstream
    ]


def _tree(part: SubtopologyPlan, upstream: Operation, indent: str, seen: set[Operation]) -> Iterator[str]:
    readers = _readers(part, upstream)
    for index, (outlet, operation) in enumerate(readers, 1):
        is_last = index == len(readers)
        line = f"{indent}{'└─' if is_last else '├─'} {outlet.port and f'({outlet.port}) '}{_label(part, operation)}"
        if operation in seen:
            yield f"{line}, as above"
            continue
        seen.add(operation)
        yield line
        if operation not in part.topics:
            yield from _tree(part, operation, indent + ("   " if is_last else "│  "), seen)


def as_text(plan: TopologyPlan) -> str:
    """Return a tree for each topic that a subtopology reads."""
    lines = []
    for part in plan.subtopologies:
        lines.append(f"subtopology {part.id}")
        seen: set[Operation] = set()
        for operation in _origins(part):
            dead_letters = operation.intake and operation.intake.dead_letters
            lines.append(
                f"  from {part.topics[operation]}"
                + (f", dead letters to {dead_letters}" if dead_letters else "")
            )
            lines += _tree(part, operation, "  ", seen)
        lines += [f"  partitioned alike: {', '.join(group)}" for group in part.copartition_groups]
    return "\n".join(lines)


def as_mermaid(plan: TopologyPlan) -> str:
    """Return a flowchart, in which topics join the subtopologies."""
    names: dict[Operation | str, str] = {}
    lines, edges = ["flowchart TD"], []

    def vertex(part: SubtopologyPlan, operation: Operation) -> str:
        return named(part.topics.get(operation, operation))

    def named(thing: Operation | str) -> str:
        return names.setdefault(thing, f"n{len(names)}")

    for part in plan.subtopologies:
        steps = [operation for operation in part.operations if operation not in part.topics]
        lines.append(f'  subgraph s{part.id} ["subtopology {part.id}"]')
        lines += [f'    {named(operation)}["{_label(part, operation)}"]' for operation in steps]
        lines.append("  end")
        for source in (*_origins(part), *steps):
            for outlet, operation in _readers(part, source):
                port = outlet.port and f"|{outlet.port}|"
                edges.append(f"  {vertex(part, source)} -->{port} {vertex(part, operation)}")
            if source.intake and source.intake.dead_letters:
                edges.append(f"  {vertex(part, source)} -.->|unreadable| {named(source.intake.dead_letters)}")
    lines += [f'  {name}[("{thing}")]' for thing, name in names.items() if isinstance(thing, str)]
    return "\n".join(lines + edges)
