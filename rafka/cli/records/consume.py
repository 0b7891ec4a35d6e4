"""`rafka consume`: print the records of topics, alone or as a member of a consumer group or share group.

Without a group nothing is committed. In a group, offsets are committed after their records were printed.
"""

import re
import sys
from itertools import islice
from typing import Any, NamedTuple

import click

from rafka.cli.command import Command
from rafka.cli.imports import load
from rafka.cli.network.offsets import PartitionKey
from rafka.cli.network.pool import ConnectionPool
from rafka.cli.options import Seconds, refuse_idle, suggested, with_broker
from rafka.cli.records.bounds import Start, StopCondition, await_transactions, offsets_at
from rafka.cli.records.consumer import ConsoleConsumer
from rafka.cli.records.options import at_most_one
from rafka.cli.records.output import OutputFormat, RecordPrinter
from rafka.cli.records.schemas import DecodingChoice, with_decoding
from rafka.cli.records.session import PollLoop
from rafka.cli.records.subscription import Subscription
from rafka.cli.records.tail import last_records
from rafka.cli.terminal.output import json_of
from rafka.cli.timestamps import read_moment
from rafka.cli.topic.patterns import compile_regex
from rafka.client.offsets import EARLIEST, ISOLATION_LEVELS, LATEST, READ_COMMITTED, Position
from rafka.io.limits import keep_freed_memory

PARTITIONS = re.compile(r"(\d{1,10})(?:-(\d{1,10}))?", re.ASCII)
INCOMPLETE = 3
"""The exit code if records are missing from the output, or fewer were printed than --min asks for."""
TRANSACTION_WAIT_S = 10.0
"""How long a reading that has an end waits for open transactions, unless --timeout is given."""
EXAMPLES = (
    "rafka consume orders --to-end --keys",
    "rafka consume orders --tail 10 --follow",
    "rafka consume 'orders-*' --since 2h --until 1h --grep alice",
    r"rafka consume orders -p 0 -o 12 -n 5 -f '%o %T{iso} %k %s\n'",
    "rafka consume orders payments --group billing --json",
    "rafka consume orders --registry http://localhost:8081 -n 5 --min 5 --timeout 10s",
    "rafka consume jobs --share workers -n 1",
)


def read_partitions(_ctx: click.Context, _param: click.Parameter, texts: tuple[str, ...]) -> list[range]:
    """Read lists of numbers and ranges, such as 0,2-4."""
    ranges = []
    for part in (part for text in texts for part in text.split(",")):
        match = PARTITIONS.fullmatch(part.strip())
        numbers = range(int(match[1]), int(match[2] or match[1]) + 1) if match else None
        if not numbers:
            raise click.BadParameter(f"{part!r} is neither a partition such as 0 nor a range such as 2-4")
        ranges.append(numbers)
    return ranges


def read_offset(ctx: click.Context, param: click.Parameter, text: str | None) -> int | None:
    """Read an offset, and explain the other starts that kcat, rpk and Kafka's consumer take here."""
    if text is None:
        return None
    if not text.isdecimal():
        from rafka.cli.spellings import offset_hint

        if hint := offset_hint(text):
            raise click.BadParameter(f"{text!r} is not an offset: {hint}")
    return click.IntRange(min=0).convert(click.INT(text, param, ctx), param, ctx)


with_partitions = click.option(
    "-p",
    "--partition",
    "partitions",
    multiple=True,
    callback=read_partitions,
    metavar="LIST",
    help="Read only these partitions, such as 0 or 0,2-4.",
)


class Window(NamedTuple):
    """The options that say where reading starts and stops."""

    from_beginning: bool
    since: int | None
    last: int | None
    tail: int | None
    offset: int | None
    follow: bool
    to_end: bool
    until: int | None

    def check(self, partitions: list[range], group: str | None) -> None:
        """Raise a usage error for options that do not go together."""
        at_most_one(
            {
                "--from-beginning": self.from_beginning,
                "--since": self.since,
                "--last": self.last,
                "--tail": self.tail,
                "--offset": self.offset,
            }
        )
        at_most_one({"--group": group, "--partition": bool(partitions)})
        at_most_one({"--group": group, "--tail": self.tail})
        at_most_one({"--follow": self.follow, "--to-end": self.to_end})
        if self.offset is not None and not partitions:
            raise click.UsageError("--offset needs --partition")
        if self.since is not None and self.until is not None and self.since >= self.until:
            raise click.UsageError("--since must be earlier than --until, as in --since 2h --until 1h")

    def start(self, group: str | None) -> Start:
        """Return where reading starts. Without an option, that is the end only if there is no group and no stop."""
        has_stop = self.to_end or self.until is not None
        default = EARLIEST if self.from_beginning or has_stop or group is not None else LATEST
        return Start(default if self.since is None else self.since, self.last, self.offset)

    @property
    def has_end(self) -> bool:
        """Whether reading stops by itself, so that records behind an open transaction would never be printed."""
        return self.to_end or self.until is not None or (self.tail is not None and not self.follow)

    def hint(self, group: str | None) -> str | None:
        """Return the explanation for an empty screen."""
        if self.tail is not None:
            return None
        if group is not None:
            return f"waiting for new records; `rafka group describe {group}` shows the group's offsets"
        return "waiting for new records" + (
            "; --from-beginning also prints the existing ones" if self.start(None) == Start() else ""
        )


