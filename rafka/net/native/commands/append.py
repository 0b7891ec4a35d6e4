"""APPEND and PRODUCER.

An APPEND becomes one batch in a Produce. The plainest form, a value in a literal, is recognised by its bytes, and
`PlainAppends` answers a run of them that has arrived together with a single batch.
"""

import re
from typing import Final

from rafka.core.api.describe_producers_response import DescribeProducersResponse
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.init_producer_id_response import InitProducerIdResponse
from rafka.core.api.produce_response import ProduceResponse
from rafka.core.config.setting import INT32_MAX
from rafka.core.errors import ErrorCode
from rafka.core.machine import bind
from rafka.core.node.requests.produce import requested
from rafka.core.plain_produce import PlainHead, PlainProduce
from rafka.core.receipts.documents import ProofKind
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.hashing import record_hash
from rafka.core.record.reader import Headers
from rafka.core.types import ZERO_UUID
from rafka.net.native.arguments import INT64_MAX, Arguments, HashedPosition, PartitionName, text_of
from rafka.net.native.command_reader import CommandReader
from rafka.net.native.commands.command import TIMEOUT_MS, CommandContext, NativeCommand
from rafka.net.native.commands.proofs import document_of, proof_request
from rafka.net.native.commands.reading import LogReader
from rafka.net.native.connection import PRODUCE_VERSION, Continuation, NativeConnection
from rafka.net.native.refusals import Refused, check, only
from rafka.net.native.syntax import TAG, BadCommand, string

RECORDS_MAX: Final = 1000
SHARED_BYTES_MAX: Final = 16 << 10
_RECORD_OVERHEAD: Final = 16
_BATCH_OVERHEAD: Final = 128
"""The header, and what encryption adds."""
_plain_append: Final = re.compile(
    rb"(%b) APPEND (?:([\w.-]{1,249}/\d{1,9}) )?\{(\d{1,5})\+\}\r\n" % TAG
).match


class AppendCommand(NativeCommand):
    usage = (
        'APPEND [partition] [AT position] [SEQUENCE id epoch n] [RECEIPT] record..., where a record is "value" or '
        '(KEY "key" VALUE "value" TIME time HEADERS ("name" "value"))'
    )
    _correlation = 0

    def start(self, arguments: Arguments) -> None:
        self._partition = arguments.partition()
        self._at: HashedPosition | None = None
        self._wants_receipt = False
        producer, epoch, sequence = -1, -1, -1
        for option in arguments.options("AT", "SEQUENCE", "RECEIPT"):
            if option == "AT":
                self._at = arguments.position()
            elif option == "RECEIPT":
                self._wants_receipt = True
            else:
                producer = arguments.number("a producer's id", 0, INT64_MAX)
                epoch, sequence = arguments.number("an epoch", 0, (1 << 15) - 1), arguments.number("a number")
        records, now_ms = _records(arguments, need_time=producer >= 0), self.connection.now.wall
        self._last, self._count = records[-1], len(records)
        self._time = now_ms if self._last.timestamp is None else self._last.timestamp
        self._batch = build_batch(
            records, timestamp=now_ms, producer_id=producer, producer_epoch=epoch, base_sequence=sequence
        )
        if self._at is not None and self._at.previous:
            self._reader = LogReader(self, self._partition, self._at)
            self._reader.fetch(self._verify, 1)
        else:
            self._produce()

    def ended(self) -> None:
        """See `NativeCommand`."""
        if self._correlation:
            self.connection.node.produces.conditions.pop((self.connection.conn, self._correlation), None)

    def _verify(self, has_more: bool | None) -> None:
        cursor = self._reader.cursor
        cursor.step()
        if cursor.is_verified:
            self._produce()
        elif has_more is False:
            raise _conflict(self._reader.end)
        elif cursor.is_empty:
            self._reader.fetch(self._verify, 1)
        else:
            self.sleep(0, self._verify)

    def _produce(self) -> None:
        connection = self.connection
        produce = _plain(connection, head_of(connection, self._partition), self._batch, self, self._produced)
        self._batch = bytearray()
        self.overlap()
        if self._at is None:
            connection.submit(produce)
        else:
            self._correlation = produce.correlation
            connection.node.produces.conditions[connection.conn, produce.correlation] = self._at.offset
            connection.requests.append(requested(produce))

    def _produced(self, response: ProduceResponse | PlainProduce) -> None:
        stored = _stored(self, self._partition, response)
        if stored is None:
            return
        first, record = stored[0], self._last
        last, time = first + self._count - 1, self._time if stored[1] < 0 else stored[1]
        digits = record_hash(last, time, record.key, record.value, record.headers).hex()
        outcome = f"OK [APPENDED {first} {last} {time} {digits}]"
        if self._wants_receipt:
            request = proof_request(ProofKind.RECEIPT, self._partition)
            request.proof_offset = last
            self.ask(request, bind(self._proved, outcome))
        else:
            self.complete(outcome)

    def _proved(self, outcome: str, response: DescribeProducersResponse) -> None:
        try:
            self.data(b"RECEIPT " + string(document_of(response)))
        except Refused as refusal:
            self.data(b"UNPROVEN " + string(str(refusal).encode()))
        self.complete(outcome)


