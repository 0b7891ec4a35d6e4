"""The worker's loop for a module between topics. Records stay encoded, and move as columns.

A key chooses a result's partition as it does in a producer. A result without one goes to the partition that has its
record's number, which keeps their order.
"""

import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import attrgetter

from rafka.client.batches.reader import ConsumerBatch
from rafka.client.offsets import TopicPartition
from rafka.connect.errors import FatalError, RejectedRecord
from rafka.connect.records import EncodedRecord, RecordOrigin
from rafka.connect.wasm.step import WasmStep
from rafka.connect.worker import loops
from rafka.connect.worker.kafka import KafkaInput, TailRun, TopicTerms
from rafka.connect.worker.loops import TaskRun
from rafka.core.errors import CorruptRecord
from rafka.core.record.columns import EncodedTails
from rafka.core.record.reader import RecordTails, fields_in
from rafka.formats.units import counted
from rafka.wasm.sandbox import WasmResults
from rafka.wasm.settings import UnusableModule

TRANSACTION_S, TRANSACTION_BYTES = 0.5, 16 << 20
"""After this much work or output, the rest of a poll is left for the next."""
READ_BYTES = 1 << 20
"""Batches are decoded together until they have this size."""
TERMS_S = 10.0
NO_KEY = NO_TIME = -1


def run_batches(run: TaskRun, topics: KafkaInput, step: WasmStep) -> None:
    """Transform from topics to topics, each poll in one transaction with its offsets."""
    targets = _Targets(run, topics, step.sandbox.settings.outputs)
    topics.join(lambda _: None, run.new_context())
    while not run.context.stopping.is_set():
        batches, work = topics.poll_batches(loops.POLL_S), _Transaction(run, step, targets)
        if batches:
            try:
                unread = work.take(batches)
            except UnusableModule as error:
                raise FatalError(str(error)) from None
            topics.forward_tails(work.runs, work.letters, unread)
            if work.letters:
                run.context.log(f"{counted(len(work.letters), 'record')} rejected; {work.rejection}")
        run.count(work.read, sum(len(one.tails) for one in work.runs), len(work.letters))
        if loops.is_drained(run, topics, 0, has_read=bool(batches)):
            return


class _Targets:
    """The topics behind a module's outputs."""

    def __init__(self, run: TaskRun, topics: KafkaInput, outputs: Sequence[str]) -> None:
        assert run.task.reads is not None
        self._inputs, self._topics, self._outputs = run.task.reads.topic, topics, outputs
        self._topic_of = run.task.encoder().topic_of
        self._known: dict[str, tuple[TopicTerms, float]] = {}

    def find(self, source: str, output: int) -> tuple[str, TopicTerms]:
        """Return the topic for an output of a record that was read from `source`."""
        try:
            topic = self._topic_of(self._outputs[output] if self._outputs else source)
        except RejectedRecord as error:
            raise FatalError(f"no record can be written: {error}") from None
        if topic in self._inputs:
            raise FatalError(loops.CIRCLE)
        if topic not in self._known or time.monotonic() > self._known[topic][1]:
            self._known[topic] = self._topics.terms(topic), time.monotonic() + TERMS_S
        return topic, self._known[topic][0]


