"""The commands APPEND and PRODUCER of Rafka's native text protocol (see `command.py`).

An APPEND becomes one batch in a Produce request. `plain_append.py` has its fast path, which may put several APPENDs
into one shared batch. The log recognises a retry of an idempotent producer (a "repeat") by its sequence numbers
alone. But the acknowledgement contains the hash of the last record, so the records of a repeat are first compared
with the stored ones.

A `PlainProduce` is the node's compact form of a Produce request, which comes back as the response of an ordinary
success. `overlap` lets later APPENDs start while this one runs. A position's `previous` is the hash of the record
before it. A receipt is the broker's signed proof that a record is at an offset.
"""

from rafka.core.api.describe_producers_response import DescribeProducersResponse
from rafka.core.api.init_producer_id_request import InitProducerIdRequest
from rafka.core.api.init_producer_id_response import InitProducerIdResponse
from rafka.core.api.produce_response import ProduceResponse
from rafka.core.append import is_repeat
from rafka.core.config.setting import INT32_MAX, INT64_MAX
from rafka.core.errors import CorruptRecord, ErrorCode
from rafka.core.log.producers import SEQUENCES
from rafka.core.machine import bind
from rafka.core.plain_produce import PlainProduce
from rafka.core.receipts.documents import ProofKind
from rafka.core.receipts.requests import proof_request
from rafka.core.record.batch import LOG_APPEND_TIME, Header
from rafka.core.record.builder import Record, build_batch
from rafka.core.record.hashing import record_hash
from rafka.core.record.reader import Headers, rows_of
from rafka.net.native.append_scanner import ScannedAppend
from rafka.net.native.arguments import Arguments, HashedPosition, PartitionName, text_of
from rafka.net.native.commands.command import NO_PARTITION, CommandContext, NativeCommand
from rafka.net.native.commands.proofs import PROOF_WAIT_MS, document_of
from rafka.net.native.commands.reading import LogReader, ReadingCommand
from rafka.net.native.plain_append import PlainAppender
from rafka.net.native.refusals import Refused, check, only, refusal_for
from rafka.net.native.scanned_records import ScannedRecord
from rafka.net.native.shared_batches import SHARED_BYTES_MAX
from rafka.net.native.syntax import EPOCH_MAX, RECORDS_MAX, BadCommand, string


