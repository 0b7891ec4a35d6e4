"""The source `s3`, which reads the objects of a bucket as records.

Each object is downloaded to a temporary file, and parsed like a file of the source `file`. The temporary file has
no name, so the system frees it even when the process is killed.
"""

import re
import time
from collections import deque
from collections.abc import Generator, Iterator
from datetime import timedelta
from fnmatch import fnmatchcase
from itertools import islice
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, BinaryIO, Literal
from urllib.parse import unquote

import attrs
from obstore.exceptions import BaseError, PreconditionError

from rafka.common.formats.datatypes import DataType, struct_type
from rafka.connect import (
    ByteSize,
    ConnectorContext,
    ConnectRecord,
    FatalError,
    RejectedRecord,
    SourceBatch,
    SourceConnector,
    SourcePositions,
    fields_of,
    to_bytes,
)
from rafka.connect.connectors.files.marks import FileMark
from rafka.connect.connectors.files.names import suffix_of
from rafka.connect.connectors.files.packed import PackingError, unpacked
from rafka.connect.connectors.files.reader import (
    FORMATS,
    FileFormat,
    FileRound,
    FileSourceSettings,
)
from rafka.connect.connectors.s3.arrow import parquet_rows
from rafka.connect.connectors.s3.errors import connector_errors
from rafka.connect.connectors.s3.table_folders import (
    folder_of_prefix,
    refuse_table_files,
    table_of_metadata,
    tables_above,
)
from rafka.objects.bucket import BucketSettings, check_bucket

BATCH_RECORDS = 5000
BATCH_BYTES = 8 << 20
CHUNK_BYTES = 1 << 20
SELECTION = "/"
"""The name of the position that has the last prefix and pattern that matched an object. No object has this name."""
HIVE_NULL = "__HIVE_DEFAULT_PARTITION__"
SINKS_FILE = re.compile(r"[^+]+\+[^+]+\+\d+\+\d{20}\b")
"""Matches the file names of the sink `s3`. Their folders are named after timestamps, so they add no fields."""

ObjectEntry = tuple[ConnectRecord, str, int]
"""A record, the reason to reject it ("" if there is none), and its approximate size in bytes."""


@attrs.frozen(kw_only=True)
class S3SourceSettings(BucketSettings):
    """The settings of the source `s3`."""

    match: str = "*"
    """A pattern with * and ? for the names below the prefix. Names and folders that begin with _ or . are skipped."""
    format: Literal["parquet", "csv", "json", "jsonl", "lines"] | None = None
    """By default an object's extension tells. One that ends in .gz, .bz2 or .xz is unpacked."""
    key: str | None = None
    """The column or field that is the key."""
    encoding: str | None = None
    """Needed unless the objects are UTF-8: for example cp1252, utf-16, or utf-16-le without a byte-order mark."""
    separator: str | None = None
    header_line: int | None = None
    null: str | None = None
    quotes: bool = True
    """CSV: as for the source `file`."""
    folder_columns: bool = True
    """Whether folders such as year=2024/ give a field to the rows below them."""
    outside_table: bool = False
    """Says that the prefix is not within a table's folder, if the keys may not list the folders above it."""
    follow: bool = True
    """Whether to wait for more objects, instead of ending."""
    every: timedelta = timedelta(seconds=30)
    """How often the bucket is listed."""
    max_object: ByteSize = ByteSize(4 << 30)
    """A larger object, packed or unpacked, is rejected."""

    def __attrs_post_init__(self) -> None:
        with connector_errors():
            super().__attrs_post_init__()
        self.reading(None)

    def reading(self, kind: FileFormat | None) -> FileSourceSettings:
        """Return the settings by which an object of text is read."""
        names = ("key", "encoding", "separator", "header_line", "null", "quotes")
        return FileSourceSettings(path=Path(), format=kind, **{name: getattr(self, name) for name in names})