class _Transaction:
    """What one poll leads to."""

    def __init__(self, run: TaskRun, step: WasmStep, targets: _Targets) -> None:
        self._task, self._sandbox, self._targets = run.task, step.sandbox, targets
        self._due = time.monotonic() + TRANSACTION_S
        self._size_bytes = self.read = 0
        self.runs: list[TailRun] = []
        self.letters: list[EncodedRecord] = []
        self.rejection = ""
        """Where the last dead letter is from, and why."""

    def take(self, batches: list[ConsumerBatch]) -> dict[TopicPartition, int]:
        """Transform records until it is time to commit. Return the first offsets of the others."""
        unread: dict[TopicPartition, int] = {}
        for some in _joined(batches):
            place = some[0].place
            if self._is_full():
                unread.setdefault(place, some[0].start)
                continue
            records, at = _decoded(some), 0
            while at < len(records.tails) and not self._is_full():
                results = self._sandbox.run(records, at, f"{place.topic}-{place.partition}")
                if results.failure:
                    self._reject(place, records, at, results.failure)
                elif results.tails:
                    self._distribute(place, records, at, results)
                at += results.taken
                self.read += results.taken
            if at < len(records.tails):
                unread[place] = records.offsets[at]
        return unread

    def _is_full(self) -> bool:
        return self.read > 0 and (self._size_bytes >= TRANSACTION_BYTES or time.monotonic() > self._due)

    def _reject(self, place: TopicPartition, records: RecordTails, index: int, reason: str) -> None:
        offset = records.offsets[index]
        try:
            key, value, headers = fields_in(records.tails[index])
            origin = RecordOrigin(*place, offset, records.times[index], key, value, headers)
        except CorruptRecord as error:
            origin = RecordOrigin(*place, offset, records.times[index], None, records.tails[index], ())
            reason = f"it is malformed, so this value has its key and headers too: {error}"
        self.letters.append(self._task.dead_letter(origin, reason))
        self.rejection = f"offset {offset} of {place}: {reason}"
        self._size_bytes += len(records.tails[index])

    def _distribute(
        self, place: TopicPartition, records: RecordTails, start: int, results: WasmResults
    ) -> None:
        """Sort results into their partitions. If a topic would refuse one, none of its record's is written."""
        _, _, tails, sources, outputs, hashes = results
        targets = {output: self._targets.find(place.topic, output) for output in sorted(set(outputs))}
        sizes, has_keyless = list(map(len, tails)), NO_KEY in hashes
        self._size_bytes += sum(sizes)
        refused: dict[int, str] = {}
        own_times, now_ms = records.times[start : start + results.taken], time.time_ns() // 1_000_000
        worst = [(max(sizes), NO_KEY if has_keyless else 0, one(own_times)) for one in (min, max)]
        if any(_refusal(*target, *one, now_ms) for target in targets.values() for one in worst):
            for source, size, output, key in zip(sources, sizes, outputs, hashes, strict=True):
                if reason := _refusal(*targets[output], size, key, own_times[source], now_ms):
                    refused.setdefault(source, reason)
        for source, reason in refused.items():
            self._reject(place, records, start + source, reason)
        lanes: dict[tuple[str, int], list[int]] = defaultdict(list)
        (topic, terms), *others = targets.values()
        if not (others or refused) and (terms.partitions == 1 or max(hashes) == NO_KEY):
            lanes[topic, place.partition % terms.partitions] = list(range(len(tails)))
        else:
            ways = {output: (topic, terms.partitions) for output, (topic, terms) in targets.items()}
            for index, (source, output, key) in enumerate(zip(sources, outputs, hashes, strict=True)):
                if source not in refused:
                    topic, count = ways[output]
                    lanes[topic, (place.partition if key == NO_KEY else key) % count].append(index)
        times = list(map(own_times.__getitem__, sources))
        for lane, indices in lanes.items():
            some = EncodedTails(map(tails.__getitem__, indices))
            self.runs.append(TailRun(TopicPartition(*lane), some, list(map(times.__getitem__, indices))))


def _refusal(topic: str, terms: TopicTerms, size_bytes: int, key_hash: int, time_ms: int, now_ms: int) -> str:
    if size_bytes > terms.record_bytes:
        return f"a result has {size_bytes:,} bytes, and {topic} takes {terms.record_bytes:,}"
    if terms.needs_keys and key_hash == NO_KEY:
        return f"a result has no key, which the compacted topic {topic} needs"
    if time_ms != NO_TIME and not -terms.future_ms <= now_ms - time_ms <= terms.past_ms:
        side = "before" if time_ms < now_ms else "after"
        return f"its timestamp {time_ms} is beyond message.timestamp.{side}.max.ms of {topic}"
    return ""


def _joined(batches: list[ConsumerBatch]) -> Iterator[list[ConsumerBatch]]:
    """Yield neighbouring batches of one partition, since a producer may have sent each record by itself."""
    for _, same in groupby(batches, attrgetter("place")):
        some, size_bytes = list[ConsumerBatch](), 0
        for batch in same:
            if size_bytes >= READ_BYTES:
                yield some
                some, size_bytes = [], 0
            some.append(batch)
            size_bytes += batch.size_bytes
        yield some


def _decoded(batches: list[ConsumerBatch]) -> RecordTails:
    records = RecordTails([], [], [])
    for one in map(ConsumerBatch.tails, batches):
        records.tails.extend(one.tails)
        records.times.extend(one.times)
        records.offsets.extend(one.offsets)
    return records