class AppendCommand(ReadingCommand):
    """Appends records to a partition. With AT, it does so only if the log ends at that position.

    start        builds the batch
    _verify      only if AT names a hash: reads the log until that hash is verified
    _produce     sends the batch; from here on the command overlaps with later APPENDs
    _produced    takes the response, and passes a full ProduceResponse on to `_answered`
    _compare     only for a repeat: compares the records with those that `_read_back` has read from the log
    _proved      only with RECEIPT: sends the receipt that `_acknowledge` has asked for

    An APPEND that the fast path has sent begins at `adopt` instead, and continues at `_answered`.
    """

    usage = (
        'APPEND [partition] [AT position] [SEQUENCE id epoch n] [RECEIPT] record..., where a record is "value" or '
        '(KEY "key" VALUE "value" TIME time HEADERS ("name" "value"))'
    )

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._partition = NO_PARTITION
        self._at: HashedPosition | None = None
        """The position at which the log must end; None without AT."""
        self._producer = self._epoch = self._sequence = -1
        """The producer's id and epoch, and the first record's sequence number; -1 without SEQUENCE."""
        self._wants_receipt = False
        self._records: list[Record] = []
        self._last_timestamp = -1
        """The timestamp of the last record, which is part of the hash in the acknowledgement."""
        self._batch = bytearray()
        """The encoded records, until they are sent."""
        self._records_before: int | None = None
        """The number of records before this APPEND's in a shared batch; None if it has a batch of its own."""

    def start(self, arguments: Arguments) -> None:
        self._partition = arguments.partition()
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
        self._records = records
        self._last_timestamp = now_ms if records[-1].timestamp is None else records[-1].timestamp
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

    def adopt(self, append: ScannedAppend, response: ProduceResponse, *, before: int | None) -> None:
        """Take over an APPEND from the fast path, whose response is a refusal or the answer to a repeat.

        If the APPEND shared its batch with others, `before` is the number of records before it in that batch.
        """
        target = append.target
        self._partition = PartitionName(target.head.topic, target.index)
        self._producer, self._epoch, self._sequence = target.producer, target.epoch, append.sequence
        self._records = [_unscanned(scanned) for scanned in append.records]
        self._last_timestamp, self._records_before = append.records[-1].time, before
        self.overlap()
        self.resume(self._answered, response)

    def _verify(self, has_more: bool | None) -> None:
        """Read the log until the hash that AT names is verified, and then produce.

        `has_more` says whether the last fetch has brought records; it is None after a pause between two steps.
        """
        assert self._reader is not None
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
        correlation = connection.expect(self, self._produced)
        self.overlap()
        head = connection.produce_head(self._partition, None if self._at is None else self._at.offset)
        times = (record.timestamp for record in self._records if record.timestamp is not None)
        connection.produce(
            head, self._partition.number, batch, correlation, min(times, default=connection.now.wall)
        )

    def _produced(self, response: ProduceResponse | PlainProduce) -> None:
        if isinstance(response, PlainProduce):
            _, base_offset, log_append_time_ms, _ = response.results[0]
            time = self._last_timestamp if log_append_time_ms < 0 else log_append_time_ms
            self._acknowledge(base_offset, time)
        else:
            self._answered(response)

    def _answered(self, response: ProduceResponse) -> None:
        """Refuse the APPEND, acknowledge it, or read its first attempt back if it is a repeat."""
        result = only(only(response.responses).partition_responses)
        if result.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            # The log does not end where AT says. With this error, `base_offset` is the log end offset.
            raise _conflict(result.base_offset)
        if result.error_code == ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER:
            self._read_back(self._offset_of_repeat())
            return
        cause = result.record_errors[0].batch_index_error_message if result.record_errors else None
        if not self.is_served(self._partition, result.error_code, cause or result.error_message):
            return
        first, log_append_time_ms = result.base_offset, result.log_append_time_ms
        if is_repeat(result):
            self._read_back(first + (self._records_before or 0))
        else:
            self._acknowledge(first, self._last_timestamp if log_append_time_ms < 0 else log_append_time_ms)

    def _offset_of_repeat(self) -> int:
        """Return the offset of a repeat that the log has refused as out of order.

        The first attempt may have been part of a shared batch, and the log recognises only repeats of whole
        batches. Raises Refused if the producer's recent batches do not contain the records.
        """
        partition = self.connection.hosted(*self._partition)
        if partition is None:
            raise Refused("UNAVAILABLE", "the partition has left this broker: try again shortly")
        count = len(self._records)
        for first, last, base_offset in partition.log.producers.batches_of(self._producer, self._epoch):
            # Sequence numbers wrap around.
            before = (self._sequence - first) % SEQUENCES
            if before + count <= (last - first) % SEQUENCES + 1:
                if base_offset + before + count > partition.high_watermark:
                    raise Refused("UNAVAILABLE", "the records are not yet committed: try again shortly")
                return base_offset + before
        if self._records_before is not None:
            # This APPEND shared a batch with others, which may have been refused for one of their records.
            raise Refused("UNAVAILABLE", "an earlier attempt has come in between: try again shortly")
        raise refusal_for(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER)

    def _read_back(self, first: int) -> None:
        last = first + len(self._records) - 1
        self.connection.read_batch(self._partition, last, self, bind(self._compare, first))

    def _compare(self, first: int, batch: memoryview | ErrorCode | None) -> None:
        """Acknowledge a repeat, unless the log has other records at its offsets.

        `batch` is None if the records are deleted.
        """
        if batch is None:
            self._acknowledge(first, self._last_timestamp)
            return
        if not isinstance(batch, memoryview):
            raise Refused("UNAVAILABLE", "the first attempt cannot be read from the log: try again shortly")
        header, sent = Header(batch), dict(enumerate(self._records, first))
        has_log_append_time = header.attributes & LOG_APPEND_TIME
        if header.count > RECORDS_MAX or header.is_transactional:
            raise _numbers_in_use(first)  # by a Kafka client
        try:
            rows = rows_of(batch, self.connection.node.codecs, self._unpacked_bytes_max())
        except CorruptRecord:
            raise _numbers_in_use(first) from None
        for key, value, headers, time, offset in rows:
            sent_record = sent.get(offset)
            if sent_record is None:
                continue  # the record belongs to another APPEND of a shared batch
            compared_time = sent_record.timestamp if has_log_append_time else time
            if sent_record != Record(key, value, headers, compared_time):
                raise _numbers_in_use(offset)
        self._acknowledge(first, header.max_timestamp if has_log_append_time else self._last_timestamp)

    def _unpacked_bytes_max(self) -> int:
        """Return an upper bound for the uncompressed size of the first attempt's batch, even if that was shared."""
        return len(build_batch(self._records, timestamp=0)) + SHARED_BYTES_MAX

    def _acknowledge(self, first: int, time: int) -> None:
        """Complete with the offsets and the last record's timestamp and hash, after a receipt if one is wanted."""
        record, last = self._records[-1], first + len(self._records) - 1
        digits = record_hash(last, time, record.key, record.value, record.headers).hex()
        outcome = f"OK [APPENDED {first} {last} {time} {digits}]"
        if self._wants_receipt:
            request = proof_request(ProofKind.RECEIPT, self._partition, offset=last, wait_ms=PROOF_WAIT_MS)
            self.ask(request, bind(self._proved, outcome))
        else:
            self.complete(outcome)

    def _proved(self, outcome: str, response: DescribeProducersResponse) -> None:
        """Send the receipt, which the node returns in an extra field of a DescribeProducers response."""
        try:
            self.data(b"RECEIPT " + string(document_of(response)))
        except Refused as refusal:
            self.data(b"UNPROVEN " + string(str(refusal).encode()))
        self.complete(outcome)


