"""One life of a connector: from `open` until it ends, is stopped, or anything fails."""

import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

import attrs

from rafka.client.errors import ClientError
from rafka.client.offsets import TopicPartition
from rafka.connect.connector import ConnectorBase, ConnectorContext, SinkConnector, SourceConnector
from rafka.connect.errors import FatalError, RejectedRecord, RetriableError
from rafka.connect.records import ConnectRecord, EncodedRecord, RecordOrigin, SinkBatch
from rafka.connect.worker.ports import SinkInput, SourceOutput
from rafka.connect.worker.task import ConnectTask, TaskProgress

POLL_S = 0.2
LAG_EVERY_S = 2.0
COPY_RECORDS = 2000


@attrs.define
class TaskRun:
    """A task with what outlives its connector. draining: set to make a task that reads topics end at their end."""

    task: ConnectTask
    context: ConnectorContext
    progress: TaskProgress = attrs.field(factory=TaskProgress)
    draining: threading.Event = attrs.field(factory=threading.Event)
    turns: int = 0
    """The batches that were committed, and the polls that found nothing."""
    _lag_due: float = 0.0

    def count(self, read: int = 0, written: int = 0, rejected: int = 0) -> None:
        """Note a turn that has ended well."""
        progress = self.progress
        self.turns += 1
        progress.state, progress.error = "running", ""
        progress.read += read
        progress.written += written
        progress.rejected += rejected
        if read:
            progress.last_record_ms = time.time_ns() // 1_000_000

    def is_lag_due(self) -> bool:
        """Whether the lag should be measured now."""
        if time.monotonic() < self._lag_due:
            return False
        self._lag_due = time.monotonic() + LAG_EVERY_S
        return True


@contextmanager
def closed_afterwards(connector: ConnectorBase) -> Iterator[None]:
    """Close a connector after the block, and raise RetriableError for the errors that it calls retriable."""
    try:
        yield
    except (RetriableError, FatalError, ClientError):
        raise
    except Exception as error:
        if connector.is_retriable(error):
            raise RetriableError(" ".join(str(error).split()) or type(error).__name__) from error
        raise
    finally:
        try:
            connector.close()
        except Exception as error:  # noqa: BLE001 – it must not hide the error that led here
            connector.context.log(f"closing failed: {error}")


def run_source(run: TaskRun, output: SourceOutput) -> None:
    """Poll, commit and acknowledge, until the source ends or is stopped."""
    task = run.task
    encode = task.encoder()
    positions = output.take_over()
    source: SourceConnector = task.instantiate(run.context)
    with closed_afterwards(source):
        source.open(positions)
        while not run.context.stopping.is_set():
            if (batch := source.poll(POLL_S)) is None:
                run.count()
            else:
                letters = [task.dead_letter(record, reason) for record, reason in batch.rejected]
                records: list[EncodedRecord] = []
                for record in batch.records:
                    try:
                        records += [encode(one) for one in task.transformed(record)]
                    except RejectedRecord as error:
                        letters.append(task.dead_letter(record, str(error)))
                if records or letters or batch.positions:
                    output.commit(records + letters, batch.positions)
                read = len(batch.records) + len(batch.rejected) + batch.written
                run.count(read, len(records) + batch.written, len(letters))
                source.acknowledge(batch)
                if batch.is_last:
                    return
            if run.is_lag_due():
                run.progress.lag = dict(source.lag())


