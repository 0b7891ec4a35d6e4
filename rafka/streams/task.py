"""A task: one subtopology at work on one partition of each of its inputs. It does no I/O but through its stores.

The output is a function of the stores' content, the records and the ticks, in their order. How the records are cut
into batches, when the task is flushed, and whether it is made anew from flushed stores, changes nothing.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping

from rafka.core.record.reader import RecordRow
from rafka.serdes.errors import RegistryUnavailable
from rafka.streams.errors import ProcessingFailed
from rafka.streams.operators.operation import Operation, OutputRow, Push, TaskContext, Wiring, discard
from rafka.streams.operators.state import CachedStore
from rafka.streams.operators.topics import TopicReader, fan_out
from rafka.streams.plan import SubtopologyPlan
from rafka.streams.stores import ByteStore


class StreamTask:
    """stores: by name, already restored. partitions: the count of each sink and repartition topic that it writes.

    A commit is `flush`, then `take_output`; the output, the stores' changes and the input offsets go into one
    transaction. After an abort or an error, drop the task and make a new one on the committed stores.
    """

    def __init__(
        self,
        plan: SubtopologyPlan,
        partition: int,
        stores: Mapping[str, ByteStore],
        partitions: Mapping[str, int],
    ) -> None:
        self._context = TaskContext(partition, partitions)
        self._stores = {one: CachedStore(stores[name]) for one, name in plan.operations.items() if one.store}
        self._readers: dict[str, TopicReader] = {}
        self._wire(plan)

    def _wire(self, plan: SubtopologyPlan) -> None:
        """Build the operators from the last to the first, so that each is given the functions that it calls."""
        ports: dict[Operation, dict[str, list[Push]]] = defaultdict(lambda: defaultdict(list))
        inputs = set(plan.input_topics)
        for one in reversed(list(plan.operations)):
            topic = plan.topics.get(one, "")
            if one.inputs and (not one.is_repartition or topic in plan.repartition_sinks):
                outputs = {port: fan_out(pushes) for port, pushes in ports[one].items()}
                tables = [self._stores.get(outlet.operation) for outlet in one.inputs]
                pushes = one.build(Wiring(self._context, outputs, topic, self._stores.get(one), tables))
                for outlet, push in reversed(list(zip(one.inputs, pushes, strict=True))):
                    if push is not discard:
                        ports[outlet.operation][outlet.port].insert(0, push)
        for one in plan.operations:
            if one.intake and (topic := plan.topics[one]) in inputs:
                reader = self._readers.setdefault(topic, TopicReader(self._context, topic))
                reader.add(one.intake, fan_out(ports[one][""]))

    def process(self, topic: str, rows: Iterable[RecordRow]) -> None:
        """Process records of one input topic. Raise `ProcessingFailed` or `RegistryUnavailable`."""
        self._readers[topic].read(rows)

    def clock_of(self, topic: str) -> Callable[[RecordRow], int] | None:
        """Return what gives a record's event time, by which several inputs are merged; None for its timestamp."""
        return self._readers[topic].clock()

    @property
    def wants_ticks(self) -> bool:
        return bool(self._context.on_tick)

    def tick(self, wall_ms: int) -> None:
        """Run the wall-clock punctuations that are due. It may write stores and output, like a record."""
        self._context.headers = ()
        try:
            for punctuate in self._context.on_tick:
                punctuate(wall_ms)
        except RegistryUnavailable:
            raise
        except Exception as error:
            raise ProcessingFailed(f"A punctuation failed: {type(error).__name__}: {error}") from error

    def flush(self) -> None:
        """Write all cached state to the stores. It never adds output."""
        for save in self._context.before_flush:
            save()
        for store in self._stores.values():
            store.flush()

    def take_output(self) -> dict[tuple[str, int], list[OutputRow]]:
        """Return the records written since the last call, by topic and partition. It may be called at any time."""
        taken = {place: rows.copy() for place, rows in self._context.output.items() if rows}
        for place in taken:
            self._context.output[place].clear()  # the writers hold these lists
        return taken

    @property
    def dropped(self) -> Counter[str]:
        """The records left out since the task was made, by reason: "late", "null" or "unreadable"."""
        return self._context.dropped