class PlainAppends:
    """APPENDs of one value each that share a batch. They become commands only if something goes wrong."""

    __slots__ = ("connection", "context", "partition", "tags", "time", "values")

    def __init__(self, context: CommandContext, partition: PartitionName) -> None:
        self.context = context
        self.connection = connection = context.connection
        self.partition = partition
        self.time = connection.now.wall
        self.tags: list[bytes] = []
        self.values: list[bytes] = []

    def resume(self, then: Continuation, response: object) -> None:
        """See `Waiter`."""
        self.connection.appends -= len(self.tags)
        then(response)

    def produced(self, response: ProduceResponse | PlainProduce) -> None:
        """Complete each APPEND."""
        if isinstance(response, PlainProduce):
            self._acknowledge(response.base_offset, self.time)
            return
        results = [one for topic in response.responses for one in topic.partition_responses]
        if results and not results[0].error_code:
            stamped = results[0].log_append_time_ms
            self._acknowledge(results[0].base_offset, self.time if stamped < 0 else stamped)
            return
        for tag in self.tags:
            failed = _FailedAppend(self.context, tag.decode())
            failed.overlap()
            failed.resume(bind(failed.explain, self.partition), response)

    def _acknowledge(self, offset: int, time: int) -> None:
        add = self.connection.output.append
        for tag, value in zip(self.tags, self.values, strict=True):
            digits = record_hash(offset, time, None, value, ()).hex().encode()
            add(b"%b OK [APPENDED %d %d %d %b]\r\n" % (tag, offset, offset, time, digits))
            offset += 1


class _FailedAppend(NativeCommand):
    def explain(self, partition: PartitionName, response: ProduceResponse) -> None:
        _stored(self, partition, response)


def take_plain_appends(context: CommandContext, reader: CommandReader, count_max: int) -> bool:
    """Start the plain APPENDs to one partition at the reader's position; return whether there were any."""
    connection, buffer, position = context.connection, reader.buffer, reader.position
    found = _plain_append(buffer, position)
    if found is None:
        return False
    name = found[2]
    partition = connection.selected if name is None else _partition_of(name)
    if partition is None:
        return False
    run, size, room = PlainAppends(context, partition), _BATCH_OVERHEAD, 0
    while found is not None and found[2] == name and len(run.tags) < count_max:
        start = found.end()
        end = start + int(found[3])
        size += end - start + _RECORD_OVERHEAD
        if run.tags and size > (room := room or _room(connection, partition)):
            break
        if not buffer.startswith(b"\r\n", end) or size > reader.bytes_max:
            break
        if connection.standing and found[1].decode() in connection.standing:
            break
        run.tags.append(found[1])
        run.values.append(buffer[start:end])
        position = end + 2
        found = _plain_append(buffer, position)
    if run.tags:
        reader.position = position
        reader.work += 4 + len(run.tags)
        connection.appends += len(run.tags)
        connection.commands += len(run.tags)
        batch = build_batch(run.values, timestamp=run.time)
        connection.submit(_plain(connection, head_of(connection, partition), batch, run, run.produced))
    return bool(run.tags)