class _Gathering:
    """The records that were polled for a sink, and not yet written."""

    def __init__(self, run: TaskRun, sink: SinkConnector, topics: SinkInput) -> None:
        self._run, self._sink, self._topics = run, sink, topics
        self._decode = run.task.decoder()
        self._polled: list[RecordOrigin] = []
        self._size_bytes = 0
        self._due = 0.0

    def reassigned(self, partitions: Sequence[TopicPartition]) -> Mapping[TopicPartition, int] | None:
        """Forget what was polled, since every partition begins again at its stored offset."""
        self._polled, self._size_bytes = [], 0
        return self._sink.stored_offsets(partitions)

    def poll(self) -> bool:
        """Read once, and write the batch if it is due. Return whether there were records."""
        sink = self._sink
        wait_s = min(POLL_S, max(0.0, self._due - time.monotonic())) if self._polled else POLL_S
        polled = self._topics.poll(wait_s, max(1, sink.batch_records - len(self._polled)))
        if not self._polled:
            self._due = time.monotonic() + sink.batch_s
        self._polled += polled
        self._size_bytes += sum(len(one.value or b"") + len(one.key or b"") for one in polled)
        is_full = len(self._polled) >= sink.batch_records or self._size_bytes >= sink.batch_bytes
        if is_full or time.monotonic() >= self._due:
            self.write()
        return bool(polled)

    def write(self) -> None:
        """Store the dead letters, then the records, then the group's offsets."""
        polled, self._polled, self._size_bytes = self._polled, [], 0
        task, topics = self._run.task, self._topics
        records: list[ConnectRecord] = []
        letters: list[EncodedRecord] = []
        firsts: dict[tuple[str, int], int] = {}
        lasts: dict[tuple[str, int], int] = {}
        for read in polled:
            firsts.setdefault((read.topic, read.partition), read.offset)
            lasts[read.topic, read.partition] = read.offset
            try:
                records += task.transformed(self._decode(read))
            except RejectedRecord as error:
                letters.append(task.dead_letter(read, str(error)))
        unreadable = len(letters)

        def reject(record: ConnectRecord, reason: str) -> None:
            letters.append(task.dead_letter(record, reason))
            topics.set_aside(letters[-1:])

        if letters:
            topics.set_aside(letters)
        if polled:
            offsets = {TopicPartition(*place): range(firsts[place], lasts[place] + 1) for place in firsts}
            self._sink.write(SinkBatch(records, offsets, reject))
            topics.commit({place: covered.stop for place, covered in offsets.items()})
        self._run.count(len(polled), len(records) - (len(letters) - unreadable), len(letters))

    @property
    def waiting(self) -> int:
        return len(self._polled)


def run_sink(run: TaskRun, topics: SinkInput) -> None:
    """Gather and write batches, until the sink is stopped or has drained its topics."""
    sink: SinkConnector = run.task.instantiate(run.context)
    with closed_afterwards(sink):
        sink.open()
        gathering = _Gathering(run, sink, topics)
        topics.join(gathering.reassigned)
        while not run.context.stopping.is_set():
            has_read = gathering.poll()
            if _is_drained(run, topics, gathering.waiting, has_read=has_read):
                break
        gathering.write()


def run_copy(run: TaskRun, topics: SinkInput) -> None:
    """Copy from topics to topics, each batch in one transaction with its offsets."""
    task = run.task
    assert task.reads is not None
    decode, encode = task.decoder(), task.encoder()
    topics.join(lambda _: None)
    while not run.context.stopping.is_set():
        polled = topics.poll(POLL_S, COPY_RECORDS)
        records: list[EncodedRecord] = []
        letters: list[EncodedRecord] = []
        for read in polled:
            try:
                results = [encode(one) for one in task.transformed(decode(read))]
                if any(one.topic in task.reads.topic for one in results):
                    raise FatalError("the pipeline would write to a topic that it reads: name another topic")
                records += results
            except RejectedRecord as error:
                letters.append(task.dead_letter(read, str(error)))
        if polled:
            topics.forward(records + letters)
        run.count(len(polled), len(records), len(letters))
        if _is_drained(run, topics, 0, has_read=bool(polled)):
            return


def _is_drained(run: TaskRun, topics: SinkInput, waiting: int, *, has_read: bool) -> bool:
    """Measure the lag when that is due; return whether the task should end."""
    may_end = run.draining.is_set() and not has_read
    if not (may_end or run.is_lag_due()) or (lag := topics.lag()) is None:
        return False
    run.progress.lag = {"records": lag + waiting}
    return may_end and lag == 0
