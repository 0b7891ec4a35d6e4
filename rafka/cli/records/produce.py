"""`rafka produce`: send records from arguments, files or standard input.

Queued records are sent whenever the input pauses, so a slow pipe is not delayed and a file goes in large batches.
Bad input ends the command after all records before it were sent; in a transaction, it aborts them.
"""

import os
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from math import inf
from typing import Any, BinaryIO, NamedTuple, cast

import click

from rafka.cli.command import Command
from rafka.cli.encodings import named_encoding, with_encoding
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.network.scripts import perform
from rafka.cli.options import Seconds, refuse_idle, suggested, with_broker
from rafka.cli.records.options import at_most_one, unescape
from rafka.cli.records.producer import InputProducer
from rafka.cli.records.schemas import RecordEncoder, SchemaChoice, with_schemas
from rafka.cli.records.source import InputFormat
from rafka.cli.terminal.output import show_json
from rafka.cli.terminal.progress import ProgressLine
from rafka.cli.timestamps import read_moment
from rafka.client.configs import alter_configs, check_as, setting_steps
from rafka.client.expiry import expiry_refusal, oldest_kept_ms
from rafka.common.formats.stream import InputError, InputRecord, chunks_of, fraction_read
from rafka.core.append import FRESH_MS
from rafka.core.config.resource_types import TOPIC
from rafka.core.errors import RafkaError
from rafka.core.record.builder import Record
from rafka.core.record.compression import CODEC_NAMES
from rafka.core.record.reader import Headers
from rafka.io.limits import keep_freed_memory

ACKS = ("1", "all")
COMPRESSIONS = ("none", *CODEC_NAMES[1:])
"""The values of the producer setting `compression.type`."""
EXAMPLES = (
    "rafka produce orders -k alice 'two apples' 'one pear'",
    r"rafka produce orders -K '\t' < keys-and-values.txt",
    "rafka produce orders --csv --key-column customer < orders.csv",
    "rafka produce orders --registry http://localhost:8081 --schema order.avsc < orders.jsonl",
    "rafka produce images --whole -k logo < logo.png",
    "rafka consume orders --to-end --json | rafka produce copy --json-lines",
)


class BadInput(click.ClickException):
    """An error in the input: the exit code of a usage error, without the usage text."""

    exit_code = click.UsageError.exit_code


def read_headers(_ctx: click.Context, _param: click.Parameter, pairs: tuple[str, ...]) -> Headers:
    """Read each NAME=VALUE, whose value may be any bytes, and each NAME, whose value is null."""
    headers: list[tuple[str, bytes | None]] = []
    for pair in pairs:
        name, equals, text = pair.partition("=")
        if not name or (":" in name and not equals):  # rpk's NAME:VALUE must not become a null header
            raise click.BadParameter(f"{pair!r} is not NAME=VALUE")
        if os.fsencode(name).decode("utf-8", "replace") != name:
            raise click.BadParameter(f"the name {name!r} is not UTF-8")
        headers.append((name, os.fsencode(text) if equals else None))
    return tuple(headers)


def read_separator(_ctx: click.Context, _param: click.Parameter, text: str | None) -> bytes | None:
    """Read a separator, which may have escapes."""
    if text == "":
        raise click.BadParameter("it must not be empty")
    return None if text is None else unescape(text)


def read_csv_separator(_ctx: click.Context, _param: click.Parameter, text: str | None) -> str | None:
    """Read one character, which may be an escape."""
    char = None if text is None else os.fsdecode(unescape(text))
    if char is not None and (len(char) != 1 or char in '"\r\n'):
        raise click.BadParameter(r"it must be one character, such as ';' or '\t', and no quote or line end")
    return char


def read_casts(_ctx: click.Context, _param: click.Parameter, pairs: tuple[str, ...]) -> dict[str, str] | None:
    """Read each COLUMN=TYPE."""
    if not pairs:
        return None
    from rafka.common.formats.cells import CASTS

    casts = {name: type_name for name, _, type_name in (pair.rpartition("=") for pair in pairs)}
    if "" in casts or not CASTS.keys() >= set(casts.values()):
        raise click.BadParameter(f"write COLUMN=TYPE, with one of the types {', '.join(CASTS)}")
    return casts


