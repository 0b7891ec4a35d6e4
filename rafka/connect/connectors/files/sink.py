"""The sink `file`, which appends records to a file exactly once.

A hidden JSON file next to it, the "ledger", holds the offsets. Before each append, the file's size is stored in the
ledger; afterwards the new offsets replace it. So an append that a crash interrupted is undone by truncating.

For each partition the ledger has the three parts of a SinkOffset: "offsets", and "topic_tags" and "histories",
which identify the topic that the offset belongs to. `context.ledger` is something else: it computes those values.
"""

import codecs
import csv
import io
import json
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import lru_cache
from pathlib import Path
from typing import Any, BinaryIO, ClassVar, Literal

import attrs

from rafka.client.offsets import TopicPartition
from rafka.connect.connector import SinkConnector
from rafka.connect.connectors.tombstones import Tombstones, refuse_tombstone
from rafka.connect.errors import FatalError, RejectedRecord, SettingError
from rafka.connect.pipeline.fields import text_of_field
from rafka.connect.pipeline.runs import in_runs
from rafka.connect.positions import SinkOffset
from rafka.connect.records import ConnectRecord, SinkBatch, fields_of, from_json, to_bytes, to_json_each
from rafka.formats.encoding import MARK, UTF8
from rafka.formats.shown_text import FORMULA, INNER_FORMULA, escaped_formula
from rafka.formats.suffixes import BINARY, format_by_suffix, suffix_in
from rafka.io.storage.positional_io import pread
from rafka.platforms import lock_file
from rafka.syncs import sync_directory, sync_file

QUOTED_CHARACTER = re.compile('["\r\n]')
ESCAPE = re.compile(rf"""(?<![^,;\r\n])'(?=[\s"\x00]*+[-=+@]|{FORMULA.pattern})""")
HEADER_BYTES_MAX = 1 << 20
NAME_MAX = 1000
"""The most characters in a field name that may become a column of the CSV header."""


@attrs.frozen(kw_only=True)
class FileSinkSettings:
    """The settings of the sink `file`."""

    path: Path
    """The file, to which records are appended."""
    format: Literal["csv", "jsonl", "lines"] | None = None
    """By default the file's extension tells."""
    columns: tuple[str, ...] = ()
    """CSV: the fields to write. By default all; a record with a field that the header lacks is then rejected."""
    separator: str | None = None
    """CSV: by default a comma, and a tab in a .tsv file."""
    bom: bool = False
    """CSV: whether a new file begins with the byte-order mark by which Excel recognises UTF-8."""
    escape_formulas: bool = True
    """CSV: whether a cell that a spreadsheet would run as a formula gets a leading '. Programs need none."""
    tombstones: Tombstones = "reject"
    """What happens to a tombstone, which a file cannot express."""

    def __attrs_post_init__(self) -> None:
        if self.separator is not None and (len(self.separator) != 1 or self.separator in '"\r\n'):
            raise SettingError("separator", 'expected one character, such as ";" or "\\t"')
        suffix = suffix_in(self.path.name)
        if suffix in BINARY:
            raise SettingError(
                "path",
                f"this sink writes only uncompressed text, not {suffix}: name a .csv or .jsonl file;"
                " for Parquet use the sink s3, or rafka sql --output",
            )
        # The format `lines` writes the values as they are, so they decide what the file holds.
        promised = {"csv": ("csv", "tsv"), "jsonl": ("json",)}.get(self.kind)
        if promised and format_by_suffix(self.path.name) not in (None, *promised):
            raise SettingError("format", f"a {suffix} file cannot hold {self.kind}: name a .{self.kind} file")

    @property
    def kind(self) -> str:
        by_suffix = {".csv": "csv", ".tsv": "csv", ".json": "jsonl", ".jsonl": "jsonl", ".ndjson": "jsonl"}
        return self.format or by_suffix.get(self.path.suffix.lower(), "lines")

    @property
    def delimiter(self) -> str:
        return self.separator or ("\t" if self.path.suffix.lower() == ".tsv" else ",")


def _column_name(cell: str) -> str:
    """Return a name without the apostrophes that escape it, so that a header fits its fields with or without them."""
    return ESCAPE.sub("", cell)


def _json_lines(values: Sequence[Any]) -> list[bytes]:
    """Write values of one class. Text and bytes are read as JSON first."""
    return to_json_each(list(map(from_json, values) if isinstance(values[0], str | bytes) else values))


def _plain_lines(values: Sequence[Any]) -> list[bytes]:
    lines = [to_bytes(value) or b"" for value in values]
    if any(b"\n" in line for line in lines):
        raise RejectedRecord("its value has more than one line")
    return lines


