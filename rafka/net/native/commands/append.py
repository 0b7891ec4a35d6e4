"""APPEND and PRODUCER. An APPEND becomes one batch in a Produce; `plain_append.py` has its fast path."""

from rafka.core.api.describe_producers_response import DescribeProducersResponse
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.init_producer_id_response import InitProducerIdResponse
from rafka.core.api.produce_response import ProduceResponse
from rafka.core.config.setting import INT32_MAX, INT64_MAX
from rafka.core.errors import ErrorCode
from rafka.core.log.producers import SEQUENCES
from rafka.core.machine import bind
from rafka.core.plain_produce import PlainProduce
from rafka.core.receipts.documents import ProofKind
from rafka.core.receipts.requests import proof_request
from rafka.core.record.batch import Header
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.hashing import record_hash
from rafka.core.record.reader import Headers
from rafka.net.native.append_scanner import ScannedAppend
from rafka.net.native.arguments import Arguments, HashedPosition, PartitionName, text_of
from rafka.net.native.commands.command import CommandContext, NativeCommand
from rafka.net.native.commands.proofs import PROOF_WAIT_MS, document_of
from rafka.net.native.commands.reading import LogReader
from rafka.net.native.plain_append import PlainAppender
from rafka.net.native.refusals import Refused, check, only, refusal_for
from rafka.net.native.syntax import EPOCH_MAX, RECORDS_MAX, BadCommand, string


class AppendCommand(NativeCommand):
    usage = (
        'APPEND [partition] [AT position] [SEQUENCE id epoch n] [RECEIPT] record..., where a record is "value" or '
        '(KEY "key" VALUE "value" TIME time HEADERS ("name" "value"))'
    )
    _correlation = 0
    _producer = _epoch = _sequence = -1
    _wants_receipt = _has_shared = False

    def start(self, arguments: Arguments) -> None:
        self._partition = arguments.partition()
        self._at: HashedPosition | None = None
        for option in arguments.options("AT", "SEQUENCE", "RECEIPT"):
            if option == "AT":
                self._at = arguments.position()
            elif option == "RECEIPT":
                self._wants_receipt = True
            else:
                self._producer = arguments.number("a producer's id", 0, INT64_MAX)
                self._epoch = arguments.number("an epoch", 0, EPOCH_MAX)
                self._sequence = arguments.number("a number")
        records, now_ms = _records(arguments, need_time=self._producer >= 0), self.connection.now.wall
        self._last, self._count = records[-1], len(records)
        self._time = now_ms if self._last.timestamp is None else self._last.timestamp
        self._batch = build_batch(
            records,
            timestamp=now_ms,
            producer_id=self._producer,
            producer_epoch=self._epoch,
            base_sequence=self._sequence,
        )
        if self._at is not None and self._at.previous:
            self._reader = LogReader(self, self._partition, self._at)
            self._reader.fetch(self._verify, 1)
        else:
            self._produce()

    def adopt(self, append: ScannedAppend, response: ProduceResponse, *, has_shared: bool) -> None:
        """Go on from the response to an APPEND of the fast path. has_shared: its batch with other APPENDs."""
        target, last = append.target, append.records[-1]
        self._partition = PartitionName(target.head.topic, target.head.index)
        self._producer, self._epoch, self._sequence = target.producer, target.epoch, append.sequence
        headers = tuple((name.decode(), content) for name, content in last.headers or ())
        self._last, self._count = Record(last.key, last.value, headers), len(append.records)
        self._time, self._has_shared = last.time, has_shared
        self.overlap()
        self.resume(self._produced, response)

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
        batch, self._batch = self._batch, bytearray()
        self._correlation = connection.expect(self, self._produced)
        if self._at is not None:
            connection.node.produces.conditions[connection.conn, self._correlation] = self._at.offset
        self.overlap()
        head = connection.produce_head(self._partition)
        connection.produce(head, batch, self._correlation, may_be_plain=self._at is None)

    def _produced(self, response: ProduceResponse | PlainProduce) -> None:
        if isinstance(response, PlainProduce):
            self._acknowledge(response.base_offset, self._time)
            return
        result = only(only(response.responses).partition_responses)
        if result.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            raise _conflict(result.base_offset)
        if result.error_code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
            self._acknowledge(self._place_of_repeat(), self._time)
            return
        cause = result.record_errors[0].batch_index_error_message if result.record_errors else None
        if not self.is_served(self._partition, result.error_code, cause or result.error_message):
            return
        first, stamped = result.base_offset, result.log_append_time_ms
        if stamped >= 0 and self._producer >= 0:
            self.connection.read_batch(self._partition, first, self, bind(self._read_back, first))
        else:
            self._acknowledge(first, self._time if stamped < 0 else stamped)

    def _place_of_repeat(self) -> int:
        """Return the offset of an APPEND that is out of order because it is stored, in a batch with others."""
        partition = self.connection.hosted(*self._partition)
        if partition is None:
            raise Refused("UNAVAILABLE", "the partition has left this broker: try again shortly")
        for first, last, base_offset in partition.log.producers.batches_of(self._producer, self._epoch):
            before = (self._sequence - first) % SEQUENCES
            if before + self._count <= (last - first) % SEQUENCES + 1:
                if base_offset + before + self._count > partition.high_watermark:
                    raise Refused("UNAVAILABLE", "the records are not yet committed: try again shortly")
                return base_offset + before
        if self._has_shared:
            raise Refused("UNAVAILABLE", "an earlier attempt has come in between: try again shortly")
        raise refusal_for(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)

    def _read_back(self, first: int, batch: memoryview | ErrorCode | None) -> None:
        """Take the broker's timestamp from the log, because the response to a repeat has a later one."""
        if not isinstance(batch, memoryview):
            raise Refused(
                "UNAVAILABLE", "the records are stored, but their time cannot be read: try again shortly"
            )
        self._acknowledge(first, Header(batch).max_timestamp)

    def _acknowledge(self, first: int, time: int) -> None:
        record, last = self._last, first + self._count - 1
        digits = record_hash(last, time, record.key, record.value, record.headers).hex()
        outcome = f"OK [APPENDED {first} {last} {time} {digits}]"
        if self._wants_receipt:
            request = proof_request(ProofKind.RECEIPT, self._partition, offset=last, wait_ms=PROOF_WAIT_MS)
            self.ask(request, bind(self._proved, outcome))
        else:
            self.complete(outcome)

    def _proved(self, outcome: str, response: DescribeProducersResponse) -> None:
        try:
            self.data(b"RECEIPT " + string(document_of(response)))
        except Refused as refusal:
            self.data(b"UNPROVEN " + string(str(refusal).encode()))
        self.complete(outcome)


def answer_run(
    context: CommandContext, appender: PlainAppender, run: list[ScannedAppend], response: ProduceResponse
) -> None:
    """Complete the APPENDs of a batch of the fast path that the node has served on its general path."""
    results = [one for topic in response.responses for one in topic.partition_responses]
    if results and not results[0].error_code:
        stamped = results[0].log_append_time_ms
        if stamped < 0 or run[0].sequence < 0 or len(run) > 1:  # otherwise a repeat needs its first time
            appender.acknowledge(run, results[0].base_offset, stamped)
            return
    context.connection.appends -= len(run)
    for append in run:
        AppendCommand(context, append.tag.decode()).adopt(append, response, has_shared=len(run) > 1)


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