@click.command(
    cls=Command,
    examples=EXAMPLES,
)
@click.argument("topic", shell_complete=suggested("topics"))
@click.argument("values", nargs=-1, metavar="[VALUE]...")
@click.option(
    "--file",
    "files",
    type=click.File("rb"),
    multiple=True,
    default=["-"],
    help="Read this file instead of standard input. Repeatable.",
)
@click.option("--lines", is_flag=True, help="Send each line as a record.  [default]")
@click.option("--csv", is_flag=True, help="Send each row of a table with a header as a JSON object.")
@click.option("--json-array", is_flag=True, help="Send each element of a JSON array, or each JSON document.")
@click.option("--json-lines", is_flag=True, help="Read whole records as `consume --json` prints them.")
@click.option("--whole", is_flag=True, help="Send each file as one record, byte for byte.")
@click.option("-k", "--key", help="The key of every record.")
@click.option(
    "-K",
    "--key-separator",
    callback=read_separator,
    help=r"Split each line into key and value here; \t is a tab.",
)
@click.option("--key-column", metavar="NAME", help="Take the key from this CSV column or JSON field.")
@click.option("--null", help="The value that stands for null: with a key, a tombstone.")
@click.option(
    "-H",
    "--header",
    "headers",
    multiple=True,
    callback=read_headers,
    metavar="NAME[=VALUE]",
    help="Add a header to every record. Without =VALUE, its value is null. Repeatable.",
)
@click.option(
    "--timestamp",
    callback=read_moment,
    metavar="TIME",
    help="The time of every record: ISO 8601 (UTC without a zone), or an age such as 15m.",
)
@click.option("-p", "--partition", type=click.IntRange(min=0), help="The partition of every record.")
@click.option("--repartition", is_flag=True, help="Ignore the partitions in --json-lines; keys decide.")
@click.option("--keep-blank-lines", is_flag=True, help="Send blank lines instead of skipping them.")
@with_encoding("the input")
@click.option("--binary", is_flag=True, help="Split at LF only and leave all other bytes as they are.")
@click.option(
    "-D", "--delimiter", callback=read_separator, help=r"Like --binary, but split here, such as at \0."
)
@click.option("--base64", is_flag=True, help="Decode keys and values from base64.")
@click.option(
    "--csv-separator",
    callback=read_csv_separator,
    metavar="CHAR",
    help="The field separator.  [default: detected]",
)
@click.option(
    "--header-line", type=click.IntRange(min=1), help="The line of the CSV header.  [default: detected]"
)
@click.option("--no-quotes", is_flag=True, help='Read " in CSV cells as text, as in most .tsv files.')
@click.option(
    "--cast",
    multiple=True,
    callback=read_casts,
    metavar="COLUMN=TYPE",
    help="Send a CSV column as integer, number, comma-number (1,5), boolean or json. Repeatable.",
)
@with_schemas
@click.option("--no-create", is_flag=True, help="Fail if the topic does not exist.")
@click.option(
    "--acks",
    type=click.Choice(ACKS),
    default="all",
    show_default=True,
    help="Wait for the leader, or for all in-sync replicas.",
)
@click.option(
    "-z",
    "--compression",
    type=click.Choice(COMPRESSIONS),
    default="none",
    show_default=True,
    help="The codec for batches.",
)
@click.option(
    "--transactional-id", metavar="ID", help="Send all input in one transaction, which any error aborts."
)
@click.option(
    "--transaction-timeout",
    type=Seconds(click.IntRange(1, 2_000_000)),
    default=60,
    metavar="SECONDS",
    show_default=True,
    help="The time after which the broker aborts the transaction.",
)
@with_broker
def produce(  # noqa: PLR0913 – one parameter for each option
    *,
    topic: str,
    values: tuple[str, ...],
    files: tuple[BinaryIO, ...],
    key: str | None,
    headers: Headers,
    timestamp: int | None,
    partition: int | None,
    repartition: bool,
    no_create: bool,
    acks: str,
    compression: str,
    transactional_id: str | None,
    transaction_timeout: int,
    bootstrap: str,
    as_json: bool,
    **input_options: Any,
) -> None:
    """Send each VALUE to TOPIC as a record; without values, each line of standard input."""
    schemas = SchemaChoice(*map(input_options.pop, SchemaChoice._fields)).checked()
    form = InputFormat(**input_options, encoding=named_encoding(), is_numbered=schemas.is_used)
    form.check()
    at_most_one({"--key": key, "--key-separator": form.key_separator, "--key-column": form.key_column})
    at_most_one({"--partition": partition, "--repartition": repartition})
    # As CSV text, a file's name would only be a header without rows.
    if form.csv and values and all(map(os.path.isfile, values)):
        ctx = click.get_current_context()
        refuse_idle(ctx, ("files",), "no VALUE: it is for reading records from a file")
        files = tuple(cast("BinaryIO", click.File("rb").convert(name, None, ctx)) for name in values)
        values = ()
    check_idle_options(form, transactional_id, acks, has_values=bool(values))
    if not values and files[0].isatty():
        click.echo("Ctrl-D ends the record" if form.whole else "each line is a record; Ctrl-D ends", err=True)
    is_new = not exists(bootstrap, topic, is_required=no_create)
    fixed_key = None if key is None else os.fsencode(key)
    encoder = schemas.encoder(topic)
    keep_freed_memory()
    report = ProduceSummary(topic, as_json, is_atomic=transactional_id is not None)
    with report.running(), ConnectionPool(bootstrap, [topic], may_create=not no_create) as cluster:
        if is_new:
            report.notify(f"created topic {topic}")
        retention = RetentionCheck(cluster, topic, report.notify, is_new=is_new)
        overrides = Overrides(fixed_key, headers, timestamp, partition, repartition, encoder, retention)
        if partition is not None:
            cluster.persist(lambda: cluster.leader(topic, partition))
        producer = InputProducer(
            cluster,
            topic,
            report.count,
            acks=acks,
            enable_idempotence=acks == "all",
            compression_type=compression,
            transactional_id=transactional_id,
            transaction_timeout_ms=transaction_timeout * 1000,
        )
        with producer, nullcontext() if transactional_id is None else producer.one_transaction(report.notify):
            try:
                send_input(values, files, form, overrides, producer, report)
            finally:
                if producer.in_doubt and transactional_id is None:
                    report.notify(f"{producer.in_doubt} record(s) were not acknowledged, but may be stored")