@lru_cache(64)
def _are_usual_names(names: tuple[Any, ...]) -> bool:
    """Whether fields have the names of their columns."""
    return bool(names) and all(
        type(name) is str and len(name) <= NAME_MAX and "'" not in name for name in names
    )


def _plain_row(delimiter: str) -> re.Pattern[str]:
    """Return a pattern for the lines of which no cell needs quotes or can be a formula."""
    separator = re.escape(delimiter)
    cell = rf"""(?:[0-9A-Za-z][^"\r\n\t;,(|{separator}]*+|-[0-9]++(?:\.[0-9]++)?)?"""
    return re.compile(f"{cell}(?:{separator}{cell})*+")


class FileSink(SinkConnector):
    """Appends exactly once. The file may be moved away between two batches."""

    settings: FileSinkSettings
    format: ClassVar[str] = "auto"
    retriable: ClassVar[tuple[type[Exception], ...]] = (OSError,)

    def check(self) -> None:
        path = self.settings.path
        nearest = next(candidate for candidate in (path, *path.parents) if candidate.exists())
        if path.is_dir() or not os.access(nearest, os.W_OK):
            raise FatalError(f"{path} cannot be written: name a file in a folder that this user may change")

    def open(self) -> None:
        self.check()
        path = self.settings.path
        path.parent.mkdir(parents=True, exist_ok=True)
        self._ledger = path.with_name(f".{path.name}.offsets")

    @contextmanager
    def _locked(self) -> Iterator[tuple[BinaryIO, dict[str, Any]]]:
        """Yield the file and its ledger, after undoing an append that was interrupted."""
        with self.settings.path.open("a+b") as file:
            lock_file(file.fileno(), waits=True)
            ledger = self._load()
            if (undo := ledger.pop("undo", None)) is not None:
                status = os.fstat(file.fileno())
                if undo["inode"] == status.st_ino and undo["size"] < status.st_size:
                    file.truncate(undo["size"])
                    sync_file(file.fileno())
                self._store(ledger)
            yield file, ledger

    def _load(self) -> dict[str, Any]:
        return json.loads(self._ledger.read_bytes()) if self._ledger.exists() else {"offsets": {}}

    def _store(self, ledger: Mapping[str, Any]) -> None:
        """Replace the ledger atomically and durably."""
        draft = self._ledger.with_suffix(".new")
        with draft.open("w", encoding=UTF8) as file:
            json.dump(ledger, file)
            file.flush()
            sync_file(file.fileno())
        draft.replace(self._ledger)
        sync_directory(draft.parent)

    def _name(self, topic_partition: TopicPartition) -> str:
        return f"{self.context.pipeline}/{topic_partition.topic}/{topic_partition.partition}"

    def _offset(self, ledger: Mapping[str, Any], topic_partition: TopicPartition) -> SinkOffset | None:
        if (name := self._name(topic_partition)) not in ledger["offsets"]:
            return None
        offset = SinkOffset(ledger["offsets"][name], ledger.get("topic_tags", {}).get(name, 0))
        return offset.with_history(*ledger.get("histories", {}).get(name, (0, 0)))

    def _offsets(
        self, ledger: Mapping[str, Any], partitions: Sequence[TopicPartition]
    ) -> dict[TopicPartition, SinkOffset]:
        return {partition: offset for partition in partitions if (offset := self._offset(ledger, partition))}

    def stored_offsets(self, partitions: Sequence[TopicPartition]) -> Mapping[TopicPartition, SinkOffset]:
        with self._locked() as (_, ledger):
            return self._offsets(ledger, partitions)

    def check_destination(self) -> None:
        # Taking the lock would create the file again after it was moved away.
        self.context.ledger.check_stored(lambda partitions: self._offsets(self._load(), partitions))

    def write(self, batch: SinkBatch) -> None:
        with self._locked() as (file, ledger):
            offsets, tags = dict(ledger["offsets"]), dict(ledger.get("topic_tags", {}))
            histories = dict(ledger.get("histories", {}))
            for topic_partition, covered in batch.offsets.items():
                new = self.context.ledger.advanced(
                    topic_partition, covered, self._offset(ledger, topic_partition)
                )
                name = self._name(topic_partition)
                offsets[name], tags[name] = new
                histories[name] = new.history
            size = file.seek(0, os.SEEK_END)
            head = pread(file.fileno(), HEADER_BYTES_MAX, 0)
            lacks_line_end = head.removeprefix(codecs.BOM_UTF8) and pread(file.fileno(), 1, size - 1) != b"\n"
            # The format `lines` writes values as they are, so the sink's own file need not be text.
            is_own = self.settings.kind == "lines" and ledger["offsets"] and not lacks_line_end
            if data := b"".join(self._lines(batch, "" if is_own else self._text_of(head))):
                self._store(ledger | {"undo": {"inode": os.fstat(file.fileno()).st_ino, "size": size}})
                file.write(b"\n" + data if lacks_line_end else data)
                file.flush()
                sync_file(file.fileno())
            self._store({"offsets": offsets, "topic_tags": tags, "histories": histories})

    def _text_of(self, head: bytes) -> str:
        """Decode the beginning of the file. Raises FatalError, since UTF-8 must not be appended to another encoding."""
        with suppress(UnicodeDecodeError):
            text = codecs.getincrementaldecoder(UTF8)().decode(head)
            if "\0" not in text.partition("\n")[0]:
                return text
        raise FatalError(
            f"{self.settings.path} is not UTF-8 text: save it as UTF-8, or move it away, and a new file is begun"
        )

    def _lines(self, batch: SinkBatch, head: str) -> Iterator[bytes]:
        """Yield the bytes to append. `head` is the beginning of the existing file, which has the CSV header."""
        records = []
        for record in batch.records:
            if record.value is None:
                refuse_tombstone(batch, record, self.settings.tombstones)
            else:
                records.append(record)
        kind = self.settings.kind
        if kind == "csv":
            yield from self._table(records, batch, head)
            return
        values = [record.value for record in records]
        lines = in_runs(_json_lines if kind == "jsonl" else _plain_lines, values, map(type, values))
        for record, line in zip(records, lines, strict=True):
            if isinstance(line, RejectedRecord):
                batch.reject(record, str(line))
            else:
                yield line + b"\n"

    def _table(self, records: list[ConnectRecord], batch: SinkBatch, head: str) -> Iterator[bytes]:
        rows = []
        for record in records:
            try:
                rows.append((record, self._cells(record)))
            except RejectedRecord as error:
                batch.reject(record, str(error))
        wanted = list(map(_column_name, self.settings.columns))
        if head.removeprefix(MARK):
            header = self._header(head, wanted)
        elif header := wanted or list({name: None for _, fields in rows for name in fields}):
            byte_order_mark = MARK.encode() if self.settings.bom and not head else b""
            yield byte_order_mark + self._row(list(map(self._cell, header)))
        delimiter, known = self.settings.delimiter, set(header)
        is_plain_row = _plain_row(delimiter).fullmatch
        for record, fields in rows:
            if not wanted and (new := fields.keys() - known):
                batch.reject(record, f"the file has no column {min(new)}: set columns, or begin a new file")
            else:
                texts = ["" if cell is None else text_of_field(cell) for cell in map(fields.get, header)]
                line = delimiter.join(texts)
                if line and line.count(delimiter) == len(texts) - 1 and is_plain_row(line):
                    yield f"{line}\r\n".encode(errors="backslashreplace")
                else:
                    yield self._row(list(map(self._cell, texts)))

    def _cells(self, record: ConnectRecord) -> dict[str, Any]:
        """Return a record's fields by column. Raises RejectedRecord for one that would spoil the header."""
        fields = fields_of(record)
        if _are_usual_names(tuple(fields)):
            return fields
        if not self.settings.columns and (not fields or max(map(len, map(str, fields))) > NAME_MAX):
            raise RejectedRecord(f"it has no field, or one with a name of more than {NAME_MAX:,} characters")
        cells = {_column_name(text_of_field(name)): content for name, content in fields.items()}
        if len(cells) < len(fields):
            raise RejectedRecord("two of its fields would share a column: rename one")
        return cells

    def _cell(self, content: Any) -> str:
        text = "" if content is None else text_of_field(content)
        return escaped_formula(text, self.settings.delimiter) if self.settings.escape_formulas else text

    def _header(self, head: str, wanted: list[str]) -> list[str]:
        path = self.settings.path
        text = io.StringIO(head.removeprefix(MARK), newline="")
        header = list(map(_column_name, next(csv.reader(text, delimiter=self.settings.delimiter))))
        if wanted and set(wanted) != set(header):
            raise FatalError(
                f"{path} has other columns than the pipeline: move it away, and a new file is begun"
            )
        return header

    def _row(self, cells: list[str]) -> bytes:
        delimiter = self.settings.delimiter
        line = (
            delimiter.join([self._quoted(cell, delimiter) for cell in cells]) or '""'
        )  # a blank line is no row
        return f"{line}\r\n".encode(errors="backslashreplace")

    def _quoted(self, cell: str, delimiter: str) -> str:
        """Quote a cell only if it needs that, since loaders read an empty cell as null unless it has quotes."""
        hides_formula = self.settings.escape_formulas and INNER_FORMULA.search(cell)
        if hides_formula or delimiter in cell or QUOTED_CHARACTER.search(cell):
            return '"' + cell.replace('"', '""') + '"'
        return cell