class S3Source(SourceConnector):
    """Lists a bucket periodically, and reads its new and changed objects in the order of their names.

    Each object's position holds its ETag, the number of its records that were read, and whether that is all of
    them.
    """

    keeps_input = True
    settings: S3SourceSettings

    def __init__(self, settings: S3SourceSettings, context: ConnectorContext) -> None:
        super().__init__(settings, context)
        self._unread: deque[Any] = deque()
        """The listing's entries of the objects that are yet to be read. The first is being read."""
        self._entries: Generator[ObjectEntry, None, None] | None = None
        """The rest of that first object, or None before it is downloaded."""
        self._listing_due = 0.0
        """The time of the next listing, or 0 before the first."""
        self._tables_above: set[str] | None = None
        """The folders of the tables that contain the prefix, once they have been looked for."""

    @classmethod
    def record_names(cls, _settings: S3SourceSettings) -> list[str]:
        return [""]

    def check(self) -> None:
        with connector_errors():
            check_bucket(self.settings)

    def open(self, positions: SourcePositions) -> None:
        with connector_errors():
            self._store, self._positions = self.settings.store(), dict(positions)
        self._proven_selection = self._positions.pop(SELECTION, None)

    def poll(self, timeout_s: float) -> SourceBatch | None:
        if self._unread:
            with connector_errors():
                return self._read(self._unread[0]["path"], self._unread[0]["e_tag"])
        has_listed = self._listing_due != 0
        if has_listed and not self.settings.follow:
            return SourceBatch(is_last=True)
        if time.monotonic() < self._listing_due:
            self.context.stopping.wait(timeout_s)
            return None
        with connector_errors():
            gone, has_matches = self._list()
        self._listing_due = time.monotonic() + self.settings.every.total_seconds()
        batch = SourceBatch(positions=dict.fromkeys(gone))
        selection = {"prefix": self.settings.prefix, "match": self.settings.match, "done": True}
        if selection != self._proven_selection:
            if has_matches or (gone and self._proven_selection is None):
                self._proven_selection = batch.positions[SELECTION] = selection
            elif not has_listed:
                self._report_no_match()
        return batch

    def _report_no_match(self) -> None:
        """Raise FatalError in a run that ends, unless the folder is an empty inbox."""
        prefix = self.settings.prefix.strip("/")
        with connector_errors():
            names = (listed["path"] for page in self._store.list() for listed in page if listed["size"])
            example = next((name for name in names if not _is_hidden(name)), None)
            if example is None and (not prefix or self._has_folder(prefix)):
                return
        if example is None:
            problem = (
                f"the bucket {self.settings.bucket} has no folder {prefix}/: prefix names a whole folder, and match"
                ' the beginnings of names, as in match = "2026-05*"'
            )
        else:
            problem = f"no object fits match = {self.settings.match!r}; the names are like {example!r}"
        if not self.settings.follow:
            raise FatalError(problem)
        self.context.log(f"{problem}; waiting")

    def _has_folder(self, prefix: str) -> bool:
        """Whether the folder exists, although it has no visible object."""
        parent, _, _ = prefix.rpartition("/")
        listing = attrs.evolve(self.settings, prefix="").store().list_with_delimiter(parent or None)
        return prefix in listing["common_prefixes"]

    def _list(self) -> tuple[set[str], bool]:
        """Find the objects that are new or changed. Forget and return those that are gone, and say if any matches."""
        has_matches = False
        gone = set(self._positions)
        unread = []
        root = folder_of_prefix(self.settings)
        tables = set()
        for listed in (listed for page in self._store.list(chunk_size=1000) for listed in page):
            path = listed["path"]
            position = self._positions.get(listed["path"], {})
            gone.discard(path)
            if (table := table_of_metadata(root + path)) is not None:
                tables.add(table)
            if _is_hidden(path) or not fnmatchcase(path, self.settings.match):
                continue
            has_matches = True
            is_read = position.get("done") and position["tag"] == listed["e_tag"]
            if listed["size"] and not is_read:
                unread.append(listed)
        # Of the formats that the source reads, a table's data files can only have Parquet.
        if self._tables_above is None and any(
            self._format_of(listed["path"]) == "parquet" for listed in unread
        ):
            self._tables_above = set() if self.settings.outside_table else tables_above(self.settings)
        refuse_table_files(
            (root + listed["path"] for listed in unread), tables.union(self._tables_above or ())
        )
        self._unread = deque(sorted(unread, key=lambda listed: listed["path"]))
        for path in gone:
            if not (position := self._positions.pop(path))["done"]:
                self.context.report_gap(
                    f"{path} is gone, and was read only to record {position['records']:,}"
                )
        return gone, has_matches

    def _format_of(self, path: str) -> FileFormat | Literal["parquet"] | None:
        suffix = suffix_of(path)
        return self.settings.format or ("parquet" if suffix == ".parquet" else FORMATS.get(suffix))

    def _read(self, path: str, tag: str) -> SourceBatch:
        """Return the next batch of an object, resuming at its stored position if its ETag `tag` is unchanged."""
        position = self._positions.get(path, {})
        count = position["records"] if position.get("tag") == tag else 0
        if position and position["tag"] != tag and not position["done"]:
            self.context.report_gap(f"{path} was replaced after only {position['records']:,} of its records")
        batch = SourceBatch()
        size_bytes = 0
        is_done = True
        try:
            if self._entries is None:
                self._entries = self._entries_of(path, tag)
                _skip(self._entries, count, path)
            for index, (record, problem, size) in enumerate(self._entries, 1):
                if problem:
                    batch.reject(record, problem)
                else:
                    batch.records.append(record)
                count += 1
                size_bytes += size
                if index >= BATCH_RECORDS or size_bytes >= BATCH_BYTES:
                    is_done = False
                    break
        except RejectedRecord as error:
            batch.reject(ConnectRecord(path, headers=_headers(path), place=path), f"{path}: {error}")
        if is_done:
            self._entries = None
            self._unread.popleft()
        self._positions[path] = batch.positions[path] = {"tag": tag, "records": count, "done": is_done}
        return batch

    def _entries_of(self, path: str, tag: str) -> Generator[ObjectEntry, None, None]:
        """Download an object, and yield its entries. Raises RejectedRecord where the rest cannot be read."""
        file_format = self._format_of(path)
        if file_format is None:
            raise RejectedRecord("its extension names no format: set format, or match")
        columns = _folder_columns(path) if self.settings.folder_columns and file_format != "lines" else {}
        with TemporaryFile() as stored:
            self._download(path, tag, stored)
            try:
                with unpacked(stored, path, self._check_size) as file:
                    if file_format == "parquet":
                        yield from self._rows(path, file, columns)
                    else:
                        yield from self._texts(path, file, file_format, columns)
            except (PackingError, FatalError) as error:
                raise RejectedRecord(str(error).replace(f"{path}:", "line ", 1)) from error

    def _rows(self, path: str, file: BinaryIO, columns: dict[str, str | None]) -> Iterator[ObjectEntry]:
        key = self.settings.key
        headers = _headers(path)
        for fields, rows, size in parquet_rows(file):
            added = {name: value for name, value in columns.items() if name not in rows[0]}
            schema = struct_type(fields | dict.fromkeys(added, DataType("string")))
            for row in rows:
                row.update(added)
                problem = "" if key is None or key in row else f"{path}: there is no column {key}"
                stored_key = None if key is None else to_bytes(row.get(key))
                record = ConnectRecord(row, stored_key, headers=headers, value_schema=schema, place=path)
                yield record, problem, size

    def _texts(
        self, path: str, file: BinaryIO, kind: FileFormat, columns: dict[str, str | None]
    ) -> Iterator[ObjectEntry]:
        headers = _headers(path)
        this_round = FileRound(path, self.settings.reading(kind), FileMark(), self.context.log)
        for key, value, problem, place in this_round.entries(file):
            record = ConnectRecord(value, key, headers=headers, place=place)
            if columns and not problem and value and value.startswith(b"{"):
                fields = fields_of(record)
                record = attrs.evolve(
                    record,
                    value=fields | {name: text for name, text in columns.items() if name not in fields},
                )
            yield record, problem, len(value or b"")

    def _download(self, path: str, tag: str, file: BinaryIO) -> None:
        try:
            response = self._store.get(path, options={"if_match": tag})
        except PreconditionError as error:
            raise FileNotFoundError(f"{path} has changed since it was listed") from error
        except BaseError as error:
            if "<Code>InvalidObjectState<" not in str(error):
                raise
            raise RejectedRecord(
                "it is archived: restore it, and copy it to a name that the source reads"
            ) from error
        self._check_size(response.meta["size"])
        file.writelines(response.stream(CHUNK_BYTES))
        file.flush()

    def _check_size(self, size: int) -> None:
        if size > self.settings.max_object:
            raise RejectedRecord(f"it is larger than max_object ({self.settings.max_object:,} bytes)")

    def lag(self) -> dict[str, int]:
        return {"bytes": sum(listed["size"] for listed in self._unread)}

    def close(self) -> None:
        if self._entries is not None:
            self._entries.close()


def _is_hidden(path: str) -> bool:
    return any(part[:1] in "_." for part in path.split("/"))


def _skip(entries: Iterator[ObjectEntry], count: int, path: str) -> None:
    """Skip the records that were committed before a restart. Raises FatalError."""
    try:
        deque(islice(entries, count), maxlen=0)
    except RejectedRecord as error:  # they were readable, so other settings can still save the rest
        raise FatalError(f"{path} was read to record {count:,}, and cannot be read on: {error}") from error


def _headers(path: str) -> tuple[tuple[str, bytes], ...]:
    return (("s3.object", path.encode()),)


def _folder_columns(path: str) -> dict[str, str | None]:
    """Return the values in the names of an object's folders, as Hive and Spark write them."""
    *folders, name = path.split("/")
    pairs = (
        map(unquote, folder.split("=", 1))
        for folder in folders
        if "=" in folder[1:] and not SINKS_FILE.match(name)
    )
    return {column: None if value == HIVE_NULL else value for column, value in pairs}