def check_idle_options(
    form: InputFormat, transactional_id: str | None, acks: str, *, has_values: bool
) -> None:
    """Raise a usage error for options that would have no effect."""
    ctx = click.get_current_context()
    if transactional_id is None:
        refuse_idle(ctx, ("transaction_timeout",), "--transactional-id")
    elif not transactional_id or acks != "all":
        raise click.UsageError("--transactional-id needs a name, and --acks all")
    if not form.json_lines:
        refuse_idle(ctx, ("repartition",), "--json-lines")
    if has_values:
        refuse_idle(
            ctx, ("files", "delimiter", "encoding"), "no VALUE: it is for reading records from a file"
        )


def send_input(
    values: tuple[str, ...],
    files: Iterable[BinaryIO],
    form: InputFormat,
    overrides: "Overrides",
    producer: InputProducer,
    report: "ProduceSummary",
) -> None:
    """Send the values, or else the files. Raises BadInput, RafkaError."""
    if values:
        with located("value", producer.send_queued):
            overrides.send(form.of_arguments(values, report.notify), producer)
    for file in () if values else files:
        report.file = file
        name = str(getattr(file, "name", "<stdin>"))
        with located("line" if name == "<stdin>" else f"{name}, line", producer.send_queued):
            overrides.send(
                form.of_stream(chunks_of(file, producer.send_queued), name, report.notify), producer
            )
    producer.send_queued()


def exists(bootstrap: str, topic: str, *, is_required: bool) -> bool:
    """Ask for a topic without creating it. Raises RafkaError, also if a required topic is missing."""
    with ConnectionPool(bootstrap, [topic] if is_required else []) as cluster:
        return is_required or bool(cluster.partitions([topic]).get(topic))


@contextmanager
def located(unit: str, flush: Callable[[], None]) -> Iterator[None]:
    """On bad input, send the records before it, and then fail with the line or value number. `unit` says which."""
    try:
        yield
    except InputError as error:
        flush()
        raise BadInput(f"{unit} {error.line}: {error}") from error