def answer_run(
    context: CommandContext, appender: PlainAppender, correlation: int, response: ProduceResponse
) -> None:
    """Complete the APPENDs of a fast-path batch (a "run") that the node has answered with a full ProduceResponse."""
    results = [result for topic in response.responses for result in topic.partition_responses]
    run = appender.runs.pop(correlation)
    if results and not results[0].error_code and not is_repeat(results[0]):
        appender.acknowledge(run, results[0].base_offset, results[0].log_append_time_ms)
        return
    context.connection.appends -= len(run)  # each command counts itself again in `adopt`
    before = 0
    for append in run:
        command = AppendCommand(context, append.tag.decode())
        command.adopt(append, response, before=before if len(run) > 1 else None)
        before += len(append.records)


def _unscanned(record: ScannedRecord) -> Record:
    headers = tuple((name.decode(), content) for name, content in record.headers or ())
    return Record(record.key, record.value, headers, record.time)


def _numbers_in_use(offset: int) -> Refused:
    return Refused(
        "SEQUENCE",
        f"this producer has stored another record under one of these numbers, at offset {offset}: "
        "count on from its last record, or take a new PRODUCER",
    )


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
    """Obtains a producer id and epoch for idempotent appends. It repeats `_ask` while the broker has no ids."""

    usage = "PRODUCER"

    def __init__(self, context: CommandContext, tag: str) -> None:
        super().__init__(context, tag)
        self._tries_left = 20

    def start(self, arguments: Arguments) -> None:
        arguments.end()
        self._ask(None)

    def _ask(self, _: None) -> None:
        self.ask(
            InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=INT32_MAX), self._answered
        )

    def _answered(self, response: InitProducerIdResponse) -> None:
        self._tries_left -= 1
        if response.error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS and self._tries_left:
            self.sleep(50, self._ask)  # the broker is getting a block of ids
            return
        check(response.error_code)
        self.complete(f"OK [PRODUCER {response.producer_id} {response.producer_epoch}]")
