"""The objects of a bucket as records. Each is downloaded, and read like any file.

The temporary file has no name, so the system frees it even when the process is killed.
"""

import gzip
import time
import zlib
from collections import deque
from collections.abc import Generator
from datetime import timedelta
from fnmatch import fnmatchcase
from itertools import islice
from pathlib import Path, PurePosixPath
from tempfile import TemporaryFile
from typing import Any, BinaryIO, Literal

import attrs
from obstore.exceptions import PreconditionError

from rafka.connect import (
    ByteSize,
    ConnectorContext,
    ConnectRecord,
    FatalError,
    RejectedRecord,
    SourceBatch,
    SourceConnector,
    SourcePositions,
    to_bytes,
)
from rafka.connect.connectors.files.reader import FORMATS, FileEntry, FileMark, FileRound, FileSourceSettings
from rafka.connect.connectors.s3.errors import connector_errors
from rafka.connect.connectors.s3.parquet import parquet_rows
from rafka.objects.bucket import BucketSettings, check_bucket

BATCH_RECORDS, BATCH_BYTES = 5000, 8 << 20
CHUNK_BYTES = 1 << 20


@attrs.frozen(kw_only=True)
class S3SourceSettings(BucketSettings):
    match: str = "*"
    """A pattern with * and ? for the names below the prefix. Names and folders that begin with _ or . are skipped."""
    format: Literal["parquet", "csv", "json", "jsonl", "lines"] | None = None
    """By default an object's extension tells. One that ends in .gz is unpacked."""
    key: str | None = None
    """The column or field that is the key."""
    encoding: str | None = None
    """Needed only for a code page, such as cp1252."""
    follow: bool = True
    """Whether to wait for more objects, instead of ending."""
    every: timedelta = timedelta(seconds=30)
    """How often the bucket is listed."""
    max_object: ByteSize = ByteSize(4 << 30)
    """A larger object, packed or unpacked, is rejected."""

    def __attrs_post_init__(self) -> None:
        with connector_errors():
            super().__attrs_post_init__()
        FileSourceSettings(path=Path(), encoding=self.encoding)


class S3Source(SourceConnector):
    """The position of each object holds its ETag, the number of its records that are read, and whether that is all."""

    settings: S3SourceSettings

    def __init__(self, settings: S3SourceSettings, context: ConnectorContext) -> None:
        super().__init__(settings, context)
        self._unread: deque[Any] = deque()
        self._entries: Generator[FileEntry, None, None] | None = None
        self._listing_due = 0.0

    def check(self) -> None:
        with connector_errors():
            check_bucket(self.settings)

    def open(self, positions: SourcePositions) -> None:
        with connector_errors():
            self._store, self._positions = self.settings.store(), dict(positions)

    def poll(self, timeout_s: float) -> SourceBatch | None:
        if self._unread:
            with connector_errors():
                return self._read(self._unread[0]["path"], self._unread[0]["e_tag"])
        if self._listing_due and not self.settings.follow:
            return SourceBatch(is_last=True)
        if time.monotonic() < self._listing_due:
            self.context.stopping.wait(timeout_s)
            return None
        with connector_errors():
            gone = self._list()
        self._listing_due = time.monotonic() + self.settings.every.total_seconds()
        return SourceBatch(positions=dict.fromkeys(gone))

    def _list(self) -> set[str]:
        """Find the objects that are new or changed, and forget and return those that are gone."""
        gone, unread = set(self._positions), []
        for one in (one for page in self._store.list(chunk_size=1000) for one in page):
            path, known = one["path"], self._positions.get(one["path"], {})
            gone.discard(path)
            is_wanted = fnmatchcase(path, self.settings.match) and not any(
                p[:1] in "_." for p in path.split("/")
            )
            if is_wanted and one["size"] and not (known.get("done") and known["tag"] == one["e_tag"]):
                unread.append(one)
        self._unread = deque(sorted(unread, key=lambda one: one["path"]))
        for path in gone:
            del self._positions[path]
        return gone

    def _read(self, path: str, tag: str) -> SourceBatch:
        known = self._positions.get(path, {})
        count = known["records"] if known.get("tag") == tag else 0
        batch, size_bytes, is_done = SourceBatch(), 0, True
        headers = (("s3.object", path.encode()),)
        try:
            if self._entries is None:
                self._entries = self._entries_of(path, tag)
                deque(islice(self._entries, count), maxlen=0)
            for index, (key, value, problem) in enumerate(self._entries, 1):
                record = ConnectRecord(value, key, headers=headers)
                if problem:
                    batch.reject(record, problem)
                else:
                    batch.records.append(record)
                count, size_bytes = count + 1, size_bytes + len(value or b"")
                if index >= BATCH_RECORDS or size_bytes >= BATCH_BYTES:
                    is_done = False
                    break
        except RejectedRecord as error:
            batch.reject(ConnectRecord(path, headers=headers), f"{path}: {error}")
        if is_done:
            self._entries = None
            self._unread.popleft()
        self._positions[path] = batch.positions[path] = {"tag": tag, "records": count, "done": is_done}
        return batch

    def _entries_of(self, path: str, tag: str) -> Generator[FileEntry, None, None]:
        """Raises RejectedRecord for the rest of an object that cannot be read."""
        settings, name = self.settings, path.lower()
        suffix = PurePosixPath(name.removesuffix(".gz")).suffix
        kind = settings.format or ("parquet" if suffix == ".parquet" else FORMATS.get(suffix))
        if kind is None:
            raise RejectedRecord("its extension names no format: set format, or match")
        with TemporaryFile() as file:
            if name.endswith(".gz"):
                with TemporaryFile() as packed:
                    self._download(path, tag, packed)
                    self._unpack(packed, file)
            else:
                self._download(path, tag, file)
            if kind == "parquet":
                yield from (self._entry(path, row) for row in parquet_rows(file))
                return
            reading = FileSourceSettings(
                path=Path(), format=kind, key=settings.key, encoding=settings.encoding
            )
            try:
                yield from FileRound(path, reading, FileMark(), self.context.log).entries(file)
            except FatalError as error:
                raise RejectedRecord(str(error).replace(f"{path}:", "line ", 1)) from error

    def _download(self, path: str, tag: str, file: BinaryIO) -> None:
        try:
            found = self._store.get(path, options={"if_match": tag})
        except PreconditionError as error:
            raise FileNotFoundError(f"{path} has changed since it was listed") from error
        self._check_size(found.meta["size"])
        file.writelines(found.stream(CHUNK_BYTES))
        file.flush()

    def _unpack(self, packed: BinaryIO, file: BinaryIO) -> None:
        packed.seek(0)
        try:
            with gzip.open(packed) as source:
                while chunk := source.read(CHUNK_BYTES):
                    self._check_size(file.tell() + len(chunk))
                    file.write(chunk)
        except (gzip.BadGzipFile, EOFError, zlib.error) as error:
            raise RejectedRecord(f"it cannot be unpacked: {error}") from error
        file.flush()

    def _check_size(self, size: int) -> None:
        if size > self.settings.max_object:
            raise RejectedRecord(f"it is larger than max_object ({self.settings.max_object:,} bytes)")

    def _entry(self, path: str, row: dict[str, Any]) -> FileEntry:
        key = self.settings.key
        problem = "" if key is None or key in row else f"{path}: there is no column {key}"
        return FileEntry(None if key is None else to_bytes(row.get(key)), to_bytes(row), problem)

    def lag(self) -> dict[str, int]:
        return {"bytes": sum(one["size"] for one in self._unread)}

    def close(self) -> None:
        if self._entries is not None:
            self._entries.close()