class RetentionCheck:
    """Keeps a topic's retention from deleting records with old timestamps as soon as they are sent."""

    def __init__(
        self, cluster: ConnectionPool, topic: str, notify: Callable[[str], None], *, is_new: bool
    ) -> None:
        self._cluster = cluster
        self._topic = topic
        self._notify = notify
        self._is_new = is_new
        """Whether this command has created the topic."""
        self._oldest_kept_ms: float | None = None
        """Looked up for the first old record."""

    def admit(self, timestamp: int | None, line: int) -> None:
        """Switch the retention of a new topic off if the record needs that. For any other topic, raise InputError."""
        if timestamp is None or timestamp < 0:
            return
        age_ms = time.time_ns() // 1_000_000 - timestamp
        if age_ms <= FRESH_MS:
            return
        if self._oldest_kept_ms is None:
            self._oldest_kept_ms = perform(self._cluster, oldest_kept_ms, self._topic)
        if age_ms <= self._oldest_kept_ms:
            return
        refusal = expiry_refusal(self._topic, age_ms)
        if not self._is_new:
            raise InputError(line, refusal)
        steps = {(TOPIC, self._topic): setting_steps({"retention.ms": "-1"})}
        try:
            perform(self._cluster, lambda _: alter_configs(steps, on_refusal=check_as(self._topic)))
        except RafkaError as error:
            raise InputError(line, f"{refusal} ({error})") from error
        self._oldest_kept_ms = inf
        self._notify(f"set retention.ms=-1 on {self._topic}, which would have deleted these old records")


class Overrides(NamedTuple):
    """The options that apply to every record. Headers are added; the others replace those of the input."""

    key: bytes | None
    headers: Headers
    timestamp: int | None
    partition: int | None
    repartition: bool
    encoder: RecordEncoder | None
    retention: RetentionCheck

    def send(self, entries: Iterable[InputRecord | list[bytes]], producer: InputProducer) -> None:
        """Hand records to the producer. Raises InputError, or RafkaError when the broker refuses.

        An entry is either one parsed record, or a list of plain values, which is the fast form for ordinary lines.
        """
        is_plain = self.key is None and not self.headers and self.timestamp is None
        self.retention.admit(self.timestamp, 1)
        for entry in entries:
            if isinstance(entry, InputRecord):
                record = entry.record if is_plain else self._applied(entry.record)
                self.retention.admit(record.timestamp, entry.line)
                if self.encoder is not None:
                    record = self.encoder(record, entry.line)
                producer.add(record, self._partition(entry, producer), entry.line)
            elif is_plain:
                producer.add_values(entry, self.partition)
            else:
                for value in entry:
                    producer.add(Record(self.key, value, self.headers, self.timestamp), self.partition)

    def _applied(self, record: Record) -> Record:
        key = record.key if self.key is None else self.key
        timestamp = record.timestamp if self.timestamp is None else self.timestamp
        return Record(key, record.value, record.headers + self.headers, timestamp)

    def _partition(self, entry: InputRecord, producer: InputProducer) -> int | None:
        if entry.partition is None or self.partition is not None or self.repartition:
            return self.partition
        if entry.partition >= producer.partitions:
            problem = f"{producer.topic} has no partition {entry.partition}: it has {producer.partitions}"
            raise InputError(
                entry.line, f"{problem}; add partitions with `rafka topic alter`, or use --repartition"
            )
        return entry.partition


class ProduceSummary:
    """Reports the progress, the notices and the final count of `rafka produce`.

    `is_atomic` means that the records are sent in a transaction, so that none counts as stored after a failure.
    """

    def __init__(self, topic: str, as_json: bool, *, is_atomic: bool) -> None:
        self._is_atomic = is_atomic
        self.file: BinaryIO | None = None
        """The file being read, from whose position the progress is estimated."""
        self._topic = topic
        self._as_json = as_json
        self._notices: list[str] = []
        self._progress = ProgressLine("sent")

    def count(self, records: int) -> None:
        """Count acknowledged records."""
        self._progress.advance(records, None if self.file is None else fraction_read(self.file))

    def notify(self, notice: str) -> None:
        """Tell the user; with --json in the result, because standard error is then for JSON errors."""
        if self._as_json:
            self._notices.append(notice)
        else:
            click.echo(notice, err=True)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Print the count when the block ends, also if it fails: the user needs it to resume."""
        try:
            with self._progress:
                yield
        except BaseException as error:
            stored = 0 if self._is_atomic else self._progress.records
            if self._as_json and (stored or self._notices):
                self._show_json(stored)
            elif stored:
                self.notify(
                    f"{self._sent()} before {'this:' if isinstance(error, Exception) else 'the interrupt'}"
                )
            raise
        if self._as_json:
            self._show_json(self._progress.records)
        else:
            click.echo(self._sent())

    def _show_json(self, records: int) -> None:
        notices = {"notices": self._notices} if self._notices else {}
        show_json({"topic": self._topic, "records": records, **notices})

    def _sent(self) -> str:
        return f"{'committed' if self._is_atomic else 'sent'} {self._progress.records} record(s) to {self._topic}"