@click.command(
    cls=Command,
    examples=EXAMPLES,
)
@click.argument("topics", nargs=-1, required=True, metavar="TOPIC...", shell_complete=suggested("topics"))
@click.option("-r", "--regex", is_flag=True, help="Take each TOPIC as a regular expression for whole names.")
@with_partitions
@click.option(
    "-g",
    "--group",
    metavar="NAME",
    help="Join this consumer group, resume at its offsets, and commit.",
    shell_complete=suggested("groups"),
)
@click.option(
    "--share",
    metavar="GROUP",
    help="Join this share group, and take records from it as from a queue.",
    shell_complete=suggested("groups"),
)
@click.option(
    "--ack",
    type=click.Choice(["accept", "release", "reject"]),
    default="accept",
    show_default=True,
    help="What --share does with each printed record.",
)
@click.option(
    "--isolation",
    type=click.Choice(ISOLATION_LEVELS),
    default=ISOLATION_LEVELS[READ_COMMITTED],
    metavar="LEVEL",
    show_default=True,
    help="With read_uncommitted, also print the records of open and aborted transactions.",
)
@click.option("--from-beginning", is_flag=True, help="Start at the oldest record.")
@click.option(
    "--since",
    callback=read_moment,
    metavar="TIME",
    help="Start at this time: ISO 8601 (UTC without a zone), or an age such as 15m.",
)
@click.option(
    "-o", "--offset", callback=read_offset, metavar="N", help="Start at this offset; needs --partition."
)
@click.option("--last", type=click.IntRange(min=1), help="Start N offsets before the end of each partition.")
@click.option(
    "--tail",
    type=click.IntRange(min=1),
    help="Print the last N records of all partitions together, in time order, and stop.",
)
@click.option("--follow", is_flag=True, help="Wait for new records after --tail.")
@click.option("-e", "--to-end", is_flag=True, help="Stop at the current end.")
@click.option("--until", callback=read_moment, metavar="TIME", help="Stop before this time.")
@click.option("-n", "--max", "limit", type=click.IntRange(min=1), help="Stop after printing N records.")
@click.option(
    "--min",
    "least",
    type=click.IntRange(min=1),
    help=f"Exit with {INCOMPLETE} if fewer than N records are printed.",
)
@click.option(
    "--timeout",
    type=Seconds(),
    metavar="SECONDS",
    help="Stop after this long without a record.",
)
@click.option("--grep", metavar="REGEX", help="Print only records whose key or value matches.")
@click.option("-i", "--ignore-case", is_flag=True, help="Ignore case in --grep.")
@click.option("--places", is_flag=True, help="Show partition:offset, after the topic if there are several.")
@click.option("--timestamps", is_flag=True, help="Show timestamps, in UTC.")
@click.option("--headers", is_flag=True, help="Show headers.")
@click.option("-k", "--keys", is_flag=True, help="Show keys.")
@click.option(
    "-f",
    "--format",
    "template",
    metavar="FORMAT",
    help="Print by a template: %t topic, %p partition, %o offset, %T or %T{iso} time, %k key, %s value,"
    r" %h headers, %K and %S sizes, \n, \t. {hex}, {base64}, {json} or {escaped} may follow %k, %s and %h.",
)
@click.option("--base64", is_flag=True, help="Print keys, values and header values as base64.")
@click.option(
    "--json-values",
    is_flag=True,
    help="Like --json, with keys and values that are objects or arrays as JSON.",
)
@with_decoding
@with_broker
def consume(  # noqa: PLR0913 – one parameter for each option
    *,
    topics: tuple[str, ...],
    regex: bool,
    partitions: list[range],
    group: str | None,
    share: str | None,
    ack: str,
    isolation: str,
    limit: int | None,
    least: int | None,
    timeout: float | None,
    bootstrap: str,
    **options: Any,
) -> None:
    """Print the records of each TOPIC, which may be a pattern such as 'orders-*'.

    By default, reading starts at the end and continues until Ctrl-C. With --to-end or --until, and in a new
    group, it starts at the beginning.
    """
    keep_freed_memory()
    window = Window(*map(options.pop, Window._fields))
    check_share_options(share)
    window.check(partitions, group)
    if least:
        # --tail limits the number of records only without --follow.
        tail = None if window.follow else window.tail
        if least > min(limit or least, tail or least):
            raise click.UsageError("--min is more than --max or --tail allows")
    subscription = Subscription(topics, partitions, is_regex=regex)
    output = printer_of(limit, names_topic=len(topics) > 1 or bool(subscription.patterns), **options)
    problems: list[str] = []
    with subscription.connect(bootstrap) as cluster, output.progress:
        subscription.check(cluster)
        if share is None:
            cluster.isolation = ISOLATION_LEVELS.index(isolation)
            if window.has_end and cluster.isolation == READ_COMMITTED:
                problems += held_back_records(cluster, subscription, window, timeout)
            losses = read_log(cluster, subscription, window, group, timeout, output)
            if not output.room and window.tail is None:  # --max was reached before any open transaction
                problems.clear()
            problems += losses
        else:
            from rafka.cli.records.share import read_shared

            read_shared(bootstrap, subscription.topics(cluster), share, output, ack, timeout)
    if least and output.progress.records < least:
        problems.append(f"{output.progress.records} record(s) came, and --min asks for {least}")
    if problems:
        problem = "; ".join(problems)
        is_json = options["as_json"] or options["json_values"]
        click.echo(json_of({"error": problem}) if is_json else f"Error: {problem}", err=True)
        click.get_current_context().exit(INCOMPLETE)


