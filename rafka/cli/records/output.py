"""The output of `consume`: which records are printed, how many, and in which format."""

import os
import re
import stat
import sys
from collections.abc import Callable, Iterator
from functools import cache, partial
from typing import Any, NamedTuple

import click

from rafka.cli.network.offsets import PartitionKey
from rafka.cli.records.formats import Template
from rafka.cli.records.options import at_most_one
from rafka.cli.records.schemas import RecordDecoder
from rafka.cli.terminal.progress import ProgressLine
from rafka.client.batches.reader import ConsumerBatch
from rafka.core.record.reader import RecordRow

WRITE_RECORDS = 100
"""The most records in one write, so that a slow reader of the output hardly delays a commit or a rebalance."""
FILE_WRITE_RECORDS = 10_000
"""The same for a file, which waits for no reader."""


class OutputFormat(NamedTuple):
    """The output options of `rafka consume`. Each field is named after its option, except `template`, which is
    --format.
    """

    template: str | None = None
    as_json: bool = False
    base64: bool = False
    places: bool = False
    timestamps: bool = False
    headers: bool = False
    keys: bool = False
    json_values: bool = False

    @property
    def is_json(self) -> bool:
        """Whether records are printed as JSON objects with their metadata."""
        return self.as_json or self.template == "json"

    def renderer(
        self, delivery_count: int = 0, *, names_topic: bool
    ) -> Callable[[PartitionKey, list[RecordRow]], bytes]:
        """Return the function that formats records. With `names_topic`, --places includes the topic. Raises a usage
        error.
        """
        at_most_one({"--format": self.template, "--json": self.as_json})
        columns = {
            "places": "%t:%p:%o" if names_topic else "%p:%o",
            "timestamps": "%T{iso}",
            "headers": "%h",
            "keys": "%k",
        }
        for name in columns:
            at_most_one({"--format": self.template, f"--{name}": getattr(self, name)})
        if self.is_json:
            from rafka.common.formats.envelope import write_envelopes

            return partial(
                write_envelopes, is_base64=self.base64, delivery_count=delivery_count, nests=self.json_values
            )
        line = "".join(f"{token}\t" for name, token in columns.items() if getattr(self, name)) + "%s\n"
        try:
            return Template(line if self.template is None else self.template, is_base64=self.base64)
        except ValueError as error:
            raise click.BadParameter(str(error), param_hint="--format") from error


def _prints_to_file() -> bool:
    try:
        return stat.S_ISREG(os.fstat(sys.stdout.fileno()).st_mode)
    except (OSError, ValueError):  # no descriptor
        return False


def _lines(values: list[Any]) -> bytes:
    """Return a line for each value, which is empty for a tombstone."""
    try:
        return b"\n".join([*values, b""])
    except TypeError:
        return _lines([value or b"" for value in values])


class RecordPrinter:
    """Prints records. They are flushed when a method returns, so their offsets may be committed."""

    def __init__(
        self,
        form: OutputFormat,
        grep: re.Pattern[str] | None,
        limit: int | None,
        decoder: RecordDecoder | None,
        *,
        names_topic: bool,
    ) -> None:
        self.progress = ProgressLine("read", wanted=limit is not None and not sys.stdout.isatty())
        self._renderer = cache(partial(form.renderer, names_topic=names_topic))
        self._renderer(0)  # refuses a bad format before anything is read
        self._is_plain = form == OutputFormat() and grep is None and decoder is None
        self._decoder = decoder
        self._grep = grep
        self._limit = limit
        self._write_records = FILE_WRITE_RECORDS if _prints_to_file() else WRITE_RECORDS
        self.on_printed: Callable[[PartitionKey, int], bool] = lambda _place, _offset: True
        """Called with the next offset after each write of `take`. It returns whether to go on."""
        self.is_paused = False
        """Whether `on_printed` ended the last `take`."""

    @property
    def room(self) -> int:
        """How many more records may be printed."""
        return (self._limit or sys.maxsize) - self.progress.records

    def take(self, batch: ConsumerBatch) -> int | None:
        """Print a batch, as the consumer's sink. Raises ClientError, BrokenPipeError.

        Return the offset after the last printed record if printing has paused or reached --max, and otherwise None.
        """
        for offset in self._writes(batch):
            self.is_paused = not self.on_printed(batch.place, offset)
            if self.is_paused or not self.room:
                return offset
        return None

    def _writes(self, batch: ConsumerBatch) -> Iterator[int]:
        """Print a batch in parts, and yield the offset after each."""
        # The fast path prints only values. It needs a batch without gaps in its offsets that fits within --max.
        if self._is_plain and len(batch) == batch.end - batch.start <= self.room:
            values = batch.values()
            for start in range(0, len(values), self._write_records):
                chunk = values[start : start + self._write_records]
                self._write(_lines(chunk), len(chunk))
                yield batch.start + start + len(chunk)
            return
        rows = self.select(batch, self.room)
        for start in range(0, len(rows), self._write_records):
            part = rows[start : start + self._write_records]
            self.show(batch.place, part)
            yield part[-1][4] + 1  # a row is (key, value, headers, timestamp, offset)

    def select(self, batch: ConsumerBatch, most: int | None = None) -> list[RecordRow]:
        """Return the records whose key or value matches --grep, decoded. Raises ClientError, RafkaError."""
        rows = self.decoded(batch.place, batch.rows()[:most] if self._grep is None else batch.rows())
        if self._grep is None:
            return rows
        search = self._grep.search

        def matches(data: bytes | None) -> bool:
            return data is not None and search(data.decode("utf-8", "surrogateescape")) is not None

        return [row for row in rows if matches(row[1]) or matches(row[0])][:most]

    def decoded(self, place: PartitionKey, rows: list[RecordRow]) -> list[RecordRow]:
        """Return records with their keys and values as JSON, if that was asked for. Raises RafkaError."""
        return rows if self._decoder is None else [self._decoder(place, row) for row in rows]

    def show(self, place: PartitionKey, rows: list[RecordRow], delivery_count: int = 0) -> None:
        """Print records of one partition. `delivery_count` applies to a share group."""
        if rows:
            self._write(self._renderer(delivery_count)(place, rows), len(rows))

    def _write(self, data: bytes, count: int) -> None:
        sys.stdout.buffer.write(data)
        sys.stdout.buffer.flush()
        self.progress.advance(
            count, None if self._limit is None else (self.progress.records + count) / self._limit
        )
