"""Compiles a graph of operations into a plan: names, subtopologies, and the topics that must be co-partitioned.

An operation with an `intake` reads a topic. A repartition is a single operation that both writes and reads its
topic, so it belongs to two subtopologies: as itself to the writer's, and by its topic's name to the reader's.

`operation.topic` is set only for the user's topics, and `looks_into` is the global table that an operation joins.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from typing import TypeVar

import attrs

from rafka.core.record.crc32c import crc32c
from rafka.streams.dsl.flow import checked_name
from rafka.streams.errors import ApplicationNameError, TopologyError
from rafka.streams.operators.operation import BATCH, Intake, Operation
from rafka.streams.plan import (
    RepartitionPlan,
    StorePlan,
    SubtopologyPlan,
    TopologyPlan,
)
from rafka.streams.timing.order import with_order

H = TypeVar("H", bound=Hashable)


def _in_order(ends: Iterable[Operation]) -> list[Operation]:
    """Return all operations that lead to these, each after its inputs."""
    order: dict[Operation, None] = {}

    def visit(operation: Operation) -> None:
        if operation not in order:
            for outlet in operation.inputs:
                visit(outlet.operation)
            order[operation] = None

    for end in ends:
        visit(end)
    return list(order)


def _components(links: Iterable[Iterable[H]]) -> list[set[H]]:
    """Merge all groups that overlap, and return the resulting sets in the order of their first groups."""
    components: list[set[H]] = []
    for link in map(set, links):
        overlapping = [component for component in components if component & link]
        if not overlapping:
            components.append(link)
            continue
        first, *others = overlapping
        components = [component for component in components if component not in others]
        first.update(link, *others)
    return components


def _sources(operation: Operation) -> list[str]:
    return [source.topic for source in _in_order([operation]) if source.intake and source.topic]


def _names(order: Sequence[Operation]) -> dict[Operation, str]:
    """Return the name of each operation. Only stores and repartitions need unique names, for their topics."""
    names = {operation: operation.kind for operation in order}
    names |= _unique_names([operation for operation in order if operation.store])
    names |= _unique_names([operation for operation in order if operation.is_repartition])
    return names


def _unique_names(operations: Sequence[Operation]) -> dict[Operation, str]:
    taken = [operation.name for operation in operations if operation.name]
    if twice := [name for name in taken if taken.count(name) > 1]:
        raise TopologyError(f"Two steps are named {twice[0]!r}: give each a name of its own")
    names = {}
    for operation in operations:
        names[operation] = operation.name or _default_name(operation, taken)
        taken.append(names[operation])
    return names


def _default_name(operation: Operation, taken: Sequence[str]) -> str:
    """Name a step after its first source and its purpose, so that unrelated steps do not rename it."""
    purpose = operation.kind if operation.store else operation.detail
    stem = f"{_sources(operation)[0]}-{purpose}"
    name = stem
    number = 1
    while name in taken:
        number += 1
        name = f"{stem}-{number}"
    return name


def _works_by_key(operation: Operation) -> bool:
    """Return whether all records of a key must reach the same task of this operation."""
    return bool(operation.store) or operation.kind == "join"


def _may_drop(operation: Operation) -> bool:
    """Return whether an operation leaves out records that are late, or that lack a key or a value."""
    takes_all = operation.kind in (BATCH, "process", "map_async")
    return not takes_all and (_works_by_key(operation) or operation.looks_into is not None)


def _time_sources(operation: Operation) -> set[Operation]:
    """Return the sources whose event times reach an operation. A table that is only looked up passes on none."""
    if not operation.inputs:
        return {operation}
    is_lookup = operation.kind == "join" and operation.timing is None
    outlets = operation.inputs[:1] if is_lookup else operation.inputs
    return {source for outlet in outlets for source in _time_sources(outlet.operation)}


def _lacks_dead_letters(operation: Operation) -> bool:
    """Return whether a source upstream of an operation has no dead-letter topic."""
    return any(step.topic and step.intake and not step.intake.dead_letters for step in _in_order([operation]))


def _follows(operation: Operation, *kinds: str) -> bool:
    """Return whether this operation or one upstream of it has one of these kinds."""
    return any(step.kind in kinds for step in _in_order([operation]))


def _check_topics(order: Sequence[Operation]) -> None:
    """Raise TopologyError for a graph that uses a topic in conflicting ways, or has state after `set_time`."""
    global_tables = [operation.looks_into for operation in order if operation.looks_into]
    global_key_formats = {table.topic: table.key.name for table in global_tables}
    for operation in order:
        if _works_by_key(operation) and _follows(operation, "set_time"):
            raise TopologyError(
                f"{operation.kind}() follows set_time(), and so could not tell when all records of a time have come: "
                "give the source time=, or write to a topic and read that"
            )
        if operation.intake and operation.topic in global_key_formats:
            raise TopologyError(
                f"The topic {operation.topic} is a global table, and cannot be a stream or a table too"
            )
        table = operation.looks_into
        if table and table.key.name != global_key_formats[table.topic]:
            raise TopologyError(f"The global table {table.topic} is given two formats of keys: use one")
        if operation.kind == "to" and operation.topic in _sources(operation):
            raise TopologyError(
                f"The topic {operation.topic} is written from its own records, which would never end: write to another"
            )
        if operation.topic and operation.intake and operation.intake.dead_letters == operation.topic:
            raise TopologyError(
                f"The topic {operation.topic} cannot take its own dead letters: name another topic"
            )


class _Compiler:
    """Cuts a graph into subtopologies. Operations share one if they are connected without a repartition."""

    def __init__(self, ends: Iterable[Operation], application: str) -> None:
        self._application = application
        self._order = _in_order(ends)
        _check_topics(self._order)
        self._names = _names(self._order)
        self._topics = {operation: operation.topic for operation in self._order if operation.topic}
        self._topics |= {
            operation: self._internal_topic(operation, "repartition")
            for operation in self._order
            if operation.is_repartition
        }
        self._timed_sources = {
            source
            for operation in self._order
            if operation.timing == "timed" and operation.kind not in (BATCH, "map_async")
            for source in _time_sources(operation)
        }

    def _internal_topic(self, operation: Operation, suffix: str) -> str:
        return checked_name(
            f"{self._application}-{self._names[operation]}-{suffix}",
            "The name of an internal topic",
            ApplicationNameError,
        )

    def _output_vertex(self, operation: Operation) -> Operation | str:
        """Return the vertex that an operation's output comes from. All that read one topic share a subtopology."""
        return self._topics[operation] if operation.intake else operation

    def plan(self) -> TopologyPlan:
        links: list[list[Operation | str]] = []
        for operation in self._order:
            if operation.inputs:
                links.append(
                    [operation, *(self._output_vertex(outlet.operation) for outlet in operation.inputs)]
                )
            if operation.intake:
                links.append([self._output_vertex(operation)])
        if any(operation.is_undivided for operation in self._order):
            whole = self._subtopology("0", {vertex for link in links for vertex in link})
            return TopologyPlan(self._application, (self._undivided(whole),))
        parts = [self._subtopology(str(index), part) for index, part in enumerate(_components(links))]
        return TopologyPlan(self._application, with_order(parts))

    def _undivided(self, part: SubtopologyPlan) -> SubtopologyPlan:
        """Return a subtopology as one task, whose stores share a changelog topic in the order of their names."""
        changelog = checked_name(
            f"{self._application}-changelog", "The name of an internal topic", ApplicationNameError
        )
        stores = tuple(
            attrs.evolve(
                store,
                changelog_topic=changelog,
                shared_partition=index,
                meaning=f"{store.meaning}, undivided",
            )
            for index, store in enumerate(sorted(part.stores, key=lambda store: store.name))
        )
        only_task = crc32c(self._application.encode()) % len(stores)
        return attrs.evolve(part, stores=stores, copartition_groups=(), only_task=only_task)

    def _subtopology(self, name: str, vertices: set[Operation | str]) -> SubtopologyPlan:
        """Return the plan of one connected component, whose vertices are operations and the topics that they read."""
        topics = self._topics
        members = [
            operation
            for operation in self._order
            if operation in vertices or self._output_vertex(operation) in vertices
        ]
        readers = [operation for operation in members if operation.intake and topics[operation] in vertices]
        writers = [operation for operation in members if operation in topics and operation in vertices]
        failures = self._dead_letters(readers)
        dead_letter_topics = {intake.dead_letters for intake in failures.values() if intake.dead_letters}
        for reader in readers:
            if reader.intake and reader.intake.dead_letters:
                dead_letter_topics.add(reader.intake.dead_letters)
        timed_sources = [reader for reader in readers if reader in self._timed_sources]
        dropped_topic = None
        if any(map(_lacks_dead_letters, [*timed_sources, *filter(_may_drop, members)])):
            dropped_topic = checked_name(
                f"{self._application}-dropped", "The name of a dead-letter topic", ApplicationNameError
            )
            dead_letter_topics.add(dropped_topic)
        source_topics = {topics[reader] for reader in readers if reader.topic}
        table_topics = {topics[reader] for reader in readers if reader.kind == "table"}
        sink_topics = {topics[writer] for writer in writers if writer.topic}
        stream_sinks = {step.topic for step in self._order if step.kind == "to" and not step.writes_table}
        groups = _components(self._inputs(operation) for operation in members if _works_by_key(operation))
        return SubtopologyPlan(
            id=name,
            source_topics=tuple(sorted(source_topics)),
            table_topics=tuple(sorted(table_topics)),
            repartition_sources=tuple(
                RepartitionPlan(topics[operation], operation.partitions)
                for operation in readers
                if operation.is_repartition
            ),
            repartition_sinks=tuple(topics[operation] for operation in writers if operation.is_repartition),
            sink_topics=tuple(sorted(sink_topics | dead_letter_topics)),
            copartition_groups=tuple(tuple(sorted(group)) for group in groups if len(group) > 1),
            stores=tuple(self._store(name, operation) for operation in members if operation.store),
            operations={operation: self._names[operation] for operation in members},
            topics={operation: topics[operation] for operation in members if operation in topics},
            dead_letters=failures,
            dropped_topic=dropped_topic,
            timed_sources=tuple(sorted({topics[reader] for reader in timed_sources})),
            table_sinks=tuple(sorted(sink_topics - stream_sinks - dead_letter_topics)),
            origins=tuple(sorted({step.topic for step in self._order if step.intake and step.topic})),
        )

    def _dead_letters(self, readers: Iterable[Operation]) -> dict[str, Intake]:
        """Return the dead-letter settings by topic, for the readers' own topics and for the source topics upstream.

        A repartition topic gets the settings of the first source upstream that has a dead-letter topic.
        """
        intakes: dict[str, Intake] = {}
        for reader in readers:
            for operation in _in_order([reader]):
                if operation.intake and operation.intake.dead_letters:
                    for topic in (self._topics[operation], self._topics[reader]):
                        intakes.setdefault(topic, operation.intake)
        return intakes

    def _inputs(self, operation: Operation) -> set[str]:
        """Return the topics whose records reach an operation within its subtopology."""
        if operation.intake:
            return {self._topics[operation]}
        return {topic for outlet in operation.inputs for topic in self._inputs(outlet.operation)}

    def _store(self, subtopology: str, operation: Operation) -> StorePlan:
        assert operation.store is not None
        origin = ", ".join(sorted(set(_sources(operation))))
        if _follows(operation, "key_by", "map_items", "group_by"):
            origin += " under new keys"
        return StorePlan(
            self._names[operation],
            self._internal_topic(operation, "changelog"),
            subtopology,
            operation.store.layout,
            f"{operation.store.meaning}, of {origin}",
            tuple(sorted(self._inputs(operation))),
            operation.store.key_bytes,
            operation.store.merge,
            operation.store.finish,
        )