def head_of(connection: NativeConnection, partition: PartitionName) -> PlainHead:
    """Return the fields of a Produce besides its batch, which are usually those of the last one."""
    head = connection.last_head
    if head is None or (head.topic, head.index) != partition or head.client_id is not connection.client_id:
        head = PlainHead(
            PRODUCE_VERSION, connection.client_id, -1, TIMEOUT_MS, partition[0], ZERO_UUID, partition[1]
        )
        connection.last_head = head
    return head


def _partition_of(name: bytes) -> PartitionName:
    topic, _, number = name.partition(b"/")
    return PartitionName(topic.decode(), int(number))


def _room(connection: NativeConnection, partition: PartitionName) -> int:
    """Return the size up to which a shared batch is not refused for its size."""
    found = connection.node.partitions.find(connection.client.tenant + partition.topic, partition.number)
    if found is None:
        return -1
    return min(SHARED_BYTES_MAX, found.log.config.max_message_bytes, found.log.config.segment_bytes)


def _plain(
    connection: NativeConnection,
    head: PlainHead,
    batch: bytearray,
    owner: AppendCommand | PlainAppends,
    then: Continuation,
) -> PlainProduce:
    produce = PlainProduce()
    produce.conn = connection.conn
    produce.correlation = connection.expect(owner, then)
    produce.head = head
    produce.records = memoryview(batch)
    return produce


def _stored(
    command: NativeCommand, partition: PartitionName, response: ProduceResponse | PlainProduce
) -> tuple[int, int] | None:
    """Return a batch's first offset, and the broker's timestamp or -1. None: the command is ending with NO."""
    if isinstance(response, PlainProduce):
        return response.base_offset, -1
    result = only(only(response.responses).partition_responses)
    if result.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
        raise _conflict(result.base_offset)
    causes = [one.batch_index_error_message for one in result.record_errors[:1]]
    if not command.is_served(partition, result.error_code, next(iter(causes), None) or result.error_message):
        return None
    return result.base_offset, result.log_append_time_ms


def _conflict(end: int) -> Refused:
    return Refused(f"CONFLICT {end}", f"the log ends at offset {end}: read up to there, and decide anew")


def _records(arguments: Arguments, *, need_time: bool) -> list[Record]:
    records: list[Record] = []
    while arguments or not records:
        if len(records) == RECORDS_MAX:
            raise Refused("TOOBIG", f"an APPEND has at most {RECORDS_MAX} records: split it")
        if isinstance(arguments.peek(), list):
            records.append(_record(arguments.inner("a record")))
        else:
            records.append(Record(None, arguments.data("a record")))
        if need_time and records[-1].timestamp is None:
            raise BadCommand("with SEQUENCE each record needs its TIME, so that a repeat is the same")
    return records


def _record(fields: Arguments) -> Record:
    key = value = time = None
    headers: Headers = ()
    for field in fields.options("TIME", "KEY", "VALUE", "HEADERS"):
        if field == "KEY":
            key = fields.data("a key")
        elif field == "VALUE":
            value = fields.data("a value")
        elif field == "TIME":
            time = fields.time()
        else:
            headers = _headers(fields.inner("headers"))
    fields.end()
    return Record(key, value, headers, time)


def _headers(items: Arguments) -> Headers:
    headers: list[tuple[str, bytes | None]] = []
    while items:
        name = items.data("a header's name")
        if name is None:
            raise BadCommand("a header's name cannot be NIL")
        headers.append((text_of(name, "a header's name"), items.data("a header's value")))
    return tuple(headers)


class ProducerCommand(NativeCommand):
    usage = "PRODUCER"

    def start(self, arguments: Arguments) -> None:
        arguments.end()
        self._tries = 20
        self._ask(None)

    def _ask(self, _: None) -> None:
        self.ask(
            InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=INT32_MAX), self._answered
        )

    def _answered(self, response: InitProducerIdResponse) -> None:
        self._tries -= 1
        if response.error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS and self._tries:
            self.sleep(50, self._ask)  # the broker is getting a block of ids
            return
        check(response.error_code)
        self.complete(f"OK [PRODUCER {response.producer_id} {response.producer_epoch}]")