def held_back_records(
    cluster: ConnectionPool, subscription: Subscription, window: Window, timeout_s: float | None
) -> list[str]:
    """Wait for open transactions, and return a message if some still hide the end. Raises RafkaError."""
    held_back = await_transactions(
        cluster,
        subscription.places(cluster),
        LATEST if window.until is None else window.until,
        TRANSACTION_WAIT_S if timeout_s is None else timeout_s,
    )
    places = [f"{topic}-{index} from offset {offset}" for (topic, index), offset in held_back.items()]
    remedy = "see `rafka txn list --open`, wait longer with --timeout, or use --isolation read_uncommitted"
    return [f"an open transaction holds back {', '.join(places)}: {remedy}"] if places else []


def printer_of(
    limit: int | None, *, names_topic: bool, grep: str | None, ignore_case: bool, **options: Any
) -> RecordPrinter:
    """Return the printer for the options of the output. Raises a usage error, RafkaError."""
    if ignore_case and grep is None:
        raise click.UsageError("--ignore-case goes with --grep")
    pattern = None if grep is None else compile_regex(grep, "--grep", re.IGNORECASE if ignore_case else 0)
    decoder = DecodingChoice(*map(options.pop, DecodingChoice._fields)).decoder()
    form = OutputFormat(**options)
    at_most_one({"--format": form.template, "--json-values": form.json_values})
    at_most_one({"--base64": form.base64, "--json-values": form.json_values})
    if form.json_values:
        form = form._replace(as_json=True)
    elif form.is_json and decoder is not None:
        form = form._replace(json_values=True)
    return RecordPrinter(form, pattern, limit, decoder, names_topic=names_topic)


def read_log(
    cluster: ConnectionPool,
    subscription: Subscription,
    window: Window,
    group: str | None,
    timeout_s: float | None,
    output: RecordPrinter,
) -> list[str]:
    """Print records alone or in a consumer group, and return messages about deleted ones. Raises RafkaError."""
    partitions = subscription.places(cluster)
    ends = None
    if window.tail is not None:
        ends = print_tail(cluster, partitions, window.tail, window.until, output)
        if not (window.follow and output.room):
            return []
    stop = StopCondition(window.to_end, window.until)
    consumer = ConsoleConsumer(cluster, output.take, stop, subscription.names)
    session = PollLoop(consumer, subscription, window.start(group), timeout_s, window.hint(group))
    if group is None:
        session.read_alone(ends or session.starts(partitions))
        return []
    losses: list[str] = load("rafka.cli.records.member").read_in_group(session, output, group)
    return losses


def check_share_options(share: str | None) -> None:
    """Raise a usage error for options that need a share group, or that a share group decides for all its members."""
    ctx = click.get_current_context()
    if share is None:
        refuse_idle(ctx, ("ack",), "--share")
        return
    if not share:
        raise click.BadParameter("it must not be empty", param_hint="--share")
    # `refuse_idle` completes the sentence "--option goes with ...".
    setting = "no --share: use `rafka group config GROUP --set share.{}`".format
    refuse_idle(ctx, ("from_beginning",), setting("auto.offset.reset=earliest"))
    refuse_idle(ctx, ("isolation",), setting("isolation.level=LEVEL"))
    refuse_idle(ctx, ("to_end", "until"), "no --share: stop with --max or --timeout")
    refuse_idle(
        ctx, (*Window._fields, "partitions", "group", "grep"), "no --share: the group chooses the records"
    )


def print_tail(
    cluster: ConnectionPool, places: list[PartitionKey], count: int, until: int | None, output: RecordPrinter
) -> dict[PartitionKey, Position]:
    """Print the last records and return the positions after them. Raises RafkaError."""
    ends = offsets_at(cluster, places, LATEST if until is None else until)
    records = last_records(cluster, ends, min(count, sys.maxsize), output.select)
    for partition, row in islice(records, min(output.room, len(records))):
        output.show(partition, [row])
    return {partition: Position(end) for partition, end in ends.items()}