def check_store_names(plan: TopologyPlan) -> None:
    """Refuse unnamed steps that would take over each other's state if they were reordered.

    Their default names differ only in a number. Stores of different meanings are safe, as a start checks the meaning.
    """
    meanings = {name: store.meaning for name, store in plan.stores.items()}
    names = {step: name for part in plan.subtopologies for step, name in part.operations.items()}
    alike: dict[tuple[str, str], list[Operation]] = defaultdict(list)
    for step, name in names.items():
        source = step.inputs[0].operation if step.inputs else None
        is_copy_of_topic = source is not None and source.kind == "table" and not source.inputs
        if step.store and not step.name and not (step.kind == "table" and is_copy_of_topic):
            alike[_sources(step)[0], meanings[name]].append(step)
    ambiguous = [step for steps in alike.values() if len(steps) > 1 for step in steps]
    if not ambiguous:
        return
    writers = [step for step in names if step.kind == "to"]
    lines = []
    for step in ambiguous:
        outputs = sorted({str(writer.topic) for writer in writers if step in _in_order([writer])})
        place = f" before to({', '.join(map(repr, outputs))})" if outputs else ""
        lines.append(f"{_naming(step, names[step])}{place}")
    raise TopologyError(
        "Unnamed steps of one kind would get each other's state if they were reordered. Name them. If the application"
        " has run before, these names keep its state, in the order of the steps:\n  " + "\n  ".join(lines)
    )


def _naming(step: Operation, name: str) -> str:
    """Return the call that gives a step the name which it has by default."""
    if step.kind in ("subscribe", "answer"):
        return f"join(on=…): any name=, after which {name} must be rebuilt with `rafka streams reset`,"
    if step.kind == "table":
        return f'to_table(name="{name}"), or .stored("{name}") on a table that is joined,'
    return f'{step.kind}(…, name="{name}")'


def compile_plan(ends: Iterable[Operation], application: str) -> TopologyPlan:
    """Return the plan of all that leads to these operations, or raise `TopologyError`."""
    return _Compiler(
        ends, checked_name(application, "The name of the application", ApplicationNameError)
    ).plan()
